//! Protection against cross-site requests and DNS rebinding, and CORS. Any web page can make a
//! browser send requests from inside its user's network.
//!
//! `Sec-Fetch-Site` and `Origin` identify the source of a request. Pages cannot change them, and
//! other clients send neither. With DNS rebinding a page appears to be same-origin, but `Host`
//! reveals it. A server therefore accepts only host names that an outsider cannot own if it listens
//! on loopback only, or if it has the console enabled and requires no token. `http.origins` and
//! `http.hosts` list exceptions.

use crate::protocol::{Body, Code, NO_CONTENT, Problem, status_only, with_headers};
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Method, Response};
use quokka_platform::access::Access;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

/// The wildcard in `http.origins` and `http.hosts`.
const ANY: &str = "*";
/// Domains that an outsider cannot register: those of this machine and of private networks.
const OWN_ENDINGS: [&str; 2] = [".localhost", ".internal"];
/// The host requested from a proxy. A page cannot send it cross-origin without a preflight.
const FORWARDED_HOST: &str = "x-forwarded-host";

/// Decides which browser requests are allowed.
pub(crate) struct Browsers {
    /// `http.origins` and `http.hosts`.
    origins: Vec<String>,
    hosts: Vec<String>,
    /// `None` if the server accepts every host name.
    host_check: Option<HostCheck>,
    has_warned: AtomicBool,
}

/// Why the server checks the `Host` header.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum HostCheck {
    /// Only this machine can connect.
    Loopback,
    /// The console is enabled, so browsers are expected to reach the server.
    Console,
}

/// An origin that may send cross-origin requests and read the responses.
pub(crate) struct Page(HeaderValue);

impl Browsers {
    pub(crate) fn new(
        origins: Vec<String>,
        hosts: Vec<String>,
        host_check: Option<HostCheck>,
    ) -> Browsers {
        Browsers { origins, hosts, host_check, has_warned: AtomicBool::new(false) }
    }

    /// Fails for a cross-site request from an origin that is not allowed. Returns an allowed
    /// origin, whose responses need CORS headers ([`Page::allow`]).
    pub(crate) fn check(&self, parts: &Parts) -> Result<Option<Page>, Problem> {
        if self.host_check == Some(HostCheck::Loopback) {
            self.check_name(parts, HostCheck::Loopback)?;
        }
        let host = host(parts);
        let text =
            |name: &str| parts.headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let origin = parts.headers.get(ORIGIN);
        let origin_text = text(ORIGIN.as_str()).unwrap_or_default();
        if let Some(origin) = origin.filter(|_| {
            self.origins.iter().any(|known| known == ANY || known.eq_ignore_ascii_case(origin_text))
        }) {
            return Ok(Some(Page(origin.clone())));
        }
        let is_same_origin = match text("sec-fetch-site") {
            Some("same-origin" | "none") => true,
            // A user follows a link. The linking page cannot read the response.
            Some(_) => {
                matches!(parts.method, Method::GET | Method::HEAD)
                    && text("sec-fetch-mode") == Some("navigate")
                    && text("sec-fetch-dest") == Some("document")
            }
            None => {
                origin.is_none()
                    || is_of(origin_text, host.as_ref())
                    || is_of(
                        origin_text,
                        text(FORWARDED_HOST).and_then(|host| host.parse().ok()).as_ref(),
                    )
            }
        };
        if is_same_origin {
            return Ok(None);
        }
        let detail =
            "cross-origin browser request denied; to allow the origin, add it to http.origins";
        Err(Problem::new(Code::Forbidden, detail).with_text("origin", origin_text))
    }

    /// Checks the host name after authentication, if the console is enabled. Authenticated callers
    /// and nodes may use any name, because a foreign page has no credentials.
    pub(crate) fn check_caller(
        &self,
        parts: &Parts,
        access: &Access,
        is_node: impl FnOnce() -> bool,
    ) -> Result<(), Problem> {
        if self.host_check == Some(HostCheck::Console)
            && matches!(access, Access::Open(_))
            && !is_node()
        {
            return self.check_name(parts, HostCheck::Console);
        }
        Ok(())
    }

    /// Fails if an outsider could own the request's host name.
    fn check_name(&self, parts: &Parts, why: HostCheck) -> Result<(), Problem> {
        match host(parts) {
            Some(host) if !self.is_own(host.host()) => Err(self.foreign_host(host.host(), why)),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the host name is listed, or cannot belong to an outsider.
    fn is_own(&self, host: &str) -> bool {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address
            || !name.contains('.')
            || OWN_ENDINGS.iter().any(|ending| name.ends_with(ending))
            || self.hosts.iter().any(|known| known == ANY || known.eq_ignore_ascii_case(&name))
    }

    fn foreign_host(&self, host: &str, why: HostCheck) -> Problem {
        let detail = match why {
            HostCheck::Loopback => {
                "this server listens on loopback and does not accept this host name; if a proxy \
                 forwards it, add it to http.hosts"
            }
            HostCheck::Console => {
                "this server has the console enabled without authentication and does not accept \
                 this host name; add it to http.hosts"
            }
        };
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(host, "request denied: {detail}");
        }
        Problem::new(Code::Forbidden, detail).with_text("host", host)
    }
}

/// The host that the client addressed.
fn host(parts: &Parts) -> Option<Authority> {
    // HTTP/2 has it in the URI.
    parts.uri.authority().cloned().or_else(|| parts.headers.get(HOST)?.to_str().ok()?.parse().ok())
}

/// Whether an origin has this host. The scheme is ignored, because a proxy may terminate TLS.
fn is_of(origin: &str, host: Option<&Authority>) -> bool {
    origin
        .split_once("://")
        .and_then(|(_, of_page)| Some(host?.as_str().eq_ignore_ascii_case(of_page)))
        .unwrap_or(false)
}

impl Page {
    /// The preflight response, if the request is a preflight.
    pub(crate) fn preflight(&self, parts: &Parts) -> Option<Response<Body>> {
        if parts.method != Method::OPTIONS
            || !parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        let methods = (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, POST, DELETE");
        let mut response =
            with_headers(status_only(NO_CONTENT), [methods, (ACCESS_CONTROL_MAX_AGE, "600")]);
        if let Some(wanted) = parts.headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
            response.headers_mut().insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
        }
        Some(response)
    }

