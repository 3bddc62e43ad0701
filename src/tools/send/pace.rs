//! Decides how many lines the next request has.
//!
//! The server starts the timeout of all lines of a request at once, so a request must be small
//! enough to end well before it. The duration of requests predicts that. Failures correct the
//! prediction, such as for a server with a short timeout.

use std::time::Duration;

/// The lines of the first request. Slow responses alone never lead to fewer, because a delay that
/// does not depend on the number of lines would leave one line for each request.
const FIRST_LINES: usize = 250;
/// How long a request should take. The default of `commands.timeout` is 10 seconds.
const TARGET: Duration = Duration::from_secs(3);

pub(super) struct Pace {
    lines_max: usize,
    /// After a failure the server's limit is near, and is approached in small steps.
    has_failed: bool,
}

impl Pace {
    pub(super) fn new() -> Pace {
        Pace { lines_max: FIRST_LINES, has_failed: false }
    }

    /// At least 1.
    pub(super) fn lines_max(&self) -> usize {
        self.lines_max
    }

    /// Takes a request into account, of whose lines `failed` must be retried.
    pub(super) fn record(&mut self, sent: usize, failed: usize, took: Duration) {
        let within_target = (sent as f64 * TARGET.div_duration_f64(took)) as usize;
        self.has_failed |= failed > 0;
        self.lines_max = if failed > 0 {
            ((sent - failed) * 2 / 3).max(self.lines_max.div_ceil(8))
        } else if took > TARGET {
            self.lines_max.min(within_target.max(FIRST_LINES))
        } else {
            let grown = if self.has_failed { sent + sent.div_ceil(8) } else { sent * 4 };
            self.lines_max.max(grown.min(within_target.max(sent + 1)))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Handles `rate` lines a second after a fixed delay, and fails those left at the timeout.
    #[derive(Clone, Copy)]
    struct Server {
        rate: f64,
        delay: f64,
        timeout: f64,
    }

    const FAST: Server = Server { rate: 20_000.0, delay: 0.01, timeout: 10.0 };

    /// Returns the size of each request, and how many lines have failed.
    fn send(pace: &mut Pace, server: Server, requests: usize) -> (Vec<usize>, usize) {
        let (mut sizes, mut failures) = (Vec::new(), 0);
        for _ in 0..requests {
            let sent = pace.lines_max().min(4000);
            let handled = ((server.timeout - server.delay) * server.rate) as usize;
            let failed = sent.saturating_sub(handled);
            let took = (server.delay + sent as f64 / server.rate).min(server.timeout);
            pace.record(sent, failed, Duration::from_secs_f64(took));
            sizes.push(sent);
            failures += failed;
        }
        (sizes, failures)
    }

    #[test]
    fn a_healthy_server_gets_full_requests_from_the_third_on() {
        assert_eq!(send(&mut Pace::new(), FAST, 4), (vec![250, 1000, 4000, 4000], 0));
        let distant = Server { delay: 1.5, ..FAST };
        assert_eq!(send(&mut Pace::new(), distant, 6).0[5], 4000);
    }

    #[test]
    fn a_slow_server_gets_requests_that_end_before_its_timeout() {
        for (rate, lines) in [(30.0, 250), (140.0, 420), (500.0, 1500)] {
            let (sizes, failures) = send(&mut Pace::new(), Server { rate, ..FAST }, 20);
            assert!(failures == 0 && sizes[19].abs_diff(lines) < 10, "{rate}: {sizes:?}");
        }
    }

    #[test]
    fn a_long_delay_alone_does_not_shrink_requests_below_the_first() {
        assert_eq!(send(&mut Pace::new(), Server { delay: 6.0, ..FAST }, 9), (vec![250; 9], 0));
    }

    #[test]
    fn few_lines_fail_if_the_timeout_is_shorter_than_expected() {
        let (sizes, failures) = send(&mut Pace::new(), Server { timeout: 0.02, ..FAST }, 100);
        let sent: usize = sizes.iter().sum();
        assert!(failures * 25 < sent && sent > 100 * 150, "{failures} of {sizes:?}");
    }

    #[test]
    fn requests_shrink_under_overload_and_grow_when_it_clears() {
        let mut pace = Pace::new();
        send(&mut pace, FAST, 3);
        send(&mut pace, Server { rate: 100.0, ..FAST }, 1);
        let (sizes, failures) = send(&mut pace, Server { rate: 100.0, ..FAST }, 10);
        assert!(failures == 0 && sizes[9] <= 300, "{sizes:?}");
        assert_eq!(send(&mut pace, FAST, 25).0[24], 4000);
    }

    #[test]
    fn an_outage_leaves_one_line_from_which_requests_grow_again() {
        let mut pace = Pace::new();
        assert_eq!(send(&mut pace, Server { timeout: 0.01, ..FAST }, 5).0, [250, 32, 4, 1, 1]);
        assert_eq!(send(&mut pace, Server { delay: 2.0, ..FAST }, 70).0[69], 4000);
    }

    #[test]
    fn a_small_request_that_succeeds_changes_nothing() {
        let mut pace = Pace::new();
        for took in [Duration::ZERO, Duration::from_millis(1), TARGET] {
            pace.record(1, 0, took);
            assert_eq!(pace.lines_max(), FIRST_LINES);
        }
    }
}
