//! The released types and functions of the domain logic, handlers and generated code.

use bytes::Bytes;
use quokka::api::Declared;
use quokka::api::changes::Verdict;
use quokka::api::declared::{DeclaredCommand, DeclaredEntity};
use quokka::api::model::{Api, Command, Record, Type, View};
use quokka::api::names::Scope;
use quokka::api::openapi::{ProblemKind, Reader};
use quokka::core::EntityKey;
use quokka::core::answer::{Answer, Replay};
use quokka::core::batch::{
    AfterRefusal, Change, Creates, Decision, Failure, HandlerFault, HandlerFaultKind, Outcome,
    Precondition, SchemaError, Task, Trace, Work,
};
use quokka::core::chore::Chore;
use quokka::core::event::{
    BundleId, BundlePart, BundlePartError, Event, EventOutcome, Guards, HandlerVersion, Head,
    LoadedEntity, Needs, Place, State, StatePatch, StateRows, StoredEvent, Unchanged,
};
use quokka::core::feed_token::{Cut, EntityCut, Mark, Passed, TypesCut};
use quokka::core::ids::{CommandId, CommandName, EntityId, EntityType, IdError, NodeId, Version};
use quokka::core::json::{Json, JsonError, JsonErrorReason};
use quokka::core::patch::{Draft, PatchError};
use quokka::core::shard::{Partition, ShardCount, ShardId};
use quokka::core::shard_map::{Epoch, Member, ShardMap, Term};
use quokka::core::tasks::{
    Cause, Effects, Firing, First, NewTask, OutsideCall, Pending, PendingTasks, TaskKey, Times,
    Wanted,
};
use quokka::core::token::{LogIdentity, Position, TokenError};
use quokka::core::unique::{
    Claims, Holders, Ledger, UniqueChange, UniqueIndex, UniqueValue, ValueHash,
};
use quokka::handler::chores::Made;
use quokka::handler::js::{LoadError, Options, Problem, Sources};
use quokka::handler::native::{Call, Context, Entity, EntityError, Fired, Timer};
use quokka::handler::random::{Dice, RandomKey};
use quokka::handler::retired::Retired;
use quokka::handler::{
    CommandSchemas, Description, Functions, HandlerSet, Handlers, HandlersUnavailable, Ran, Schemas,
};
use quokka::{api, core, handler};
use serde_json::Value;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

