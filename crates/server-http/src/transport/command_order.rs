//! Queues the commands that one HTTP/2 connection sends to an entity in their order of arrival.

use hyper::{Method, Request, Version};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Orders the commands of one HTTP/2 connection, whose requests otherwise run concurrently.
#[derive(Default)]
pub(super) struct CommandTurns(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    count: u64,
    /// The commands that are neither queued nor have failed, by entity and in order of arrival. The
    /// token of an entity's first one is cancelled.
    by_entity: HashMap<String, BTreeMap<u64, CancellationToken>>,
}

/// A request extension: a command's turn among those for the same entity on its connection.
#[derive(Clone)]
pub(crate) struct CommandTurn(Arc<OrderSlot>);

struct OrderSlot {
    waiting: Arc<Mutex<Waiting>>,
    entity: String,
    number: u64,
    is_first: CancellationToken,
}

impl CommandTurns {
    /// Assigns a command its turn. Must be called in the order in which requests arrive.
    pub(super) fn take<B>(&self, request: &mut Request<B>) {
        if request.version() != Version::HTTP_2 || request.method() != Method::POST {
            return;
        }
        let Some(entity) = entity_of(request.uri().path()).map(str::to_owned) else { return };
        let (mut waiting, is_first) = (self.0.lock(), CancellationToken::new());
        waiting.count += 1;
        let number = waiting.count;
        let line = waiting.by_entity.entry(entity.clone()).or_default();
        if line.is_empty() {
            is_first.cancel();
        }
        line.insert(number, is_first.clone());
        drop(waiting);
        let slot = OrderSlot { waiting: self.0.clone(), entity, number, is_first };
        request.extensions_mut().insert(CommandTurn(Arc::new(slot)));
    }
}

/// The `type/id` part of a command's path.
fn entity_of(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/v1/entities/")?;
    let end = rest.match_indices('/').nth(1).map_or(rest.len(), |(at, _)| at);
    Some(&rest[..end])
}

impl CommandTurn {
    /// Waits until all earlier commands are queued or have failed.
    pub(crate) async fn wait(&self) {
        self.0.is_first.cancelled().await;
    }

    /// Marks the command as queued, which releases the next one.
    pub(crate) fn finish(&self) {
        self.0.leave();
    }
}

impl OrderSlot {
    fn leave(&self) {
        let by_entity = &mut self.waiting.lock().by_entity;
        let Some(line) = by_entity.get_mut(&self.entity) else { return };
        line.remove(&self.number);
        match line.first_key_value() {
            Some((_, first)) => first.cancel(),
            None => drop(by_entity.remove(&self.entity)),
        }
    }
}

impl Drop for OrderSlot {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn turn(turns: &CommandTurns, path: &str) -> Option<CommandTurn> {
        let mut request =
            Request::builder().method("POST").version(Version::HTTP_2).uri(path).body(()).unwrap();
        turns.take(&mut request);
        request.extensions().get().cloned()
    }

    #[test]
    fn commands_for_one_entity_wait_for_each_other_and_for_no_other() {
        let turns = CommandTurns::default();
        let first = turn(&turns, "/v1/entities/account/a/open").unwrap();
        let second = turn(&turns, "/v1/entities/account/a/charge").unwrap();
        let third = turn(&turns, "/v1/entities/account/a/charge").unwrap();
        let other = turn(&turns, "/v1/entities/account/b/charge").unwrap();
        assert!(first.wait().now_or_never().is_some());
        assert!(other.wait().now_or_never().is_some());
        assert!(second.wait().now_or_never().is_none());
        first.finish();
        assert!(second.wait().now_or_never().is_some());
        assert!(third.wait().now_or_never().is_none());
        drop(second);
        assert!(
            third.wait().now_or_never().is_some(),
            "a request that fails before it is queued does not block the next"
        );
        assert!(turn(&turns, "/v1/commands").is_none());
    }

    #[test]
    fn in_any_order_of_failures_only_the_earliest_command_may_continue() {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let turns = CommandTurns::default();
            let mut all = [(); 4].map(|()| turn(&turns, "/v1/entities/account/a/charge"));
            for failed in order {
                all[failed] = None;
                let may_continue =
                    all.iter().flatten().map(|it| it.wait().now_or_never().is_some());
                assert!(may_continue.enumerate().all(|(at, may)| may == (at == 0)), "{order:?}");
            }
            drop(all);
            assert!(turns.0.lock().by_entity.is_empty());
        }
    }
}
