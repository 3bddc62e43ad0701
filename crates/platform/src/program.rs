//! The version of this build. docs/operations/upgrade.md explains the numbers.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{LazyLock, OnceLock};

/// The format of the tables that this version creates.
pub const SCHEMA: u32 = 6;

/// [`Program::this`] as a string.
pub static IN_WORDS: LazyLock<String> = LazyLock::new(|| Program::this().to_string());

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit of this build. The `quokka` crate passes it in at startup, so that a new
/// commit does not rebuild the crates below it.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// A build of quokka.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Program {
    /// Such as `0.2.0`.
    pub version: String,
    /// The commit that it was built from, or `unknown`.
    pub commit: String,
    /// The format of the tables that it creates.
    pub schema: u32,
}

impl Program {
    /// The running build.
    pub fn this() -> Program {
        let commit = COMMIT.get().copied().unwrap_or("unknown").into();
        Program { version: env!("CARGO_PKG_VERSION").into(), commit, schema: SCHEMA }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (commit {}, schema {})", self.version, self.commit, self.schema)
    }
}