structs! {
    Answer { position: Position, entity_id: EntityId, version: Version, command_id: CommandId,
        command: CommandName, request: Json, outcome: EventOutcome, response: Json }
    Task { entity: usize, command_id: CommandId, command: CommandName, request: Json, caller:
        Option<Json>, precondition: Option<Precondition>, now: i64, bundle: usize, taken:
        Vec<ValueHash> }
    Work { entities: Vec<LoadedEntity>, tasks: Vec<Task>, done: usize, bytes_left: usize,
        row_bytes_max: usize, after_refusal: AfterRefusal, ended: Option<usize>, shape: u32 }
    SchemaError { pointer: String, message: String }
    HandlerFault { kind: HandlerFaultKind, message: String, trace: Option<Box<Trace>> }
    Trace { file: String, line: u32, column: u32, stack: String }
    core::batch::Call { entity_id: &EntityId, version: Version, command_id: &CommandId, command:
        &CommandName, request: &Json, caller: Option<&Json>, state: &State, exists: bool,
        needs_whole: bool, now: i64 }
    BundlePart { id: BundleId, size: u32, index: u32 }
    Event { event_id: u64, entity_id: EntityId, version: Version, command_id: CommandId, command:
        CommandName, outcome: EventOutcome, handler_version: HandlerVersion, request: Json,
        response: Json, state: Option<Json>, patch: Option<StatePatch>, handled_at: i64, bundle:
        Option<BundlePart>, caller: Option<Json>, shape: u32, tasks: Option<Json>, needs: Needs }
    Head { event_id: u64, entity_id: EntityId, version: Version, handled_at: i64, command_id:
        CommandId }
    Needs { event_before: Option<Head>, version_before: Option<i64>, archive: u64, guards:
        Option<Arc<Guards>> }
    Guards { claims: Vec<Claims>, unchanged: Vec<Unchanged> }
    Unchanged { entity: core::ids::EntityKey, version: Version, committed_at: Option<i64> }
    StatePatch { base: Version, patch: Json }
    StateRows { whole: Version, changes: usize }
    StoredEvent { event: Event, committed_at: i64 }
    Place { version: Version, event_id: u64, committed_at: i64 }
    LoadedEntity { id: EntityId, version: Version, state: Option<State>, shape: u32, seen:
        Option<i64>, is_erased: bool, rows: StateRows }
    TypesCut { positions: BTreeMap<EntityType, Vec<u64>>, turn: u32, newest: Option<Passed> }
    EntityCut { entity_type: EntityType, entity_id: EntityId, version: Version, event_id: u64, mark:
        Option<Mark> }
    core::ids::EntityKey { entity_type: EntityType, entity_id: EntityId }
    JsonError { reason: JsonErrorReason, offset: usize }
    Partition { entity_type: EntityType, shard: ShardId }
    Member { id: NodeId, url: String }
    ShardMap { epoch: Epoch, term: Term, members: Vec<Member>, owners: Vec<Option<u16>> }
    NewTask { shard: core::ShardId, version: core::Version, address: String, first: First, pause:
        i64, origin: u64, webhook_id: Option<String>, options: core::Json }
    Effects { fired: Vec<Firing>, changes: BTreeMap<TaskKey, Option<NewTask>> }
    Pending { set: NewTask, first_at: i64, planned: i64, due: i64 }
    TaskKey { entity: EntityKey, name: core::CommandName }
    Firing { task: TaskKey, version: core::Version, planned: i64, next: Option<i64>, missed: u64,
        cause: Cause, origin: u64 }
    core::tasks::Timer { times: Times, run: core::CommandName, request: core::Json, on:
        Option<EntityKey> }
    OutsideCall { to: String, path: Option<String>, url: Option<String>, body: core::Json, then:
        Option<core::CommandName> }
    Position { partition: Partition, event_id: u64 }
    UniqueValue { name: _, hash: ValueHash }
    UniqueChange { before: Option<Vec<UniqueValue>>, after: Vec<UniqueValue> }
    UniqueIndex { entity_type: EntityType, generation: u64 }
    Claims { index: UniqueIndex, handed_on: Vec<(ValueHash, EntityId)>, taken: Vec<(ValueHash,
        EntityId)>, kept: Vec<(EntityId, Vec<ValueHash>)> }
    Made { state: core::Json, values: Vec<UniqueValue> }
    Description { entity_type: core::EntityType, version: core::HandlerVersion, commands:
        BTreeMap<core::CommandName, core::Creates>, entity_id_max: usize, reads:
        BTreeSet<core::CommandName>, shape: u32, unique: Option<String>, functions: Functions,
        schemas: Schemas }
    Schemas { state: Option<core::Json>, commands: BTreeMap<core::CommandName, CommandSchemas> }
    CommandSchemas { request: Option<core::Json>, response: Option<core::Json>, rejects:
        Option<BTreeMap<String, core::Json>> }
    Functions { reshape: Vec<String>, unique: Vec<String> }
    Ran { outcomes: Vec<core::Outcome>, states: Vec<Option<core::Json>> }
    Sources { files: BTreeMap<String, String>, modules: Vec<core::EntityType> }
    Options { program: PathBuf, processes: NonZeroUsize, time_limit: Duration, memory_limit: usize,
        needs_filter: bool, stall_limit: Duration, random: RandomKey, dev: bool, is_quiet: bool,
        resident_min: usize, plain_after_useless: u32 }
    Problem { file: String, place: Option<(u32, u32)>, message: String }
    EntityError { entity_type: String, errors: Vec<String> }
    api::changes::Change { words: String, verdict: Verdict }
    api::declared::Declared { entities: BTreeMap<String, DeclaredEntity>, views: BTreeMap<String,
        BTreeMap<String, String>> }
    DeclaredEntity { state: Option<Value>, id_max: usize, commands: BTreeMap<String,
        DeclaredCommand> }
    DeclaredCommand { is_for_new: bool, is_for_existing: bool, reads: bool, request: Option<Value>,
        response: Option<Value>, rejects: Option<BTreeMap<String, Value>> }
    Api { entities: Vec<api::model::Entity>, views: Vec<View>, records: Vec<Record> }
    api::model::Entity { name: String, type_name: String, state: Type, commands: Vec<Command> }
    Command { name: String, is_for_new: bool, is_for_existing: bool, reads: bool, request: Type,
        response: Type, rejects: Option<Vec<(String, Type)>> }
    View { name: String, document: Type }
    Record { name: String, description: Option<String>, members: Vec<api::model::Member>, others:
        Option<Type>, is_recursive: bool }
    api::model::Member { name: String, description: Option<String>, holds: Type, is_required: bool }
    ProblemKind { status: u16, code: &'static str, title: &'static str }
    Reader { shows_token: bool, may_ask: &dyn Fn(&str, &str) -> bool }
}

