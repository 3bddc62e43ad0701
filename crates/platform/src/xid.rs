//! Unique ids in the xid format: 12 bytes, written as 20 characters that sort like the bytes.
//!
//! A new id is the time in seconds, five random bytes that identify the process, and a counter.
//! Ids are stored in databases, so their encoding never changes.

use crate::clock::micros;
use data_encoding::BASE32_DNSSEC;
use std::fmt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

const BYTES: usize = 12;
const CHARACTERS: usize = 20;

/// An id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Id(pub [u8; BYTES]);

/// Generates an id.
pub fn new() -> Id {
    static PROCESS: LazyLock<([u8; 5], AtomicU32)> =
        LazyLock::new(|| (rand::random(), AtomicU32::new(rand::random())));
    let (process, counter) = &*PROCESS;
    let mut bytes = [0; BYTES];
    bytes[..4].copy_from_slice(&((micros(SystemTime::now()) / 1_000_000) as u32).to_be_bytes());
    bytes[4..9].copy_from_slice(process);
    bytes[9..].copy_from_slice(&counter.fetch_add(1, Ordering::Relaxed).to_be_bytes()[1..]);
    Id(bytes)
}

impl Id {
    /// Returns `None` unless the string is exactly how an id is written.
    pub fn parse(text: &str) -> Option<Id> {
        // The decoder would also accept upper case.
        if text.len() != CHARACTERS || text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return None;
        }
        let mut bytes = [0; BYTES];
        BASE32_DNSSEC.decode_mut(text.as_bytes(), &mut bytes).ok()?;
        Some(Id(bytes))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(BASE32_DNSSEC.encode_mut_str(&self.0, &mut [0; CHARACTERS]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn the_encoding_never_changes() {
        let example = [0x4d, 0x88, 0xe1, 0x5b, 0x60, 0xf4, 0x86, 0xe4, 0x28, 0x41, 0x2d, 0xc9];
        for (bytes, text) in [
            (example, "9m4e2mr0ui3e8a215n4g"),
            ([0; BYTES], "00000000000000000000"),
            ([0xff; BYTES], "vvvvvvvvvvvvvvvvvvvg"),
        ] {
            assert_eq!((Id(bytes).to_string().as_str(), Id::parse(text)), (text, Some(Id(bytes))));
        }
    }

    #[test]
    fn other_spellings_are_no_ids() {
        for text in [
            "",
            "9m4e2mr0ui3e8a215n4",
            "9m4e2mr0ui3e8a215n4g0",
            "9M4E2MR0UI3E8A215N4G",
            "9m4e2mr0ui3e8a215n4h",
            "wm4e2mr0ui3e8a215n4g",
            "é4e2mr0ui3e8a215n4g",
        ] {
            assert_eq!(Id::parse(text), None, "{text}");
        }
    }

    #[test]
    fn new_ids_are_distinct_and_begin_with_the_time() {
        let before = micros(SystemTime::now()) / 1_000_000;
        let ids: HashSet<[u8; BYTES]> = (0..10_000).map(|_| new().0).collect();
        assert_eq!(ids.len(), 10_000);
        let seconds = u32::from_be_bytes(new().0[..4].try_into().unwrap());
        assert!((before..=micros(SystemTime::now()) / 1_000_000).contains(&seconds.into()));
    }
}
