//! Followers of the log, each with its place.

use super::contract::{
    Delivered, FeedError, Freshness, Options, Page, PageBack, Scope, Selection, Since, Tokens,
};
use super::entity::EntityReader;
use super::types::TypesReader;
use quokka_core::feed_token::Cut;
use quokka_platform::metrics::FeedMetrics;
use quokka_storage::log::{Interest, Log, ReadStart, Replica, Tail};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::AbortOnDropHandle;

/// What followers share.
struct Inner {
    tail: Arc<Tail>,
    metrics: FeedMetrics,
    places: Arc<Semaphore>,
    _task: AbortOnDropHandle<()>,
}

/// The feed of a node; a clone shares it.
#[derive(Clone)]
pub struct Feed(Arc<Inner>);

/// Counts a follower until it is dropped.
struct Counted {
    metrics: FeedMetrics,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.metrics.followers.decrement(1.0);
    }
}

/// One reader. Dropping it ends it.
pub struct Follower {
    tail: Arc<Tail>,
    reader: Reader,
    interest: Interest,
    selection: Selection,
    counted: Counted,
    /// Before its token was read.
    read_start: ReadStart,
}

enum Reader {
    Types(TypesReader),
    Entity(EntityReader),
}

impl Feed {
    /// Starts the task that watches the log; it ends with the last clone.
    pub fn start(options: &Options, log: Log) -> Feed {
        Feed::start_with(options, log, None)
    }

    /// The same, where followers who are behind may be served by a replica.
    pub fn start_with(options: &Options, log: Log, replica: Option<Arc<Replica>>) -> Feed {
        let tail = Arc::new(Tail::with_replica(log, replica, &options.tail));
        let task = AbortOnDropHandle::new(tokio::spawn(tail.clone().run()));
        Feed(Arc::new(Inner {
            tail,
            metrics: FeedMetrics::new(),
            places: Arc::new(Semaphore::new(options.followers_max)),
            _task: task,
        }))
    }

    /// What it follows the log by, for others who follow it.
    pub fn tail(&self) -> &Arc<Tail> {
        &self.0.tail
    }

    fn count(&self) -> Result<Counted, FeedError> {
        let permit = self.0.places.clone().try_acquire_owned().map_err(|_| FeedError::TooMany)?;
        self.0.metrics.followers.increment(1.0);
        Ok(Counted { metrics: self.0.metrics.clone(), _permit: permit })
    }

    /// Counts somebody among the followers who follows something else, until this is dropped.
    pub fn place(&self) -> Result<impl Send + Sync + use<>, FeedError> {
        self.count()
    }

    /// Begins to read forwards.
    pub async fn follow(
        &self,
        scope: Scope,
        since: &Since,
        selection: Selection,
        fresh: Freshness,
    ) -> Result<Follower, FeedError> {
        let (counted, tail) = (self.count()?, self.0.tail.clone());
        let mut read_start = tail.log().read_start();
        let mut cut = read_token(tail.log(), since)?;
        // Registered before anything is read, so that no event is missed that is committed from now
        // on.
        let interest = match &scope {
            Scope::Types(entity_types) => tail.follow_types(entity_types),
            Scope::Entity(entity) => tail.follow_partition(&tail.log().partition_of(entity)),
        };
        let is_known = scope.types().iter().all(|entity_type| tail.recent().knows(entity_type));
        if !is_known || fresh == Freshness::Now || *since == Since::Now {
            tail.refresh().await?;
        }
        while !tail.log().no_rollback_since(read_start) || !tail.log().is_itself() {
            read_start = tail.log().read_start();
            // Once that has succeeded, the token is compared with the log as it is now.
            tail.refresh().await?;
            cut = read_token(tail.log(), since)?;
        }
        let is_now = *since == Since::Now;
        let reader = match scope {
            Scope::Types(entity_types) => {
                Reader::Types(TypesReader::new(&tail, entity_types, cut, is_now)?)
            }
            Scope::Entity(entity) => {
                Reader::Entity(EntityReader::new(&tail, entity, cut, is_now).await?)
            }
        };
        let follower = Follower { tail, reader, interest, selection, counted, read_start };
        if follower.is_ahead() {
            // Another node may have given the token out a moment ago.
            follower.tail.refresh().await?;
            if follower.is_ahead() {
                return Err(FeedError::Ahead);
            }
        }
        let is_same_log = match &follower.reader {
            Reader::Types(reader) => reader.is_same_log(&follower.tail).await?,
            Reader::Entity(reader) => reader.is_same_log(&follower.tail).await?,
        };
        if is_same_log { Ok(follower) } else { Err(FeedError::Ahead) }
    }

