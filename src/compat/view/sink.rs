//! Sink factories and their conformance suite, with the released definition.

use super::definition::Definition;
use futures_util::future::BoxFuture;
use quokka_core::EntityType;
use quokka_storage::store::Store;
use quokka_views::sink::elasticsearch::Elasticsearch;
use quokka_views::sink::redis::Redis;
use quokka_views::sink::{self as internal, Sink, conformance};
use std::collections::BTreeMap;
use std::sync::Arc;

pub type Sinks = BTreeMap<String, Arc<dyn SinkFactory>>;

pub trait SinkFactory: Send + Sync + 'static {
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Arc<dyn Sink>;
}

/// Implements the released trait for a built-in sink.
macro_rules! built_in {
    ($($sink:ty),+) => {
        $(impl SinkFactory for $sink {
            fn sink(
                &self,
                view: &EntityType,
                generation: u32,
                definition: Arc<Definition>,
            ) -> Arc<dyn Sink> {
                let definition = Arc::new(definition.internal());
                internal::SinkFactory::sink(self, view, generation, definition)
            }
        })+
    };
}

built_in!(Elasticsearch, Redis);

/// A factory that a program has supplied.
struct Custom(Arc<dyn SinkFactory>);

impl internal::SinkFactory for Custom {
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<quokka_views::Definition>,
    ) -> Arc<dyn Sink> {
        self.0.sink(view, generation, Definition::of(&definition))
    }
}

pub(super) fn adapt(factory: Arc<dyn SinkFactory>) -> Arc<dyn internal::SinkFactory> {
    Arc::new(Custom(factory))
}

pub type Make = Arc<dyn Fn(Arc<Definition>) -> BoxFuture<'static, Arc<dyn Sink>> + Send + Sync>;

fn frozen(make: conformance::Make) -> Make {
    Arc::new(move |definition| make(Arc::new(definition.internal())))
}

pub fn at(factory: Arc<dyn SinkFactory>) -> Make {
    frozen(conformance::at(adapt(factory)))
}

pub fn in_database(store: Arc<dyn Store>) -> Make {
    frozen(conformance::in_database(store))
}

/// The cases of the suite.
pub(crate) mod cases {
    use super::{Definition, Make, conformance};
    use std::sync::Arc;

    macro_rules! cases {
        ($($case:ident $(= $current:ident)?,)+) => {
            $(pub async fn $case(make: Make) {
                let make: conformance::Make = Arc::new(move |it| make(Definition::of(&it)));
                cases!(@call $($current)? $case, make).await
            })+
        };
        (@call $current:ident $($_case:ident)?, $make:ident) => {
            conformance::$current($make)
        };
    }

    cases! {
        a_document_that_grows_stops_nothing,
        a_forgotten_document_is_as_if_it_never_was,
        a_removed_generation_leaves_nothing,
        documents_are_found_by_the_beginnings_of_words,
        documents_are_found_by_their_words,
        documents_are_found_by_what_they_hold,
        documents_are_read_back,
        documents_have_room_for_many_entities_only,
        groups_are_ordered_by_their_figures,
        groups_have_figures = groups_have_aggregates,
        long_texts_are_compared,
        no_key_takes_the_place_of_another,
        offsets_are_kept,
        only_the_revision_that_was_read_is_changed,
        pages_hold_each_document_once,
        pages_of_large_documents_are_shorter,
        racing_appliers_come_to_the_same_end,
        sums_are_exact_or_refused,
        sums_do_not_overflow,
        the_smallest_number_is_not_nothing,
    }
}

/// Generates one test for each released case of the suite.
#[doc(hidden)]
#[macro_export]
macro_rules! sink_conformance {
    ($make:expr; $($case:ident)*) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                if let Some((make, _kept)) = $make {
                    $crate::view::sink::conformance::$case(make).await;
                }
            }
        )*
    };
    (documents: $make:expr) => {
        $crate::sink_conformance! { $make;
            documents_are_read_back
            no_key_takes_the_place_of_another
            documents_have_room_for_many_entities_only
            only_the_revision_that_was_read_is_changed
            racing_appliers_come_to_the_same_end
            offsets_are_kept
            a_document_that_grows_stops_nothing
            a_forgotten_document_is_as_if_it_never_was
            a_removed_generation_leaves_nothing
        }
    };
    (queries: $make:expr) => {
        $crate::sink_conformance! { $make;
            documents_are_found_by_what_they_hold
            pages_hold_each_document_once
            documents_are_found_by_their_words
            documents_are_found_by_the_beginnings_of_words
            groups_have_figures
            sums_are_exact_or_refused
            long_texts_are_compared
            the_smallest_number_is_not_nothing
            pages_of_large_documents_are_shorter
        }
    };
    (sums: $make:expr) => {
        $crate::sink_conformance! { $make;
            sums_do_not_overflow
            groups_are_ordered_by_their_figures
        }
    };
}
