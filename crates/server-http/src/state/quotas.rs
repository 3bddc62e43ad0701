//! Divides the follower slots and the memory of subscriptions among callers.
//!
//! A caller's share is a multiple of what is still free. A caller that is alone therefore gets most
//! of a resource, and each one leaves a part of the rest to others. Without authentication, callers
//! cannot be told apart, and only the node's limits apply.

use crate::protocol::Problem;
use compact_str::CompactString;
use parking_lot::Mutex;
use quokka_platform::access::Access;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A caller may hold this many follower slots for each free one.
const SLOTS_PER_FREE: usize = 9;
/// The most memory of one request's subscriptions. It holds two versions of the largest page.
const REQUEST_BYTES_MAX: usize = 40 << 20;
/// A request whose subscriptions hold half of that can still start ones below this size.
const LARGE_MIN: usize = 64 << 10;

/// How much of one resource is in use.
#[derive(Default)]
struct Usage {
    total: usize,
    by_caller: HashMap<CompactString, usize>,
}

impl Usage {
    /// The amount of a caller, or `None` for one without a name.
    fn of(&self, caller: Option<&str>) -> Option<usize> {
        caller.map(|name| self.by_caller.get(name).copied().unwrap_or(0))
    }

    fn add(&mut self, caller: Option<&str>, amount: usize) {
        self.total += amount;
        if let Some(name) = caller.filter(|_| amount > 0) {
            *self.by_caller.entry(name.into()).or_default() += amount;
        }
    }

    fn subtract(&mut self, caller: Option<&str>, amount: usize) {
        self.total -= amount;
        if let Some(name) = caller
            && let Some(held) = self.by_caller.get_mut(name)
        {
            *held -= amount;
            if *held == 0 {
                self.by_caller.remove(name);
            }
        }
    }
}

/// The follower slots and subscription memory that callers hold on this node.
pub(crate) struct Quotas {
    slots: Mutex<Usage>,
    memory: Mutex<Usage>,
    bytes_max: usize,
}

/// Counts a follower toward its caller's share, until it is dropped.
pub(crate) struct CallerSlot {
    quotas: Arc<Quotas>,
    caller: Option<CompactString>,
}

/// The memory of the subscriptions that one request has started.
pub(crate) struct Account {
    quotas: Arc<Quotas>,
    caller: Option<CompactString>,
    /// Raised only under the lock of `quotas.memory`.
    bytes: AtomicUsize,
}

/// What memory is needed for. New subscriptions leave some for the updates of existing ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Start,
    Update,
}

/// Memory that counts toward the limits of the node, a caller and a request, until it is dropped.
pub(crate) struct Charge {
    account: Arc<Account>,
    purpose: Purpose,
    bytes: usize,
    of_request: RequestCharge,
}

/// The part of a [`Charge`] that counts toward the limit of the request.
pub(crate) struct RequestCharge {
    account: Arc<Account>,
    bytes: usize,
}

impl Quotas {
    /// Limits the memory of all subscriptions to `bytes_max`.
    pub(crate) fn new(bytes_max: usize) -> Arc<Quotas> {
        Arc::new(Quotas { slots: Mutex::default(), memory: Mutex::default(), bytes_max })
    }

    /// Admits a follower that is about to take one of the node's `free` slots.
    pub(crate) fn slot(
        self: &Arc<Quotas>,
        access: &Access,
        free: usize,
    ) -> Result<CallerSlot, Problem> {
        let (caller, mut slots) = (access.name(), self.slots.lock());
        // If none is free, the feed reports the node's limit.
        if free > 0 && slots.of(caller).is_some_and(|held| held >= free * SLOTS_PER_FREE) {
            return Err(Problem::overloaded(
                "this caller has reached its share of feed requests and live queries \
                 (feed.followers_max); close some, or retry later",
            ));
        }
        slots.add(caller, 1);
        Ok(CallerSlot { quotas: self.clone(), caller: caller.map(Into::into) })
    }

    /// Opens the account of a request.
    pub(crate) fn account(self: &Arc<Quotas>, access: &Access) -> Arc<Account> {
        let caller = access.name().map(Into::into);
        Arc::new(Account { quotas: self.clone(), caller, bytes: AtomicUsize::new(0) })
    }
}

impl Drop for CallerSlot {
    fn drop(&mut self) {
        self.quotas.slots.lock().subtract(self.caller.as_deref(), 1);
    }
}

impl Account {
    /// Charges for memory before it is allocated.
    pub(crate) fn charge(
        self: &Arc<Account>,
        purpose: Purpose,
        bytes: usize,
    ) -> Result<Charge, Problem> {
        let of_request = RequestCharge { account: self.clone(), bytes: 0 };
        let mut charge = Charge { account: self.clone(), purpose, bytes: 0, of_request };
        charge.raise_to(bytes)?;
        Ok(charge)
    }
}

