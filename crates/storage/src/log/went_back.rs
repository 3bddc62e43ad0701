//! Notices that the log went back: a database that failed over to a copy, lost power or was put
//! back to a backup may lack the newest events that this node has seen, or committed.
//!
//! MySQL then goes on with a shorter, whole history, and so does quokka. What is lost is lost;
//! nothing that is remembered of it may reach the log, a caller or a follower:
//! - **Writers** name in each append the event before it as they remember it
//!   ([`quokka_core::Needs`]). Where that is gone, or another one, nothing is written.
//! - **Whoever reads the head of a partition** has what this node knows of it compared with what is
//!   there, at the same moment ([`Log::heads_of`]). What differs makes the node begin anew: all
//!   that it remembers carries the number of a beginning ([`super::Published::beginning`]) and
//!   counts no more.
//! - **Answers from memory** need such a look since the last connection was lost, and within the
//!   last two seconds: a proxy may change the server behind a living connection. So there is one
//!   every second while something is written ([`Log::watch`]).
//! - **Everybody else** hears it by `restored` in `quokka_log`, which whoever notices raises. All
//!   nodes read it along with heads. It is part of the tokens of followers, who are told to begin
//!   anew, also where the log has grown past them again.
//!
//! The list of archived files is in the database and goes back with it: events whose file it does
//! not name any more are in their table again.

use super::memory::Memory;
use super::{Log, ReadStart};
use crate::store::tasks::RAISED_BY_ITSELF;
use crate::store::{End, LogNow, StoreError};
use quokka_core::{Head, LogIdentity, Partition};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// How often the newest events that this node knows are looked for while something is written, or
/// nobody else reads what the database says of the log; and otherwise.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_AT_REST_EVERY: Duration = Duration::from_secs(30);
/// For how long a look makes sure of what is remembered.
const SURE_FOR: Duration = Duration::from_secs(2);
/// By up to how many steps `restored` is raised. No two logs that went apart get the same number.
const RAISED_BY_MAX: u64 = 1 << 32;

impl Log {
    /// What makes it itself now.
    pub fn identity(&self) -> LogIdentity {
        self.store()
            .table()
            .identity()
            .clone()
            .restored(self.0.memory.restored.load(Ordering::Acquire))
    }

    /// Tells how many entities were erased, as soon as this node hears of another one.
    pub fn erased(&self) -> watch::Receiver<u64> {
        self.0.memory.erased.subscribe()
    }

    /// Returns once the database has reported a fence other than that of [`Log::catalog`]. Wakes
    /// only one caller.
    pub async fn has_other_edition(&self) {
        self.0.memory.has_other_edition.notified().await;
    }

    /// Whether this node has noticed no rollback of the log since the start of a read.
    pub fn no_rollback_since(&self, read_start: ReadStart) -> bool {
        self.published().beginning() == read_start.beginning
    }

    fn begin_anew(&self, beginning: u64) -> bool {
        self.published()
            .begin_anew(beginning, || self.0.memory.is_untold.store(true, Ordering::Release))
    }

    /// Whether [`Log::identity`] is that of the log as this node remembers it.
    pub fn is_itself(&self) -> bool {
        !self.0.memory.is_untold.load(Ordering::Acquire)
    }

    /// The newest event of each of these partitions; none where one is empty. They were only seen.
    ///
    /// Where an event that this node knows to be durable is not there any more, the node begins
    /// anew before this returns.
    pub async fn heads_of(
        &self,
        partitions: &[Partition],
    ) -> Result<Vec<Option<Head>>, StoreError> {
        let read_start = self.read_start();
        let known: Vec<Option<Head>> =
            partitions.iter().map(|partition| self.published().last(partition)).collect();
        let wanted: Vec<(Partition, u64)> = partitions
            .iter()
            .cloned()
            .zip(known.iter().map(|known| Head::id_of(known.as_ref())))
            .collect();
        let (ends, now) = self.store().table().ends(&wanted).await?;
        self.hear(read_start, now).await?;
        for ((partition, known), end) in partitions.iter().zip(&known).zip(&ends) {
            let Some(known) = known.as_ref().filter(|_| self.no_rollback_since(read_start)) else {
                continue;
            };
            if self.is_there(partition, known, end).await? || !self.begin_anew(read_start.beginning)
            {
                continue;
            }
            let head = Head::id_of(end.newest.as_ref());
            tracing::error!(target: "quokka::log::went_back", %partition, known = known.event_id, head, "the log went back: the database lacks events that this server has seen, and goes on without them");
            self.0.memory.went_back.increment(1);
            self.hear(read_start, now).await?;
        }
        if !self.no_rollback_since(read_start) {
            // The catalog was rolled back as well.
            self.refresh_catalog().await?;
        }
        for (partition, end) in partitions.iter().zip(&ends) {
            self.check_archived(partition, Head::id_of(end.newest.as_ref())).await?;
        }
        Ok(ends.into_iter().map(|end| end.newest).collect())
    }

