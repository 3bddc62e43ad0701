//! The headers of a response or an incoming webhook that a handler receives.

use hyper::HeaderMap;
use quokka_core::Json;
use std::collections::BTreeMap;

/// A longer value is left out, because a part of it could be mistaken for the whole.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// An object with those of the lower-case `names` that are present. Repeated headers are joined.
pub fn exposed(headers: &HeaderMap, names: &[String]) -> Json {
    let mut found = BTreeMap::new();
    for name in names.iter().filter(|name| headers.contains_key(*name)) {
        let values = headers.get_all(name).iter();
        let values: Vec<_> = values.map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
        let value = values.join(", ");
        if value.len() <= VALUE_BYTES_MAX {
            found.insert(name, value);
        }
    }
    Json::from_serialize(&found).unwrap_or_else(|_| Json::trusted("{}"))
}
