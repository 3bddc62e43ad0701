//! The router: hands each command to the worker of its partition, here or on the node that owns it,
//! and bundles that want a busy entity to its owner.
//!
//! A command is handled here where this node owns the shard or nobody does, where the owner cannot
//! be reached, and where another node has passed it on: none is passed on twice.
//!
//! A command's route, the local queue or the link to the owner, affects speed only: the database's
//! unique keys decide on either. A route does have to keep the order of the commands that one
//! client sends. So the route of a shard changes only when all commands that were sent on the old
//! route are answered, and commands that arrive meanwhile wait for that. They wait until the
//! answers exist, not until clients have read them: a client that reads nothing delays nobody else.

use super::busy::BusyEntities;
use super::link::{Handled, Link, LinkContext, RemotePending, Sent, SessionHandle};
use crate::partition::{
    self, BundleResult, Bundled, Command, CommandError, HeldUntilAnswered, Partitions, Sampled,
    WhenFull,
};
use arc_swap::ArcSwap;
use quokka_core::{Answer, CommandId, EntityKey, EntityType, Member, NodeId, ShardId, ShardMap};
use quokka_platform::metrics::Fallback;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::Instant;

/// Where the commands of a shard go: through this session with its owner, or, where there is none,
/// to the queues of this node. A new session with the same owner is another route: what the one
/// before it left unanswered may still be under way here.
type Route = Option<SessionHandle>;

/// The route of a shard.
#[derive(Default)]
struct ShardRoute {
    /// Each command that is under way holds the lock for reading.
    route: Arc<RwLock<Route>>,
    /// Held by whoever changes the route: those who want the same change wait for it once, and not
    /// for each other's commands.
    change: Mutex<()>,
}

/// Who sent a command, as far as its route depends on that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asker<'a> {
    /// A client of this node.
    Client {
        /// The W3C trace of its request: its id, or, where the request has a span, the whole
        /// `traceparent` that names that span.
        trace_id: Option<&'a str>,
    },
    /// Another node, which forwarded it. It is handled here, whatever the shard map says, so that
    /// no command is forwarded twice.
    Node,
}

impl Asker<'_> {
    fn sampled(self) -> Option<Sampled> {
        match self {
            Asker::Client { trace_id } => Sampled::here(trace_id),
            Asker::Node => None,
        }
    }
}

/// Routes commands; shared by all requests of a node.
pub struct Router {
    own: NodeId,
    context: Arc<LinkContext>,
    /// By shard. None where there are no other nodes.
    routes: Option<Box<[ShardRoute]>>,
    /// By shard, the link to its owner; none where this node handles it.
    links_by_shard: ArcSwap<Vec<Option<Arc<Link>>>>,
    links_by_node: parking_lot::Mutex<BTreeMap<NodeId, Arc<Link>>>,
    pub(super) busy: BusyEntities,
    /// Whether a command with a caller has come. From then on, an owner of a version that does not
    /// take callers gets no commands at all: one client may send commands with a caller and
    /// without, and they have to keep their order.
    has_callers: AtomicBool,
}

/// A command that was queued, here or at its owner. The route of its shard stays as it is until the
/// command is answered.
pub struct Pending(Destination);

enum Destination {
    Local(partition::Pending),
    Remote(RemotePending),
}

impl Pending {
    /// Waits for the answer.
    pub async fn answer(self) -> Handled {
        match self.0 {
            Destination::Local(pending) => Handled { result: pending.answer().await, by: None },
            Destination::Remote(pending) => pending.answer().await,
        }
    }
}

impl Router {
    /// A node that handles everything itself.
    pub fn alone(own: NodeId, context: Arc<LinkContext>) -> Router {
        Router {
            own,
            context,
            routes: None,
            links_by_shard: ArcSwap::default(),
            links_by_node: Default::default(),
            busy: BusyEntities::default(),
            has_callers: AtomicBool::new(false),
        }
    }

    /// A node among others; nobody owns anything yet.
    pub fn among_others(own: NodeId, context: Arc<LinkContext>) -> Router {
        let shards = context.partitions.log().shards().get();
        let routes = (0..shards).map(|_| ShardRoute::default()).collect();
        Router { routes: Some(routes), ..Router::alone(own, context) }
    }

    /// Follows a map from now on.
    pub fn follow(&self, map: &ShardMap) {
        let mut links = self.links_by_node.lock();
        let others: BTreeMap<&NodeId, &Member> = map
            .members
            .iter()
            .filter(|member| member.id != self.own)
            .map(|member| (&member.id, member))
            .collect();
        links.retain(|id, link| others.get(id).is_some_and(|member| *member == link.owner()));
        for (id, member) in others {
            links
                .entry(id.clone())
                .or_insert_with(|| Arc::new(Link::start(member.clone(), self.context.clone())));
        }
        let link = |shard: usize| {
            map.owner(ShardId(shard as u16)).and_then(|owner| links.get(&owner.id)).cloned()
        };
        let after: Vec<Option<Arc<Link>>> = (0..map.owners.len()).map(link).collect();
        let before = self.links_by_shard.swap(Arc::new(after.clone()));
        drop(links);
        let is_lost = |shard: ShardId| {
            let is_elsewhere = |links: &[Option<Arc<Link>>]| {
                links.get(usize::from(shard.0)).is_some_and(Option::is_some)
            };
            is_elsewhere(&after) && !is_elsewhere(&before)
        };
        self.context.partitions.forget(is_lost);
    }

    /// The link to the owner of a shard; none where this node handles it.
    pub(super) fn link_to_owner(&self, shard: ShardId) -> Option<Arc<Link>> {
        self.links_by_shard.load().get(usize::from(shard.0)).cloned().flatten()
    }

