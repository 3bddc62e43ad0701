//! Every module that this crate exports, with an explicit list of its items.
//!
//! If you rename or move one of these items, keep its exported name here. `tests/checks` compares
//! the lists with `tests/compat/paths.rs`, so that nothing is exported by accident.

pub mod access {
    pub use crate::compat::access::{Area, Right};
    pub use quokka_platform::access::{Access, Caller, Callers, Credentials, Reach};

    pub mod bound {
        pub use quokka_platform::access::entity_patterns::{Bound, Template};
    }

    pub mod caller {
        pub use quokka_platform::access::caller::{Access, Caller, KNOWN_MAX, Reach, SUBJECT};
    }

    pub mod callers {
        pub use quokka_platform::access::callers::{Callers, Credentials, Unrecognised};
    }

    pub mod jwt {
        pub use quokka_platform::access::jwt::JwtCallers;

        pub mod keys {
            pub use quokka_platform::access::jwt::keys::{Change, Key, Keys};
        }
    }

    pub mod role {
        pub use quokka_platform::access::role::{Grant, Roles};
    }

    pub mod rule {
        pub use crate::compat::access::{Area, Right};
        pub use quokka_platform::access::rule::Rule;
    }

    pub mod settings {
        pub use quokka_platform::access::settings::{Auth, Certificate, Jwt, Role, Token};
    }

    pub mod token {
        pub use quokka_platform::access::token::{
            Hash, hash, make, read_hash, section, write_hash,
        };
    }
}

pub mod api {
    pub use quokka_codegen::Declared;

    pub mod changes {
        pub use quokka_codegen::changes::{Change, Verdict, between};
    }

    pub mod declarations {
        pub use quokka_codegen::declarations::{print, print_for_tests};
    }

    pub mod declared {
        pub use quokka_codegen::declared::{
            Declared, DeclaredCommand, DeclaredEntity, document_schema,
        };
    }

    pub mod go {
        pub use quokka_codegen::go::files;
    }

    pub mod model {
        pub use quokka_codegen::model::{Api, Command, Entity, Member, Record, Type, View};
    }

    pub mod names {
        pub use quokka_codegen::names::{Scope, pascal, pascals, snake};
    }

    pub mod openapi {
        pub use quokka_codegen::openapi::{ProblemKind, Reader, document};
    }

    pub mod python {
        pub use quokka_codegen::python::files;
    }

    pub mod rust {
        pub use quokka_codegen::rust::files;
    }

    pub mod typescript {
        pub use quokka_codegen::typescript::{files, key, record, type_of};
    }
}

pub mod archive {
    pub use quokka_maintenance::archive::{
        ArchivePolicy, ArchivePolicy as Others, Archiver, Options, Probe, Stopped,
    };

    pub mod clear {
        pub use quokka_maintenance::archive::clear::{Versions, delete, erase, needed};
    }

    pub mod status {
        pub use quokka_maintenance::archive::status::{
            ArchiveStatus, ArchiveStatus as Status, FileStatus, Files, Operation as Job, Task,
            TypeStatus,
        };
    }
}

pub mod bench {
    pub use crate::tools::bench::{BenchError, Disagreement, Options, Outcome, Report, run};
}

pub mod calls {
    pub use quokka_platform::calls::{
        Body, Call, Destination, Failure, Keys, Options, Reply, reserved_header,
    };
}

pub mod cli {
    pub use crate::compat::cli::{
        ArchiveAction, ArchiveArgs, BenchArgs, CertArgs, CertHolder, CheckArgs, Cli, ClientArgs,
        ClusterArgs, Command, Database, DevArgs, ExportArgs, Folders, ImportArgs, Language,
        NamedTask, NewArgs, ReplayArgs, SendArgs, Settings, TaskFilter, TasksAction, TasksArgs,
        TestArgs, TokenAction, TokenArgs, Trust, TypesArgs, VerifyArgs, ViewAction, ViewArgs,
    };
}

pub mod cluster {
    pub use quokka_engine::cluster::{
        Cluster, FAREWELL, HEARTBEATS_MISSED_MAX, Heartbeat, HeartbeatRequest as Question,
        Identity, JoinError, NodeEntry, NodeStatus, Options, Pending, Refusal, Reply,
        RequestSender as Asker, Router, Status, Topology,
    };

