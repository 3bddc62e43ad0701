//! HTTP requests, by route and status.

use super::names::{REQUEST_SECONDS, REQUESTS_TOTAL};
use metrics::{Counter, Histogram, counter, histogram};
use std::time::Duration;

/// Statuses registered at 0, because alerts may use them. Others appear when they first occur.
const STATUSES: [u16; 10] = [200, 400, 401, 403, 404, 422, 429, 500, 503, 504];

/// Counts requests. Create it once.
#[derive(Debug)]
pub struct RequestMetrics(Vec<PerRoute>);

#[derive(Debug)]
struct PerRoute {
    route: &'static str,
    statuses: [Counter; STATUSES.len()],
    seconds: Histogram,
}

fn total(route: &'static str, status: u16) -> Counter {
    counter!(REQUESTS_TOTAL, "route" => route, "status" => status.to_string())
}

impl RequestMetrics {
    /// Registers the metrics of these routes at 0.
    pub fn new(routes: &[&'static str]) -> RequestMetrics {
        let of = |&route| PerRoute {
            route,
            statuses: STATUSES.map(|status| total(route, status)),
            seconds: histogram!(REQUEST_SECONDS, "route" => route),
        };
        RequestMetrics(routes.iter().map(of).collect())
    }

    /// Counts a response on one of the routes.
    pub fn count(&self, route: &'static str, status: u16, time: Duration) {
        let known = self.0.iter().find(|known| known.route == route);
        debug_assert!(known.is_some(), "{route} is not among the routes");
        let Some(known) = known else { return };
        known.seconds.record(time);
        match STATUSES.iter().position(|known| *known == status) {
            Some(at) => known.statuses[at].increment(1),
            None => total(route, status).increment(1),
        }
    }
}
