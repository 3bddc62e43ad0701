//! The records of a file as people save it: CSV or lines of JSON, told apart by what is in it.
//!
//! What cannot be taken apart for sure is an error, and names its line.

use crate::core::Json;
use anyhow::{Context, anyhow, bail, ensure};
use csv::{ByteRecord, ReaderBuilder, Terminator};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use serde_json::{Map, Value};
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek, SeekFrom};
use std::path::Path;

/// How much is looked at to tell the form.
const HEAD_BYTES: u64 = 64 * 1024;
/// A last record, put behind the file. A quote that is never closed swallows it, as it does all
/// lines behind it, of which the reader of CSV says nothing.
const END: u8 = 0;
const NOT_UTF_8: &str =
    "it is not in UTF-8; save it so, or name its encoding, such as --encoding windows-1252";

pub enum Record {
    /// As many as there are columns.
    Cells(Vec<String>),
    Object(Map<String, Value>),
}

/// The first line of CSV.
#[derive(Clone)]
pub struct Header {
    pub names: Vec<String>,
    pub delimiter: u8,
}

pub struct Records {
    /// None for JSON.
    pub header: Option<Header>,
    /// Where the record that was read last begins.
    pub line: u64,
    /// Whether a space follows each delimiter of the first line, and so belongs to no cell.
    is_spaced: bool,
    source: Source,
}

enum Source {
    Csv { reader: csv::Reader<Box<dyn Read>>, line_end: u8, next_line: u64 },
    Json(BufReader<Box<dyn Read>>),
}

impl Records {
    pub fn open(path: &Path, encoding: Option<&str>) -> anyhow::Result<Records> {
        let (mut text, mut head) = (decoded(path, encoding)?, Vec::new());
        text.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        ensure!(!head.contains(&0), "it is no text; save it as CSV");
        match head.trim_ascii_start().first() {
            None => bail!("it is empty"),
            Some(b'{') => {
                let source = Source::Json(BufReader::new(Box::new(Cursor::new(head).chain(text))));
                return Ok(Records { header: None, line: 0, is_spaced: false, source });
            }
            Some(b'[') => bail!("it is one JSON list; `jq -c '.[]'` makes lines of that"),
            Some(_) => {}
        }
        let first_end = head.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(0);
        let is_old_mac = matches!(head[first_end..], [b'\r', next, ..] if !b"\r\n".contains(&next));
        let line_end = if is_old_mac { b'\r' } else { b'\n' };
        let first = head.trim_ascii_start().split(|byte| *byte == line_end).next();
        let first = first.unwrap_or_default().trim_ascii_end();
        let count = |wanted: &u8| first.iter().filter(|byte| *byte == wanted).count();
        let delimiter = b"|\t;,".iter().copied().max_by_key(count).unwrap_or(b',');
        // Excel names the delimiter so.
        let has_hint = first.len() == 5 && first.starts_with(b"sep=");
        let text = Cursor::new(head).chain(text).chain(Cursor::new([line_end, END, line_end]));
        let reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(delimiter)
            .terminator(Terminator::Any(line_end))
            .from_reader(Box::new(text) as Box<dyn Read>);
        let source = Source::Csv { reader, line_end, next_line: 1 };
        let mut records = Records { header: None, line: 0, is_spaced: false, source };
        if has_hint {
            records.cells()?;
        }
        let names = records.cells()?.unwrap_or_default();
        records.is_spaced = names.iter().skip(1).all(|name| name.starts_with(' '));
        let names = names.iter().map(|name| name.trim().to_owned()).collect();
        records.header = Some(Header { names, delimiter });
        Ok(records)
    }

    /// The next one that is not blank.
    pub fn next(&mut self) -> anyhow::Result<Option<Record>> {
        let record = match self.source {
            Source::Csv { .. } => self.row().map(|cells| cells.map(Record::Cells)),
            Source::Json(_) => self.object().map(|object| object.map(Record::Object)),
        };
        record.with_context(|| format!("line {}", self.line))
    }

