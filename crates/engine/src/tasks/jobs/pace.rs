//! How hard a job works: the size of its windows, and the pauses between them.

use super::selection::{Candidate, Verdict};
use std::time::Duration;

/// The limits of a job in one situation.
pub(super) struct Pace {
    /// The most documents in a window.
    window_max: usize,
    /// A window has more commands than this only up to [`unnoticed`].
    commands_free: usize,
    /// A window that takes longer shrinks.
    window_time: Duration,
    /// The number of windows whose documents are read at once, if all of them match.
    page_windows: usize,
    /// The pause after a window, as a multiple of its duration.
    pub rest: u32,
}

pub(super) const ALONE: Pace = Pace {
    window_max: 2000,
    commands_free: 2000,
    window_time: Duration::from_millis(400),
    page_windows: 1,
    rest: 0,
};
pub(super) const WITH_CLIENTS: Pace = Pace {
    window_max: 32,
    commands_free: 2,
    window_time: Duration::from_millis(100),
    page_windows: 16,
    rest: 2,
};

impl Pace {
    /// The nearest allowed size of a window.
    pub(super) fn limit(&self, size: usize) -> usize {
        size.clamp(1, self.window_max)
    }

    /// The most commands in a window of this size.
    pub(super) fn commands(&self, size: usize, unnoticed: usize) -> usize {
        size.min(self.commands_free.max(unnoticed))
    }

    /// How many documents to read for such windows.
    pub(super) fn page(&self, size: usize, commands: usize) -> usize {
        size.max(commands * self.page_windows)
    }

    /// The size of the window after one that took `time`.
    pub(super) fn next(&self, size: usize, time: Duration) -> usize {
        self.limit(if time < self.window_time { size * 2 } else { size / 2 })
    }
}

/// The index of the first candidate that would exceed this number of commands.
pub(super) fn cutoff(candidates: &[Candidate], commands: usize) -> Option<usize> {
    (0..candidates.len()).filter(|at| candidates[*at].1 != Some(Verdict::Excluded)).nth(commands)
}

/// How many commands add little to what clients wait anyway: for each other, as their commands
/// during the last window show, or for a commit.
pub(super) fn unnoticed(client_commands: u64, commit_time: Duration) -> usize {
    (client_commands as usize / 2).max(commit_time.as_millis() as usize * 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_its_duration_the_clients_and_the_database() {
        for (pace, window_millis, commands, commit_millis, expected) in [
            (ALONE, 10, 0, 0, 2000),
            (ALONE, 500, 0, 0, 1),
            (WITH_CLIENTS, 10, 3, 0, 2),
            (WITH_CLIENTS, 10, 3, 5, 10),
            (WITH_CLIENTS, 10, 40, 0, 20),
            (WITH_CLIENTS, 10, 900, 0, 32),
            (WITH_CLIENTS, 200, 900, 0, 1),
        ] {
            let unnoticed = unnoticed(commands, Duration::from_millis(commit_millis));
            let next = |size, _| pace.next(size, Duration::from_millis(window_millis));
            assert_eq!(pace.commands((0..20).fold(16, next), unnoticed), expected);
        }
    }

    #[test]
    fn excluded_documents_do_not_count_as_commands() {
        let candidate = |sign| {
            let verdict = if sign == '+' { Verdict::Matches(1) } else { Verdict::Excluded };
            (quokka_core::EntityId::trusted("a"), (sign != '?').then_some(verdict))
        };
        let cut = |signs: &str| cutoff(&Vec::from_iter(signs.chars().map(candidate)), 2);
        let windows = ["++++", "????", "-+--+-+-", "-+--+-", "----", ""];
        assert_eq!(windows.map(cut), [Some(2), Some(2), Some(6), None, None, None]);
    }
}
