//! Combines small batches that are waiting for a process into one call (a round trip to it).
//!
//! A call costs about as much as several commands. So the batch that gets the next free process
//! takes along the other waiting batches of the same module. A batch never waits for others to
//! arrive. With 1,000 entities and 256 connections, this gives 1.32 times the throughput.
//!
//! All batches in a call wait for its last command, so commands that were recently slow are
//! excluded. If a call does not finish or runs out of room or time, each batch runs again alone.
//! That is safe because nothing has been committed yet.

use crate::{HandlersUnavailable, Ran};
use parking_lot::Mutex;
use quokka_core::{AfterRefusal, CollectTree, CommandName, Invocation, State, Work};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Limits for a batch that shares a call: its maximum number of commands, the maximum size of its
/// states and requests, and the minimum room that it must have for rows.
const COMMANDS_MAX: usize = 16;
const BYTES_MAX: usize = 64 << 10;
const ROOM_MIN: usize = 1 << 20;
/// The maximum number of batches per call.
const BATCHES_MAX: usize = 16;
/// The timeout of a shared call. A slower call has a hanging command, and its process is killed so
/// that the other batches do not wait for each such command.
pub(super) const CALL_MAX: Duration = Duration::from_millis(200);
/// If a call takes longer than `SLOW`, its commands are excluded from shared calls for `SLOW_FOR`,
/// or until they run alone within `QUICK`.
const SLOW: Duration = Duration::from_millis(8);
const QUICK: Duration = Duration::from_millis(2);
const SLOW_FOR: Duration = Duration::from_secs(10);

type Reply = oneshot::Sender<Result<Ran, HandlersUnavailable>>;

/// The waiting batches, and the commands that are excluded from shared calls.
#[derive(Default)]
pub(super) struct SharedCalls {
    /// By module.
    waiting: Mutex<HashMap<usize, Vec<(Work, Reply)>>>,
    slow: Mutex<HashMap<(usize, CommandName), Instant>>,
    has_slow: AtomicBool,
}

/// Batches that run together.
pub(super) struct Call {
    /// The entities and commands of all of them.
    pub(crate) work: Work,
    parts: Vec<Part>,
}

/// One batch's share of a call, and its reply channel.
struct Part {
    entities: usize,
    tasks: usize,
    bytes_left: usize,
    time_max: Option<Duration>,
    reply: Reply,
}

impl SharedCalls {
    /// Whether a batch may share a call.
    pub(super) fn admits(&self, module: usize, work: &Work) -> bool {
        let states = work.entities.iter().filter_map(|entity| entity.state.as_ref());
        let requests = work.tasks.iter().map(|task| task.request.len());
        work.after_refusal == AfterRefusal::GoOn
            && work.tasks.len() <= COMMANDS_MAX
            && work.bytes_left >= ROOM_MIN
            && states.map(State::len).chain(requests).sum::<usize>() <= BYTES_MAX
            && !(self.has_slow.load(Relaxed) && self.has_slow_command(module, work))
    }

    fn has_slow_command(&self, module: usize, work: &Work) -> bool {
        let mut slow = self.slow.lock();
        slow.retain(|_, noted| noted.elapsed() < SLOW_FOR);
        self.has_slow.store(!slow.is_empty(), Relaxed);
        work.tasks.iter().any(|task| slow.contains_key(&(module, task.command.clone())))
    }

    /// Records how long a process took to run these commands.
    pub(super) fn note(&self, module: usize, work: &Work, took: Duration) {
        if took <= SLOW && !self.has_slow.load(Relaxed) {
            return;
        }
        let commands: BTreeSet<&CommandName> =
            work.tasks.iter().map(|task| &task.command).collect_tree();
        let mut slow = self.slow.lock();
        if took > SLOW {
            // Any of them may have been the slow one.
            let now = Instant::now();
            slow.extend(commands.iter().map(|command| ((module, (*command).clone()), now)));
            self.has_slow.store(true, Relaxed);
        } else if took <= QUICK && commands.len() == 1 {
            for command in commands {
                slow.remove(&(module, command.clone()));
            }
        }
    }