    /// The newest event of a partition never leaves its table. Where files hold newer ones, rows
    /// were lost out of the order of their commits. What is archived is recorded, so nothing may be
    /// written in its place.
    async fn check_archived(&self, partition: &Partition, head: u64) -> Result<(), StoreError> {
        if self.catalog().end(partition) <= head {
            return Ok(());
        }
        self.refresh_catalog().await?;
        let archived = self.catalog().end(partition);
        if archived <= head {
            return Ok(());
        }
        tracing::error!(target: "quokka::log::went_back", %partition, head, archived, "the database lacks events that are archived: it takes no commands for them until `quokka archive restore` has brought them back");
        Err(StoreError::Corrupt(format!(
            "{partition} ends at event {head}, and archived files at {archived}"
        )))
    }

    /// Whether the log holds an event that this node knows.
    async fn is_there(
        &self,
        partition: &Partition,
        known: &Head,
        end: &End,
    ) -> Result<bool, StoreError> {
        if end.known.is_some() || Head::id_of(end.newest.as_ref()) < known.event_id {
            return Ok(end.known.as_ref().is_some_and(|there| known.is_still(there)));
        }
        // Others have written behind it, so it may have gone from the table to a file.
        let read = self.store().read(partition, known.event_id - 1, 1, 1).await?;
        Ok(read.first().is_some_and(|stored| known.is_still(&Head::from(&stored.event))))
    }

    /// Takes note of what the database says of the log as a whole, and tells the other nodes what
    /// this one has noticed.
    pub(super) async fn hear(&self, read_start: ReadStart, now: LogNow) -> Result<(), StoreError> {
        let memory = &self.0.memory;
        memory.heard.set();
        if now.edition != self.catalog().fence {
            memory.has_other_edition.notify_one();
        }
        memory
            .erased
            .send_if_modified(|erased| std::mem::replace(erased, now.erased) != now.erased);
        let is_settled = || {
            memory.restored.load(Ordering::Acquire) == now.restored
                && !memory.is_untold.load(Ordering::Acquire)
        };
        if is_settled() {
            return Ok(());
        }
        let _telling = memory.telling.lock().await;
        let known = memory.restored.load(Ordering::Acquire);
        if is_settled()
            || (now.restored < known
                && !self.no_rollback_since(read_start)
                && !memory.is_untold.load(Ordering::Acquire))
        {
            // Somebody else was faster; this was read before that.
            return Ok(());
        }
        let restored = if now.restored > known {
            now.restored
        } else {
            // Numbers only grow, so a smaller one shows a database that lacks the last change.
            let steps = known / RAISED_BY_ITSELF + 1 + rand::random_range(0..RAISED_BY_MAX);
            let next = steps * RAISED_BY_ITSELF + now.restored % RAISED_BY_ITSELF;
            self.store().table().raise_restored(now.restored, next).await?
        };
        if restored <= known {
            return Err(StoreError::Unavailable(
                "the log went back, and the other servers cannot be told yet".into(),
            ));
        }
        if !memory.is_untold.load(Ordering::Acquire)
            && self.begin_anew(self.published().beginning())
        {
            tracing::warn!(
                target: "quokka::log::went_back",
                "the log went back, or was restored from a backup, as the database says; what this server remembers counts no more"
            );
        }
        // Only now: whoever reads this number remembers nothing of the log before it.
        memory.restored.store(restored, Ordering::Release);
        memory.is_untold.store(false, Ordering::Release);
        Ok(())
    }

    /// Whether nothing that this node remembers can have been lost, but for a server that was
    /// changed within the last two seconds. Asks for another look where that is not sure.
    pub fn is_sure(&self) -> bool {
        let Memory { seen_at, looked, .. } = &self.0.memory;
        let is_sure = seen_at.load(Ordering::Acquire) == self.store().table().connections_lost()
            && looked.elapsed() < SURE_FOR;
        if !is_sure {
            self.0.memory.is_asked.notify_one();
        }
        is_sure
    }

    fn is_look_due(&self) -> bool {
        let Memory { seen_at, looked, heard, .. } = &self.0.memory;
        seen_at.load(Ordering::Acquire) != self.store().table().connections_lost()
            || self.published().is_growing()
            || heard.elapsed() > LOOK_EVERY / 2
            || looked.elapsed() > LOOK_AT_REST_EVERY
    }

    /// Looks for the newest events that this node knows.
    pub async fn look(&self) -> Result<(), StoreError> {
        let lost = self.store().table().connections_lost();
        let newest = self.published().newest_of_each(|shard| self.store().table().server_of(shard));
        self.heads_of(&newest).await?;
        self.0.memory.seen_at.store(lost, Ordering::Release);
        self.0.memory.looked.set();
        Ok(())
    }

    /// Looks for them whenever that is due, or somebody needs to know. Runs for ever.
    pub async fn watch(&self) {
        loop {
            let is_asked =
                tokio::time::timeout(LOOK_EVERY, self.0.memory.is_asked.notified()).await.is_ok();
            if (is_asked || self.is_look_due()) && self.look().await.is_err() {
                // The database is away; whoever needs it says so.
                tokio::time::sleep(LOOK_EVERY / 10).await;
            }
        }
    }
}
