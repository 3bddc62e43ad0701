//! The file of refused lines: in the form in which they came, each with its id and its reason.
//!
//! It never takes the place of another one, which somebody may have mended and not yet sent.

use super::file::{Header, Record};
use super::lines::{KEPT_ID, REASON};
use anyhow::Context;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

/// Lines wait in a nameless file, so that a run which is cut off leaves nothing behind.
pub enum Refused {
    Csv { writer: Box<csv::Writer<File>>, names: Vec<String> },
    Json(BufWriter<File>),
}

impl Refused {
    pub fn new(header: Option<Header>, encoding: Option<&str>) -> anyhow::Result<Refused> {
        let mut file = tempfile::tempfile().context("there is no place for temporary files")?;
        // By this mark spreadsheets know UTF-8, and it counts for more than `--encoding`.
        if header.is_some() || encoding.is_some() {
            file.write_all("\u{feff}".as_bytes())?;
        }
        let Some(Header { names, delimiter }) = header else {
            return Ok(Refused::Json(BufWriter::new(file)));
        };
        let mut writer = csv::WriterBuilder::new().delimiter(delimiter).from_writer(file);
        writer.write_record(own(&names, &names).chain([KEPT_ID, REASON]))?;
        Ok(Refused::Csv { writer: Box::new(writer), names })
    }

    pub fn add(&mut self, record: Record, id: Option<&str>, reason: &str) -> anyhow::Result<()> {
        match (self, record) {
            (Refused::Csv { writer, names }, Record::Cells(cells)) => {
                writer.write_record(own(names, &cells).chain([id.unwrap_or_default(), reason]))?;
            }
            (Refused::Json(writer), Record::Object(mut object)) => {
                object.extend(id.map(|id| (KEPT_ID.to_owned(), id.into())));
                object.insert(REASON.to_owned(), reason.into());
                writeln!(writer, "{}", serde_json::to_string(&object)?)?;
            }
            _ => anyhow::bail!("a file has one form"),
        }
        Ok(())
    }

    /// Saves them beside the file that they came from, and says where.
    pub fn save(self, beside: &Path) -> anyhow::Result<PathBuf> {
        let mut lines = match self {
            Refused::Csv { writer, .. } => writer.into_inner().map_err(|it| it.into_error())?,
            Refused::Json(writer) => writer.into_inner()?,
        };
        let (wanted, mut number) = (hash(&mut lines)?, 1);
        loop {
            let mut path = beside.as_os_str().to_owned();
            path.push(if number == 1 { ".refused".into() } else { format!(".refused.{number}") });
            let path = PathBuf::from(path);
            if !path.exists() {
                let mut whole = tempfile::NamedTempFile::new_in(path.with_file_name("."))?;
                lines.rewind()?;
                io::copy(&mut lines, &mut whole)?;
                whole.persist_noclobber(&path)?;
                return Ok(path);
            }
            if File::open(&path).and_then(|mut file| hash(&mut file)).ok() == Some(wanted) {
                return Ok(path);
            }
            number += 1;
        }
    }
}

/// The cells of all columns but the two that are written anew.
fn own<'c>(names: &'c [String], cells: &'c [String]) -> impl Iterator<Item = &'c str> {
    let is_own = |name: &&String| *name != KEPT_ID && *name != REASON;
    names.iter().zip(cells).filter(move |(name, _)| is_own(name)).map(|(_, cell)| cell.as_str())
}

fn hash(file: &mut File) -> io::Result<[u8; 32]> {
    let mut hash = Sha256::new();
    file.rewind()?;
    io::copy(file, &mut hash)?;
    Ok(hash.finalize().into())
}