    pub mod election {
        pub use quokka_engine::cluster::election::{
            Candidacy, DatabaseElection, Election, Leadership,
        };
    }

    pub mod heartbeat {
        pub use quokka_engine::cluster::heartbeat::{
            Heartbeat, HeartbeatRequest as Question, NodeStatus, PATH, Refusal, Reply,
        };
    }

    pub mod leader {
        pub use quokka_engine::cluster::leader::{
            Leader, Process as Holder, Process, RequiredCheck as Doubt, RequiredCheck, Timeouts,
            Timeouts as Times, static_map,
        };
    }

    pub mod link {
        pub use quokka_engine::cluster::link::{
            Handled, Link, LinkContext, MEDIA_TYPE, PATH, RemotePending, Sent, SessionHandle,
            TAKES_BUNDLES, TAKES_CALLERS,
        };

        pub mod client {
            pub use quokka_engine::cluster::link::client::Link;
            pub use quokka_engine::cluster::link::{
                Handled, LinkContext as Shared, RemotePending as Waiting, Sent,
                SessionHandle as Session,
            };
        }

        pub mod server {
            pub use quokka_engine::cluster::link::server::serve;
        }
    }

    pub mod member {
        pub use quokka_engine::cluster::member::{
            ClusterState, ClusterState as View, HEARTBEATS_TRIED, Joining, Membership,
        };
    }

    pub mod peer {
        pub use crate::compat::peer::{delete, get, post};
        pub use crate::tools::client::Client as Server;
        pub use quokka_engine::cluster::peer::{
            FORWARDED, Peer, PeerError, SCHEMA, ShownByNode, is_node_url,
        };
    }

    pub mod reach {
        pub use quokka_engine::cluster::probe::{
            Identity, JoinError, ProbeResult as Found, ProbeResult, probe as find, probe,
        };
    }

    pub mod router {
        pub use quokka_engine::cluster::router::{Pending, RequestSender as Asker, Router};
    }
}

/// Loads settings from a file, the environment and overrides.
pub mod config {
    #[doc(hidden)]
    pub use crate::compat::config::{
        Admin, Archive, Call, Cluster, Commands, Config, Console, Entities, Feed, Handlers, Http,
        Limits, Log, Shutdown, Sink, Storage, Tasks, Tls, Traces, Views, load_from,
    };
    #[doc(inline)]
    pub use crate::compat::config::{Extended, load, load_extended};
    #[doc(inline)]
    pub use quokka_engine::delivery::Format as DeliveryFormat;
    pub use quokka_server::config::{ConfigError, Delivery, Hook, Overrides, Start, Verify};
    #[doc(hidden)]
    pub use quokka_server::config::{
        Election, Node, Problem, Reuse, Sandbox, Secret, SinkKind, Size, StorageUrl, Topology,
    };
}

pub mod core {
    pub use quokka_core::{
        AfterRefusal, BundleId, BundlePart, Change, CommandId, CommandName,
        CommandResponse as Answer, Creates, EntityId, EntityKey, EntityType, Epoch, Event,
        EventOutcome, EventPosition as Place, Failure, Guards, HandlerFault, HandlerVersion, Head,
        IdError, Invocation as Task, Json, JsonError, LoadedEntity, LogIdentity, Member, Needs,
        NodeId, Outcome, Partition, Position, Precondition, Replay, ShardCount, ShardId, ShardMap,
        State, StatePatch, StateRows, StoredEvent, SystemCommand as Chore, Term, Unchanged,
        Version, Work, erased_id,
    };

    pub mod answer {
        pub use quokka_core::response::{CommandResponse as Answer, Replay};
    }

    pub mod batch {
        pub use quokka_core::execute::{
            AfterRefusal, Call, Change, Creates, Decision, Execute, Failure, HandlerFault,
            HandlerFaultKind, Invocation as Task, Outcome, Precondition, SchemaError, Trace, Work,
        };
    }

    pub mod chore {
        pub use quokka_core::SystemCommand as Chore;
    }

    pub mod difference {
        pub use quokka_core::patch::difference::difference;
    }

    pub mod event {
        pub use quokka_core::event::{
            BundleId, BundlePart, BundlePartError, ERASED, Event, EventOutcome,
            EventPosition as Place, Guards, HandlerVersion, Head, LoadedEntity, Needs,
            ROW_OVERHEAD, State, StatePatch, StateRows, StoredEvent, Unchanged, erased_id,
        };
    }