enums! {
    Replay { First, Again, Mismatch }
    Creates { Never, Always, IfMissing }
    Precondition { Exists, Version(_) }
    AfterRefusal { GoOn, EndBundle }
    HandlerFaultKind { Exception, TimeLimit, MemoryLimit, StackLimit, Crash }
    Failure { Erased, UnknownCommand, EntityExists { version }, EntityNotFound, VersionMismatch {
        version }, InvalidRequest(_), HandlerFailed(_), StateInvalid(_), ResponseInvalid(_) }
    Change { Whole(_), Patch { patch, len }, Deleted }
    Outcome { Accepted { response, state, unique, tasks }, Rejected { rejection }, Read { outcome,
        response, version }, Failed(_), NoRoom }
    Decision { Accept { response, state, unique, tasks }, Read(_), Reject { rejection } }
    Chore { Reshape, Show, Index, Check }
    EventOutcome { Accepted, Rejected }
    State { Whole(_), Held { len } }
    Cut { Answer(_), Types(_), Entity(_) }
    IdError { Empty(_), TooLong { what, length, max }, Character { what, allowed, position },
        Reserved(_) }
    JsonErrorReason { UnexpectedEnd, UnexpectedCharacter, TrailingData, ByteOrderMark, InvalidUtf8,
        ControlCharacter, InvalidEscape, LoneSurrogate, DuplicateKey, InvalidNumber, IntegerRange,
        FloatRange, TooDeep }
    Cause { Due, Early, Cancelled }
    Wanted { Timer(_), Call(_) }
    First { In(_), At(_), NextOf(_) }
    LoadError { Sources(_), Process(_) }
    Verdict { Safe, Undecided, Breaks }
    Type { Any, Null, Boolean, Text, Number, Integer, Int64, Uint64, Literal(_), List(_), Map(_),
        Record(_), Choice(_) }
}

