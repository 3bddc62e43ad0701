//! Python, as an independent implementation of time zones.

use super::missing;
use std::process::Command;

/// Runs a script that uses `zoneinfo`, and returns its output, or `None` if that is missing.
pub fn with_zoneinfo(script: &str) -> Option<String> {
    let python = |script| Command::new("python3").args(["-c", script]).output();
    let probe = "import datetime, zoneinfo; datetime.UTC, zoneinfo.ZoneInfo('America/Nuuk')";
    if !python(probe).is_ok_and(|output| output.status.success()) {
        return missing::program("Python 3.11 and tzdata");
    }
    let output = python(script).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}
