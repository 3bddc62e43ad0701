//! What is known about whether a bundle has committed. It alone decides whether a failure is
//! reported as definite or as an unknown outcome.

use crate::partition::command::{BundleError, CommandError};
use parking_lot::Mutex;

const UNKNOWN: BundleError = BundleError::Whole(CommandError::OutcomeUnknown);

/// Ordered by increasing doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Its command ids are not recorded: they are new, or a lookup has not found them.
    Absent,
    /// This request has had no effect, but an earlier one with the same ids may be recorded.
    Unchecked,
    /// A lookup has found nothing after the conflict below. The proxy's other copy is then unlikely
    /// to commit, but later lookups still search for it.
    AbsentAfterConflict,
    /// An append has conflicted, perhaps with itself because a proxy has sent it twice.
    Conflicted,
    /// An append had an unknown outcome. It may arrive after any lookup.
    Unknown,
    /// That append then conflicted, perhaps on a unique value. Once the value is released, it can
    /// still commit, even after a rerun has been rejected.
    Pending,
}

/// Lookups run concurrently with reads, so it changes through a shared reference.
pub(super) struct CommitKnowledge(Mutex<State>);

impl CommitKnowledge {
    /// `are_ids_new` if the server has just generated all command ids.
    pub(super) fn new(are_ids_new: bool) -> CommitKnowledge {
        CommitKnowledge(Mutex::new(if are_ids_new { State::Absent } else { State::Unchecked }))
    }

    pub(super) fn lookup_found_nothing(&self) {
        let mut state = self.0.lock();
        *state = match *state {
            State::Absent | State::Unchecked => State::Absent,
            State::AbsentAfterConflict | State::Conflicted => State::AbsentAfterConflict,
            State::Unknown | State::Pending => *state,
        };
    }

    pub(super) fn conflicted_behind_proxy(&self) {
        self.raise(State::Conflicted);
    }

    pub(super) fn append_was_unknown(&self) {
        self.raise(State::Unknown);
    }

    pub(super) fn unknown_append_conflicted_on_values(&self) {
        self.raise(State::Pending);
    }

    fn raise(&self, doubt: State) {
        let mut state = self.0.lock();
        *state = doubt.max(*state);
    }

    /// Whether this request may have recorded its ids, so that even new ones must be looked up.
    pub(super) fn must_look_up(&self) -> bool {
        *self.0.lock() > State::Unchecked
    }

    /// The error to return if the deadline passes while the database is available.
    pub(super) fn timed_out(&self, error: BundleError) -> BundleError {
        if *self.0.lock() >= State::Conflicted { UNKNOWN } else { error }
    }

    /// The error to return if the log cannot be read.
    pub(super) fn unreadable(&self, error: BundleError) -> BundleError {
        self.unwritable(error).unwrap_or(UNKNOWN)
    }

    /// The error to return if the bundle cannot be appended. `None` if a lookup must come first.
    pub(super) fn unwritable(&self, error: BundleError) -> Option<BundleError> {
        match *self.0.lock() {
            State::Absent | State::AbsentAfterConflict => Some(error),
            State::Unchecked | State::Conflicted => None,
            State::Unknown | State::Pending => Some(UNKNOWN),
        }
    }

    /// The error to return for a rejection or failure that a lookup has just confirmed.
    pub(super) fn refused(&self, error: BundleError) -> BundleError {
        if *self.0.lock() == State::Pending { UNKNOWN } else { error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_trace_an_error_is_definite_only_without_doubt() {
        // The errors after a timeout, an unreadable log, a failed append and a rejection: definite
        // (d), unknown (u), or not before a lookup (l).
        for (are_ids_new, history, expected) in [
            (true, "", "dddd"),
            (false, "", "duld"),
            (false, "lookup", "dddd"),
            (true, "proxy", "uuld"),
            (false, "lookup proxy", "uuld"),
            (false, "proxy lookup", "dddd"),
            (true, "unknown", "uuud"),
            (true, "unknown lookup", "uuud"),
            (true, "unknown proxy lookup", "uuud"),
            (true, "unknown values", "uuuu"),
            (false, "unknown values proxy lookup unknown", "uuuu"),
        ] {
            let known = CommitKnowledge::new(are_ids_new);
            history.split_whitespace().for_each(|step| match step {
                "lookup" => known.lookup_found_nothing(),
                "proxy" => known.conflicted_behind_proxy(),
                "unknown" => known.append_was_unknown(),
                _ => known.unknown_append_conflicted_on_values(),
            });
            let error = || BundleError::TooLarge;
            let (timed_out, unreadable) = (known.timed_out(error()), known.unreadable(error()));
            let (unwritable, refused) = (known.unwritable(error()), known.refused(error()));
            let found =
                [Some(timed_out), Some(unreadable), unwritable, Some(refused)].map(|it| match it {
                    Some(BundleError::TooLarge) => 'd',
                    Some(_) => 'u',
                    None => 'l',
                });
            assert_eq!(String::from_iter(found), expected, "{are_ids_new}, {history}");
            let was_sent = history.contains("proxy") || history.contains("unknown");
            assert_eq!(known.must_look_up(), was_sent, "{are_ids_new}, {history}");
        }
    }
}