    pub mod event_json {
        pub use quokka_core::event_json::{write_members, write_time};
    }

    pub mod feed_token {
        pub use quokka_core::feed_token::{Cut, EntityCut, Mark, Passed, TOKEN_LEN_MAX, TypesCut};
    }

    pub mod ids {
        pub use quokka_core::ids::{
            COMMAND_ID_MAX, CommandId, CommandName, ENTITY_ID_DEFAULT_MAX, ENTITY_ID_LIMIT,
            EntityId, EntityKey, EntityType, IdError, NAME_MAX, NODE_ID_MAX, NodeId, Version,
        };
    }

    pub mod json {
        pub use quokka_core::json::{
            DEPTH_MAX, Json, JsonError, JsonErrorReason, SAFE_INTEGER_MAX, write_f64, write_string,
        };
    }

    pub mod json_text {
        pub use quokka_core::json_text::{
            compare_key, depth, elements, member, members, value_end,
        };
    }

    pub mod patch {
        pub use quokka_core::patch::{Draft, PatchError};
    }

    pub mod pointer {
        pub use quokka_core::pointer::{find, index, names};
    }

    pub mod shard {
        pub use quokka_core::shard::{Partition, ShardCount, ShardId};
    }

    pub mod shard_map {
        pub use quokka_core::shard_map::{Epoch, Member, ShardMap, Term};
    }

    pub mod tasks {
        pub use quokka_core::tasks::{
            CANCELLED, CHAIN_PAUSE, Cause, Effects, Firing, First, NewTask, OutsideCall, Pending,
            PendingTasks, TaskKey, Timer, Times, Wanted, cancellation, changes, check,
            first_overtaken,
        };
    }

    pub mod token {
        pub use quokka_core::token::{
            LogIdentity, Position, TokenError, open_cursor as open_place, seal_cursor as seal_place,
        };
    }

    pub mod unique {
        pub use quokka_core::unique::{
            Claims, Holders, Ledger, UniqueChange, UniqueIndex, UniqueValue, ValueHash,
        };
    }
}

pub mod develop {
    pub use crate::compat::cli::{client, dev, find, new, passed_over, replay, test, types};
}

pub mod erasure {
    pub use crate::compat::erasure::Eraser;
    pub use quokka_maintenance::erasure::EraseError;
}

pub mod examples {
    pub use quokka_server::examples::{ENTITIES, TEMPLATES, Template};
}

pub mod feed {
    pub use quokka_engine::feed::{
        Delivered, EntityFilter, Feed, FeedError, Follower, Freshness, Options, PAGE_BYTES, Page,
        PageBack, Rejected, Scope, Selection, Since, Tokens,
    };
}

pub mod handler {
    pub use quokka_handler::{
        CommandSchemas, Description, Functions, HandlerSet, Handlers, HandlersUnavailable, Ran,
        RandomKey, Schemas,
    };

    pub mod chores {
        pub use quokka_handler::system_commands::{Made, run};
    }

    pub mod js {
        pub use quokka_handler::js::{
            LoadError, Options, Problem, SUBCOMMAND, Sources, child_main, load, load_sources,
            locate, module_file, sibling as beside,
        };
    }

    pub mod native {
        pub use quokka_handler::native::{
            Call, Context, Entity, EntityError, Fired, Handle, Rejection, Timer,
        };
    }

    pub mod random {
        pub use quokka_handler::random::{Dice, RandomKey};
    }

    pub mod retired {
        pub use quokka_handler::retired::Retired;
    }
}

pub mod http {
    pub use crate::compat::http::{App, Options, serve};
    pub use quokka_server_http::{
        ARCHIVE_PATH as ARCHIVE_QUESTION, HandlerError, Health, Reload, ReloadError,
        VIEW_PATH as VIEW_QUESTION, explain, raise_open_files,
    };
}

pub mod log {
    pub use quokka_storage::log::{
        Entry, History, Interest, Log, Newest, Order, Published, ReadStart as Mark, ReadStart,
        Recent, Replica, ReplicaError, Sequence, Source, Tail, TailOptions, VersionLookup as Found,
        When, fitting, open_replica, refuse_vitess,
    };

    pub mod archive {
        pub use quokka_storage::log::archive::Archive;
        pub use quokka_storage::log::{Catalog as Archived, Catalog as FileList};

