//! Views (projections) that are written in Rust.

#[doc(inline)]
pub use crate::compat::view::View;
#[doc(hidden)]
pub use crate::compat::view::{
    Definition, LiveView, LiveView as Shown, Module, Parts, Sinks, Views,
};
#[doc(hidden)]
pub use quokka_views::{
    Behind, DeadLetter, DeadLetter as Letter, Owners, ProgressRequest as Question,
    QuerySlot as QueryPlace, Reads, Settle, Stopped,
};
#[doc(inline)]
pub use quokka_views::{RecordedEvent, ViewError};

#[doc(hidden)]
pub mod catalog {
    pub use crate::compat::view::{Catalog, Generation};
    pub use quokka_views::catalog::{Code, DeadLetter, GenerationStatus, Settle};
}

#[doc(hidden)]
pub mod change {
    pub use crate::compat::view::read;
    pub use quokka_views::rows::change::{Change, INDEXED_MAX, KEY_MAX, check_key};
}

#[doc(hidden)]
pub mod definition {
    pub use crate::compat::view::Definition;
    pub use quokka_views::definition::{
        DATABASE, Fault, INDEX_COLUMNS_MAX, INDEXES_MAX, KEY, KnownNames as Known, KnownNames,
    };
}

#[doc(hidden)]
pub mod document {
    pub use quokka_views::rows::merge::{CROWDED, Document, Origin, Sourced};
}

#[doc(hidden)]
pub mod module {
    pub use crate::compat::view::{Map, Module, load, load_beside, load_sources};
    pub use quokka_views::code::module::Mapped;
}

#[doc(hidden)]
pub mod query {
    pub use crate::compat::view::{plan, words};
    pub use quokka_views::sink::query::{
        Aggregate as Figure, Field, Filter, Group, GroupField, GroupOrdering, GroupQuery, Index,
        Ordering, Plan, Query, Test, after_prefix,
    };
}

#[doc(hidden)]
pub mod records {
    pub use crate::compat::view::{Catalog as Records, Generation};
    pub use quokka_views::catalog::{
        Code, DeadLetter as Letter, GenerationStatus as Status, Settle,
    };
}

#[doc(hidden)]
pub mod sink {
    pub use crate::compat::view::{SinkFactory as Place, SinkFactory};
    pub use quokka_views::sink::{
        Documents, Documents as Found, Groups, Offset, PREFIX, Read, Refused, Sink, SinkError,
        Written, apply,
    };

    pub mod conformance {
        pub use crate::compat::view::cases::{
            a_document_that_grows_stops_nothing, a_forgotten_document_is_as_if_it_never_was,
            a_removed_generation_leaves_nothing, documents_are_found_by_the_beginnings_of_words,
            documents_are_found_by_their_words, documents_are_found_by_what_they_hold,
            documents_are_read_back, documents_have_room_for_many_entities_only,
            groups_are_ordered_by_their_figures, groups_have_figures, long_texts_are_compared,
            no_key_takes_the_place_of_another, offsets_are_kept,
            only_the_revision_that_was_read_is_changed, pages_hold_each_document_once,
            pages_of_large_documents_are_shorter, racing_appliers_come_to_the_same_end,
            sums_are_exact_or_refused, sums_do_not_overflow, the_smallest_number_is_not_nothing,
        };
        pub use crate::compat::view::{Make, at, in_database};
    }

    pub mod database {
        pub use quokka_views::sink::database::Database;
    }

    pub mod elasticsearch {
        pub use quokka_views::sink::elasticsearch::Elasticsearch;
    }

    pub mod redis {
        pub use quokka_views::sink::redis::Redis;
    }
}

#[doc(hidden)]
pub mod status {
    pub use quokka_views::status::{ViewStatus, ViewsStatus as Status, ViewsStatus};
}

#[doc(hidden)]
pub mod value {
    pub use quokka_views::definition::value::{Kind, Value};
}