functions! {
    Answer::of(&Partition, &Event) -> Answer;
    Answer::is_recorded(&Answer) -> bool;
    Answer::replay_for(&Answer, &CommandName, &Json) -> Replay;
    Answer::weight(&Answer) -> usize;
    Task::new(CommandId, CommandName, Json) -> Task;
    Failure::is_of_code(&Failure) -> bool;
    Outcome::event_outcome(&Outcome) -> Option<EventOutcome>;
    Outcome::response(&Outcome) -> Option<&Json>;
    Outcome::tasks(&Outcome) -> Option<&Json>;
    Outcome::unique(&Outcome) -> Option<&UniqueChange>;
    Work::record(&mut Work, Outcome) -> Outcome;
    Chore::of(&CommandId, &CommandName) -> Option<Chore>;
    Chore::name(Chore) -> CommandName;
    Chore::shape(&CommandId) -> Option<u32>;
    Chore::command_id(u32) -> CommandId;
    core::difference::difference(&Json, &Json, usize) -> Option<Json>;
    core::event::erased_id(Version) -> CommandId;
    BundlePart::from_columns(Option<&str>, Option<u64>, Option<u64>) -> Result<Option<BundlePart>,
        BundlePartError>;
    Head::is_still(&Head, &Head) -> bool;
    Head::id_of(Option<&Head>) -> u64;
    Guards::into_needed(Guards) -> Option<Arc<Guards>>;
    Guards::of(&[Event]) -> Option<&Arc<Guards>>;
    Event::is_erased(&Event) -> bool;
    Event::is_deletion(&Event) -> bool;
    Event::erased(&Event) -> Event;
    Event::state_column(&Event) -> Option<&Json>;
    Event::weight(&Event) -> usize;
    StateRows::follow(&mut StateRows, Version, Option<&StatePatch>) -> ();
    StateRows::room(&StateRows, Version, usize) -> usize;
    StoredEvent::place(&StoredEvent) -> Place;
    LoadedEntity::new(EntityId) -> LoadedEntity;
    LoadedEntity::read(EntityId, Option<(StoredEvent, StateRows)>) -> LoadedEntity;
    LoadedEntity::is_still(&LoadedEntity, Option<Place>) -> bool;
    State::len(&State) -> usize;
    State::is_empty(&State) -> bool;
    State::text(&State) -> Option<&Json>;
    core::event_json::write_members(&mut String, &StoredEvent) -> ();
    core::event_json::write_time(&mut String, i64) -> ();
    Passed::new(&Partition, &StoredEvent) -> Passed;
    Passed::unnamed(Passed) -> Passed;
    Passed::newer(Passed, Option<Passed>) -> Passed;
    Passed::place(&Passed, &[EntityType]) -> Option<(Partition, u64)>;
    Mark::of(i64) -> Option<Mark>;
    TypesCut::token(&TypesCut, &LogIdentity) -> String;
    EntityCut::token(&EntityCut, &LogIdentity) -> String;
    Cut::read(&str, &LogIdentity, usize) -> Result<Cut, TokenError>;
    EntityType::new(&str) -> Result<EntityType, IdError>;
    CommandName::new(&str) -> Result<CommandName, IdError>;
    EntityId::new(&str, usize) -> Result<EntityId, IdError>;
    CommandId::new(&str) -> Result<CommandId, IdError>;
    NodeId::new(&str) -> Result<NodeId, IdError>;
    NodeId::allows(char) -> bool;
    core::json::write_string(&mut String, &str) -> ();
    core::json::write_f64(&mut String, f64) -> bool;
    Json::canonical(&[u8]) -> Result<Json, JsonError>;
    Json::canonical_around(&[u8], usize) -> Result<Json, JsonError>;
    Json::null() -> Json;
    Json::empty_object() -> Json;
    Json::as_str(&Json) -> &str;
    Json::into_bytes(Json) -> Bytes;
    Json::is_same_buffer(&Json, &Json) -> bool;
    Json::len(&Json) -> usize;
    Json::is_empty(&Json) -> bool;
    Json::is_null(&Json) -> bool;
    core::json_text::value_end(&str, usize) -> Option<usize>;
    core::json_text::depth(&str) -> usize;
    core::json_text::elements(&str, usize) -> Option<Vec<Range<usize>>>;
    core::json_text::members(&str, usize) -> Option<Vec<(Range<usize>, Range<usize>)>>;
    core::json_text::member(&str, usize) -> Option<(Range<usize>, Range<usize>)>;
    core::json_text::compare_key(&str, &str) -> Ordering;
    Draft::new(&Json) -> Result<Draft, PatchError>;
    Draft::apply(&mut Draft, &Json) -> Result<(), PatchError>;
    Draft::text(&Draft) -> Json;
    PatchError::length(usize, usize) -> PatchError;
    core::pointer::names(&str) -> Option<Vec<Cow<'_, str>>>;
    core::pointer::find(&str, &str) -> Option<&str>;
    core::pointer::index(&str) -> Option<usize>;
    ShardCount::new(u16) -> Option<ShardCount>;
    ShardCount::get(ShardCount) -> u16;
    ShardCount::shard_of(ShardCount, &EntityId) -> ShardId;
    Epoch::next(Epoch) -> Epoch;
    ShardMap::unowned(ShardCount) -> ShardMap;
    ShardMap::dealt(&ShardMap, &BTreeMap<NodeId, String>, Epoch, Term) -> ShardMap;
    ShardMap::owner(&ShardMap, ShardId) -> Option<&Member>;
    ShardMap::owned_by(&ShardMap, &NodeId) -> usize;
    ShardMap::is_newer_than(&ShardMap, &ShardMap) -> bool;
    ShardMap::can_follow(&ShardMap, &ShardMap) -> bool;
    NewTask::times(&NewTask, i64) -> (i64, i64);
    Effects::of(&core::Partition, &[core::Event]) -> Effects;
    Effects::of_all(&[(core::Partition, Vec<core::Event>)]) -> Effects;
    Effects::add(&mut Effects, &core::Partition, &core::Event) -> ();
    Effects::is_empty(&Effects) -> bool;
    Effects::apply(&Effects, &mut PendingTasks, i64) -> bool;
    Firing::by(Firing, &Times, i64, i64) -> Firing;
    Firing::command_id(&Firing) -> core::CommandId;
    Firing::of(&core::CommandId) -> Option<Firing>;
    Firing::handler_time(&Firing, i64) -> i64;
    Firing::cancelled(&Firing) -> Option<core::Json>;
    Firing::for_handler(&Firing) -> core::Json;
    Wanted::parse(&core::CommandName, &str) -> Result<Wanted, String>;
    First::planned(First, i64) -> i64;
    Times::first(&Times, &EntityKey, i64) -> First;
    Times::next(&Times, &EntityKey, i64, i64) -> Option<(i64, u64)>;
    core::token::seal_place(&LogIdentity, &[u8]) -> String;
    core::token::open_place(&str, &LogIdentity) -> Option<Vec<u8>>;
    LogIdentity::new([u8; 32]) -> LogIdentity;
    LogIdentity::restored(LogIdentity, u64) -> LogIdentity;
    LogIdentity::times_restored(&LogIdentity) -> u64;
    LogIdentity::derive(&LogIdentity, &str, &[&[u8]]) -> [u8; 32];
    Position::token(&Position, &LogIdentity) -> String;
    Position::read(&str, &LogIdentity) -> Result<Position, TokenError>;
    UniqueValue::new(&str, &str) -> Option<UniqueValue>;
    UniqueValue::rejection(&UniqueValue) -> Json;
    Claims::release(&UniqueIndex, &[EntityId]) -> Claims;
    Ledger::new(&Holders) -> Ledger;
    Ledger::is_taken(&Ledger, ValueHash, &EntityId) -> bool;
    Ledger::enter(&mut Ledger, &EntityId, &UniqueChange) -> ();
    Ledger::claims(Ledger, UniqueIndex) -> Option<Claims>;
    handler::chores::run(&dyn Handlers, core::Chore, u32, &[&core::Event]).await ->
        Result<Vec<Result<Made, String>>, HandlersUnavailable>;
    handler::js::child_main() -> ExitCode;
    handler::js::module_file(&BTreeMap<String, String>, &str) -> String;
    handler::js::beside(&str, &str) -> String;
    handler::js::locate(&str, &[&str]) -> Option<(u32, u32)>;
    Sources::read(&Path) -> Result<Sources, Vec<Problem>>;
    Sources::needed(&Sources) -> BTreeMap<String, String>;
    Sources::version(&Sources, &core::EntityType, &BTreeSet<String>) -> String;
    handler::js::load(&Path, &Options).await -> Result<HandlerSet, LoadError>;
    handler::js::load_sources(&Sources, &str, &Options).await -> Result<HandlerSet, LoadError>;
    Options::new(RandomKey) -> Options;
    Entity::entity_id_max(Entity, usize) -> Entity;
    Entity::state_schema(Entity, &Value) -> Entity;
    Entity::request_schema(Entity, &str, &Value) -> Entity;
    Entity::build(Entity, RandomKey) -> Result<Arc<dyn Handlers>, EntityError>;
    Context::entity_id(&Context<'_>) -> &core::EntityId;
    Context::version(&Context<'_>) -> core::Version;
    Context::command_id(&Context<'_>) -> &core::CommandId;
    Context::caller(&Context<'_>) -> Option<&core::Json>;
    Context::now(&Context<'_>) -> i64;
    Context::delete(&Context<'_>) -> ();
    Context::schedule(&Context<'_>, &str, Timer) -> ();
    Context::call(&Context<'_>, &str, Call) -> ();
    Context::cancel(&Context<'_>, &str) -> ();
    Context::task(&Context<'_>) -> Option<Fired>;
    Context::random(&Context<'_>) -> f64;
    Timer::after(Duration) -> Timer;
    Timer::at(i64) -> Timer;
    Timer::every(Duration) -> Timer;
    Timer::daily(&str, &str) -> Timer;
    Timer::then_every(Timer, Duration) -> Timer;
    Timer::spread(Timer, Duration) -> Timer;
    Timer::run(Timer, &str) -> Timer;
    Timer::on(Timer, &str, &str) -> Timer;
    Call::to(&str) -> Call;
    Call::path(Call, &str) -> Call;
    Call::url(Call, &str) -> Call;
    Call::then(Call, &str) -> Call;
    RandomKey::of(&core::LogIdentity) -> RandomKey;
    RandomKey::dice(&RandomKey, &core::EntityType, &core::EntityId, &core::CommandId) -> Dice;
    Dice::next_unit(&mut Dice) -> f64;
    Retired::new(core::EntityType) -> Retired;
    Api::of(&api::declared::Declared, &[&str]) -> Api;
    api::declarations::print(&Declared) -> String;
    api::declarations::print_for_tests(&Declared) -> String;
    api::declared::document_schema(&BTreeMap<String, String>) -> Value;
    api::go::files(&Declared) -> Vec<(&'static str, String)>;
    Type::options(&Type) -> &[Type];
    Type::allows_null(&Type) -> bool;
    api::names::pascal(&str) -> String;
    api::names::snake(&str) -> String;
    Scope::new(&[&str]) -> Scope;
    Scope::take(&mut Scope, &str) -> String;
    api::python::files(&Declared) -> Vec<(&'static str, String)>;
    api::rust::files(&Declared) -> Vec<(&'static str, String)>;
    api::typescript::files(&Declared) -> Vec<(&'static str, String)>;
    api::typescript::type_of(&Type) -> String;
    api::typescript::record(&Record) -> String;
    api::typescript::key(&str) -> String;
}
