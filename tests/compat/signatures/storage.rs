//! The released types and functions of stores, the log and its maintenance.

use bytes::Bytes;
use parking_lot::MutexGuard;
use quokka::archive::status::{ArchiveStatus, FileStatus, Files, Job, Task, TypeStatus};
use quokka::archive::{ArchivePolicy, Archiver, Probe, Stopped};
use quokka::core::tasks::{Cause, Firing, NewTask, TaskKey, Wanted};
use quokka::core::unique::{Claims, Holders, UniqueIndex, ValueHash};
use quokka::core::{
    CommandId, EntityId, EntityKey, EntityType, Event, HandlerVersion, Head, Json, LogIdentity,
    Member, Partition, ShardCount, ShardId, StatePatch, StoredEvent, Term, Version,
};
use quokka::erasure::{EraseError, Eraser};
use quokka::log::archive::file::{Block, Damage, Encoded, Filter, Index, Key, Versions};
use quokka::log::archive::folder::{Folder, FolderError};
use quokka::log::archive::list::{File, List, TableRows};
use quokka::log::archive::{Archive, FileList};
use quokka::log::{
    Entry, Found, History, Interest, Log, Newest, Order, Published, ReadStart, Recent, Replica,
    ReplicaError, Sequence, Source, Tail, TailOptions, When,
};
use quokka::partition::Partitions;
use quokka::store::mysql::MysqlStore;
use quokka::store::rules::{Progress, Rules};
use quokka::store::sql::{Dialect, Sql};
use quokka::store::sqlite::SqliteStore;
use quokka::store::table::IfExists;
use quokka::store::tasks::{Due, Page, Place, Retry, Row, State};
use quokka::store::{
    AppendError, Content, End, EventStore, Findings, Heads, Inspection, KeptState, Lease, Listing,
    LogNow, OpenError, Options, SqlStore, Store, StoreError, Whereabouts,
};
use quokka::verify::{Plan, Report, Saved, VerifyError};
use quokka::view::Views;
use quokka::{archive, core, log, store, verify};
use sea_query::{DynIden, Expr, Value};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio_util::sync::CancellationToken;

structs! {
    Options { url: String, shards: ShardCount, pool: usize, statement_timeout: Duration }
    Inspection { engine: String, exists: bool, tables: Vec<EntityType>, findings: Findings }
    Findings { lacking: Vec<&'static str>, max_allowed_packet: Option<usize>, connections_max:
        Option<usize>, clock_offset: Option<f64>, warnings: Vec<String> }
    KeptState { version: Version, state: Option<Json>, patch: Option<StatePatch> }
    LogNow { erased: u64, restored: u64, edition: u64 }
    Heads { partitions: Vec<(Partition, u64)>, log: Option<LogNow> }
    End { newest: Option<Head>, known: Option<Head> }
    Listing { entities: Vec<(EntityId, Version)>, next: Option<EntityId> }
    Lease { holder: Option<String>, member: Member, term: Term, beat: u64 }
    store::prune::Versions { id: EntityId, from: Version, to: Version }
    Rules { revision: u64, handler_version: HandlerVersion, shape: u32, unique: Option<String>,
        index: Option<UniqueIndex>, held_by: u64, progress: Progress }
    Progress { reshaped_to: Option<String>, looked_at: u64, misfits: u64 }
    Sql { text: String, values: Vec<Value> }
    Retry { after: Option<i64>, attempts: u32, reason: Option<&str>, answer: Option<&Json> }
    Due { address: &str, shards: Option<&[ShardId]>, from: i64 }
    store::tasks::Filter { entity: Option<EntityKey>, entity_type: Option<EntityType>, state:
        Option<State>, before: Option<i64> }
    Page { rows: Vec<Row>, next: Option<Place> }
    Row { task: TaskKey, version: Version, address: String, planned_at: i64, due_at: Option<i64>,
        attempts: u32, reason: Option<String>, first_at: i64, origin: u64, webhook_id:
        Option<String>, options: Json, answer: Option<Json>, now: i64 }
    Versions { first: Version, places: Vec<u32> }
    Encoded { bytes: Vec<u8>, filter: Filter }
    History { events: Vec<StoredEvent>, has_more: bool }
    TailOptions { memory_max: usize, poll: Duration }
    archive::Options { after: Duration, every: Duration }
    ArchiveStatus { entity_types: Vec<TypeStatus>, job: Job }
    TypeStatus { entity_type: String, events: u64, files: usize, bytes: u64 }
    Files { files: Vec<FileStatus> }
    FileStatus { entity_type: String, shard: u16, first_event: u64, last_event: u64, bytes: u64,
        name: String }
    Job { id: String, task: Task, running: bool, events: u64, error: Option<String>, damaged:
        Vec<String> }
    Eraser { store: Arc<dyn SqlStore>, partitions: Partitions, tail: Arc<Tail>, archive:
        Arc<Archive>, archiver: Option<Arc<Archiver>>, views: Views }
    verify::Options { store: Options, archive: Option<String>, saves: bool, plans: bool, against:
        Option<Saved>, sample: Option<f64>, progress: Arc<AtomicU64> }
    Report { events: u64, partitions: usize, faults: Vec<String>, differences: Vec<String>,
        not_comparable: Vec<String>, notes: Vec<String>, saved: Saved, plans: Vec<Plan> }
}

