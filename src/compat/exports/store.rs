//! The items of `quokka::store`.

pub use quokka_storage::store::{
    AppendError, Cells, Content, Dialect, End, EventStore, Findings, Heads, Inspection, KeptState,
    Lease, LeaseStore, Listing, LogNow, OpenError, Options, Sql, SqlStore, Store, StoreError,
    Whereabouts, check_url, inspect, open, open_as_it_is,
};

pub mod conformance {
    pub use quokka_storage::store::conformance::{
        account, append_at_head, command, event, id, newest, options, partition, store, versions,
    };

    pub mod keys {
        pub use quokka_storage::store::conformance::keys::{
            a_command_id_belongs_to_one_entity, appends_are_atomic,
            every_version_that_was_read_must_be_there, ids_that_nearly_agree_are_different,
            one_of_two_equal_appends_wins, racing_writers_make_a_dense_log,
            taken_keys_are_told_apart, what_an_event_is_built_on_must_be_there,
        };
    }

    pub mod lease {
        pub use quokka_storage::store::conformance::lease::{
            a_lease_changes_hands_only_as_it_was_seen, of_many_who_take_a_lease_one_gets_it,
        };
    }

    pub mod log {
        pub use quokka_storage::store::conformance::log::{
            all_hear_that_the_log_went_back, ends_are_told_with_what_is_remembered,
            heads_are_those_of_all_partitions, pages_are_bounded_in_bytes,
            partitions_are_read_in_order_from_any_place, rows_are_read_as_they_are_kept,
        };
    }

    pub mod opening {
        pub use quokka_storage::store::conformance::opening::{
            opening_twice_at_once_gives_one_log, stores_are_ready_and_pass_the_barrier,
            the_number_of_shards_is_fixed,
        };
    }

    pub mod pruning {
        pub use quokka_storage::store::conformance::pruning::{
            erased_versions_keep_their_places, rows_leave_and_come_back,
        };
    }

    pub mod reads {
        pub use quokka_storage::store::conformance::reads::{
            commands_are_found_without_states, listings_hold_existing_entities_only,
            listings_pass_what_does_not_exist, newest_events_come_in_the_order_asked,
            positions_are_exact as places_are_exact, versions_are_read_in_order,
            what_takes_too_much_is_refused,
        };
    }

    pub mod together {
        pub use quokka_storage::store::conformance::together::{
            appends_happen_together_or_not_at_all,
            racing_writers_of_several_tables_leave_dense_logs,
            what_was_only_read_has_to_be_unchanged,
        };
    }

    pub mod writes {
        pub use quokka_storage::store::conformance::writes::{
            dropped_appends_leave_nothing_in_the_way, every_field_is_read_back,
            large_states_are_read_back, more_than_one_statement_may_hold_is_refused,
            odd_texts_are_read_back, partitions_have_heads_of_their_own,
            reserved_words_are_fine_as_names, what_was_appended_is_seen_by_others,
        };
    }
}

pub mod format {
    pub use quokka_storage::store::format::{
        OLDEST_PROGRAM, OLDEST_SCHEMA, oldest_allowed, record,
    };
}

pub mod mysql {
    pub use quokka_storage::store::mysql::{MysqlStore, check_url};
}

pub mod prune {
    pub use quokka_storage::store::prune::{Versions, delete, erase, needed};
}

pub mod rules {
    pub use quokka_storage::store::code::rules::{Progress, Rules, note, prepare, read, swap};
}

pub mod sources {
    pub use quokka_storage::store::code::sources::{Files, files, keep, revision};
}

pub mod sql {
    pub use quokka_storage::store::sql::{Cells, Dialect, Sql};
}

pub mod sqlite {
    pub use quokka_storage::store::sqlite::SqliteStore;
}

pub mod table {
    pub use quokka_storage::store::table::{
        IfExists, IfExists as Known, create, exists, insert, name, number, of_events, text,
    };
}

pub mod tasks {
    pub use quokka_storage::store::tasks::{
        Due, Filter, Page, RAISED_BY_ITSELF, Retry, Row, State, TIMERS, TaskPosition as Place,
        addresses, all_addresses, are_calls_held, are_pending, count_stuck, create, due, erase,
        exists, first_due, hold, list, move_on, of_entity, release, remove, retry, retry_stuck,
        retry_stuck_for, take,
    };
}

pub mod unique {
    pub use quokka_storage::store::unique::{
        begin, change, erase, first_generation, holders, indexes, remove,
    };
}
