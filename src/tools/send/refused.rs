//! Writes the refused lines in their original format, each with its command id and its error.
//!
//! It never overwrites an existing file, which may contain corrections that have not been sent yet.

use super::file::{Record, parse_object};
use super::table::{Cell, Header, write_header, write_row};
use anyhow::Context;
use quokka_core::csv::{KEPT_ID, REASON};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

/// Buffers the lines in an anonymous file, so that an interrupted run leaves nothing behind.
pub(super) struct Refused {
    writer: BufWriter<File>,
    /// None for JSON.
    header: Option<Header>,
}

impl Refused {
    pub(super) fn new(header: Option<Header>, encoding: Option<&str>) -> anyhow::Result<Refused> {
        let mut file = tempfile::tempfile().context("cannot create a temporary file")?;
        // Spreadsheets detect UTF-8 by the byte-order mark, which also overrides `--encoding`.
        if header.is_some() || encoding.is_some() {
            file.write_all("\u{feff}".as_bytes())?;
        }
        let mut writer = BufWriter::new(file);
        if let Some(header) = &header {
            let names = header.names.iter().map(|name| Cell::unquoted(name)).collect();
            write_header(&mut writer, header, row(header, names, [KEPT_ID, REASON]))?;
        }
        Ok(Refused { writer, header })
    }

    pub(super) fn add(
        &mut self,
        record: Record,
        id: Option<&str>,
        reason: &str,
    ) -> anyhow::Result<()> {
        match (&self.header, record) {
            (Some(header), Record::Cells(cells)) => {
                let row = row(header, cells, [id.unwrap_or_default(), reason]);
                write_row(&mut self.writer, header.delimiter, &row)?;
            }
            (None, Record::Object(text)) => {
                let mut object = parse_object(&text)?;
                object.extend(id.map(|id| (KEPT_ID.to_owned(), id.into())));
                object.insert(REASON.to_owned(), reason.into());
                writeln!(self.writer, "{}", serde_json::to_string(&object)?)?;
            }
            _ => anyhow::bail!("a file cannot mix CSV and JSON"),
        }
        Ok(())
    }

    /// Saves the lines next to the input file, and returns the path.
    pub(super) fn save(self, input: &Path) -> anyhow::Result<PathBuf> {
        let mut lines = self.writer.into_inner()?;
        let (wanted, mut number) = (hash(&mut lines)?, 1);
        loop {
            let mut path = input.as_os_str().to_owned();
            path.push(if number == 1 { ".refused".into() } else { format!(".refused.{number}") });
            let path = PathBuf::from(path);
            if !path.exists() {
                let mut temporary = tempfile::NamedTempFile::new_in(path.with_file_name("."))?;
                lines.rewind()?;
                io::copy(&mut lines, &mut temporary)?;
                temporary.persist_noclobber(&path)?;
                return Ok(path);
            }
            if File::open(&path).and_then(|mut file| hash(&mut file)).ok() == Some(wanted) {
                return Ok(path);
            }
            number += 1;
        }
    }
}

/// The cells, with `added` in place of an earlier id and reason.
fn row(header: &Header, cells: Vec<Cell>, added: [&str; 2]) -> Vec<Cell> {
    let own =
        header.names.iter().zip(cells).filter(|(name, _)| *name != KEPT_ID && *name != REASON);
    own.map(|(_, cell)| cell).chain(added.map(Cell::unquoted)).collect()
}

fn hash(file: &mut File) -> io::Result<[u8; 32]> {
    let mut hash = Sha256::new();
    file.rewind()?;
    io::copy(file, &mut hash)?;
    Ok(hash.finalize().into())
}