    /// Reads a page backwards: what is not above the cut, newest first.
    pub async fn back(
        &self,
        scope: Scope,
        since: &Since,
        selection: Selection,
        limit: usize,
    ) -> Result<PageBack, FeedError> {
        // Without a token it starts at the end.
        let since = if *since == Since::Start { &Since::Now } else { since };
        let mut follower = self.follow(scope, since, selection, Freshness::Now).await?;
        let start = follower.token();
        let entries = match &mut follower.reader {
            Reader::Types(reader) => {
                reader.back(&follower.tail, &follower.selection, limit).await?
            }
            Reader::Entity(reader) => {
                reader.back(&follower.tail, &follower.selection, limit).await?
            }
        };
        let is_end = match &follower.reader {
            Reader::Types(reader) => reader.is_at_start(),
            Reader::Entity(reader) => reader.is_at_start(),
        };
        follower.counted.metrics.events.increment(entries.len() as u64);
        let events = entries.into_iter().map(|entry| Delivered { entry, token: None }).collect();
        Ok(PageBack { events, next: (!is_end).then(|| follower.token()), start })
    }
}

impl Follower {
    /// What comes next, as far as it is known: at most `limit` events, ending with the one that
    /// reaches `bytes_max` (at most [`PAGE_BYTES`]). Moves the cut past them, and past what is
    /// filtered.
    pub async fn next(
        &mut self,
        limit: usize,
        bytes_max: usize,
        tokens: Tokens,
    ) -> Result<Page, FeedError> {
        if self.is_ahead() {
            return Err(FeedError::Ahead);
        }
        let page = match &mut self.reader {
            Reader::Types(reader) => {
                reader.next(&self.tail, &self.selection, (limit, bytes_max), tokens).await?
            }
            Reader::Entity(reader) => {
                reader.next(&self.tail, &self.selection, (limit, bytes_max), tokens).await?
            }
        };
        // What is remembered may have been lost meanwhile, and the database have others in its
        // place.
        if !self.tail.log().no_rollback_since(self.read_start) {
            return Err(FeedError::Ahead);
        }
        self.counted.metrics.events.increment(page.events.len() as u64);
        Ok(page)
    }

    /// Returns when there may be more than the last call of [`Follower::next`] saw. May be dropped
    /// and called again.
    pub async fn changed(&mut self) {
        self.interest.changed().await;
    }

    /// The cut that the follower stands at.
    pub fn token(&self) -> String {
        match &self.reader {
            Reader::Types(reader) => reader.token(),
            Reader::Entity(reader) => reader.token(),
        }
    }

    /// Whether it stands behind events that the log does not hold any more, or not yet.
    fn is_ahead(&self) -> bool {
        !self.tail.log().no_rollback_since(self.read_start)
            || match &self.reader {
                Reader::Types(reader) => reader.is_ahead(&self.tail),
                Reader::Entity(reader) => reader.is_ahead(&self.tail),
            }
    }
}

fn read_token(log: &Log, since: &Since) -> Result<Option<Cut>, FeedError> {
    match since {
        Since::Start | Since::Now => Ok(None),
        Since::Token(token) => {
            match Cut::read(token, &log.identity(), usize::from(log.shards().get())) {
                Ok(cut) => Ok(Some(cut)),
                Err(_) => Err(FeedError::Token(
                    "the token was not made by this database, or before it lost commits by a failover or was restored from a backup, or it was changed on its way",
                )),
            }
        }
    }
}
