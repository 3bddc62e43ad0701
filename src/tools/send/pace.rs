//! Decides how many lines the next request has.
//!
//! The server starts the timeout of all lines of a request at once, so a slow server needs small
//! requests. Only failures shrink them. A long duration does not, because much of it can be a cost
//! per request, such as the wait for `sync` views, which small requests would multiply.

use std::time::Duration;

/// Slower requests do not grow, so that they stay clear of the default of `commands.timeout`.
const GROWS_WITHIN: Duration = Duration::from_secs(4);

pub(super) struct Pace {
    lines_max: usize,
}

impl Pace {
    pub(super) fn new(lines_max: usize) -> Pace {
        Pace { lines_max }
    }

    pub(super) fn lines_max(&self) -> usize {
        self.lines_max
    }

    /// Takes a request into account, of whose lines `failed` must be retried.
    pub(super) fn record(&mut self, sent: usize, failed: usize, took: Duration) {
        if failed > 0 {
            // A request that was small, or that failed whole, says little about the capacity.
            self.lines_max = ((sent - failed) / 2).max(self.lines_max.div_ceil(8));
        } else if took <= GROWS_WITHIN {
            self.lines_max = self.lines_max.max(sent + sent.div_ceil(4));
        }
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

    const FULL: usize = 4000;
    const FAST: Server = Server { rate: 20_000.0, delay: 0.0, timeout: 10.0 };

    /// Returns the size of each request, and how many lines have failed.
    fn send(pace: &mut Pace, server: Server, requests: usize) -> (Vec<usize>, usize) {
        let (mut sizes, mut failures) = (Vec::new(), 0);
        for _ in 0..requests {
            let sent = pace.lines_max().min(FULL);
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
    fn requests_stay_full_while_no_line_fails() {
        for server in [FAST, Server { delay: 9.0, ..FAST }, Server { rate: 410.0, ..FAST }] {
            assert_eq!(send(&mut Pace::new(FULL), server, 5), (vec![FULL; 5], 0));
        }
    }

    #[test]
    fn a_slow_server_soon_gets_requests_that_end_before_its_timeout() {
        for rate in [1.0, 15.0, 140.0, 390.0] {
            let (mut pace, server) = (Pace::new(FULL), Server { rate, ..FAST });
            send(&mut pace, server, 3);
            let (sizes, failures) = send(&mut pace, server, 50);
            assert!(failures == 0 && sizes[49] as f64 >= 4.0 * rate, "{rate}: {sizes:?}");
        }
    }

    #[test]
    fn few_lines_fail_if_the_timeout_is_short() {
        let (mut pace, server) = (Pace::new(FULL), Server { timeout: 0.01, ..FAST });
        send(&mut pace, server, 2);
        let (sizes, failures) = send(&mut pace, server, 100);
        let sent: usize = sizes.iter().sum();
        assert!(failures * 10 < sent && sent > 100 * 100, "{failures} of {sizes:?}");
    }

    #[test]
    fn requests_grow_when_the_overload_clears() {
        let mut pace = Pace::new(FULL);
        assert_eq!(send(&mut pace, Server { rate: 100.0, ..FAST }, 3).0, [FULL, 500, 500]);
        assert_eq!(send(&mut pace, FAST, 11).0[10], FULL);
    }

    #[test]
    fn an_outage_leaves_one_line_from_which_requests_grow_again() {
        let mut pace = Pace::new(FULL);
        let down = Server { timeout: 0.0, ..FAST };
        assert_eq!(send(&mut pace, down, 6).0, [FULL, 500, 63, 8, 1, 1]);
        assert_eq!(send(&mut pace, FAST, 35).0[34], FULL);
    }

    #[test]
    fn a_small_request_that_succeeds_changes_nothing() {
        let mut pace = Pace::new(100);
        pace.record(1, 0, Duration::ZERO);
        assert_eq!(pace.lines_max(), 100);
    }
}