        pub mod file {
            pub use quokka_storage::log::archive::file::{
                Block, Damage, Encoded, Filter, Index, Key, Versions, decode, encode, read_line,
                write_line,
            };
        }

        pub mod folder {
            pub use quokka_storage::log::archive::directory::{
                Directory as Folder, DirectoryError as FolderError,
            };
        }

        pub mod list {
            pub use quokka_storage::log::archive::list::{
                File, List, TableRows as InTable, TableRows, may_be_deleted,
            };
        }
    }

    pub mod conformance {
        pub use quokka_storage::log::conformance::{
            a_newest_row_with_a_change_is_read_whole, a_row_that_is_gone_is_missed,
            bounded_pages_count_what_is_held, changes_that_do_not_fit_are_told_as_corrupt,
            pages_that_start_between_changes_hold_whole_states,
            random_documents_are_read_back_byte_for_byte, states_told_as_changes_are_read_whole,
            versions_are_found_by_time_and_event,
        };
    }
}

/// Writes the server's log to standard error.
pub mod logging {
    #[doc(hidden)]
    pub use quokka_platform::logging::end;
    #[doc(inline)]
    pub use quokka_platform::logging::{Format, LoggingError, Options, init};
}

pub mod metrics {
    pub use quokka_platform::metrics::{
        ArchiveMetrics, BatchMetrics, ClusterMetrics, CommandCounters, CommandOutcome, Conflict,
        Fallback, FeedMetrics, ForwardMetrics, ReadCounters as Answered, ReplicaMetrics,
        RequestMetrics, TailMetrics, TaskGauges as TaskFigures, TaskOutcome, ViewMetrics,
        connections, count_call, count_failed_task_command, expect_calls, install,
        log_rollbacks as log_went_back, oldest_append, queue_depth, render, upkeep,
    };

    pub mod node {
        pub use quokka_platform::metrics::node::{
            CLOCK_OFFSET, CONNECTIONS_MAX, FOLLOWERS_MAX, NodeGauge as Figure, QUEUE_LONGEST,
            QUEUE_MAX, STORAGE_CONNECTIONS, STORAGE_CONNECTIONS_MAX, STORAGE_UP, build,
            measure_process,
        };
    }
}

pub mod partition {
    pub use quokka_engine::partition::{
        Alarms, BUNDLE_LATE_MAX, BundleError, BundleResult, Bundled, Command, CommandError,
        CommandResult, HeldUntilResponse as HeldUntilAnswered, Options, Partitions, Pending,
        Reference, Refusal, TASK_IS_GONE, WhenFull, fill, keeps,
    };
}

pub mod program {
    pub use quokka_platform::program::{IN_WORDS, Program, SCHEMA};
}

pub mod rules {
    pub use quokka_engine::rules::{
        Migrator as Reshaper, Occasion, RuleActivator as Keeper, RulesError, Status, TypeStatus,
    };

    pub mod in_force {
        pub use quokka_engine::rules::active::{code, compare};
    }

    pub mod trial {
        pub use quokka_engine::rules::dry_run::{Report, on_all, on_newest};
    }
}

pub mod send {
    pub use crate::compat::cli::send;
}

/// Builds and runs a server.
pub mod server {
    #[doc(inline)]
    pub use crate::compat::serve_error::ServeError;
    #[doc(inline)]
    pub use crate::compat::server::{Builder, Reread, RereadExtended};
    #[doc(hidden)]
    pub use crate::compat::server::{
        check, check_documents, declared, serve, serve_again, store_options,
    };
}

pub mod store;

pub mod tasks {
    pub use quokka_engine::tasks::{Options, Tasks};

    pub mod status {
        pub use quokka_engine::tasks::status::{ListedTask, TaskList};
    }
}

pub mod tls {
    pub use quokka_platform::tls::{
        Acceptor, Address, Certificates, Connector, FileError, Files, Pair, Shown, Stream,
        install_provider, objection,
    };

    pub mod issue {
        pub use quokka_platform::tls::issue::{Holder, Issued, authority, certificate};
    }
}

pub mod transfer {
    pub use crate::compat::cli::{export, import};
}

pub mod verify {
    pub use quokka_maintenance::verify::{
        Options, Plan, Report, Saved, VerifyError, repair as mend, verify,
    };
}

pub mod view;