impl Charge {
    /// Makes it cover at least this many bytes.
    pub(crate) fn raise_to(&mut self, bytes: usize) -> Result<(), Problem> {
        let Some(more) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        let Account { quotas, caller, bytes: of_request } = &*self.account;
        let (caller, mut memory) = (caller.as_deref(), quotas.memory.lock());
        // Updates give one caller at most two thirds, so that others can still start.
        let (node_max, bytes_per_free) = match self.purpose {
            Purpose::Start => (quotas.bytes_max / 4 * 3, 1),
            Purpose::Update => (quotas.bytes_max, 2),
        };
        let is_large_start = self.purpose == Purpose::Start && bytes >= LARGE_MIN;
        let request_max = if is_large_start { REQUEST_BYTES_MAX / 2 } else { REQUEST_BYTES_MAX };
        if of_request.load(Relaxed) + more > request_max {
            return Err(Problem::overloaded(
                "the live queries of this request exceed its memory limit; request less data, or \
                 divide them among several requests",
            ));
        }
        if memory.total + more > node_max {
            return Err(Problem::overloaded(
                "live queries exceed the memory limit (limits.unread_max); request less data, or \
                 retry later",
            ));
        }
        let free = quotas.bytes_max - memory.total - more;
        if memory.of(caller).is_some_and(|held| held + more > free * bytes_per_free) {
            return Err(Problem::overloaded(
                "the live queries of this caller exceed its share of the memory limit \
                 (limits.unread_max); request less data, or close some",
            ));
        }
        memory.add(caller, more);
        of_request.fetch_add(more, Relaxed);
        self.of_request.bytes += more;
        self.bytes = bytes;
        Ok(())
    }

    /// Separates the request's part, so that it can end earlier.
    pub(crate) fn split(&mut self) -> RequestCharge {
        let bytes = std::mem::take(&mut self.of_request.bytes);
        RequestCharge { account: self.account.clone(), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut memory = self.account.quotas.memory.lock();
        memory.subtract(self.account.caller.as_deref(), self.bytes);
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.account.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_platform::access::Caller;
    use std::iter::from_fn;

    const MIB: usize = 1 << 20;

    fn caller(name: &str) -> Access {
        let claims = [("sub".to_owned(), name.to_owned())].into();
        Access::Of(Arc::new(Caller::new(&claims, &[], Vec::new()).unwrap()))
    }

    #[test]
    fn each_caller_leaves_a_tenth_of_the_free_slots() {
        let (quotas, mut held) = (Quotas::new(0), Vec::new());
        for (access, expected) in [(caller("a"), 900), (caller("b"), 990), (Access::open(), 1000)] {
            while held.len() < 1000
                && let Ok(slot) = quotas.slot(&access, 1000 - held.len())
            {
                held.push(slot);
            }
            assert_eq!(held.len(), expected);
        }
        drop(held);
        assert!(quotas.slots.lock().by_caller.is_empty());
    }

    #[test]
    fn memory_is_left_for_other_callers_and_for_updates() {
        let (quotas, mut held) = (Quotas::new(120 * MIB), Vec::new());
        for (access, purpose, expected) in [
            (caller("a"), Purpose::Start, 60),
            (caller("a"), Purpose::Update, 80),
            (caller("b"), Purpose::Start, 90),
            (Access::open(), Purpose::Start, 90),
            (Access::open(), Purpose::Update, 120),
        ] {
            held.extend(from_fn(|| quotas.account(&access).charge(purpose, MIB).ok()));
            assert_eq!(held.len(), expected, "{:?} {purpose:?}", access.name());
        }
        drop(held);
        let memory = quotas.memory.lock();
        assert_eq!((memory.total, memory.by_caller.len()), (0, 0));
    }

    #[test]
    fn a_request_with_large_results_can_update_them_and_start_small_ones() {
        let account = Quotas::new(1024 * MIB).account(&Access::open());
        let _first = account.charge(Purpose::Start, 20 * MIB).unwrap();
        let mut small = account.charge(Purpose::Start, 100).unwrap();
        assert!(small.raise_to(LARGE_MIN).is_err());
        drop(small);
        let mut second = account.charge(Purpose::Update, 20 * MIB).unwrap();
        assert!(account.charge(Purpose::Update, 1).is_err());
        drop(second.split());
        assert!(account.charge(Purpose::Update, 20 * MIB).is_ok());
        assert_eq!(account.quotas.memory.lock().total, 40 * MIB);
    }
}
