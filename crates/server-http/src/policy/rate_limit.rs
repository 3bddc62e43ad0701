//! The rate limit per caller (`limits.caller_rate`).
//!
//! Each request counts as one, and so does each command of a bulk request or a bundle. Anonymous
//! callers are counted by IP address. A bulk request over the limit is slowed down; other requests
//! get 429.

use crate::protocol::{Code, Problem};
use compact_str::CompactString;
use governor::clock::{Clock, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use hyper::http::request::Parts;
use quokka_platform::access::Access;
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::time::Duration;

/// How often the entries of inactive callers are evicted.
const EVICT_EVERY: Duration = Duration::from_secs(60);

/// A request extension: the client's IP address. It is set only if there is a rate limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientAddress(pub IpAddr);

impl ClientAddress {
    /// The address of a request's client.
    pub(crate) fn of(parts: &Parts) -> Option<IpAddr> {
        parts.extensions.get::<ClientAddress>().map(|ClientAddress(address)| *address)
    }
}

/// The rate limiter of all callers.
pub(crate) struct Rates(Option<Limit>);

struct Limit {
    limiter: DefaultKeyedRateLimiter<Key>,
    clock: DefaultClock,
    /// The burst size, which is one second's quota.
    burst: NonZeroU32,
}

/// The identity that a quota belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Key {
    Caller(CompactString),
    /// For IPv6, the /64 prefix, which a provider assigns to one customer.
    Address(IpAddr),
}

impl Key {
    fn new(access: &Access, address: Option<IpAddr>) -> Option<Key> {
        // An IPv4 address may arrive in its IPv4-mapped IPv6 form.
        match (access.name(), address.map(|address| address.to_canonical())) {
            (Some(name), _) => Some(Key::Caller(name.into())),
            (None, Some(IpAddr::V6(address))) => {
                let network = address.to_bits() >> 64 << 64;
                Some(Key::Address(Ipv6Addr::from_bits(network).into()))
            }
            (None, address) => address.map(Key::Address),
        }
    }
}

impl Rates {
    /// Allows `per_second` per caller. `None` disables the limit.
    pub(crate) fn new(per_second: Option<NonZeroU32>) -> Rates {
        Rates(per_second.map(|burst| Limit {
            limiter: RateLimiter::keyed(Quota::per_second(burst)),
            clock: DefaultClock::default(),
            burst,
        }))
    }

    /// Charges for the items in a request that has already been counted itself. The charge is
    /// capped so that request and items together fit into one burst.
    pub(crate) fn take_content(
        &self,
        access: &Access,
        address: Option<IpAddr>,
        count: usize,
    ) -> Result<(), Problem> {
        let room = self.0.as_ref().map_or(0, |limit| limit.burst.get() as usize - 1);
        self.take(access, address, count.min(room))
    }

    /// Charges `count` at once, or fails with the time to wait.
    pub(crate) fn take(
        &self,
        access: &Access,
        address: Option<IpAddr>,
        count: usize,
    ) -> Result<(), Problem> {
        if count == 0 {
            return Ok(());
        }
        self.wait_for(access, address, count).map_or(Ok(()), |wait| {
            let detail = "the caller exceeded its rate limit (limits.caller_rate); this attempt \
                          changed nothing";
            Err(Problem::new(Code::RateLimited, detail).with_retry_after(wait))
        })
    }

    /// Waits until one more is allowed.
    pub(crate) async fn pace(&self, access: &Access, address: Option<IpAddr>) {
        while let Some(wait) = self.wait_for(access, address, 1) {
            tokio::time::sleep(wait).await;
        }
    }

    /// Charges `count` and returns `None` if the quota allows it. Otherwise returns the time to
    /// wait.
    fn wait_for(&self, access: &Access, address: Option<IpAddr>, count: usize) -> Option<Duration> {
        let limit = self.0.as_ref()?;
        let key = Key::new(access, address)?;
        // A count above one second's quota uses the whole quota.
        let count = u32::try_from(count).ok().and_then(NonZeroU32::new).unwrap_or(limit.burst);
        let checked = limit.limiter.check_key_n(&key, count.min(limit.burst)).ok()?;
        checked.err().map(|refused| refused.wait_time_from(limit.clock.now()))
    }

    /// Periodically evicts inactive callers, until the future is dropped.
    pub(crate) async fn forget(&self) {
        let Some(limit) = &self.0 else { return };
        loop {
            tokio::time::sleep(EVICT_EVERY).await;
            limit.limiter.retain_recent();
            limit.limiter.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_has_its_own_quota() {
        let rates = Rates::new(NonZeroU32::new(10));
        let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
        let takes = |address, count| rates.take(&Access::open(), address, count).is_ok();
        let one = address("10.0.0.1");
        assert!(takes(one, 7) && takes(one, 3) && !takes(one, 1));
        assert!(takes(address("10.0.0.2"), 10), "another caller");
        // An IPv6 /64 network is one caller.
        assert!(takes(address("2001:db8::1"), 10) && !takes(address("2001:db8::2"), 1));
        assert!(takes(address("2001:db8:0:1::1"), 1));
        // A count above one second's quota is allowed if the quota is unused.
        assert!(takes(address("10.0.0.3"), 5000) && !takes(address("10.0.0.3"), 1));
        let four = |last: u8| address(&format!("::ffff:10.1.0.{last}"));
        assert!(takes(four(1), 10) && takes(four(2), 10) && !takes(address("10.1.0.1"), 1));
        // A request and its items, which may exceed the whole quota.
        let ten = address("10.2.0.1");
        assert!(takes(ten, 1) && rates.take_content(&Access::open(), ten, 5000).is_ok());
        assert!(!takes(ten, 1));
        let none = Rates::new(None);
        assert!((0..1000).all(|_| none.take(&Access::open(), one, 1000).is_ok()));
    }
}