    /// How long the other end of a link may be silent.
    pub fn silence_max(&self) -> Duration {
        self.context.silence_max
    }

    /// The queues of this node.
    pub fn partitions(&self) -> &Partitions {
        &self.context.partitions
    }

    /// Takes a place in the queue of the entity's partition, here or at its owner. Commands of one
    /// entity are run in the order in which this returns.
    pub async fn submit(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        asker: Asker<'_>,
    ) -> Result<Pending, CommandError> {
        let partitions = &self.context.partitions;
        let timeout = partitions.timeout();
        let here = |command, timeout, kept| {
            partitions.submit_traced(
                entity_type,
                command,
                when_full,
                timeout,
                kept,
                asker.sampled(),
            )
        };
        let (Some(routes), Asker::Client { trace_id }) = (&self.routes, asker) else {
            let pending = here(command, timeout, None).await?;
            return Ok(Pending(Destination::Local(pending)));
        };
        if command.caller.is_some() && !self.has_callers.load(Relaxed) {
            self.has_callers.store(true, Relaxed);
        }
        let shard = partitions.log().shards().shard_of(&command.entity_id);
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        let route = self.current_route(&routes[usize::from(shard.0)], shard, deadline).await?;
        let session = Route::clone(&route);
        let kept: HeldUntilAnswered = Some(Box::new(route));
        let Some(session) = session else {
            let pending = here(command, left(), kept).await?;
            return Ok(Pending(Destination::Local(pending)));
        };
        match session.send(entity_type, command, when_full, left(), trace_id, kept).await? {
            Sent::Forwarded(pending) => Ok(Pending(Destination::Remote(pending))),
            Sent::Returned { command, kept } => {
                self.context.metrics.fell_back(Fallback::Unreachable);
                let pending = here(command, left(), kept).await?;
                Ok(Pending(Destination::Local(pending)))
            }
        }
    }

    /// Runs a bundle at the owner of its busiest entity, where it meets the others that want that
    /// entity. One without a busy entity is run here.
    pub async fn run_bundle(
        &self,
        commands: Vec<Bundled>,
        asker: Asker<'_>,
    ) -> Handled<BundleResult> {
        let (partitions, mut commands) = (&self.context.partitions, commands);
        if let Asker::Client { trace_id } = asker
            && let Some(link) = self.owner_of_busiest(&commands)
        {
            match link.session().await {
                Some(session) => {
                    match session.run_bundle(commands, partitions.bundle_timeout(), trace_id).await
                    {
                        Ok(handled) => return handled,
                        Err(returned) => commands = returned,
                    }
                }
                None => self.context.metrics.fell_back(Fallback::Unreachable),
            }
        }
        let (timeout, sampled) = (partitions.bundle_timeout(), asker.sampled());
        Handled { result: partitions.run_bundle_traced(commands, timeout, sampled).await, by: None }
    }

    /// The other node that owns the entity of a bundle that most others want; none where this one
    /// does, or none is busy.
    fn owner_of_busiest(&self, commands: &[Bundled]) -> Option<Arc<Link>> {
        self.routes.as_ref()?;
        let busiest = self.busy.busiest(
            commands.iter().map(|bundled| (&bundled.entity_type, &bundled.command.entity_id)),
        )?;
        self.link_to_owner(self.context.partitions.log().shards().shard_of(busiest))
    }

    /// The session through which an owner gets commands; none where it cannot be reached, or does
    /// not take those that come here.
    async fn session(&self, link: &Link) -> Option<SessionHandle> {
        let session = link.session().await?;
        (session.takes_callers() || !self.has_callers.load(Relaxed)).then_some(session)
    }

    /// The route that a command of the shard takes now. It stays as it is until the guard is
    /// dropped.
    async fn current_route(
        &self,
        ShardRoute { route, change }: &ShardRoute,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<OwnedRwLockReadGuard<Route>, CommandError> {
        let find = async {
            let link = self.link_to_owner(shard);
            let wanted = match &link {
                Some(link) => self.session(link).await,
                None => None,
            };
            if link.is_some() && wanted.is_none() {
                self.context.metrics.fell_back(Fallback::Unreachable);
            }
            let current = route.clone().read_owned().await;
            if *current == wanted {
                return current;
            }
            drop(current);
            let _change = change.lock().await;
            let current = route.clone().read_owned().await;
            if *current == wanted {
                return current;
            }
            drop(current);
            // Comes after all that took the old route, and before all that comes later.
            let mut current = route.clone().write_owned().await;
            *current = wanted;
            OwnedRwLockWriteGuard::downgrade(current)
        };
        tokio::time::timeout_at(deadline, find)
            .await
            .map_err(|_| CommandError::Overloaded { retry_after: Duration::from_secs(1) })
    }

    /// What a command was answered, after all that was queued before on the node that owns the
    /// entity; none where it never happened.
    pub async fn look_up(
        &self,
        entity: &EntityKey,
        command_id: &CommandId,
        asker: Asker<'_>,
    ) -> Result<Option<Arc<Answer>>, CommandError> {
        let partitions = &self.context.partitions;
        let link = match asker {
            Asker::Client { .. } => {
                self.link_to_owner(partitions.log().shards().shard_of(&entity.entity_id))
            }
            Asker::Node => None,
        };
        if let Some(link) = link
            && let Some(session) = self.session(&link).await
            && let Some(Ok(found)) = session.look_up(entity, command_id, partitions.timeout()).await
        {
            return Ok(found);
        }
        // The owner cannot say; the database can.
        partitions.look_up(entity, command_id).await
    }

    /// Closes the links; what is on its way is still answered.
    pub fn close(&self) {
        self.links_by_shard.store(Arc::default());
        self.links_by_node.lock().clear();
    }
}