    fn row(&mut self) -> anyhow::Result<Option<Vec<String>>> {
        let (Some(mut cells), Some(Header { names, .. })) = (self.cells()?, &self.header) else {
            return Ok(None);
        };
        for cell in cells.iter_mut().skip(1).filter(|cell| self.is_spaced && cell.starts_with(' '))
        {
            cell.remove(0);
            ensure!(!cell.starts_with('"'), "a space stands before a quote; remove it");
        }
        while cells.len() > names.len() && cells.pop_if(|last| last.trim().is_empty()).is_some() {}
        let (has, wanted) = (cells.len(), names.len());
        ensure!(has == wanted, "it has {has} cells, and the first line names {wanted} columns");
        let bare = cells.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim());
        ensure!(!bare.eq(names), "it names the columns again");
        Ok(Some(cells))
    }

    fn cells(&mut self) -> anyhow::Result<Option<Vec<String>>> {
        let Source::Csv { reader, line_end, next_line } = &mut self.source else {
            return Ok(None);
        };
        let mut record = ByteRecord::new();
        while reader.read_byte_record(&mut record)? {
            let bytes = record.as_slice();
            let breaks = memchr::memchr_iter(*line_end, bytes).count() as u64;
            let is_open = bytes.ends_with(&[END, *line_end]);
            // The reader counts line feeds only, those of the empty lines that it skips too.
            self.line = match *line_end {
                b'\n' => reader.position().line() - breaks - u64::from(!is_open),
                _ => *next_line,
            };
            *next_line = self.line + breaks + 1;
            ensure!(!is_open, "a quote is opened there, and never closed");
            let cells = record.iter().map(|cell| str::from_utf8(cell).map(str::to_owned));
            let mut cells: Vec<_> = cells.collect::<Result<_, _>>().or(Err(anyhow!(NOT_UTF_8)))?;
            if let Some(last) = cells.last_mut() {
                last.truncate(last.trim_end_matches('\r').len());
            }
            if bytes != [END] && cells.iter().any(|cell| !cell.trim().is_empty()) {
                return Ok(Some(cells));
            }
        }
        Ok(None)
    }

    fn object(&mut self) -> anyhow::Result<Option<Map<String, Value>>> {
        let Source::Json(reader) = &mut self.source else { return Ok(None) };
        let mut bytes = Vec::new();
        while reader.read_until(b'\n', &mut bytes)? > 0 {
            self.line += 1;
            let text = str::from_utf8(&bytes).or(Err(anyhow!(NOT_UTF_8)))?;
            let text = text.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() {
                // As the server reads it: a key that stands twice, or too long an integer, is not
                // silently made into something else.
                let form = "a line holds one JSON object";
                let object = Json::canonical_around(text.as_bytes(), 3).context(form)?;
                return Ok(Some(object.parse().or(Err(anyhow!(form)))?));
            }
            bytes.clear();
        }
        Ok(None)
    }
}

/// The file in UTF-8, without a byte-order mark. Such a mark counts for more than the name given.
fn decoded(path: &Path, name: Option<&str>) -> anyhow::Result<Box<dyn Read>> {
    ensure!(path.metadata()?.is_file(), "it is read twice, so it has to be a plain file");
    let (mut file, mut start) = (File::open(path)?, Vec::new());
    file.by_ref().take(3).read_to_end(&mut start)?;
    let (encoding, mark) = match (Encoding::for_bom(&start), name, start.as_slice()) {
        (Some(marked), ..) => marked,
        (None, Some(name), _) => {
            let named = Encoding::for_label_no_replacement(name.as_bytes());
            (named.with_context(|| format!("there is no encoding {name:?}"))?, 0)
        }
        (None, None, [_, 0, ..]) => (UTF_16LE, 0),
        (None, None, [0, _, ..]) => (UTF_16BE, 0),
        (None, None, _) => (UTF_8, 0),
    };
    file.seek(SeekFrom::Start(mark as u64))?;
    if encoding == UTF_8 {
        return Ok(Box::new(file));
    }
    Ok(Box::new(DecodeReaderBytesBuilder::new().encoding(Some(encoding)).build(file)))
}