    /// Adds the CORS headers that let this origin read the response.
    pub(crate) fn allow(&self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0.clone());
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        headers.append(VARY, HeaderValue::from_static("origin"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn browsers(host_check: Option<HostCheck>) -> Browsers {
        Browsers::new(vec!["https://shop.example".into()], vec!["api.example".into()], host_check)
    }

    /// A request to `/v1/commands` with this method, host and headers.
    fn request_parts(method: &str, host: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri("/v1/commands").header(HOST, host);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_same_origin_and_listed_origins_are_allowed() {
        let visit = [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", "document"),
        ];
        for (method, headers, expected) in [
            // Clients that are not browsers.
            ("POST", &[][..], "own"),
            ("POST", &[("sec-fetch-site", "same-origin"), ("origin", "https://elsewhere")], "own"),
            ("GET", &[("sec-fetch-site", "none")], "own"),
            ("POST", &[("origin", "http://127.0.0.1:9865")], "own"),
            ("POST", &[("origin", "https://127.0.0.1:9865")], "own"),
            (
                "POST",
                &[("origin", "https://front.example"), ("x-forwarded-host", "front.example")],
                "own",
            ),
            ("GET", &visit, "own"),
            ("POST", &visit, "refused"),
            (
                "POST",
                &[("sec-fetch-site", "cross-site"), ("origin", "https://evil.example")],
                "refused",
            ),
            (
                "POST",
                &[("sec-fetch-site", "same-site"), ("origin", "http://127.0.0.1:3000")],
                "refused",
            ),
            ("GET", &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")], "refused"),
            ("POST", &[("origin", "http://127.0.0.1:3000")], "refused"),
            ("POST", &[("origin", "null")], "refused"),
            (
                "POST",
                &[("sec-fetch-site", "cross-site"), ("origin", "https://shop.example")],
                "allowed",
            ),
        ] {
            let found = match browsers(Some(HostCheck::Loopback)).check(&request_parts(
                method,
                "127.0.0.1:9865",
                headers,
            )) {
                Ok(None) => "own",
                Ok(Some(_)) => "allowed",
                Err(_) => "refused",
            };
            assert_eq!(found, expected, "{method} {headers:?}");
        }
    }

    #[test]
    fn a_loopback_server_denies_foreign_host_names() {
        for host in [
            "localhost:9865",
            "127.0.0.1",
            "[::1]:9865",
            "10.0.0.7:9865",
            "quokka",
            "a.localhost",
            "host.docker.internal:9865",
            "API.example",
        ] {
            assert!(
                browsers(Some(HostCheck::Loopback)).check(&request_parts("GET", host, &[])).is_ok(),
                "{host}"
            );
        }
        for host in ["evil.example:9865", "localhost.evil.example", "127.0.0.1.nip.io"] {
            assert!(
                browsers(Some(HostCheck::Loopback))
                    .check(&request_parts("GET", host, &[]))
                    .is_err(),
                "{host}"
            );
            assert!(browsers(None).check(&request_parts("GET", host, &[])).is_ok(), "{host}");
        }
    }

    #[test]
    fn an_open_server_with_the_console_denies_foreign_host_names() {
        for (host_check, host, is_node, is_allowed) in [
            (Some(HostCheck::Console), "evil.example", false, false),
            (Some(HostCheck::Console), "evil.example", true, true),
            (Some(HostCheck::Console), "api.example", false, true),
            (Some(HostCheck::Console), "10.0.0.7:9865", false, true),
            (None, "evil.example", false, true),
        ] {
            let (browsers, parts) = (browsers(host_check), request_parts("GET", host, &[]));
            let checked = browsers.check_caller(&parts, &Access::open(), || is_node);
            assert_eq!(checked.is_ok(), is_allowed, "{host} {is_node}");
            // With `[auth]`, tokens decide.
            assert!(browsers.check(&parts).is_ok());
            assert!(browsers.check_caller(&parts, &Access::Nobody, || false).is_ok());
        }
    }

    #[test]
    fn an_allowed_origin_gets_a_preflight_response() {
        let wanted = [
            ("origin", "https://shop.example"),
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", "idempotency-key"),
        ];
        let parts = request_parts("OPTIONS", "api.example", &wanted);
        let page = browsers(Some(HostCheck::Loopback)).check(&parts).ok().flatten().unwrap();
        let mut response = page.preflight(&parts).unwrap();
        page.allow(response.headers_mut());
        assert_eq!(response.headers()[ACCESS_CONTROL_ALLOW_HEADERS], "idempotency-key");
        assert_eq!(response.headers()[ACCESS_CONTROL_ALLOW_ORIGIN], "https://shop.example");
        assert!(page.preflight(&request_parts("POST", "api.example", &wanted)).is_none());
    }
}
