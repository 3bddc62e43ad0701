//! Runs a recorded command that declares `uses` again.
//!
//! An entity that it wrote starts from the version before the callee's event. The log does not say
//! which versions it only read, so those are found by its commit time. If that is ambiguous, a
//! difference proves nothing, and the command counts as not checked.

use super::{ROW_BYTES_MAX, Replay, loaded};
use crate::tools::develop::again::{self, Happened};
use crate::tools::develop::show::differences;
use crate::tools::develop::transaction::{self, Start};
use anyhow::Context;
use quokka_core::origin::Via;
use quokka_core::transaction::{Finished, Root};
use quokka_core::{CommandId, EntityKey, Event, EventOutcome, LoadedEntity, StoredEvent};
use quokka_storage::log::{Found, When};

/// An entity that changed this close to a commit, in microseconds, may have done so before or after.
const AMBIGUOUS: i64 = 1_000_000;

impl Replay<'_> {
    /// Describes the differences, if there are any. Returns `None` if they prove nothing.
    pub(super) async fn transaction(
        &self,
        then: &Happened,
        stored: &StoredEvent,
    ) -> anyhow::Result<Option<String>> {
        let (entity_type, entity_id) =
            (self.handlers.entity_type().clone(), then.before.id.clone());
        let start = Start {
            root: Root {
                entity: EntityKey { entity_type, entity_id },
                invocation: then.task.clone(),
            },
            before: then.before.clone(),
            holders: Default::default(),
            row_bytes_max: ROW_BYTES_MAX,
        };
        let mut is_exact = true;
        let load = async |key: &EntityKey, command_id| {
            let (entity, is_known) =
                self.entity_before(key, command_id, stored.committed_at).await?;
            is_exact &= is_known;
            Ok(entity)
        };
        let finished = transaction::run(self.all, start, load).await?;
        let outcome = finished.outcome().context("no outcome")?;
        let mut lines = again::compare(then, outcome, again::state_after(&then.before, outcome));
        if lines.is_empty() && outcome.event_outcome() == Some(then.outcome) {
            lines = self.compare_calls(&finished, &stored.event).await?;
        }
        let is_certain =
            lines.is_empty() || (is_exact && self.had_claimed(&finished, then).await?);
        Ok(is_certain.then_some(lines))
    }

    /// Whether each command that claims a unique value was accepted then. Otherwise the value may
    /// have been taken, and its former holders are unknown.
    async fn had_claimed(&self, finished: &Finished, then: &Happened) -> anyhow::Result<bool> {
        let mut claimed = 0;
        for write in &finished.writes {
            let count = write.outcome.unique().map_or(0, |change| change.wanted().count());
            let key = &finished.seen[write.entity];
            if count > 0 && self.recorded(key, write.command_id.clone()).await?.is_some() {
                claimed += count;
            }
        }
        Ok(finished.wanted.is_empty()
            || (then.outcome == EventOutcome::Accepted && claimed == finished.wanted.len()))
    }

    async fn recorded(
        &self,
        key: &EntityKey,
        command_id: CommandId,
    ) -> anyhow::Result<Option<Event>> {
        if !self.tables.contains(&key.entity_type) {
            return Ok(None);
        }
        let mut found =
            self.log.find(&key.entity_type, &[(key.entity_id.clone(), command_id)]).await?;
        Ok(found.pop().flatten().map(|stored| stored.event))
    }

    /// An entity as a transaction found it, and whether that is certain.
    async fn entity_before(
        &self,
        key: &EntityKey,
        command_id: CommandId,
        time: i64,
    ) -> anyhow::Result<(LoadedEntity, bool)> {
        let new = LoadedEntity::new(key.entity_id.clone());
        if !self.tables.contains(&key.entity_type) {
            return Ok((new, true));
        }
        if let Some(event) = self.recorded(key, command_id).await? {
            let before = self.before(&key.entity_type, &event, None).await?;
            return Ok((
                loaded(&event.entity_id, before.as_ref().map(|entry| entry.event())),
                true,
            ));
        }
        let at = |time| self.log.entity(key, When::Time(time));
        let found = at(time - 1).await?;
        let is_known = at(time - AMBIGUOUS).await? == found && at(time + AMBIGUOUS).await? == found;
        Ok(match found {
            Found::Event(stored) => (loaded(&key.entity_id, Some(&stored.event)), is_known),
            Found::Nothing | Found::NotThen(_) | Found::Absent(_) => (new, is_known),
            Found::Erased => (new, false),
        })
    }

    /// Compares the commands that a transaction runs now with the recorded ones.
    async fn compare_calls(
        &self,
        Finished { writes, seen, .. }: &Finished,
        root: &Event,
    ) -> anyhow::Result<String> {
        let mut lines = String::new();
        for write in &writes[..writes.len() - 1] {
            let (key, command) = (&seen[write.entity], &write.command);
            let recorded = self.recorded(key, write.command_id.clone()).await?;
            lines += &match recorded.filter(|event| event.command == *command) {
                None => format!("\n    now it also runs {key} {command}"),
                Some(event) => {
                    let had = format!("the request to {key} {command} had");
                    differences([&had, "now"], [Some(&event.request), Some(&write.request)])
                }
            };
        }
        // The size of a callee's bundle includes the events of its callers.
        let size = root.bundle.as_ref().map_or(1, |part| part.size as usize);
        if Via::of(&root.command_id).is_none() && writes.len() < size {
            lines += &format!("\n    it wrote {size} events, now {}", writes.len());
        }
        Ok(lines)
    }
}
