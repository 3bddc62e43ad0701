//! Proxies of the environment (`HTTP_PROXY` and its like) are for other machines: a proxy would
//! look for a loopback address on its own.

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

/// Begins a client for the server of this URL.
pub fn client_for(url: &Url) -> ClientBuilder {
    if is_loopback(url) { Client::builder().no_proxy() } else { Client::builder() }
}
