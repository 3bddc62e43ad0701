//! The released types and functions of views.

use quokka::core::{CommandName, EntityId, EntityKey, EntityType, Partition, Position, Version};
use quokka::handler::js::{LoadError, Options, Problem, Sources};
use quokka::log::Tail;
use quokka::partition::Partitions;
use quokka::store::{SqlStore, Store, StoreError};
use quokka::view;
use quokka::view::catalog::{Catalog, Code, DeadLetter, Generation, GenerationStatus, Settle};
use quokka::view::change::Change;
use quokka::view::definition::{Definition, Fault, KnownNames};
use quokka::view::document::{Document, Origin, Sourced};
use quokka::view::module::{Map, Module};
use quokka::view::query::{
    Field, Figure, Filter, Group, GroupField, GroupOrdering, GroupQuery, Index, Ordering, Plan,
    Query, Test,
};
use quokka::view::sink::database::Database;
use quokka::view::sink::elasticsearch::Elasticsearch;
use quokka::view::sink::redis::Redis;
use quokka::view::sink::{Documents, Groups, Offset, Read, Refused, Sink, SinkError, Written};
use quokka::view::status::{ViewStatus, ViewsStatus};
use quokka::view::value::{Kind, Value};
use quokka::view::{
    Behind, LiveView, Owners, Parts, QueryPlace, Question, Reads, RecordedEvent, Sinks, Stopped,
    View, ViewError, Views,
};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio::time::Instant;

structs! {
    Generation { number: u32, version: String, status: GenerationStatus, definition:
        Arc<Definition>, reason: Option<String> }
    DeadLetter { entity: EntityKey, version: Version, reason: Option<String> }
    Change { key: String, set: Option<Vec<(usize, Value)>> }
    Definition { from: Vec<String>, sink: String, columns: BTreeMap<String, Kind>, indexes:
        Vec<Vec<String>>, search: Vec<String>, loose: bool, ttl: Option<u32>, sync: bool, scans:
        bool }
    KnownNames { types: BTreeSet<EntityType>, sinks: BTreeSet<String>, caches: BTreeSet<String> }
    Sourced { source: String, version: Version, time: i64, is_reshaping: bool, change: Change }
    Document { key: String, values: Vec<Value>, origin: Origin, revision: u64 }
    Module { name: EntityType, definition: Arc<Definition>, version: String, code: Option<Code>,
        map: Arc<dyn Map> }
    ViewError { view: String, errors: Vec<String> }
    Question { view: EntityType, generation: u32, places: Vec<(EntityType, u16, u64)>, wait_ms: u64
        }
    Behind { events: u64 }
    Ordering { field: Field, is_descending: bool }
    Filter { tests: Vec<(Field, Test)>, words: Option<Vec<String>> }
    Plan { order: Vec<Ordering>, index: Option<Index> }
    Query { filter: Filter, plan: Plan, after: Option<Vec<Value>>, limit: usize }
    GroupQuery { filter: Filter, index: Option<Index>, by: Vec<usize>, figures: Vec<(Figure,
        usize)>, order: Vec<GroupOrdering>, after: Option<Vec<Value>>, limit: usize }
    GroupOrdering { field: GroupField, is_descending: bool }
    Group { by: Vec<Value>, count: u64, figures: Vec<Value> }
    Refused { documents: BTreeMap<String, String>, crowded: HashSet<(String, String)> }
    Offset { event_id: u64, fingerprint: String }
    Written { has_conflicts: bool, refused: BTreeMap<String, String> }
    Documents { documents: Vec<Document>, has_more: bool }
    Read { documents: Vec<Document>, asked: usize }
    Groups { groups: Vec<Group>, has_more: bool }
    ViewsStatus { views: Vec<ViewStatus> }
    ViewStatus { view: String, sink: String, status: String, generation: u32, lag_events: u64,
        lag_seconds: f64, dead_letters: u64, building_lag_events: Option<u64>, reason:
        Option<String> }
    Parts { store: Arc<dyn Store>, tail: Arc<Tail>, partitions: Partitions, owners: Arc<dyn Owners>,
        sinks: Sinks, js: Options }
}