enums! {
    Whereabouts { Shard(_), Entity(_) }
    OpenError { Url(_), Shards { configured, stored }, Newer { stored, known }, Unsuitable(_),
        Unavailable(_) }
    StoreError { Unavailable(_), Corrupt(_), TooLarge }
    AppendError { PositionTaken, KeyTaken, Outdated, Interrupted(_), Unavailable(_), TooLarge,
        Refused(_), Unknown(_) }
    Content { Whole, WithoutState }
    Dialect { MySql, MariaDb, Sqlite }
    IfExists { Update, Keep }
    State { Stuck, Overdue, Waiting }
    Damage { Index, Block(_) }
    FolderError { Missing(_), Unavailable(_) }
    TableRows { All, NewestOnly, Restoring }
    Order { Ascending, Descending }
    When { Now, Version(_), Time(_) }
    Found { Event(_), NotThen(_), Nothing, Absent(_), Erased }
    ReplicaError { Vitess, Foreign, Diverged, Open(_), Store(_) }
    Sequence { Partition(_), Entity(_, _) }
    Stopped { Store(_), Folder(_), UnknownPosition(_), ArchivedAgain }
    Task { Run, Verify, Restore }
    EraseError { Store(_), Blocked(_) }
    VerifyError { Open(_), Store(_), Archive(_), OtherLog, Changed(_), Broken(_) }
}

