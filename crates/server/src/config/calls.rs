//! `[calls.NAME]` and `[tasks]`.

use super::units::{Secret, StorageUrl};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// `[calls.NAME]`: where the calls go that handlers address to this name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Call {
    /// The handler's `path` goes behind it.
    pub url: Option<StorageUrl>,
    /// Whether the handler gives the URL instead.
    pub any: bool,
    /// What calls are signed with, several with spaces between; the content of `secret_file`, where
    /// that is set.
    #[serde(skip_serializing)]
    pub secret: Option<Secret>,
    /// A file that holds it.
    pub secret_file: Option<PathBuf>,
    /// `name=value,name=value` for each call; the content of `headers_file`, where that is set.
    #[serde(skip_serializing)]
    pub headers: Option<Secret>,
    /// A file that holds them.
    pub headers_file: Option<PathBuf>,
    /// The authorities that are trusted in place of the system's.
    pub ca: Option<PathBuf>,
    /// How long one try may take.
    #[serde(with = "humantime_serde")]
    pub timeout: Duration,
    /// For how long a call is tried.
    #[serde(with = "humantime_serde")]
    pub give_up: Duration,
    /// The most tries at once, of one node.
    pub running_max: usize,
}

impl Default for Call {
    fn default() -> Call {
        Call {
            url: None,
            any: false,
            secret: None,
            secret_file: None,
            headers: None,
            headers_file: None,
            ca: None,
            timeout: Duration::from_secs(15),
            give_up: Duration::from_secs(3 * 86_400),
            running_max: 64,
        }
    }
}

/// `[tasks]`: timers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tasks {
    /// The most fired commands that one node has under way.
    pub running_max: usize,
}