enums! {
    GenerationStatus { Building, Current, Old }
    Settle { Retry, Skip }
    Reads { Page, Many }
    Field { Key, Column(_) }
    Test { Equal(_), OneOf(_), Above { bound, is_included }, Below { bound, is_included } }
    Index { Key, Declared(_) }
    Figure { Sum, Average, Smallest, Largest }
    GroupField { Common(_), Count, Figure(_) }
    SinkError { Unavailable(_), Refused(_), TooLarge }
    Stopped { Unavailable(_), OtherLog(_), TooManyDeadLetters }
    Kind { String, Integer, Number, Boolean, Time, Json }
    Value { Null, Text(_), Integer(_), Number(_), Boolean(_), Time(_), Json(_) }
}

functions! {
    Catalog::new(Arc<dyn SqlStore>) -> Catalog;
    Catalog::prepare(&Catalog).await -> Result<(), StoreError>;
    Catalog::generations(&Catalog).await -> Result<BTreeMap<EntityType, Vec<Generation>>,
        StoreError>;
    Catalog::insert_generation(&Catalog, &EntityType, &Generation, Option<&Code>).await ->
        Result<(), StoreError>;
    Catalog::code(&Catalog, &EntityType, u32).await -> Result<Option<Code>, StoreError>;
    Catalog::status(&Catalog, &EntityType, u32).await -> Result<Option<GenerationStatus>,
        StoreError>;
    Catalog::set_reason(&Catalog, &EntityType, u32, Option<&str>).await -> Result<(), StoreError>;
    Catalog::make_current(&Catalog, &EntityType, u32).await -> Result<(), StoreError>;
    Catalog::delete_generation(&Catalog, &EntityType, u32).await -> Result<(), StoreError>;
    Catalog::put_dead_letters(&Catalog, &EntityType, u32, &[DeadLetter]).await -> Result<(),
        StoreError>;
    Catalog::waiting_entities(&Catalog, &EntityType, u32).await -> Result<HashSet<EntityKey>,
        StoreError>;
    Catalog::count_dead_letters(&Catalog, &EntityType, u32).await -> Result<u64, StoreError>;
    Catalog::count_crowded(&Catalog, &EntityType, u32).await -> Result<usize, StoreError>;
    Catalog::dead_letters(&Catalog, &EntityType, u32, Option<&DeadLetter>, usize).await ->
        Result<Vec<DeadLetter>, StoreError>;
    Catalog::retry_or_skip(&Catalog, &EntityType, u32, Option<&EntityKey>, Settle).await ->
        Result<(), StoreError>;
    Catalog::inherit_skipped(&Catalog, &EntityType, u32).await -> Result<HashSet<(EntityKey,
        Version)>, StoreError>;
    Catalog::delete_entity(&Catalog, &EntityKey).await -> Result<(), StoreError>;
    Catalog::delete_dead_letter(&Catalog, &EntityType, u32, &DeadLetter).await -> Result<(),
        StoreError>;
    view::change::read(&str, &Definition) -> Result<Vec<Change>, String>;
    view::change::check_key(&str) -> Result<(), String>;
    Views::dead_letters(&Views, &LiveView, usize).await -> Result<Vec<(u32, DeadLetter)>,
        StoreError>;
    Views::retry_or_skip(&Views, &LiveView, Option<&EntityKey>, Settle).await -> Result<u64,
        StoreError>;
    Definition::stored(&str) -> Result<Definition, serde_json::Error>;
    Definition::faults(&Definition, &KnownNames) -> Vec<Fault<'_>>;
    Definition::is_from(&Definition, &EntityType) -> bool;
    Definition::column(&Definition, &str) -> Option<(usize, Kind)>;
    Definition::no_column(&Definition, &str) -> String;
    Definition::is_indexed(&Definition, &str) -> bool;
    Origin::may_show(&Origin, i64) -> bool;
    Origin::weight(&Origin) -> usize;
    Origin::weight_of(&str) -> usize;
    Document::new(&str, usize) -> Document;
    Document::exists(&Document) -> bool;
    Document::apply(&mut Document, &[&Sourced]) -> bool;
    Views::check_erasable(&Views, &EntityType).await -> Result<(), Stopped>;
    Views::behind(&Views, &Partition, u64).await -> Result<Vec<(EntityType, bool)>, Stopped>;
    Views::stopped(&Views) -> Vec<(EntityType, String)>;
    Views::status(&Views).await -> Result<Vec<ViewStatus>, StoreError>;
    view::module::load(&Path, &KnownNames, &Options).await -> Result<Vec<Module>, LoadError>;
    view::module::load_beside(&Path, Option<&Path>, &KnownNames, &Options).await ->
        Result<Vec<Module>, LoadError>;
    view::module::load_sources(&Sources, &str, Option<&KnownNames>, &Options).await ->
        Result<Vec<Module>, LoadError>;
    Module::problems(&Module) -> Vec<Problem>;
    RecordedEvent::entity_type(&RecordedEvent<'_>) -> &EntityType;
    RecordedEvent::entity_id(&RecordedEvent<'_>) -> &EntityId;
    RecordedEvent::version(&RecordedEvent<'_>) -> Version;
    RecordedEvent::command(&RecordedEvent<'_>) -> &CommandName;
    RecordedEvent::committed_at(&RecordedEvent<'_>) -> i64;
    View::build(View, &KnownNames) -> Result<Module, ViewError>;
    Views::tell_news(&Views, &EntityType, &Sender<()>).await -> ();
    Views::consumed_up_to(&Views, &EntityType).await -> Result<Option<HashMap<Partition, u64>>,
        String>;
    Views::position(&Views, &LiveView).await -> Result<Vec<Position>, SinkError>;
    Views::wait(&Views, &EntityType, &[(Partition, u64)], Instant).await ->
        Result<Option<Arc<LiveView>>, Behind>;
    Views::answer(&Views, &Question).await -> bool;
    Views::wait_for_sync_views(&Views, &[Position]).await -> ();
    view::query::after_prefix(&str) -> Option<String>;
    view::query::plan(&Definition, &Filter, &[Ordering]) -> Result<Plan, String>;
    view::query::words(&str, &Definition) -> Option<Vec<String>>;
    GroupOrdering::by_columns(usize) -> Vec<GroupOrdering>;
    Group::place(&Group, &[GroupOrdering]) -> Vec<Value>;
    Field::find(&str, &Definition) -> Option<(Field, Kind)>;
    Field::name(Field, &Definition) -> &str;
    Views::start(Parts, Vec<Module>) -> Views;
    Views::replace(&Views, Vec<Module>) -> ();
    Views::wait_until_ready(&Views, Duration).await -> ();
    Views::has_code(&Views, &str) -> bool;
    Views::wait_for_view(&Views, &str, Duration).await -> ();
    Views::stop(&Views).await -> ();
    Views::rebuild(&Views, &LiveView).await -> Result<u32, StoreError>;
    view::sink::apply(&dyn Sink, usize, &[Sourced]).await -> Result<Refused, SinkError>;
    Refused::is_empty(&Refused) -> bool;
    Database::new(Arc<dyn SqlStore>, &EntityType, u32, Arc<Definition>) -> Database;
    Elasticsearch::new(&str) -> Result<Elasticsearch, String>;
    Elasticsearch::with_prefix(Elasticsearch, &str) -> Elasticsearch;
    Redis::new(&str) -> Result<Redis, String>;
    Redis::with_prefix(Redis, &str) -> Redis;
    Kind::from_json(Kind, &str) -> Result<Value, &'static str>;
    Kind::from_text(Kind, &str) -> Option<Value>;
    Kind::expected(Kind) -> &'static str;
    Value::write(&Value, &mut String) -> ();
    Value::text(&Value) -> Option<String>;
    Views::live(&Views) -> Arc<BTreeMap<EntityType, Arc<LiveView>>>;
    Views::query_place(&Views, Reads).await -> Option<QueryPlace<'_>>;
}
