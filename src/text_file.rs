//! Reads files that people have saved.

use std::io;
use std::path::Path;

/// The text of a file in UTF-8, without a byte-order mark. Another encoding is named.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, ..] | [0, _, ..]) {
        return Err(io::Error::other(
            "it is in UTF-16, as `>` of Windows PowerShell writes; save it as UTF-8",
        ));
    }
    match std::str::from_utf8(&bytes) {
        Ok(text) => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        Err(error) => {
            let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            Err(io::Error::other(format!("line {line} is not in UTF-8; save it as UTF-8")))
        }
    }
}