    /// Queues a batch. Returns true if it is the first, in which case the caller must start a call.
    pub(super) fn wait(
        &self,
        module: usize,
        work: Work,
    ) -> (bool, oneshot::Receiver<Result<Ran, HandlersUnavailable>>) {
        let (reply, ran) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let waiting = waiting.entry(module).or_default();
        waiting.push((work, reply));
        (waiting.len() == 1, ran)
    }

    /// Returns the next call, or `None` if all its callers are gone, and whether more batches wait.
    pub(super) fn next(&self, module: usize) -> (Option<Call>, bool) {
        let (batches, has_more) = {
            let mut waiting = self.waiting.lock();
            let waiting = waiting.entry(module).or_default();
            let count = waiting.len().min(BATCHES_MAX);
            (waiting.drain(..count).collect::<Vec<_>>(), !waiting.is_empty())
        };
        let mut call: Option<Call> = None;
        for (work, reply) in batches.into_iter().filter(|(_, reply)| !reply.is_closed()) {
            let part = Part {
                entities: work.entities.len(),
                tasks: work.tasks.len(),
                bytes_left: work.bytes_left,
                time_max: work.time_max,
                reply,
            };
            match &mut call {
                None => call = Some(Call { work, parts: vec![part] }),
                Some(call) => call.add(work, part),
            }
        }
        (call, has_more)
    }
}

impl Call {
    fn add(&mut self, work: Work, part: Part) {
        let first = self.work.entities.len();
        self.work.entities.extend(work.entities);
        let tasks = work.tasks.into_iter();
        self.work
            .tasks
            .extend(tasks.map(|task| Invocation { entity: first + task.entity, ..task }));
        // Use the smallest budget, so that every batch stays within its own.
        self.work.bytes_left = self.work.bytes_left.min(work.bytes_left);
        self.parts.push(part);
    }

    /// Sends each batch its part of the result.
    pub(super) fn respond(self, ran: Ran) {
        let (mut outcomes, mut states) = (ran.outcomes.into_iter(), ran.states.into_iter());
        for Part { entities, tasks, reply, .. } in self.parts {
            let ran = Ran {
                outcomes: outcomes.by_ref().take(tasks).collect(),
                states: states.by_ref().take(entities).collect(),
            };
            let _ = reply.send(Ok(ran));
        }
    }

