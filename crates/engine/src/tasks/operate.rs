//! What operators see of tasks, and have done to them.

use super::runner::Tasks;
use crate::cluster::Asker;
use crate::partition::{Command, CommandError, TASK_IS_GONE, WhenFull};
use quokka_core::tasks::{CANCELLED, Cause, TaskKey};
use quokka_core::{CommandName, Json, Version};
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{self, Filter, Page, Place, Row};
use std::time::Duration;

/// How often a task is read again that has changed before it could be acted on.
const TRIES_MAX: usize = 20;
/// What is said of one that changes all the time.
const RESTLESS: CommandError = CommandError::Overloaded { retry_after: Duration::from_secs(1) };

impl Tasks {
    /// At most `limit` tasks, behind those of an earlier page.
    pub async fn list(
        &self,
        filter: &Filter,
        after: Option<&Place>,
        limit: usize,
    ) -> Result<Page, StoreError> {
        if !self.has_tables() {
            return Ok(Page::default());
        }
        tasks::list(self.store(), filter, after, limit).await
    }

    async fn find(&self, task: &TaskKey) -> Result<Option<Row>, StoreError> {
        if !self.has_tables() {
            return Ok(None);
        }
        let mut found = tasks::of_entity(self.store(), &task.entity, task.name.as_str(), 1).await?;
        Ok(found.pop().filter(|row| row.task == *task))
    }

    /// Cancels a task by an event of the entity that set it. Returns the version of that event;
    /// none where there is no such task, or no longer.
    pub async fn cancel(
        &self,
        task: &TaskKey,
        caller: Option<&Json>,
        asker: Asker<'_>,
    ) -> Result<Option<Version>, CommandError> {
        for _ in 0..TRIES_MAX {
            let Some(row) = self.find(task).await? else { return Ok(None) };
            let command = Command {
                entity_id: task.entity.entity_id.clone(),
                command_id: row.firing(Cause::Cancelled).command_id(),
                is_fresh_id: false,
                name: CommandName::trusted(CANCELLED),
                request: Json::null(),
                precondition: None,
                caller: caller.cloned(),
            };
            let (router, entity_type) = (self.0.cluster.router(), &task.entity.entity_type);
            let sent = router.submit(entity_type, command, WhenFull::Refuse, asker).await?;
            match sent.answer().await.result {
                Ok((answer, _)) => return Ok(Some(answer.version)),
                Err(CommandError::Failed(failure)) if failure == TASK_IS_GONE => {}
                Err(error) => return Err(error),
            }
        }
        Err(RESTLESS)
    }

    /// Has a task be due now, in the place of its next time. Returns it as it was before; none
    /// where there is no such task.
    pub async fn run_now(&self, task: &TaskKey) -> Result<Option<Row>, CommandError> {
        let Some(first) = self.find(task).await? else { return Ok(None) };
        let mut row = first.clone();
        for _ in 0..TRIES_MAX {
            // One that is due keeps its place in the line.
            let is_due = row.due_at.is_some_and(|due_at| due_at <= row.now);
            let taken = if is_due { Ok(true) } else { tasks::take(self.store(), &row, 0).await };
            // A statement whose connection was lost may still land.
            if taken.map_err(|_| CommandError::OutcomeUnknown)? {
                self.alarms().ring(&row.address);
                return Ok(Some(row));
            }
            let Some(again) = self.find(task).await? else { return Ok(None) };
            // It has run meanwhile, and its next run was not asked for.
            if again.version == first.version && again.planned_at != first.planned_at {
                return Ok(Some(first));
            }
            row = again;
        }
        Err(RESTLESS)
    }

    /// Whether calls wait since a backup was restored.
    pub async fn are_calls_held(&self) -> Result<bool, StoreError> {
        Ok(self.has_tables() && tasks::are_calls_held(self.store()).await?)
    }

    /// Lets them go on; whether they have waited.
    pub async fn release_calls(&self) -> Result<bool, StoreError> {
        let were_held = self.are_calls_held().await?;
        if were_held {
            tasks::release(self.store()).await?;
            self.alarms().ring_all();
        }
        Ok(were_held)
    }
}
