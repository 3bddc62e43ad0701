//! How hard a job works: the size of its windows, and the pauses between them.

use std::time::Duration;

/// The limits of a job in one situation.
pub(super) struct Pace {
    /// The most documents in a window.
    window_max: usize,
    /// Above this size, a window has no more commands than clients committed during the last one.
    /// A few clients have a latency that a larger window would multiply; many wait for each other.
    window_free: usize,
    /// A window that takes longer shrinks.
    window_time: Duration,
    /// The number of windows whose documents are read at once.
    page_windows: usize,
    /// The pause after a window, as a multiple of its duration.
    pub rest: u32,
}

pub(super) const ALONE: Pace = Pace {
    window_max: 2000,
    window_free: 2000,
    window_time: Duration::from_millis(400),
    page_windows: 1,
    rest: 0,
};
pub(super) const WITH_CLIENTS: Pace = Pace {
    window_max: 32,
    window_free: 4,
    window_time: Duration::from_millis(100),
    page_windows: 8,
    rest: 2,
};

impl Pace {
    /// The nearest allowed size of a window.
    pub(super) fn limit(&self, size: usize) -> usize {
        size.clamp(1, self.window_max)
    }

    /// How many documents to read for windows of this size.
    pub(super) fn page(&self, size: usize) -> usize {
        size * self.page_windows
    }

    /// The size of the window after one that took `time`.
    pub(super) fn next(&self, size: usize, time: Duration, client_commands: u64) -> usize {
        let wanted = if time < self.window_time { size * 2 } else { size / 2 };
        self.limit(wanted.min(self.window_free.max(client_commands as usize)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_its_duration_and_the_load_of_clients() {
        let settled = |pace: Pace, millis, commands| {
            (0..20).fold(16, |size, _| pace.next(size, Duration::from_millis(millis), commands))
        };
        assert_eq!([10, 500].map(|millis| settled(ALONE, millis, 0)), [2000, 1]);
        assert_eq!([0, 20, 900].map(|commands| settled(WITH_CLIENTS, 10, commands)), [4, 20, 32]);
        assert_eq!(settled(WITH_CLIENTS, 200, 900), 1);
    }
}
