//! Admits a bundle or a transaction, which counts towards the partition of its first command.

use super::context::BundleContext;
use super::queue::GROUP_MAX;
use crate::partition::admission::{Arrival, Place, wait_target};
use crate::partition::cause::Overload;
use crate::partition::command::{Bundled, Command, CommandError};
use quokka_core::EntityType;
use tokio::time::Instant;

impl BundleContext {
    /// With a `deadline`, it is also refused for its expected wait. One that begins with an unknown
    /// type needs no place, because it fails at once.
    pub(super) fn admit(
        &self,
        commands: &[Bundled],
        deadline: Option<Instant>,
    ) -> Result<Option<Place>, CommandError> {
        if self.shared.closing.is_cancelled() {
            return Err(CommandError::ShuttingDown);
        }
        let place = commands.first().and_then(|Bundled { entity_type, command, .. }| {
            let load = self.registry.load_of_bundles(entity_type)?;
            Some(load.admit(Arrival {
                shard: self.shared.log.shards().shard_of(&command.entity_id),
                bytes: commands.iter().map(|it| it.command.documents_len()).sum(),
                deadline,
                crowded_from: self.commands_in_time(entity_type, command).div_ceil(commands.len()),
            }))
        });
        let place = place.transpose().map_err(CommandError::Overloaded)?;
        if self.is_full() {
            return Err(CommandError::Overloaded(place.map_or(Overload::QueueFull, Place::refuse)));
        }
        Ok(place)
    }

    /// Whether a transaction whose sender can wait would be admitted now.
    pub(crate) fn has_room(&self, entity_type: &EntityType, root: &Command) -> bool {
        let shard = self.shared.log.shards().shard_of(&root.entity_id);
        let load = self.registry.load_of_bundles(entity_type);
        !self.is_full() && load.is_none_or(|load| load.has_memory(shard))
    }

    fn is_full(&self) -> bool {
        self.queue.commands() >= self.shared.options.queue_max
    }

    /// How many such commands fit in one group, and run within the [`wait_target`].
    fn commands_in_time(&self, entity_type: &EntityType, command: &Command) -> usize {
        let target = wait_target(self.shared.options.timeout);
        let in_time = match self.registry.handlers_of(entity_type) {
            Some(handlers) if !handlers.is_transaction(&command.name) => {
                handlers.commands_within(target)
            }
            _ => self.costs.within(&(entity_type.clone(), command.name.clone()), target),
        };
        in_time.clamp(1, GROUP_MAX)
    }
}
