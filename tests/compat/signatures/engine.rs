//! The released types and functions of partitions, the cluster, the feed and tasks.

use bytes::Bytes;
use hyper::Response;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use quokka::cluster::election::{Candidacy, DatabaseElection, Leadership};
use quokka::cluster::heartbeat::{Heartbeat, NodeStatus, Question, Refusal, Reply};
use quokka::cluster::leader::{Leader, Process, RequiredCheck, Timeouts};
use quokka::cluster::link::client::Link;
use quokka::cluster::link::{Handled, LinkContext, RemotePending, Sent, SessionHandle};
use quokka::cluster::member::{ClusterState, Joining, Membership};
use quokka::cluster::peer::{Peer, PeerError, Server};
use quokka::cluster::reach::{Identity, JoinError, ProbeResult};
use quokka::cluster::router::{Asker, Router};
use quokka::cluster::{Cluster, NodeEntry, Status, Topology};
use quokka::core::tasks::TaskKey;
use quokka::core::{
    Answer, CommandId, CommandName, EntityId, EntityKey, EntityType, Json, LogIdentity, Member,
    NodeId, Place, Precondition, ShardCount, ShardId, ShardMap, StoredEvent, Term, Version,
};
use quokka::feed::{
    Delivered, EntityFilter, Feed, FeedError, Follower, Freshness, Page, PageBack, Rejected, Scope,
    Selection, Since, Tokens,
};
use quokka::handler::{HandlerSet, Handlers};
use quokka::log::{Entry, Log, Replica, Tail, TailOptions};
use quokka::partition::{
    Alarms, BundleError, BundleResult, Bundled, Command, CommandError, CommandResult,
    HeldUntilAnswered, Options, Partitions, Pending, Reference, WhenFull,
};
use quokka::program::Program;
use quokka::rules::trial::Report;
use quokka::rules::{Keeper, Occasion, Reshaper, RulesError, TypeStatus};
use quokka::store::rules::Rules;
use quokka::store::tasks::{Filter, Row, State};
use quokka::store::{EventStore, LeaseStore, Store, StoreError};
use quokka::tasks::Tasks;
use quokka::tasks::status::{ListedTask, TaskList};
use quokka::tls::{Connector, FileError};
use quokka::{calls, cluster, feed, handler, partition, rules, store, tasks};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

