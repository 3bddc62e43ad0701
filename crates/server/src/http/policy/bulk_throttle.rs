//! Streams of commands leave room for others, who send one command at a time.
//!
//! A stream keeps thousands of commands under way, which make the largest batches: good for its own
//! speed, and slow for whoever waits for a single answer beside it. So while there are such callers,
//! each stream has few commands under way (`limits.bulk_window`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long somebody who has sent a single command counts as being there.
const STAYS: Duration = Duration::from_secs(1);

/// Notes that somebody sends single commands.
pub struct Singles {
    start: Instant,
    /// When the last one came: milliseconds after the start, from 1; 0 where none has.
    last: AtomicU64,
}

/// The part of one stream.
#[derive(Clone)]
pub struct Courtesy(Arc<Semaphore>);

impl Default for Singles {
    fn default() -> Singles {
        Singles { start: Instant::now(), last: AtomicU64::new(0) }
    }
}

impl Singles {
    fn now(&self) -> u64 {
        self.start.elapsed().as_millis() as u64 + 1
    }

    /// One has come.
    pub fn note(&self) {
        self.last.store(self.now(), Ordering::Relaxed);
    }

    fn are_there(&self) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        last > 0 && self.now() - last.min(self.now()) < STAYS.as_millis() as u64
    }
}

impl Courtesy {
    /// For a stream that has `window` commands under way while others send single ones.
    pub fn new(window: usize) -> Courtesy {
        Courtesy(Arc::new(Semaphore::new(window)))
    }

    /// Waits until the stream may have one more command under way, for as long as the place is held.
    pub async fn place(&self, singles: &Singles) -> Option<OwnedSemaphorePermit> {
        loop {
            let place = self.0.clone().try_acquire_owned().ok();
            if place.is_some() || !singles.are_there() {
                return place;
            }
            if let Ok(Ok(place)) = timeout(STAYS, self.0.clone().acquire_owned()).await {
                return Some(place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const FEW: usize = 8;

    #[tokio::test]
    async fn a_stream_steps_back_while_others_send_single_commands() {
        let (singles, courtesy) = (Singles::default(), Courtesy::new(FEW));
        let take = || courtesy.place(&singles).now_or_never();
        let mut under_way: Vec<_> = (0..FEW + 9).map(|_| take().unwrap()).collect();
        assert_eq!(under_way.iter().flatten().count(), FEW, "nobody else is there");
        singles.note();
        assert!(take().is_none(), "it waits");
        // The oldest is answered.
        under_way.remove(0);
        let next = take().flatten();
        assert!(next.is_some() && take().is_none());
    }
}
