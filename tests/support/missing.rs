//! What a test does if the machine lacks a server or a program: it skips itself and says so, unless
//! the machine should have it.

/// `tests/run` installs the servers, and then sets `TEST_REQUIRE_SERVERS=1`.
pub fn server<T>(what: &str) -> Option<T> {
    skip(what, std::env::var_os("TEST_REQUIRE_SERVERS").is_some_and(|value| value == "1"))
}

/// Programs such as Python and Node are optional, except in continuous integration.
pub fn program<T>(what: &str) -> Option<T> {
    skip(what, std::env::var_os("CI").is_some())
}

fn skip<T>(what: &str, is_required: bool) -> Option<T> {
    assert!(!is_required, "this test needs {what}");
    eprintln!("skipped: a test that needs {what}");
    None
}
