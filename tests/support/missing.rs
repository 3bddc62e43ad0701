//! What a test does if the machine lacks a server or a program: it skips itself and says so, unless
//! the machine should have it.

use std::io::Write;

/// `tests/run --all` installs the servers, and then sets `TEST_REQUIRE_SERVERS=1`.
pub fn server<T>(what: &str) -> Option<T> {
    let is_required = std::env::var_os("TEST_REQUIRE_SERVERS").is_some_and(|value| value == "1");
    assert!(!is_required, "this test needs {what}");
    optional(what)
}

/// Programs such as Python and Node are optional, except in continuous integration.
pub fn program<T>(what: &str) -> Option<T> {
    assert!(std::env::var_os("CI").is_none(), "this test needs {what}");
    optional(what)
}

/// Also appends the name of the test to the file `TEST_SKIP_LOG`, which `tests/run` prints.
pub fn optional<T>(what: &str) -> Option<T> {
    let line = format!("{} needs {what}\n", std::thread::current().name().unwrap_or("main"));
    eprint!("skipped: {line}");
    if let Some(path) = std::env::var_os("TEST_SKIP_LOG") {
        let mut log = std::fs::File::options().create(true).append(true).open(path).unwrap();
        log.write_all(line.as_bytes()).unwrap();
    }
    None
}
