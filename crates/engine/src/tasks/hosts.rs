//! Limits concurrent calls per host. After five consecutive failures, a host gets one call at a
//! time until one gets a final response (a circuit breaker).

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const FAILURES_MAX: u32 = 5;
/// A host's state expires after this long without an attempt.
const EXPIRE_AFTER: Duration = Duration::from_secs(60);

/// This node's state for the hosts of one address.
#[derive(Clone, Default)]
pub(super) struct Hosts(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    by_name: HashMap<String, Host>,
    swept_at: Option<Instant>,
}

#[derive(Default)]
struct Host {
    running: usize,
    failures: u32,
    failed_at: Option<Instant>,
}

/// Why a call has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Barred {
    /// The host is at its concurrency limit.
    Busy,
    /// The host is failing, and another call is probing it.
    Failing,
}

/// The permit for one attempt.
pub(super) struct Turn {
    hosts: Hosts,
    name: String,
}

impl Host {
    fn is_expired(&self) -> bool {
        self.running == 0 && self.failed_at.is_none_or(|time| time.elapsed() > EXPIRE_AFTER)
    }
}

impl Hosts {
    pub(super) fn enter(&self, name: &str, running_max: usize) -> Result<Turn, Barred> {
        let mut known = self.0.lock();
        if known.swept_at.is_none_or(|time| time.elapsed() > EXPIRE_AFTER) {
            known.by_name.retain(|_, host| !host.is_expired());
            known.swept_at = Some(Instant::now());
        }
        let host = known.by_name.entry(name.to_owned()).or_default();
        if host.is_expired() {
            *host = Host::default();
        } else if host.failures >= FAILURES_MAX && host.running > 0 {
            return Err(Barred::Failing);
        } else if host.running >= running_max {
            return Err(Barred::Busy);
        }
        host.running += 1;
        Ok(Turn { hosts: self.clone(), name: name.to_owned() })
    }
}

impl Turn {
    pub(super) fn responded(self) {
        self.change(|host| (host.failures, host.failed_at) = (0, None));
    }

    /// Records a failure. Returns whether it is the one that marks the host as failing.
    pub(super) fn failed(self) -> bool {
        self.change(|host| {
            host.failures = host.failures.saturating_add(1);
            host.failed_at = Some(Instant::now());
            host.failures == FAILURES_MAX
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Host) -> T) -> T {
        change(self.hosts.0.lock().by_name.entry(self.name.clone()).or_default())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.change(|host| host.running -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(hosts: &Hosts, count: usize) -> Vec<bool> {
        (0..count).map(|_| hosts.enter("bad", 2).unwrap().failed()).collect()
    }

    fn second_at_once(hosts: &Hosts, name: &str) -> Option<Barred> {
        let _first = hosts.enter(name, 2).unwrap();
        hosts.enter(name, 2).err()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_host_gets_one_call_at_a_time_and_blocks_no_other() {
        let hosts = Hosts::default();
        assert_eq!(fail(&hosts, 4), [false; 4]);
        assert_eq!(second_at_once(&hosts, "bad"), None);
        assert_eq!(fail(&hosts, 2), [true, false]);
        assert_eq!(second_at_once(&hosts, "bad"), Some(Barred::Failing));
        assert_eq!(second_at_once(&hosts, "good"), None);
        hosts.enter("bad", 2).unwrap().responded();
        assert_eq!(second_at_once(&hosts, "bad"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_limited_and_expires_when_idle() {
        let hosts = Hosts::default();
        fail(&hosts, 5);
        let _slow = hosts.enter("slow", 1).unwrap();
        tokio::time::advance(EXPIRE_AFTER * 2).await;
        assert_eq!(hosts.enter("slow", 1).err(), Some(Barred::Busy));
        assert_eq!(hosts.0.lock().by_name.len(), 1);
        assert_eq!(second_at_once(&hosts, "bad"), None);
    }
}
