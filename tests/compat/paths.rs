//! Every path that `quokka` exports. This module only has to compile: if it does not, restore the
//! missing path in `src/compat/exports.rs`.
#![allow(unused_imports, deprecated, reason = "the imports are the test")]

/// Gives each import its own scope, because names repeat.
macro_rules! import {
    ($($($module:ident)::+ => $($name:ident)+;)+) => {
        $(const _: () = { use $($module)::+::{$($name),+}; };)+
    };
}

// The paths of the versions up to 0.7.0.
import! {
    quokka => Call Config Context Entity Fired Quokka Rejection Timer access api archive bench calls
        cli cluster config core develop erasure examples feed handler http log log_conformance
        logging metrics partition program rules send server sink_conformance store store_conformance
        tasks tls transfer verify view;
    quokka::access => Access Area Caller Callers Credentials Reach Right bound caller callers jwt
        role rule settings token;
    quokka::access::bound => Bound Template;
    quokka::access::caller => Access Caller KNOWN_MAX Reach SUBJECT;
    quokka::access::callers => Callers Credentials Unrecognised;
    quokka::access::jwt => JwtCallers keys;
    quokka::access::jwt::keys => Change Key Keys;
    quokka::access::role => Grant Roles;
    quokka::access::rule => Area Right Rule;
    quokka::access::settings => Auth Certificate Jwt Role Token;
    quokka::access::token => Hash hash make read_hash section write_hash;
    quokka::api => Declared changes declarations declared go model names openapi python rust
        typescript;
    quokka::api::changes => Change Verdict between;
    quokka::api::declarations => print print_for_tests;
    quokka::api::declared => Declared DeclaredCommand DeclaredEntity document_schema;
    quokka::api::go => files;
    quokka::api::model => Api Command Entity Member Record Type View;
    quokka::api::names => Scope pascal pascals snake;
    quokka::api::openapi => ProblemKind Reader document;
    quokka::api::python => files;
    quokka::api::rust => files;
    quokka::api::typescript => files key record type_of;
    quokka::archive => ArchivePolicy Archiver Options Others Probe Stopped clear status;
    quokka::archive::clear => Versions delete erase needed;
    quokka::archive::status => ArchiveStatus FileStatus Files Job Status Task TypeStatus;
    quokka::bench => BenchError Disagreement Options Outcome Report run;
    quokka::calls => Body Call Destination Failure Keys Options Reply reserved_header;
    quokka::cli => ArchiveAction ArchiveArgs BenchArgs CertArgs CertHolder CheckArgs Cli ClientArgs
        ClusterArgs Command Database DevArgs ExportArgs Folders ImportArgs Language NamedTask
        NewArgs ReplayArgs SendArgs Settings TaskFilter TasksAction TasksArgs TestArgs TokenAction
        TokenArgs Trust TypesArgs VerifyArgs ViewAction ViewArgs;
    quokka::cluster => Asker Cluster FAREWELL HEARTBEATS_MISSED_MAX Heartbeat Identity JoinError
        NodeEntry NodeStatus Options Pending Question Refusal Reply Router Status Topology election
        heartbeat leader link member peer reach router;
    quokka::cluster::election => Candidacy DatabaseElection Election Leadership;
    quokka::cluster::heartbeat => Heartbeat NodeStatus PATH Question Refusal Reply;
    quokka::cluster::leader => Doubt Holder Leader Process RequiredCheck Timeouts Times static_map;
    quokka::cluster::link => Handled Link LinkContext MEDIA_TYPE PATH RemotePending Sent
        SessionHandle TAKES_BUNDLES TAKES_CALLERS client server;
    quokka::cluster::link::client => Handled Link Sent Session Shared Waiting;
    quokka::cluster::link::server => serve;
    quokka::cluster::member => ClusterState HEARTBEATS_TRIED Joining Membership View;
    quokka::cluster::peer => FORWARDED Peer PeerError SCHEMA Server ShownByNode delete get
        is_node_url post;
    quokka::cluster::reach => Found Identity JoinError ProbeResult find probe;
    quokka::cluster::router => Asker Pending Router;
    quokka::config => Admin Archive Call Cluster Commands Config ConfigError Console Election
        Entities Feed Handlers Http Limits Log Node Overrides Problem Reuse Sandbox Secret Shutdown
        Sink SinkKind Size Storage StorageUrl Tasks Tls Topology Traces Views load load_from;
    quokka::core => AfterRefusal Answer BundleId BundlePart Change Chore CommandId CommandName
        Creates EntityId EntityKey EntityType Epoch Event EventOutcome Failure Guards HandlerFault
        HandlerVersion Head IdError Json JsonError LoadedEntity LogIdentity Member Needs NodeId
        Outcome Partition Place Position Precondition Replay ShardCount ShardId ShardMap State
        StatePatch StateRows StoredEvent Task Term Unchanged Version Work answer batch chore
        difference erased_id event event_json feed_token ids json json_text patch pointer shard
        shard_map tasks token unique;
    quokka::core::answer => Answer Replay;
    quokka::core::batch => AfterRefusal Call Change Creates Decision Execute Failure HandlerFault
        HandlerFaultKind Outcome Precondition SchemaError Task Trace Work;
    quokka::core::chore => Chore;
    quokka::core::difference => difference;
    quokka::core::event => BundleId BundlePart BundlePartError ERASED Event EventOutcome Guards
        HandlerVersion Head LoadedEntity Needs Place ROW_OVERHEAD State StatePatch StateRows
        StoredEvent Unchanged erased_id;
    quokka::core::event_json => write_members write_time;
    quokka::core::feed_token => Cut EntityCut Mark Passed TOKEN_LEN_MAX TypesCut;
    quokka::core::ids => COMMAND_ID_MAX CommandId CommandName ENTITY_ID_DEFAULT_MAX ENTITY_ID_LIMIT
        EntityId EntityKey EntityType IdError NAME_MAX NODE_ID_MAX NodeId Version;
    quokka::core::json => DEPTH_MAX Json JsonError JsonErrorReason SAFE_INTEGER_MAX write_f64
        write_string;
    quokka::core::json_text => compare_key depth elements member members value_end;
    quokka::core::patch => Draft PatchError;
    quokka::core::pointer => find index names;
    quokka::core::shard => Partition ShardCount ShardId;
    quokka::core::shard_map => Epoch Member ShardMap Term;
    quokka::core::tasks => CANCELLED CHAIN_PAUSE Cause Effects Firing First NewTask OutsideCall
        Pending PendingTasks TaskKey Timer Times Wanted cancellation changes check first_overtaken;
    quokka::core::token => LogIdentity Position TokenError open_place seal_place;
    quokka::core::unique => Claims Holders Ledger UniqueChange UniqueIndex UniqueValue ValueHash;
    quokka::develop => client dev find new passed_over replay test types;
    quokka::erasure => EraseError Eraser;
    quokka::examples => ENTITIES TEMPLATES Template;
    quokka::feed => Delivered EntityFilter Feed FeedError Follower Freshness Options PAGE_BYTES Page
        PageBack Rejected Scope Selection Since Tokens;
    quokka::handler => CommandSchemas Description Functions HandlerSet Handlers HandlersUnavailable
        Ran RandomKey Schemas chores js native random retired;
    quokka::handler::chores => Made run;
    quokka::handler::js => LoadError Options Problem SUBCOMMAND Sources beside child_main load
        load_sources locate module_file;
    quokka::handler::native => Call Context Entity EntityError Fired Handle Rejection Timer;
    quokka::handler::random => Dice RandomKey;
    quokka::handler::retired => Retired;
    quokka::http => ARCHIVE_QUESTION App HandlerError Health Options Reload ReloadError
        VIEW_QUESTION explain raise_open_files serve;
    quokka::log => Entry Found History Interest Log Mark Newest Order Published ReadStart Recent
        Replica ReplicaError Sequence Source Tail TailOptions When archive conformance fitting
        open_replica refuse_vitess;
    quokka::log::archive => Archive Archived FileList file folder list;
    quokka::log::archive::file => Block Damage Encoded Filter Index Key Versions decode encode
        read_line write_line;
    quokka::log::archive::folder => Folder FolderError;
    quokka::log::archive::list => File InTable List TableRows may_be_deleted;
    quokka::log::conformance => a_newest_row_with_a_change_is_read_whole
        a_row_that_is_gone_is_missed bounded_pages_count_what_is_held
        changes_that_do_not_fit_are_told_as_corrupt
        pages_that_start_between_changes_hold_whole_states
        random_documents_are_read_back_byte_for_byte states_told_as_changes_are_read_whole
        versions_are_found_by_time_and_event;
    quokka::logging => Format LoggingError Options end init;
    quokka::metrics => Answered ArchiveMetrics BatchMetrics ClusterMetrics CommandCounters
        CommandOutcome Conflict Fallback FeedMetrics ForwardMetrics ReplicaMetrics RequestMetrics
        TailMetrics TaskFigures TaskOutcome ViewMetrics connections count_call
        count_failed_task_command expect_calls install log_went_back node oldest_append queue_depth
        render upkeep;
    quokka::metrics::node => CLOCK_OFFSET CONNECTIONS_MAX FOLLOWERS_MAX Figure QUEUE_LONGEST
        QUEUE_MAX STORAGE_CONNECTIONS STORAGE_CONNECTIONS_MAX STORAGE_UP build measure_process;
    quokka::partition => Alarms BUNDLE_LATE_MAX BundleError BundleResult Bundled Command
        CommandError CommandResult HeldUntilAnswered Options Partitions Pending Reference Refusal
        TASK_IS_GONE WhenFull fill keeps;
    quokka::program => IN_WORDS Program SCHEMA;
    quokka::rules => Keeper Occasion Reshaper RulesError Status TypeStatus in_force trial;
    quokka::rules::in_force => code compare;
    quokka::rules::trial => Report on_all on_newest;
    quokka::send => send;
    quokka::server => Builder Reread ServeError check check_documents declared serve serve_again
        store_options;
    quokka::store => AppendError Cells Content Dialect End EventStore Findings Heads Inspection
        KeptState Lease LeaseStore Listing LogNow OpenError Options Sql SqlStore Store StoreError
        Whereabouts check_url conformance format inspect mysql open open_as_it_is prune rules
        sources sql sqlite table tasks unique;
    quokka::store::conformance => account append_at_head command event id keys lease log newest
        opening options partition pruning reads store together versions writes;
    quokka::store::conformance::keys => a_command_id_belongs_to_one_entity appends_are_atomic
        every_version_that_was_read_must_be_there ids_that_nearly_agree_are_different
        one_of_two_equal_appends_wins racing_writers_make_a_dense_log taken_keys_are_told_apart
        what_an_event_is_built_on_must_be_there;
    quokka::store::conformance::lease => a_lease_changes_hands_only_as_it_was_seen
        of_many_who_take_a_lease_one_gets_it;
    quokka::store::conformance::log => all_hear_that_the_log_went_back
        ends_are_told_with_what_is_remembered heads_are_those_of_all_partitions
        pages_are_bounded_in_bytes partitions_are_read_in_order_from_any_place
        rows_are_read_as_they_are_kept;
    quokka::store::conformance::opening => opening_twice_at_once_gives_one_log
        stores_are_ready_and_pass_the_barrier the_number_of_shards_is_fixed;
    quokka::store::conformance::pruning => erased_versions_keep_their_places
        rows_leave_and_come_back;
    quokka::store::conformance::reads => commands_are_found_without_states
        listings_hold_existing_entities_only listings_pass_what_does_not_exist
        newest_events_come_in_the_order_asked places_are_exact versions_are_read_in_order
        what_takes_too_much_is_refused;
    quokka::store::conformance::together => appends_happen_together_or_not_at_all
        racing_writers_of_several_tables_leave_dense_logs what_was_only_read_has_to_be_unchanged;
    quokka::store::conformance::writes => dropped_appends_leave_nothing_in_the_way
        every_field_is_read_back large_states_are_read_back
        more_than_one_statement_may_hold_is_refused odd_texts_are_read_back
        partitions_have_heads_of_their_own reserved_words_are_fine_as_names
        what_was_appended_is_seen_by_others;
    quokka::store::format => OLDEST_PROGRAM OLDEST_SCHEMA oldest_allowed record;
    quokka::store::mysql => MysqlStore check_url;
    quokka::store::prune => Versions delete erase needed;
    quokka::store::rules => Progress Rules note prepare read swap;
    quokka::store::sources => Files files keep revision;
    quokka::store::sql => Cells Dialect Sql;
    quokka::store::sqlite => SqliteStore;
    quokka::store::table => IfExists Known create exists insert name number of_events text;
    quokka::store::tasks => Due Filter Page Place RAISED_BY_ITSELF Retry Row State TIMERS addresses
        all_addresses are_calls_held are_pending count_stuck create due erase exists first_due hold
        list move_on of_entity release remove retry retry_stuck retry_stuck_for take;
    quokka::store::unique => begin change erase first_generation holders indexes remove;
    quokka::tasks => Options Tasks status;
    quokka::tasks::status => ListedTask TaskList;
    quokka::tls => Acceptor Address Certificates Connector FileError Files Pair Shown Stream
        install_provider issue objection;
    quokka::tls::issue => Holder Issued authority certificate;
    quokka::transfer => export import;
    quokka::verify => Options Plan Report Saved VerifyError mend verify;
    quokka::view => Behind DeadLetter Definition Letter LiveView Module Owners Parts QueryPlace
        Question Reads RecordedEvent Settle Shown Sinks Stopped View ViewError Views catalog change
        definition document module query records sink status value;
    quokka::view::catalog => Catalog Code DeadLetter Generation GenerationStatus Settle;
    quokka::view::change => Change INDEXED_MAX KEY_MAX check_key read;
    quokka::view::definition => DATABASE Definition Fault INDEXES_MAX INDEX_COLUMNS_MAX KEY Known
        KnownNames;
    quokka::view::document => CROWDED Document Origin Sourced;
    quokka::view::module => Map Mapped Module load load_beside load_sources;
    quokka::view::query => Field Figure Filter Group GroupField GroupOrdering GroupQuery Index
        Ordering Plan Query Test after_prefix plan words;
    quokka::view::records => Code Generation Letter Records Settle Status;
    quokka::view::sink => Documents Found Groups Offset PREFIX Place Read Refused Sink SinkError
        SinkFactory Written apply conformance database elasticsearch redis;
    quokka::view::sink::conformance => Make a_document_that_grows_stops_nothing
        a_forgotten_document_is_as_if_it_never_was a_removed_generation_leaves_nothing at
        documents_are_found_by_the_beginnings_of_words documents_are_found_by_their_words
        documents_are_found_by_what_they_hold documents_are_read_back
        documents_have_room_for_many_entities_only groups_are_ordered_by_their_figures
        groups_have_figures in_database long_texts_are_compared no_key_takes_the_place_of_another
        offsets_are_kept only_the_revision_that_was_read_is_changed pages_hold_each_document_once
        pages_of_large_documents_are_shorter racing_appliers_come_to_the_same_end
        sums_are_exact_or_refused sums_do_not_overflow the_smallest_number_is_not_nothing;
    quokka::view::sink::database => Database;
    quokka::view::sink::elasticsearch => Elasticsearch;
    quokka::view::sink::redis => Redis;
    quokka::view::status => Status ViewStatus ViewsStatus;
    quokka::view::value => Kind Value;
}

// Added to the stable API since then.
import! {
    quokka => Job commands time;
    quokka::commands => main;
    quokka::config => Delivery DeliveryFormat Extended Hook Start Verify load_extended;
    quokka::server => RereadExtended;
    quokka::time => Local TimeError add instant local;
}
