//! Reads user-supplied text files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Far more than any configuration, seed or checksum file has.
const BYTES_MAX: u64 = 128 << 20;

/// Reads a file. A file over the size limit is an error, and is not read to its end.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    let size = file.metadata()?.len();
    // A pipe or a device has no size, and may have no end.
    if size > BYTES_MAX || file.take(BYTES_MAX).read_to_end(&mut bytes)? as u64 == BYTES_MAX {
        return Err(io::Error::other("it is too large: the limit is 128 MiB"));
    }
    Ok(bytes)
}

/// Reads a UTF-8 file and strips its byte-order mark. The error explains any other encoding.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path)?;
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
