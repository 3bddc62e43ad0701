//! The process's limit of open files, and the share of it that connections may use.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Lets this process open as many files and sockets as its hard limit allows; gives back how many
/// that is.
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

/// How many connections are taken where this process may open `files`: what the database, the
/// handler processes and answers kept in files need is left to them, but never more than half.
pub fn connections_within(
    connections_max: usize,
    files: Option<u64>,
    files_reserved: u64,
) -> usize {
    let Some(files) = files else { return connections_max };
    let fitting = usize::try_from(files - files_reserved.min(files / 2)).unwrap_or(usize::MAX);
    // A little less than was asked for is nothing that anybody has to act on.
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
    fn some_files_are_left_to_others() {
        for (connections_max, files, expected) in [
            (1000, None, 1000),
            (1000, Some(5000), 1000),
            (1000, Some(1050), 950),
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
