//! Bypasses the proxies of the environment (`HTTP_PROXY` and similar) for loopback addresses, which
//! a proxy would resolve to its own machine.

use reqwest::{Client, ClientBuilder};
use url::{Host, Url};

/// Whether a URL names this machine.
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.to_canonical().is_loopback(),
        Some(Host::Domain(name)) => {
            name.trim_end_matches('.').rsplit('.').next() == Some("localhost")
        }
        None => false,
    }
}

/// A client builder for the server at this URL.
pub fn client_for(url: &Url) -> ClientBuilder {
    if is_loopback(url) { Client::builder().no_proxy() } else { Client::builder() }
}
