//! Setting values with their own format: sizes, secrets, and URLs that contain secrets.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Replaces the secret parts of a printed URL.
pub(super) const MASK: &str = "***";

/// Whether a setting is a URL that is printed by [`StorageUrl::origin_only`].
pub(super) fn has_secret_path(key: &str) -> bool {
    key == "traces.url" || key.starts_with("calls.") && key.ends_with(".url")
}

/// A string that appears neither in `quokka config` nor in the log.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string.
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// The secret value.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("")
    }
}

/// A number of bytes, written as `"64MB"`, `"1 MiB"` or a plain number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(u64);

impl Size {
    /// A size in KiB.
    pub const fn kibibytes(count: u64) -> Size {
        Size(count << 10)
    }

    /// A size in MiB.
    pub const fn mebibytes(count: u64) -> Size {
        Size(count << 20)
    }

    /// A size in GiB.
    pub const fn gibibytes(count: u64) -> Size {
        Size(count << 30)
    }

    /// A size in MB (1,000,000 bytes).
    pub const fn megabytes(count: u64) -> Size {
        Size(count * 1_000_000)
    }

    /// The number of bytes.
    pub const fn bytes(self) -> u64 {
        self.0
    }

    /// The number of bytes, for lengths in memory.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

/// Shown in the largest unit that gives a whole number, so that reading it back gives the same
/// size.
impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [
            ("GiB", 1 << 30),
            ("GB", 1_000_000_000),
            ("MiB", 1 << 20),
            ("MB", 1_000_000),
            ("KiB", 1 << 10),
            ("KB", 1000),
        ];
        match units.into_iter().find(|(_, bytes)| self.0 >= *bytes && self.0.is_multiple_of(*bytes))
        {
            Some((unit, bytes)) => write!(f, "{} {unit}", self.0 / bytes),
            None => write!(f, "{} B", self.0),
        }
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Size, D::Error> {
        bytesize::ByteSize::deserialize(deserializer).map(|size| Size(size.as_u64()))
    }
}

/// A URL that may contain secrets. Only [`StorageUrl::expose`] reveals its password.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct StorageUrl(String);

impl StorageUrl {
    /// Wraps a URL without validating it.
    pub fn new(url: impl Into<String>) -> StorageUrl {
        StorageUrl(url.into())
    }

    /// The URL, including its password.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The URL with everything but its origin masked, because webhooks and hosted collectors often
    /// have their secret in the path.
    pub(super) fn origin_only(&self) -> StorageUrl {
        let masked = self.to_string();
        let host_at = masked.find("://").map_or(0, |at| at + "://".len());
        match masked[host_at..].find(['/', '\\', '?', '#']).map(|at| masked.split_at(host_at + at))
        {
            Some((origin, rest)) if rest != "/" => StorageUrl(format!("{origin}/{MASK}")),
            _ => StorageUrl(masked),
        }
    }
}

/// Shown without secrets. Everything from the first `:` after the user to the last `@` is masked,
/// even if the password contains such characters. Except in database URLs, a user without a
/// password and the query are masked too, because they are usually API keys.
impl fmt::Display for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((scheme, rest)) = self.0.split_once("://") else { return f.write_str(&self.0) };
        let is_database = matches!(scheme, "mysql" | "sqlite");
        write!(f, "{scheme}://")?;
        let mut address = rest;
        if let Some((login, host)) = rest.rsplit_once('@') {
            // Either the password contains a `?`, or the query contains an `@`.
            if !is_database && login.contains('?') {
                return f.write_str(MASK);
            }
            address = host;
            match login.split_once(':') {
                Some((user, password)) if is_database || !password.is_empty() => {
                    write!(f, "{user}:{MASK}@")?
                }
                None if is_database || login.contains('/') => address = rest,
                _ => write!(f, "{MASK}@")?,
            }
        }
        let Some((path, query)) = address.split_once('?') else { return f.write_str(address) };
        // JDBC and others accept `?password=`, so it gets copied into database URLs.
        let is_secret = !is_database || query.to_ascii_lowercase().contains("password=");
        write!(f, "{path}?{}", if is_secret { MASK } else { query })
    }
}

impl fmt::Debug for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl Serialize for StorageUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
