//! Sends the results of a bulk request, and buffers them if the client is not reading yet.
//!
//! For a client that sends all its lines first, an [`Outbox`] buffers up to [`MEMORY_MAX`] bytes in
//! memory and the rest in an unnamed temporary file. The files of all requests share the node's
//! [`DiskBudget`]. When the budget or the disk is exhausted, the outbox stops accepting results. If
//! the client then reads nothing for [`PATIENCE`], it must be blocked on sending, and the outbox
//! reports that it is full. For other clients the outbox buffers nothing, and reports that after
//! `limits.idle_timeout`.

use super::idle::LastSeen;
use crate::http::protocol::{Chunk, Gone};
use crate::http::state::DiskBudget;
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The most bytes of one request's answers in memory; one text more may be there.
const MEMORY_MAX: usize = 256 * 1024;
/// How much is read from the file at once.
const READ_BYTES: usize = 64 * 1024;
/// How long the client may take nothing before a full outbox says so.
const PATIENCE: Duration = Duration::from_secs(2);

/// Takes texts and hands them to the body of the answer.
pub struct Outbox<'a> {
    /// The body of the answer.
    pub chunks: mpsc::Sender<Chunk>,
    /// The client.
    pub seen: &'a LastSeen,
    /// How long the client may do nothing while an answer waits for it.
    pub idle_timeout: Duration,
    /// Where texts may be kept that the client does not take yet; where there is none, texts wait
    /// at the sender.
    pub budget: Option<Arc<DiskBudget>>,
    /// Cancelled when no more texts can be kept and the client takes none, or by the reader when it
    /// has come to its end and need not know.
    pub is_full: &'a CancellationToken,
}

impl Outbox<'_> {
    /// Ends when all texts have been taken. Where the client stops reading, the body ends without
    /// [`Chunk::End`], by which the client notices it.
    pub async fn run(self, texts: mpsc::Receiver<Bytes>) {
        if self.send_all(texts).await.is_ok() {
            let _ = self.chunks.send(Chunk::End).await;
        }
    }

    async fn send_all(&self, mut texts: mpsc::Receiver<Bytes>) -> Result<(), Gone> {
        let mut backlog = Backlog::new(self.budget.clone());
        let mut is_open = true;
        let patience = if self.budget.is_some() { PATIENCE } else { self.idle_timeout };
        while is_open || !backlog.is_empty() {
            let has_room = backlog.make_room().await;
            let is_full = self.is_full.is_cancelled();
            tokio::select! {
                biased;
                chunk = self.chunks.reserve(), if !backlog.is_empty() => {
                    let chunk = chunk.map_err(|_| Gone)?;
                    self.seen.note();
                    chunk.send(Chunk::Data(backlog.pop().await?));
                }
                text = texts.recv(), if is_open && has_room => match text {
                    Some(text) => backlog.push(text),
                    None => is_open = false,
                },
                () = sleep(patience), if is_open && !has_room && !is_full => self.is_full.cancel(),
                () = self.is_full.cancelled(), if !is_full => {}
                () = self.seen.silence(self.idle_timeout), if !backlog.is_empty() && (is_full || self.budget.is_some()) => return Err(Gone),
            }
        }
        Ok(())
    }
}

/// Texts in their order: those in the file are older than those in memory.
struct Backlog {
    budget: Option<Arc<DiskBudget>>,
    file: Option<Arc<File>>,
    /// The file could not be made or written, so it is not tried again.
    is_broken: bool,
    /// How much of the file has been handed on, and how long the file is.
    read: u64,
    length: u64,
    memory: Vec<Bytes>,
    memory_bytes: usize,
}

impl Backlog {
    fn new(budget: Option<Arc<DiskBudget>>) -> Backlog {
        Backlog {
            budget,
            file: None,
            is_broken: false,
            read: 0,
            length: 0,
            memory: Vec::new(),
            memory_bytes: 0,
        }
    }

    fn is_empty(&self) -> bool {
        self.read == self.length && self.memory.is_empty()
    }

    fn push(&mut self, text: Bytes) {
        self.memory_bytes += text.len();
        self.memory.push(text);
    }

