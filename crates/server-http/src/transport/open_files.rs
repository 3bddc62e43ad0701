//! The process's limit of open files, and the share of it that connections may use.

use super::listener::REFUSED_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the process's limit of open files to its hard limit, and returns the resulting limit.
pub fn raise_open_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return limit.current;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!(%error, limit = limit.current, "cannot raise the limit of open files");
            limit.current
        }
    }
}

/// The connection limit of a process that may open `files` files. At most half are left for other
/// uses: `files_reserved` for the database, the handler processes and temporary files, and one for
/// each connection that is being refused.
pub(crate) fn connections_within(
    connections_max: usize,
    files: Option<u64>,
    files_reserved: u64,
) -> usize {
    let Some(files) = files else { return connections_max };
    let reserved = (files_reserved + REFUSED_MAX as u64).min(files / 2);
    let fitting = usize::try_from(files - reserved).unwrap_or(usize::MAX);
    // A small shortfall needs no action from the operator.
    if fitting < connections_max / 2 {
        tracing::warn!(
            open_files = files,
            taken = fitting,
            connections_max,
            "the limit of open files allows fewer connections than limits.connections_max"
        );
    }
    fitting.min(connections_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_file_descriptors_are_reserved() {
        for (connections_max, files, expected) in [
            (1000, None, 1000),
            (1000, Some(5000), 1000),
            (1000, Some(1050), 886),
            (1000, Some(150), 75),
        ] {
            assert_eq!(
                connections_within(connections_max, files, 100),
                expected,
                "{connections_max} {files:?}"
            );
        }
    }
}
