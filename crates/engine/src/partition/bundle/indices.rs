//! Positions within a group. Each list accepts only its own kind.

use oxc_index::define_index_type;

define_index_type! {
    /// A bundle or transaction.
    pub(super) struct BundleIndex = usize;
}

define_index_type! {
    /// A command, counted over all bundles.
    pub(super) struct CommandIndex = usize;
}

define_index_type! {
    /// An entity. Those that commands name come first, and keep their indices in every run.
    pub(super) struct EntityIndex = usize;
}

/// The only bundle of one that runs alone.
pub(super) const FIRST: BundleIndex = BundleIndex::new(0);
