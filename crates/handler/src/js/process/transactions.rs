//! Sends a sequence of transactions to a process, and supplies the entities that it asks for.

use super::pool::{Ended, Pool};
use super::protocol::{End, Message, SequenceItem};
use super::slots::hangs;
use crate::HandlersUnavailable;
use crate::sequence::{Sequence, Source, Transacted};
use quokka_core::transaction::{Fetched, Finished, Root};
use quokka_core::{EntityKey, EntityType};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// What one process has made of a sequence.
struct Attempt {
    finished: Vec<(Finished, Duration)>,
    ended: Ended,
    fetched: Vec<EntityKey>,
    has_stand_in: bool,
}

impl Pool {
    /// Runs transactions in one process. The root of one that gets stuck becomes suspect.
    pub(crate) async fn transact(
        self: &Arc<Self>,
        sequence: Sequence,
        source: &dyn Source,
        module_of: impl Fn(&EntityType) -> Option<usize>,
    ) -> Result<Transacted, HandlersUnavailable> {
        let note = |root: Option<&Root>, has_failed| {
            if let Some(Root { entity, invocation, .. }) = root
                && let Some(module) = module_of(&entity.entity_type)
            {
                self.slots.note_one(module, &entity.entity_id, &invocation.command, has_failed);
            }
        };
        if sequence.slow.is_some() {
            let (finished, time) = self.transact_slowly(&sequence, source).await?;
            note(sequence.roots.first(), finished.outcome().is_some_and(hangs));
            return Ok(Transacted { finished: vec![(finished, time)], stuck: 0 });
        }
        let Attempt { finished, ended, has_stand_in, .. } =
            self.attempt(&sequence, source, true).await?;
        let stuck = match ended {
            Ended::Reported(End::Done | End::Paused) => 0,
            Ended::Reported(_) => {
                // A made-up state may be the cause.
                note(sequence.roots.get(finished.len()).filter(|_| !has_stand_in), true);
                1
            }
            // Any of the rest may be the cause.
            Ended::Died(_) => sequence.roots.len() - finished.len(),
        };
        Ok(Transacted { finished, stuck })
    }

    /// Runs a transaction that may end its process. It fails as a crash if it ends a second one,
    /// which has no resident states.
    async fn transact_slowly(
        self: &Arc<Self>,
        sequence: &Sequence,
        source: &dyn Source,
    ) -> Result<(Finished, Duration), HandlersUnavailable> {
        let mut attempt = self.attempt(sequence, source, true).await?;
        if attempt.finished.is_empty() && !matches!(attempt.ended, Ended::Reported(End::Overran)) {
            attempt = self.attempt(sequence, source, false).await?;
        }
        if let Some(result) = attempt.finished.pop() {
            return Ok(result);
        }
        let outcome = attempt.ended.into_failure();
        // The failure may depend on any entity that the process had.
        let mut used: Vec<EntityKey> = sequence.roots.iter().map(|it| it.entity.clone()).collect();
        for (entity_type, entity) in &sequence.setup.entities {
            let key = EntityKey { entity_type: entity_type.clone(), entity_id: entity.id.clone() };
            used.extend((used.first() != Some(&key)).then_some(key));
        }
        used.extend(attempt.fetched);
        Ok((Finished { unrecorded: Some(outcome), used, ..Finished::default() }, Duration::ZERO))
    }

    async fn attempt(
        self: &Arc<Self>,
        sequence: &Sequence,
        source: &dyn Source,
        may_keep: bool,
    ) -> Result<Attempt, HandlersUnavailable> {
        let lease = self.lease(sequence.slow.is_some()).await?;
        let (mut items, mut fetched, mut has_stand_in) = (Vec::new(), Vec::new(), false);
        let mut message = Message::Transact { sequence: Cow::Borrowed(sequence), may_keep };
        let ended = loop {
            let ended = lease.exchange(&message, &mut items, sequence.roots.len()).await;
            if let Message::Fetched(None) = message {
                return Err(HandlersUnavailable::not_fetched());
            }
            let is_request = |item: &mut _| matches!(item, SequenceItem::Wants(_));
            let (Some(SequenceItem::Wants(wanted)), Ended::Reported(End::Waits)) =
                (items.pop_if(is_request), &ended)
            else {
                break ended;
            };
            fetched.push(wanted.key.clone());
            let entity = source.fetch(wanted).await;
            has_stand_in |= matches!(entity, Some(Fetched::StandIn(_)));
            message = Message::Fetched(entity);
        };
        if let Ended::Died(error) = &ended {
            warn!(error, "a handler process died");
        }
        let finished = items.into_iter().filter_map(|item| match item {
            SequenceItem::Finished(finished, time) => Some((finished, time)),
            SequenceItem::Wants(_) => None,
        });
        Ok(Attempt { finished: finished.collect(), ended, fetched, has_stand_in })
    }
}
