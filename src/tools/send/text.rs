//! The lines of a text file, decoded to UTF-8.
//!
//! No line is read past [`RECORD_BYTES_MAX`], and no byte is replaced. A byte that is invalid in
//! the encoding is an error that names its line.

use anyhow::{Context, bail, ensure};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek, SeekFrom};
use std::path::Path;

/// The largest `limits.body_max` that a server can have.
pub(crate) const RECORD_BYTES_MAX: usize = 4 << 20;
/// How far the first line ending is searched for.
const HEAD_BYTES: u64 = 64 * 1024;
/// The first bytes of xlsx, ods and zip; of xls; of gzip; of zstd.
const BINARY_FORMATS: [&[u8]; 4] =
    [b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b", b"\x28\xb5\x2f\xfd"];

pub(super) struct Text {
    /// The number of the line that was read last.
    pub line: u64,
    /// Otherwise a NUL is taken as a sign of a wrong encoding.
    pub allows_nul: bool,
    /// UTF-16 is already converted to UTF-8 here, so that a line ending is a single byte.
    reader: BufReader<Box<dyn Read>>,
    encoding: &'static Encoding,
    /// Whether a lone carriage return ends a line. The first line decides.
    has_mac_endings: bool,
    /// In a legacy encoding: the first line that is not ASCII and is valid UTF-8.
    first_utf_8_line: Option<u64>,
    has_invalid_utf_8: bool,
}

impl Text {
    /// A byte-order mark overrides the `label` of an encoding.
    pub(super) fn open(path: &Path, label: Option<&str>) -> anyhow::Result<Text> {
        ensure!(
            path.metadata()?.is_file(),
            "the input must be a plain file, because it is read twice"
        );
        let (mut file, mut start) = (File::open(path)?, Vec::new());
        file.by_ref().take(4).read_to_end(&mut start)?;
        let is_binary = BINARY_FORMATS.iter().any(|magic| start.starts_with(magic));
        ensure!(!is_binary, "the file is a workbook or is compressed; save it as CSV");
        let (encoding, mark) = match (Encoding::for_bom(&start), label, start.as_slice()) {
            (Some(marked), ..) => marked,
            (None, Some(label), _) => {
                let named = Encoding::for_label_no_replacement(label.as_bytes());
                (named.with_context(|| format!("there is no encoding {label:?}"))?, 0)
            }
            (None, None, [_, 0, ..]) => (UTF_16LE, 0),
            (None, None, [0, _, ..]) => (UTF_16BE, 0),
            (None, None, _) => (UTF_8, 0),
        };
        file.seek(SeekFrom::Start(mark as u64))?;
        let mut bytes: Box<dyn Read> = if is_utf_16(encoding) {
            Box::new(DecodeReaderBytesBuilder::new().encoding(Some(encoding)).build(file))
        } else {
            Box::new(file)
        };
        let mut head = Vec::new();
        bytes.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        let mut from_ending = head.iter().skip_while(|byte| !b"\r\n".contains(byte));
        let has_mac_endings = from_ending.find(|byte| **byte != b'\r').is_some_and(|b| *b != b'\n');
        Ok(Text {
            line: 0,
            allows_nul: false,
            reader: BufReader::new(Box::new(Cursor::new(head).chain(bytes))),
            encoding,
            has_mac_endings,
            first_utf_8_line: None,
            has_invalid_utf_8: false,
        })
    }

    /// The next line, with its line ending.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<String>> {
        let number = self.line + 1;
        let bytes = self.read_line().with_context(|| format!("line {number}"))?;
        if bytes.is_empty() {
            if let (Some(line), false) = (self.first_utf_8_line, self.has_invalid_utf_8) {
                bail!("line {line}: it is in UTF-8, not {}; omit --encoding", self.encoding.name());
            }
            return Ok(None);
        }
        self.line = number;
        self.decode(bytes).map(Some).with_context(|| format!("line {number}"))
    }

    fn read_line(&mut self) -> anyhow::Result<Vec<u8>> {
        let other_ending = if self.has_mac_endings { b'\r' } else { b'\n' };
        let mut line = Vec::new();
        loop {
            let buffer = self.reader.fill_buf()?;
            let ending = memchr::memchr2(b'\n', other_ending, buffer);
            let length = ending.map_or(buffer.len(), |at| at + 1);
            ensure!(
                line.len() + length <= RECORD_BYTES_MAX,
                "the line is longer than 4 MiB, which no server accepts; write one record per line"
            );
            line.extend_from_slice(&buffer[..length]);
            self.reader.consume(length);
            if ending.is_some() || length == 0 {
                break;
            }
        }
        if line.ends_with(b"\r") && self.reader.fill_buf()?.starts_with(b"\n") {
            self.reader.consume(1);
            line.push(b'\n');
        }
        Ok(line)
    }

    fn decode(&mut self, bytes: Vec<u8>) -> anyhow::Result<String> {
        ensure!(
            self.allows_nul || !bytes.contains(&0),
            "it has a NUL byte; remove it, or if the file is in UTF-16, add --encoding utf-16le"
        );
        if self.encoding != UTF_8 && !is_utf_16(self.encoding) {
            return self.decode_legacy(&bytes);
        }
        let text = String::from_utf8(bytes).ok().context(
            "it is not in UTF-8; convert the file, or specify its encoding, such as \
             --encoding windows-1252",
        )?;
        let was_replaced = self.encoding != UTF_8 && text.contains(char::REPLACEMENT_CHARACTER);
        ensure!(!was_replaced, "it has a damaged character; export the file again");
        Ok(text)
    }

    fn decode_legacy(&mut self, bytes: &[u8]) -> anyhow::Result<String> {
        let (encoding, name) = (self.encoding, self.encoding.name());
        match str::from_utf8(bytes) {
            Ok(text) if text.is_ascii() => {}
            Ok(text) => {
                // A line can be valid UTF-8 by chance, but then rarely in the encoding's alphabet.
                let (.., has_foreign_letters) = encoding.encode(text);
                ensure!(
                    has_foreign_letters || !encoding.is_single_byte(),
                    "it is in UTF-8, not {name}; save the whole file as UTF-8, and omit --encoding"
                );
                self.first_utf_8_line.get_or_insert(self.line);
            }
            Err(_) => self.has_invalid_utf_8 = true,
        }
        // The decoders turn the unassigned bytes of a Windows code page into C1 controls.
        let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
        let text = text.filter(|text| !text.contains(|c| ('\u{80}'..='\u{9f}').contains(&c)));
        let text = text.with_context(|| format!("it is not in {name}; check --encoding"))?;
        Ok(text.into_owned())
    }
}

fn is_utf_16(encoding: &Encoding) -> bool {
    encoding == UTF_16LE || encoding == UTF_16BE
}