    /// Whether another text may be pushed; moves those in memory to the file where there are many.
    async fn make_room(&mut self) -> bool {
        let Some(budget) = self.budget.clone() else { return self.is_empty() };
        if self.memory_bytes < MEMORY_MAX {
            return true;
        }
        if self.is_broken || !budget.take(self.memory_bytes) {
            return false;
        }
        match self.write().await {
            Ok(file) => {
                self.file = Some(file);
                self.length += self.memory_bytes as u64;
                (self.memory, self.memory_bytes) = (Vec::new(), 0);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "answers to many commands cannot be kept in a temporary file");
                budget.give_back(self.memory_bytes as u64);
                self.is_broken = true;
                false
            }
        }
    }

    /// Writes the texts in memory behind what the file holds.
    async fn write(&self) -> io::Result<Arc<File>> {
        let (file, texts, length) = (self.file.clone(), self.memory.clone(), self.length);
        let write = move || {
            let file = file.map_or_else(|| tempfile::tempfile().map(Arc::new), Ok)?;
            let mut place = length;
            for text in &texts {
                if let Err(error) = file.write_all_at(text, place) {
                    let _ = file.set_len(length);
                    return Err(error);
                }
                place += text.len() as u64;
            }
            Ok(file)
        };
        spawn_blocking(write).await?
    }

    /// The oldest bytes.
    async fn pop(&mut self) -> Result<Bytes, Gone> {
        if self.read == self.length {
            let texts = std::mem::take(&mut self.memory);
            self.memory_bytes = 0;
            return Ok(match <[Bytes; 1]>::try_from(texts) {
                Ok([text]) => text,
                Err(texts) => texts.concat().into(),
            });
        }
        self.read_file().await.map_err(|error| {
            tracing::error!(%error, "kept answers to many commands cannot be read back");
            Gone
        })
    }

    async fn read_file(&mut self) -> io::Result<Bytes> {
        let Some(file) = self.file.clone() else { return Err(io::ErrorKind::NotFound.into()) };
        let (from, length) = (self.read, self.length);
        let bytes = spawn_blocking(move || {
            let mut bytes =
                vec![0; READ_BYTES.min(usize::try_from(length - from).unwrap_or(READ_BYTES))];
            file.read_exact_at(&mut bytes, from)?;
            if from + bytes.len() as u64 == length {
                file.set_len(0)?;
            }
            Ok::<_, io::Error>(bytes)
        })
        .await??;
        self.read += bytes.len() as u64;
        if self.read == self.length {
            self.release();
        }
        Ok(bytes.into())
    }

    /// The file is empty, or about to be closed.
    fn release(&mut self) {
        if let Some(budget) = &self.budget {
            budget.give_back(self.length);
        }
        (self.read, self.length) = (0, 0);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};
    use std::sync::atomic::Ordering;

    /// Whatever is pushed and popped when, the bytes come out in their order, and in the end the
    /// disk is free again.
    #[tokio::test]
    async fn what_is_kept_comes_out_in_order() {
        for seed in 0..20 {
            let mut random = rand_xoshiro::Xoshiro256PlusPlus::seed_from_u64(seed);
            let budget = Arc::new(DiskBudget::new(1 << 20));
            let mut backlog = Backlog::new(Some(budget.clone()));
            let (mut pushed, mut popped, mut refused) = (Vec::new(), Vec::new(), 0);
            for _ in 0..300 {
                if random.random_bool(0.85) {
                    if backlog.make_room().await {
                        let text: Vec<u8> =
                            (0..random.random_range(1..60_000)).map(|_| random.random()).collect();
                        pushed.extend_from_slice(&text);
                        backlog.push(text.into());
                    } else {
                        refused += 1;
                    }
                } else if !backlog.is_empty() {
                    popped.extend_from_slice(&backlog.pop().await.unwrap());
                }
                assert!(backlog.memory_bytes < MEMORY_MAX + 60_000, "seed {seed}");
            }
            assert!(refused > 0, "seed {seed}");
            while !backlog.is_empty() {
                popped.extend_from_slice(&backlog.pop().await.unwrap());
            }
            assert!(
                popped == pushed,
                "seed {seed}: {} bytes in, {} out",
                pushed.len(),
                popped.len()
            );
            assert_eq!(budget.0.load(Ordering::Relaxed), 1 << 20, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn a_backlog_that_is_thrown_away_frees_its_part_of_the_disk() {
        let budget = Arc::new(DiskBudget::new(1 << 20));
        let mut backlog = Backlog::new(Some(budget.clone()));
        backlog.push(vec![0; MEMORY_MAX].into());
        assert!(backlog.make_room().await);
        assert_eq!(budget.0.load(Ordering::Relaxed), (1 << 20) - MEMORY_MAX as u64);
        drop(backlog);
        assert_eq!(budget.0.load(Ordering::Relaxed), 1 << 20);
    }
}