    /// Splits the call into its original batches.
    pub(super) fn into_batches(self) -> Vec<(Work, Reply)> {
        let Work { entities, tasks, done, row_bytes_max, after_refusal, ended, shape, .. } =
            self.work;
        let (mut entities, mut tasks, mut first) = (entities.into_iter(), tasks.into_iter(), 0);
        let mut batches = Vec::with_capacity(self.parts.len());
        for part in self.parts {
            let own = |task: Invocation| Invocation { entity: task.entity - first, ..task };
            let work = Work {
                entities: entities.by_ref().take(part.entities).collect(),
                tasks: tasks.by_ref().take(part.tasks).map(own).collect(),
                done,
                bytes_left: part.bytes_left,
                time_max: part.time_max,
                row_bytes_max,
                after_refusal,
                ended,
                shape,
            };
            first += part.entities;
            batches.push((work, part.reply));
        }
        batches
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use quokka_core::{CommandId, EntityId, Json, LoadedEntity, Outcome};

    /// A batch with a command for each entity.
    pub(crate) fn batch(command: &str, entities: &[&str]) -> Work {
        let loaded = |id: &&str| LoadedEntity::read(EntityId::trusted(id), None);
        let task = |entity: usize| Invocation {
            taken: Vec::new(),
            checks_expiry: false,
            unexpired: Vec::new(),
            entity,
            command_id: CommandId::trusted("c"),
            command: CommandName::trusted(command),
            request: Json::null(),
            caller: None,
            precondition: None,
            now: 0,
            bundle: 0,
        };
        Work {
            shape: 0,
            entities: entities.iter().map(loaded).collect(),
            tasks: (0..entities.len()).map(task).collect(),
            done: 0,
            bytes_left: ROOM_MIN * entities.len(),
            row_bytes_max: 1000,
            after_refusal: AfterRefusal::GoOn,
            ended: None,
            time_max: None,
        }
    }

    #[test]
    fn each_batch_gets_its_part_of_the_call() {
        let calls = SharedCalls::default();
        let batches = [&["a", "b"][..], &["c"], &["a", "d", "e"]];
        let waiting: Vec<_> =
            batches.iter().map(|entities| calls.wait(7, batch("add", entities))).collect();
        assert_eq!(
            waiting.iter().map(|(is_first, _)| *is_first).collect::<Vec<_>>(),
            [true, false, false]
        );
        let (call, has_more) = calls.next(7);
        let call = call.unwrap();
        assert_eq!((call.work.bytes_left, has_more), (ROOM_MIN, false));
        // Simulate a process that returns the entity's name for each command.
        let name = |entity: &LoadedEntity| Json::trusted(format!("\"{}\"", entity.id));
        let rejected = |task: &Invocation| Outcome::Rejected {
            rejection: name(&call.work.entities[task.entity]),
        };
        let ran = Ran {
            outcomes: call.work.tasks.iter().map(rejected).collect(),
            states: call.work.entities.iter().map(|entity| Some(name(entity))).collect(),
        };
        call.respond(ran);
        for (entities, (_, mut ran)) in batches.iter().zip(waiting) {
            let Ran { outcomes, states } = ran.try_recv().unwrap().unwrap();
            let names: Vec<Json> =
                entities.iter().map(|id| Json::trusted(format!("\"{id}\""))).collect();
            let expected = names.iter().map(|name| Outcome::Rejected { rejection: name.clone() });
            assert_eq!(outcomes, expected.collect::<Vec<_>>());
            assert_eq!(states, names.into_iter().map(Some).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_call_splits_into_the_batches_that_still_have_callers() {
        let calls = SharedCalls::default();
        let works = [batch("add", &["a", "b"]), batch("take", &["c"]), batch("add", &["d", "e"])];
        let mut waiting: Vec<_> = works.iter().map(|work| calls.wait(7, work.clone())).collect();
        drop(waiting.remove(1));
        let batches = calls.next(7).0.unwrap().into_batches();
        let works_again: Vec<&Work> = batches.iter().map(|(work, _)| work).collect();
        assert_eq!(works_again, [&works[0], &works[2]]);
    }

    #[test]
    fn many_batches_take_several_calls() {
        let calls = SharedCalls::default();
        let _waiting: Vec<_> =
            (0..=BATCHES_MAX).map(|_| calls.wait(0, batch("add", &["a"]))).collect();
        assert!(calls.next(0).1);
        let (call, has_more) = calls.next(0);
        assert_eq!((call.unwrap().work.tasks.len(), has_more), (1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_commands_run_alone_until_they_are_fast() {
        let calls = SharedCalls::default();
        let (quick, slow) = (batch("quick", &["a"]), batch("slow", &["b"]));
        let admitted = || [&quick, &slow].map(|work| calls.admits(0, work));
        let mut both = quick.clone();
        both.tasks.extend(slow.tasks.clone());
        calls.note(0, &both, SLOW);
        assert_eq!(admitted(), [true, true]);
        // Either command may have been the slow one.
        calls.note(0, &both, SLOW * 2);
        assert_eq!(admitted(), [false, false]);
        assert!(calls.admits(1, &slow), "another module");
        calls.note(0, &quick, QUICK);
        calls.note(0, &slow, SLOW);
        assert_eq!(admitted(), [true, false]);
        tokio::time::advance(SLOW_FOR).await;
        assert_eq!(admitted(), [true, true]);
    }
}