functions! {
    KeptState::bytes(&KeptState) -> usize;
    store::format::oldest_allowed(&dyn SqlStore).await -> Result<u32, StoreError>;
    store::format::record(&dyn SqlStore).await -> Result<(), StoreError>;
    store::mysql::check_url(&str) -> Result<(), OpenError>;
    MysqlStore::open(&Options).await -> Result<MysqlStore, OpenError>;
    store::open(&Options).await -> Result<Arc<dyn Store>, OpenError>;
    store::open_as_it_is(&Options).await -> Result<Arc<dyn Store>, OpenError>;
    store::check_url(&str) -> Result<(), OpenError>;
    store::inspect(&Options).await -> Result<Inspection, OpenError>;
    store::prune::needed(&dyn Store, &EntityType, &[EntityId]).await -> Result<HashMap<EntityId,
        (Version, bool)>, StoreError>;
    store::prune::delete(&dyn SqlStore, &EntityType, &[store::prune::Versions], Expr).await ->
        Result<(), StoreError>;
    store::prune::erase(&dyn SqlStore, &EntityType, &store::prune::Versions).await -> Result<(),
        StoreError>;
    store::rules::read(&dyn SqlStore).await -> Result<BTreeMap<EntityType, Rules>, StoreError>;
    store::rules::prepare(&dyn SqlStore, &EntityType).await -> Result<(), StoreError>;
    store::rules::swap(&dyn SqlStore, &EntityType, &Rules, &Rules).await -> Result<bool,
        StoreError>;
    store::rules::note(&dyn SqlStore, &EntityType, &Rules, &Progress).await -> Result<(),
        StoreError>;
    Progress::beginning() -> Progress;
    store::sources::keep(&dyn SqlStore, &EntityType, &HandlerVersion, u64,
        Option<&store::sources::Files>).await -> Result<(), StoreError>;
    store::sources::revision(&dyn SqlStore, &EntityType, &HandlerVersion).await ->
        Result<Option<u64>, StoreError>;
    store::sources::files(&dyn SqlStore, &EntityType, &HandlerVersion).await ->
        Result<Option<store::sources::Files>, StoreError>;
    Dialect::text_collation(Dialect) -> Option<&'static str>;
    SqliteStore::open(&Options).await -> Result<SqliteStore, OpenError>;
    store::table::name(&str) -> DynIden;
    store::table::of_events(store::Dialect, &EntityType) -> String;
    store::table::text(&str) -> Value;
    store::table::number(u64) -> Value;
    store::table::insert(&dyn SqlStore, &str, &[&str], &[&str], Vec<Vec<Value>>, IfExists).await ->
        Result<(), StoreError>;
    store::table::exists(&dyn SqlStore, &str).await -> Result<bool, StoreError>;
    store::table::create(&dyn SqlStore, &str, &str, &[&str]).await -> Result<(), StoreError>;
    store::tasks::remove(&dyn SqlStore, &Row).await -> Result<bool, StoreError>;
    store::tasks::move_on(&dyn SqlStore, &Row, i64).await -> Result<bool, StoreError>;
    store::tasks::retry(&dyn SqlStore, &Row, Retry<'_>).await -> Result<bool, StoreError>;
    store::tasks::take(&dyn SqlStore, &Row, i64).await -> Result<bool, StoreError>;
    store::tasks::retry_stuck(&dyn Store, &str).await -> Result<u64, StoreError>;
    store::tasks::retry_stuck_for(&dyn Store, &str, &str).await -> Result<u64, StoreError>;
    store::tasks::erase(&dyn SqlStore, &EntityKey).await -> Result<(), StoreError>;
    store::tasks::first_due(&dyn SqlStore, Due<'_>).await -> Result<Vec<(i64, Option<i64>)>,
        StoreError>;
    store::tasks::due(&dyn SqlStore, Due<'_>, i64, usize).await -> Result<Vec<Row>, StoreError>;
    store::tasks::addresses(&dyn SqlStore).await -> Result<Vec<String>, StoreError>;
    store::tasks::list(&dyn SqlStore, &store::tasks::Filter, Option<&Place>, usize).await ->
        Result<Page, StoreError>;
    store::tasks::all_addresses(&dyn SqlStore).await -> Result<Vec<String>, StoreError>;
    store::tasks::count_stuck(&dyn SqlStore, &str).await -> Result<u64, StoreError>;
    State::of(Option<i64>, i64) -> State;
    State::name(State) -> &'static str;
    Place::parse(&str) -> Option<Place>;
    store::tasks::are_calls_held(&dyn SqlStore).await -> Result<bool, StoreError>;
    store::tasks::release(&dyn SqlStore).await -> Result<(), StoreError>;
    store::tasks::hold(&dyn SqlStore).await -> Result<(), StoreError>;
    store::tasks::create(&dyn SqlStore).await -> Result<(), StoreError>;
    store::tasks::exists(&dyn SqlStore).await -> Result<bool, StoreError>;
    store::tasks::of_entity(&dyn SqlStore, &EntityKey, &str, usize).await -> Result<Vec<Row>,
        StoreError>;
    store::tasks::are_pending(&dyn SqlStore, &[Firing]).await -> Result<Vec<bool>, StoreError>;
    Row::new(TaskKey, NewTask, i64) -> Row;
    Row::wanted(&Row) -> Result<Wanted, String>;
    Row::firing(&Row, Cause) -> Firing;
    store::unique::begin(&dyn SqlStore, &EntityType, u64).await -> Result<UniqueIndex, StoreError>;
    store::unique::first_generation(u64) -> u64;
    store::unique::holders(&dyn SqlStore, &UniqueIndex, &[ValueHash]).await -> Result<Holders,
        StoreError>;
    store::unique::change(&dyn SqlStore, &Claims).await -> Result<(), StoreError>;
    store::unique::erase(&dyn SqlStore, &EntityType, &EntityId).await -> Result<(), StoreError>;
    store::unique::indexes(&dyn SqlStore, &EntityType).await -> Result<Vec<UniqueIndex>,
        StoreError>;
    store::unique::remove(&dyn SqlStore, &UniqueIndex).await -> Result<(), StoreError>;
    log::archive::file::encode(&Partition, &[StoredEvent]) -> std::io::Result<Encoded>;
    log::archive::file::decode(&[u8]) -> Result<Vec<StoredEvent>, Damage>;
    log::archive::file::write_line(&mut String, &Partition, &StoredEvent) -> ();
    log::archive::file::read_line(&str) -> Option<StoredEvent>;
    Versions::last(&Versions) -> Version;
    Index::decode(&[u8]) -> Result<Result<Index, u64>, Damage>;
    Index::len(&Index) -> usize;
    Index::is_empty(&Index) -> bool;
    Index::weight(&Index) -> usize;
    Index::versions(&Index, &EntityId) -> Option<&Versions>;
    Index::entities(&Index) -> &BTreeMap<EntityId, Versions>;
    Index::times(&Index, &[u32]) -> Vec<i64>;
    Index::block_of(&Index, u32) -> Option<(usize, u32)>;
    Block::decode(&Block, usize, &[u8]) -> Result<String, Damage>;
    Key::of_entity(&EntityId) -> Key;
    Key::of_command(&EntityId, &CommandId) -> Key;
    Filter::encode(&Filter) -> String;
    Filter::decode(&str) -> Option<Filter>;
    Filter::may_hold(&Filter, Key) -> bool;
    FileList::files(&FileList, &Partition) -> &[Arc<File>];
    FileList::end(&FileList, &Partition) -> u64;
    Folder::new(&str) -> Result<Folder, String>;
    Folder::as_it_is(&str) -> Result<Folder, String>;
    Folder::write(&Folder, &str, Bytes).await -> Result<(), FolderError>;
    Folder::read(&Folder, &str, Range<u64>).await -> Result<Bytes, FolderError>;
    Folder::read_end(&Folder, &str, u64).await -> Result<Bytes, FolderError>;
    Folder::read_all(&Folder, &str).await -> Result<Bytes, FolderError>;
    Folder::rename(&Folder, &str, &str).await -> Result<(), FolderError>;
    Folder::remove(&Folder, &str).await -> Result<(), FolderError>;
    Folder::remove_unfinished(&Folder, &str).await -> Result<(), FolderError>;
    Folder::list(&Folder, &str).await -> Result<Vec<String>, FolderError>;
    log::archive::list::may_be_deleted(store::Dialect, &File) -> Expr;
    File::new(&Partition, (u64, u64), String, u64) -> File;
    File::unlisted(&Partition, &str) -> Option<File>;
    File::events(&File) -> u64;
    List::new(Arc<dyn SqlStore>) -> List;
    List::edition(&List).await -> Result<(u64, u64), StoreError>;
    List::count_erased(&List).await -> Result<(), StoreError>;
    List::renew(&List).await -> Result<(), StoreError>;
    List::files(&List).await -> Result<Vec<File>, StoreError>;
    List::filter(&List, &File).await -> Result<Option<&Filter>, StoreError>;
    List::enter(&List, &File, &Filter).await -> Result<bool, StoreError>;
    List::set(&List, &File, TableRows).await -> Result<(), StoreError>;
    List::remove(&List, &File).await -> Result<bool, StoreError>;
    Archive::new(Arc<dyn Store>, Option<Folder>) -> Archive;
    Archive::known(&Archive) -> Arc<FileList>;
    Archive::refresh(&Archive).await -> Result<Arc<FileList>, StoreError>;
    Archive::refresh_all(&Archive).await -> Result<Arc<FileList>, StoreError>;
    Archive::whole(&Archive, &File).await -> Result<Vec<StoredEvent>, StoreError>;
    Archive::filter(&Archive, &File).await -> Result<&Filter, StoreError>;
    Archive::forget(&Archive, &File) -> ();
    Archive::index(&Archive, &File).await -> Result<Arc<Index>, StoreError>;
    Archive::read(&Archive, &FileList, &Partition, u64, usize, usize).await ->
        Result<Vec<StoredEvent>, StoreError>;
    Archive::versions(&Archive, &FileList, &Partition, &EntityId, Version, (usize, usize),
        Content).await -> Result<Vec<StoredEvent>, StoreError>;
    Archive::place(&Archive, &FileList, &Partition, &EntityId, Version).await ->
        Result<Option<core::Place>, StoreError>;
    Archive::may_hold(&Archive, &FileList, &Partition, &[(EntityId, CommandId)]).await ->
        Result<Vec<usize>, StoreError>;
    Archive::find(&Archive, &FileList, &Partition, &EntityId, &CommandId).await ->
        Result<Option<StoredEvent>, StoreError>;
    log::fitting(Vec<Arc<Entry>>, usize) -> Vec<Arc<Entry>>;
    Entry::new(Partition, StoredEvent) -> Entry;
    Entry::event(&Entry) -> &Event;
    Entry::write(&Entry, &mut String) -> ();
    Entry::weight(&Entry) -> usize;
    Published::publish(&Published, u64, &Partition, Head) -> ();
    Published::learn(&Published, u64, &Partition, Head) -> ();
    Published::find(&Published, u64, &Partition, Head) -> ();
    Published::commits(&Published) -> u64;
    Published::is_durable(&Published, &Partition, u64) -> bool;
    Published::last(&Published, &Partition) -> Option<Head>;
    Published::newest(&Published) -> Vec<Partition>;
    Published::has_grown_within(&Published, &Partition, Duration) -> bool;
    Published::is_growing(&Published) -> bool;
    Published::beginning(&Published) -> u64;
    Published::changed(&Published).await -> ();
    Published::take(&Published) -> HashMap<Partition, u64>;
    Log::read_self_contained(&Log, &Partition, u64, usize, usize, &mut HashMap<EntityId,
        Version>).await -> Result<Vec<StoredEvent>, StoreError>;
    Log::rows_seen(&Log, &Partition, u64, usize, usize).await -> Result<Vec<StoredEvent>,
        StoreError>;
    Log::entity(&Log, &EntityKey, When).await -> Result<Found, StoreError>;
    Log::entities(&Log, &EntityType, &[EntityId], usize).await -> Result<Vec<Option<StoredEvent>>,
        StoreError>;
    Log::entities_seen(&Log, &EntityType, &[EntityId], usize).await ->
        Result<Vec<Option<StoredEvent>>, StoreError>;
    Log::holders(&Log, &UniqueIndex, &[ValueHash]).await -> Result<Holders, StoreError>;
    Log::history(&Log, &EntityKey, Order, Option<Version>, (usize, usize), Content).await ->
        Result<Option<History>, StoreError>;
    Log::list(&Log, &EntityType, Option<&EntityId>, usize).await -> Result<Listing, StoreError>;
    Log::find(&Log, &EntityType, &[(EntityId, CommandId)]).await -> Result<Vec<Option<StoredEvent>>,
        StoreError>;
    Log::newest_seen(&Log, &EntityType, &[EntityId], usize).await -> Result<Vec<Option<Newest>>,
        StoreError>;
    Log::may_exist(&Log, &FileList, &EntityType, &[EntityId]).await -> Result<Vec<bool>,
        StoreError>;
    Log::newest_places_seen(&Log, &EntityType, &[EntityId]).await ->
        Result<Vec<Option<core::Place>>, StoreError>;
    Log::heads_seen(&Log, &[EntityType]).await -> Result<Vec<(Partition, u64)>, StoreError>;
    Log::row_seen(&Log, &Partition, u64).await -> Result<Option<Head>, StoreError>;
    Log::head_seen(&Log, &Partition).await -> Result<u64, StoreError>;
    Recent::new(usize) -> Recent;
    Recent::keep_only(&mut Recent, u64) -> ();
    Recent::bytes(&Recent) -> usize;
    Recent::bytes_max(&Recent) -> usize;
    Recent::knows(&Recent, &EntityType) -> bool;
    Recent::set_known(&mut Recent, &[EntityType]) -> ();
    Recent::head(&Recent, &Partition) -> u64;
    Recent::heads(&Recent, &EntityType, usize) -> Vec<u64>;
    Recent::after(&Recent, &Partition, u64, usize) -> Option<Vec<Arc<Entry>>>;
    Recent::extend(&mut Recent, &Partition, Vec<Arc<Entry>>) -> ();
    Recent::forget(&mut Recent) -> ();
    Recent::jump(&mut Recent, &Partition, u64) -> ();
    Replica::new(Log, Duration) -> Replica;
    Source::primary(&Log) -> Source;
    Source::not_before(&Arc<Replica>, Vec<(Partition, u64)>) -> Source;
    Source::entity(&Source, &EntityKey, When).await -> Result<Found, StoreError>;
    Source::entities_of_replica(&Source, &EntityType, &[EntityId], u32, usize).await ->
        Option<Vec<Option<StoredEvent>>>;
    Source::history(&Source, &EntityKey, Order, Option<Version>, (usize, usize), Content).await ->
        Result<Option<History>, StoreError>;
    Source::list(&Source, &EntityType, Option<&EntityId>, usize).await -> Result<Listing,
        StoreError>;
    Replica::watch(&Replica, &dyn Store, Receiver<Options>).await -> ();
    Log::entries_after(&Log, &Sequence<'_>, u64, u64, usize, usize).await -> Result<Vec<Arc<Entry>>,
        StoreError>;
    Log::entries_down_from(&Log, &Sequence<'_>, u64, usize, usize).await -> Result<Vec<Arc<Entry>>,
        StoreError>;
    Interest::changed(&mut Interest).await -> ();
    Tail::new(Log, &TailOptions) -> Tail;
    Tail::with_replica(Log, Option<Arc<Replica>>, &TailOptions) -> Tail;
    Tail::log(&Tail) -> &Log;
    Tail::replica(&Tail) -> Option<&Arc<Replica>>;
    Tail::recent(&Tail) -> MutexGuard<'_, Recent>;
    Tail::read(&Tail, &Partition, (u64, u64), usize, usize).await -> Result<Vec<Arc<Entry>>,
        StoreError>;
    Tail::catch_up(&Tail, &Sequence<'_>, (u64, u64), usize, usize).await -> Result<Vec<Arc<Entry>>,
        StoreError>;
    Tail::follow_types(&Tail, &[EntityType]) -> Interest;
    Tail::follow_partition(&Tail, &Partition) -> Interest;
    Tail::refresh(&Tail).await -> Result<(), StoreError>;
    Tail::run(Arc<Tail>).await -> ();
    Log::identity(&Log) -> LogIdentity;
    Log::erased(&Log) -> Receiver<u64>;
    Log::has_other_edition(&Log).await -> ();
    Log::has_gone_on_since(&Log, ReadStart) -> bool;
    Log::is_itself(&Log) -> bool;
    Log::heads_of(&Log, &[Partition]).await -> Result<Vec<Option<Head>>, StoreError>;
    Log::is_sure(&Log) -> bool;
    Log::look(&Log).await -> Result<(), StoreError>;
    Log::watch(&Log).await -> ();
    Log::new(Arc<dyn EventStore>) -> Log;
    Log::with_archive(Arc<dyn EventStore>, Arc<Archive>) -> Log;
    Log::archived(&Log) -> Arc<FileList>;
    Log::rules(&Log, &EntityType) -> Rules;
    Log::look_at_archive(&Log).await -> Result<(), StoreError>;
    Log::maybe_archived(&Log, &FileList, &Partition, &[(EntityId, CommandId)]).await ->
        Result<Vec<usize>, StoreError>;
    Log::shards(&Log) -> ShardCount;
    Log::partition_of(&Log, &EntityKey) -> Partition;
    Log::published(&Log) -> &Published;
    Log::read_start(&Log) -> ReadStart;
    Log::is_durable_since(&Log, ReadStart).await -> Result<bool, StoreError>;
    Archiver::new(Arc<Archive>, Log, Arc<dyn Store>, archive::Options, Arc<dyn ArchivePolicy>) ->
        Archiver;
    Archiver::follow(&Archiver, CancellationToken).await -> ();
    Archiver::job(&Archiver) -> Job;
    Archiver::run_all(&Archiver).await -> Result<Job, Stopped>;
    archive::clear::delete(&dyn SqlStore, &File, &[store::prune::Versions]).await -> Result<(),
        StoreError>;
    Archiver::erase(&Archiver, &Partition, &EntityId).await -> Result<bool, Stopped>;
    Archiver::restore(&Archiver).await -> Result<Job, Stopped>;
    Archiver::sees(&Archiver, Probe).await -> Option<bool>;
    ArchiveStatus::new(&FileList, Job) -> ArchiveStatus;
    Files::new(&FileList) -> Files;
    Archiver::verify(&Archiver).await -> Result<Job, Stopped>;
    Eraser::follow(&Eraser).await -> ();
    Eraser::erase(&Eraser, &EntityKey).await -> Result<Option<Version>, EraseError>;
    verify::mend(&verify::Options, &[Plan]).await -> Result<(), VerifyError>;
    Plan::rows(&Plan) -> usize;
    verify::verify(&verify::Options).await -> Result<Report, VerifyError>;
    Saved::read(&Path) -> std::io::Result<Saved>;
    Saved::write(&Saved, &Path) -> std::io::Result<()>;
}
