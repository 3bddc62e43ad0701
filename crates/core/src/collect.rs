//! Collects into a `BTreeMap` or `BTreeSet` with less generated code.

/// For all iterators.
pub trait CollectTree: Iterator + Sized {
    /// Like `collect`, but inserts the items one by one. A tree's `collect` sorts them first, and
    /// compiles a sorting algorithm for each place that calls it.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
