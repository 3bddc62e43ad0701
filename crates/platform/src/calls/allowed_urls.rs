//! Builds the URL of a call from the configuration and the handler's options.

use super::public_addresses::is_public;
use percent_encoding::percent_decode;
use url::{Host, Url};

/// Appends a handler's path and query to those of the configured URL.
pub(super) fn below(base: &Url, path: &str) -> Result<Url, &'static str> {
    if path.contains(|character: char| character.is_control() || "\\#".contains(character)) {
        return Err("the path has a backslash, a # or a control character");
    }
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    if path.starts_with("//") || path.contains("://") {
        return Err("the path names a host, which only the configuration does");
    }
    if has_dot_segment(path) {
        return Err("the path has . or .. as a part");
    }
    let mut url = base.clone();
    if !path.is_empty() {
        let above = base.path().trim_end_matches('/');
        url.set_path(&format!("{above}/{}", path.trim_start_matches('/')));
    }
    append_query(&mut url, query);
    Ok(url)
}

pub(super) fn append_query(url: &mut Url, query: &str) {
    match url.query() {
        _ if query.is_empty() => {}
        Some(own) => url.set_query(Some(&format!("{own}&{query}"))),
        None => url.set_query(Some(query)),
    }
}

/// Whether a server could interpret a segment as `.` or `..`. Some servers decode before they
/// split, more than once behind proxies, and some ignore what follows a `;`.
fn has_dot_segment(path: &str) -> bool {
    const DECODINGS_MAX: usize = 4;
    let mut path = path.as_bytes().to_vec();
    for _ in 0..DECODINGS_MAX {
        let decoded: Vec<u8> = percent_decode(&path).collect();
        if decoded == path {
            return path.split(|byte| b"/\\".contains(byte)).any(|part| {
                let name = part.split(|byte| b";?#\0".contains(byte)).next().unwrap_or(part);
                matches!(name.trim_ascii(), b"." | b"..")
            });
        }
        path = decoded;
    }
    true
}

/// Validates a handler's URL. A host name must still be resolved and its addresses checked.
pub(super) fn anywhere(url: &str) -> Result<Url, &'static str> {
    // Parsing normalizes decimal, octal and shortened forms of IP addresses.
    let url = Url::parse(url).map_err(|_| "the url cannot be read")?;
    if url.scheme() != "https" {
        return Err("the url is not https");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the url has a user or a password");
    }
    match url.host() {
        Some(Host::Domain(_)) => Ok(url),
        Some(Host::Ipv4(address)) if is_public(address.into()) => Ok(url),
        Some(Host::Ipv6(address)) if is_public(address.into()) => Ok(url),
        _ => Err("the url has no public address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_path_is_appended_to_the_configured_one() {
        for (base, path, expected) in [
            ("https://a.test/v1", "", "https://a.test/v1"),
            ("https://a.test/v1", "pay", "https://a.test/v1/pay"),
            ("https://a.test/v1/", "/pay/", "https://a.test/v1/pay/"),
            ("https://a.test", "/a b/ü..x", "https://a.test/a%20b/%C3%BC..x"),
            ("https://a.test", "@b.test/x", "https://a.test/@b.test/x"),
            ("https://a.test", ":8080/x", "https://a.test/:8080/x"),
            ("https://a.test/v1", "a%2Fb?to=../x", "https://a.test/v1/a%2Fb?to=../x"),
            ("https://a.test/v1?key=1", "?a=2", "https://a.test/v1?key=1&a=2"),
        ] {
            assert_eq!(below(&base.parse().unwrap(), path).unwrap().as_str(), expected);
        }
    }

    #[test]
    fn a_path_cannot_leave_the_configured_one() {
        let base = "https://a.test/v1/mail".parse().unwrap();
        let paths = ".. /../x a/../../x ./x %2e%2e/x .%2E/x ..%2fx a%2f..%2f..%2fx %252e%252e/x \
            %25252525252e. ..;/x ..%5cx ..%00/x ..%20/x //b.test/x https://b.test \\b.test a\\..\\x \
            .\t./x a\r\nb a#b";
        for path in paths.split(' ') {
            assert!(below(&base, path).is_err(), "{path:?}");
        }
    }

    proptest! {
        #[test]
        fn no_path_changes_where_a_call_goes(path in r"([/\\.@:?#;\t a]|%2[eEfF5]|%5c){0,12}") {
            if let Ok(url) = below(&"https://a.test:8443/v1/".parse().unwrap(), &path) {
                let sent = Url::parse(url.as_str()).unwrap();
                prop_assert!(sent.as_str().starts_with("https://a.test:8443/v1/"), "{sent}");
            }
        }
    }
}
