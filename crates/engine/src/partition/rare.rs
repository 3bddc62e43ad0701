//! Coverage marks: the rare branches of conflicts and unknown outcomes. The simulations must reach
//! each of them, or a change there could pass all tests without ever having run.

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Rare {
            $($(#[$doc])* $name,)*
        }

        #[cfg(test)]
        const ALL: &[Rare] = &[$(Rare::$name),*];
    };
}

branches! {
    /// An append is sent again after an unknown outcome.
    Resent,
    /// The database was unavailable or aborted the statement for such a repeated append.
    ResentInVain,
    /// A batch has conflicted with an earlier attempt of its own append.
    BatchFoundOwnEvents,
    /// A batch has conflicted with commands that were recorded elsewhere.
    BatchFoundOtherCommands,
    /// A batch has conflicted because its entities have changed.
    BatchFoundChanges,
    /// A batch is appended again after a new head.
    BatchFoundNewHead,
    /// A group is appended again after new heads.
    GroupFoundNewHeads,
    /// A group has conflicted after an unknown outcome.
    GroupConflictedInDoubt,
    /// A group has run on the states of another one, which then failed.
    GroupBaseFailed,
    /// A worker of this node has changed an entity of a group.
    GroupChangedHere,
    /// Another node has changed an entity of a group.
    GroupChangedElsewhere,
    /// The result of a bundle without events could not be confirmed.
    GroupUnconfirmed,
    /// A bundle has found its own events, after an attempt that seemed to have failed.
    BundleFoundOwnEvents,
    /// A transaction has seen the writes of one that was not accepted.
    TransactionTainted,
}

#[cfg(test)]
thread_local! {
    /// A simulation has one thread, and each test its own.
    static REACHED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

impl Rare {
    /// Does nothing outside of tests.
    pub(super) fn mark(self) {
        #[cfg(test)]
        REACHED.set(REACHED.get() | 1 << self as u32);
    }
}

/// The branches that this thread has not reached.
#[cfg(test)]
pub(super) fn missed() -> Vec<Rare> {
    ALL.iter().copied().filter(|it| REACHED.get() & 1 << *it as u32 == 0).collect()
}
