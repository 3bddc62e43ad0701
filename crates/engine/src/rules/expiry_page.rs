//! Evaluates `expires` on stored documents, and finds those that new code would delete at once.

use super::stored::Stored;
use quokka_core::{EntityId, Event, Version};
use quokka_handler::{Handlers, system_commands};
use quokka_platform::clock::now_micros;
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{Row, expiry};
use std::collections::{HashMap, HashSet};

/// What `expires` returns for some documents.
#[derive(Default)]
pub(super) struct ExpiryPage {
    pub documents: usize,
    /// The version and the time of each document that expires, and is not held.
    pub times: HashMap<EntityId, (Version, i64)>,
    /// How many had expired when the code arrived, although they have no timer for such a time.
    pub held: u64,
    /// The documents on which the function fails, with the reasons.
    pub failures: Vec<(EntityId, String)>,
}

impl ExpiryPage {
    /// Adds documents. Without `arrived_at`, none is held.
    pub(super) async fn add(
        &mut self,
        stored: Stored<'_>,
        handlers: &dyn Handlers,
        events: Vec<Event>,
        arrived_at: Option<i64>,
    ) -> Result<(), StoreError> {
        let Stored { store, entity_type, .. } = stored;
        let times = system_commands::expiry_times(handlers, &Vec::from_iter(&events)).await;
        let times = times.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let mut past = Vec::new();
        for (event, time) in events.into_iter().zip(times) {
            self.documents += 1;
            match time {
                Ok(None) => {}
                Ok(Some(at)) => {
                    past.extend((Some(at) <= arrived_at).then(|| event.entity_id.clone()));
                    self.times.insert(event.entity_id, (event.version, at));
                }
                Err(reason) => self.failures.push((event.entity_id, reason)),
            }
        }
        // Such a timer shows that earlier code, or a command, has already decided the deletion.
        let is_decided = |timer: &Row| {
            let time = self.times.get(&timer.task.entity.entity_id).map(|(_, at)| *at);
            Some(timer.planned_at) <= time.max(Some(timer.now.min(now_micros() / 1000)))
        };
        let timers =
            expiry::timers(store, entity_type, &past).await?.into_iter().filter(is_decided);
        let due: HashSet<_> = timers.map(|timer| timer.task.entity.entity_id).collect();
        past.retain(|id| !due.contains(id));
        if past.is_empty() {
            return Ok(());
        }
        // The timer is also missing if it has just fired.
        for (id, newest) in past.iter().zip(store.newest_places(entity_type, &past).await?) {
            let version = self.times.remove(id).map(|(version, _)| version);
            self.held += u64::from(newest.map(|it| it.version) == version);
        }
        Ok(())
    }
}