structs! {
    Command { entity_id: EntityId, command_id: CommandId, is_fresh_id: bool, name: CommandName,
        request: Json, precondition: Option<Precondition>, caller: Option<Json> }
    Bundled { entity_type: EntityType, command: Command, from: Vec<Reference> }
    Reference { to: String, command: usize, at: String }
    Options { timeout: Duration, bundle_timeout: Duration, queue_max: usize, batch_rows_max: usize,
        batch_bytes_max: usize, row_bytes_max: usize, refuse_reuse: bool, cache_bytes_max: u64,
        retry_for: Duration }
    Heartbeat { node: Member, instance: String, is_ready: bool, is_leaving: bool, map:
        Arc<ShardMap>, program: Option<Program> }
    Reply { map: Arc<ShardMap>, nodes: Vec<NodeStatus> }
    NodeStatus { id: NodeId, url: String, shards: usize, last_heartbeat: Option<Duration>,
        is_cut_off: bool, program: Option<Program> }
    Timeouts { silence_max: Duration, gather: Duration, unreached_max: Duration }
    RequiredCheck { earlier: Option<Process> }
    Process { url: String, instance: String }
    ClusterState { map: Arc<ShardMap>, leadership: Leadership, nodes: Vec<NodeStatus>, confirmed:
        Option<Instant>, is_left_out: bool }
    Identity { node: NodeId, instance: String, program: Option<Program> }
    JoinError { key: &'static str, message: String }
    Status { node: NodeId, leader: Option<NodeId>, epoch: u64, map_age_ms: Option<u64>, nodes:
        Vec<NodeEntry>, shards: Vec<Option<NodeId>> }
    NodeEntry { id: NodeId, url: String, shards: usize, last_heartbeat_ms: Option<u64>, is_cut_off:
        bool, program: Option<Program> }
    feed::Options { followers_max: usize, tail: TailOptions }
    Selection { rejected: Rejected, entities: Option<Arc<EntityFilter>> }
    Delivered { entry: Arc<Entry>, token: Option<String> }
    Page { events: Vec<Delivered>, has_more: bool }
    PageBack { events: Vec<Delivered>, next: Option<String>, start: String }
    rules::Status { entity_types: Vec<TypeStatus> }
    TypeStatus { name: EntityType, shape: u32, done: bool, documents: u64, misfits: u64 }
    Reshaper { store: Arc<dyn Store>, cluster: Cluster }
    Report { documents: u64, behind: u64, misfits: u64, named: Vec<(EntityId, String)>, values:
        BTreeMap<String, u64> }
    tasks::Options { running_max: usize }
    TaskList { tasks: Vec<ListedTask>, next: Option<String>, calls_held: Option<bool> }
    ListedTask { entity_type: String, entity_id: String, name: String, kind: String, options:
        Option<Box<RawValue>>, version: Version, planned_at: String, due_at: Option<String>, state:
        State, attempts: u32, reason: Option<String>, webhook_id: Option<String> }
}

enums! {
    WhenFull { Refuse, Wait }
    CommandError { Failed(_), Reused(_), UnknownEntityType, Overloaded { retry_after },
        ShuttingDown, Unavailable(_), OutcomeUnknown, Internal(_) }
    BundleError { Refused { index, reason }, TooLarge, TimedOut { limit }, Whole(_) }
    partition::Refusal { Rejected(_), Failed(_), UnknownEntityType, Recorded(_), Reused(_) }
    Leadership { Unknown, Mine(_), Other(_) }
    Candidacy { Stands, Watches }
    Question { Heartbeat(_), Identity, Bare(_) }
    Refusal { NotLeading, NameTaken { url }, NameHeld { url }, Unreachable { url, reason }, Shards,
        Epoch, Other(_) }
    Sent { Forwarded(_), Returned { command, kept } }
    Joining { Trying, Reachable, Refused(_) }
    Topology { Single, Static(_), Elected(_) }
    PeerError { Url(_), Connect(_), Certificate(_), Http(_), Refused { status, body }, Unreadable(_)
        }
    ProbeResult { Expected, OtherProcess(_), ForeignServer, NothingListens, Unknown(_) }
    Asker { Client { trace_id }, Node }
    FeedError { Token(_), Ahead, TooMany, Store(_) }
    Scope { Types(_), Entity(_) }
    Since { Start, Now, Token(_) }
    Rejected { Shown, LeftOut }
    Freshness { Now, Cached }
    Tokens { Each, None }
    RulesError { Refused(_, _), Overtaken, Store(_) }
    Occasion { StartAlone, Join, Reload { old_nodes } }
}

functions! {
    Alarms::of(&Alarms, &str) -> Arc<Notify>;
    Alarms::news(&Alarms) -> u64;
    Alarms::ring(&Alarms, &str) -> ();
    Alarms::ring_all(&Alarms) -> ();
    Alarms::has_clients(&Alarms) -> bool;
    Partitions::run_bundle(&Partitions, Vec<Bundled>).await -> BundleResult;
    Partitions::run_bundle_within(&Partitions, Vec<Bundled>, Duration).await -> BundleResult;
    Partitions::close(&Partitions, &EntityKey).await -> Result<Option<Place>, StoreError>;
    Command::documents_len(&Command) -> usize;
    partition::keeps(&dyn Handlers, &Rules) -> bool;
    Partitions::new(Options, Arc<dyn EventStore>, HandlerSet) -> Partitions;
    Partitions::on(Log, Options, Arc<dyn EventStore>, HandlerSet) -> Partitions;
    Partitions::submit(&Partitions, &EntityType, Command, WhenFull).await -> Result<Pending,
        CommandError>;
    Partitions::submit_within(&Partitions, &EntityType, Command, WhenFull, Duration,
        HeldUntilAnswered).await -> Result<Pending, CommandError>;
    Partitions::try_submit(&Partitions, &EntityType, Command, Duration, HeldUntilAnswered) ->
        Result<Pending, CommandError>;
    Partitions::look_up(&Partitions, &EntityKey, &CommandId).await -> Result<Option<Arc<Answer>>,
        CommandError>;
    Partitions::handlers(&Partitions) -> Arc<HandlerSet>;
    Partitions::replace_handlers(&Partitions, HandlerSet) -> ();
    Partitions::handlers_by_rules(&Partitions, &EntityType).await -> Result<Option<Arc<dyn
        Handlers>>, StoreError>;
    Partitions::waits_for_rules(&Partitions).await -> ();
    Partitions::alarms(&Partitions) -> &Alarms;
    Partitions::log(&Partitions) -> &Log;
    Partitions::timeout(&Partitions) -> Duration;
    Partitions::bundle_timeout(&Partitions) -> Duration;
    Partitions::oldest_append(&Partitions) -> Duration;
    Partitions::queue_depth(&Partitions) -> usize;
    Partitions::spare_places(&Partitions) -> usize;
    Partitions::longest_queue(&Partitions) -> usize;
    Partitions::shut_down(&Partitions).await -> ();
    Pending::answer(Pending).await -> CommandResult;
    DatabaseElection::new(Arc<dyn LeaseStore>, Member, Duration) -> DatabaseElection;
    cluster::leader::static_map(&BTreeMap<NodeId, String>, ShardCount) -> ShardMap;
    Leader::new(Term, Arc<ShardMap>, Timeouts, Instant) -> Leader;
    Leader::term(&Leader) -> Term;
    Leader::map(&Leader) -> &Arc<ShardMap>;
    Leader::required_check(&Leader, &Heartbeat, Instant) -> Option<RequiredCheck>;
    Leader::accept(&mut Leader, &Heartbeat, Option<&RequiredCheck>, Instant) -> Result<(), Refusal>;
    Leader::processes(&Leader) -> Vec<(NodeId, Process)>;
    Leader::mark_reached(&mut Leader, &NodeId, &Process, Instant) -> ();
    Leader::reassign_shards(&mut Leader, Instant) -> ();
    Leader::nodes(&Leader, Instant) -> Vec<NodeStatus>;
    Membership::hear(&Membership, &Heartbeat).await -> Result<Reply, Refusal>;
    Link::start(Member, Arc<LinkContext>) -> Link;
    Link::owner(&Link) -> &Member;
    Link::session(&Link).await -> Option<SessionHandle>;
    RemotePending::answer(RemotePending).await -> Handled;
    SessionHandle::takes_callers(&SessionHandle) -> bool;
    SessionHandle::send(&SessionHandle, &EntityType, Command, WhenFull, Duration, Option<&str>,
        HeldUntilAnswered).await -> Result<Sent, CommandError>;
    SessionHandle::run_bundle(&SessionHandle, Vec<Bundled>, Duration, Option<&str>).await ->
        Result<Handled<BundleResult>, Vec<Bundled>>;
    cluster::link::server::serve(Partitions, Receiver<Bytes>, Sender<Bytes>,
        tokio::sync::watch::Receiver<bool>, Duration, CancellationToken).await -> ();
    Membership::new(Member, Duration, &Topology, ShardMap, Arc<Router>, Peer) -> Membership;
    Membership::identity(&Membership) -> Identity;
    Cluster::start(cluster::Options, Topology, Partitions, Arc<dyn Store>) -> Cluster;
    Cluster::router(&Cluster) -> &Arc<Router>;
    Cluster::handles(&Cluster, ShardId) -> bool;
    Cluster::hear(&Cluster, &Heartbeat).await -> Result<Reply, Refusal>;
    Cluster::identity(&Cluster) -> Identity;
    Cluster::is_reachable(&Cluster).await -> bool;
    Cluster::refused(&Cluster).await -> JoinError;
    Cluster::is_of_this_cluster(&Cluster, &Parts) -> bool;
    Cluster::takes_links(&Cluster) -> bool;
    Cluster::is_understood_by(&Cluster, &Parts).await -> bool;
    Cluster::serve_link(&Cluster, Receiver<Bytes>, Sender<Bytes>).await -> ();
    Cluster::is_left_out(&Cluster) -> bool;
    Cluster::status_with_programs(&Cluster).await -> Status;
    Cluster::nodes_without_rules(&Cluster).await -> Vec<NodeId>;
    Cluster::status(&Cluster) -> Status;
    Cluster::say_farewell(&Cluster).await -> ();
    Cluster::close_links(&Cluster) -> ();
    Cluster::leave(&Cluster).await -> ();
    cluster::peer::is_node_url(&str) -> bool;
    Peer::new(&NodeId, &LogIdentity, Connector) -> Peer;
    Peer::is_of_this_cluster(&Peer, &Parts) -> bool;
    Peer::open(&Peer, &str, &str, &'static str).await -> Result<(Sender<Bytes>, Response<Incoming>),
        PeerError>;
    Server::new(&str, Option<&str>, Option<&Path>) -> Result<Server, FileError>;
    cluster::reach::probe(&Peer, &str, &str, Duration).await -> ProbeResult;
    cluster::router::Pending::answer(cluster::router::Pending).await -> Handled;
    Router::alone(NodeId, Arc<LinkContext>) -> Router;
    Router::among_others(NodeId, Arc<LinkContext>) -> Router;
    Router::follow(&Router, &ShardMap) -> ();
    Router::silence_max(&Router) -> Duration;
    Router::partitions(&Router) -> &Partitions;
    Router::submit(&Router, &EntityType, Command, WhenFull, Asker<'_>).await ->
        Result<cluster::router::Pending, CommandError>;
    Router::run_bundle(&Router, Vec<Bundled>, Asker<'_>).await -> Handled<BundleResult>;
    Router::look_up(&Router, &EntityKey, &CommandId, Asker<'_>).await -> Result<Option<Arc<Answer>>,
        CommandError>;
    Router::close(&Router) -> ();
    Feed::start(&feed::Options, Log) -> Feed;
    Feed::start_with(&feed::Options, Log, Option<Arc<Replica>>) -> Feed;
    Feed::tail(&Feed) -> &Arc<Tail>;
    Feed::follow(&Feed, Scope, &Since, Selection, Freshness).await -> Result<Follower, FeedError>;
    Feed::back(&Feed, Scope, &Since, Selection, usize).await -> Result<PageBack, FeedError>;
    Follower::next(&mut Follower, usize, usize, Tokens).await -> Result<Page, FeedError>;
    Follower::changed(&mut Follower).await -> ();
    Follower::token(&Follower) -> String;
    rules::in_force::code(&dyn Store, &EntityType, &Rules, &handler::js::Options).await ->
        Result<Option<Arc<dyn Handlers>>, StoreError>;
    rules::in_force::compare(&dyn Handlers, &Rules, Option<&dyn Handlers>) -> Result<Vec<String>,
        RulesError>;
    Keeper::new(Arc<dyn Store>, Partitions, handler::js::Options) -> Keeper;
    Keeper::serve(&Keeper, &HandlerSet, &Occasion).await -> Result<Vec<String>, RulesError>;
    Keeper::follow(&Keeper).await -> ();
    Reshaper::read(&Reshaper, &EntityType, &[EntityId], usize).await ->
        Result<Vec<Option<StoredEvent>>, StoreError>;
    Reshaper::status(&Reshaper).await -> Result<rules::Status, StoreError>;
    Reshaper::try_again(&Reshaper).await -> Result<(), StoreError>;
    Reshaper::follow(&Reshaper).await -> ();
    rules::trial::on_all(&dyn Store, &Log, &dyn Handlers).await -> Result<Report, StoreError>;
    rules::trial::on_newest(&dyn Store, &Log, &dyn Handlers, Option<&dyn Handlers>).await ->
        Result<Vec<String>, RulesError>;
    Tasks::call_to(&Tasks, BTreeMap<String, calls::Options>) -> ();
    Tasks::finish_calls(&Tasks, Duration).await -> ();
    Tasks::advance_clock(&Tasks, i64).await -> Result<(), StoreError>;
    Tasks::keep_gauges(Tasks).await -> ();
    Tasks::list(&Tasks, &Filter, Option<&store::tasks::Place>, usize).await ->
        Result<store::tasks::Page, StoreError>;
    Tasks::cancel(&Tasks, &TaskKey, Option<&Json>, cluster::Asker<'_>).await ->
        Result<Option<Version>, CommandError>;
    Tasks::run_now(&Tasks, &TaskKey).await -> Result<Option<Row>, CommandError>;
    Tasks::are_calls_held(&Tasks).await -> Result<bool, StoreError>;
    Tasks::release_calls(&Tasks).await -> Result<bool, StoreError>;
    Tasks::new(tasks::Options, Arc<dyn Store>, Cluster) -> Tasks;
    Tasks::has_tables(&Tasks) -> bool;
    Tasks::start(&Tasks, CancellationToken).await -> ();
    Tasks::retry_stuck(&Tasks).await -> ();
}
