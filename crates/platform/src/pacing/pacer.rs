//! Records the steps of background work and the requests of clients, and makes the work pause.

use super::controller::{ITEMS_ENOUGH, Limit, Pace, STEP_ITEMS_MIN};
use super::impact::{Activity, Impact, Sample, WINDOW};
use crate::metrics;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// At most one request is sampled in this time, and steps that are closer count as one.
const RESOLUTION: Duration = Duration::from_millis(1);
/// A step that takes longer is waiting for something, and no longer counts as work.
const STEP_COUNTS_FOR: Duration = Duration::from_secs(2);
/// While there are clients, all work rests for `REST` at least once in `REST_EVERY`. If other work
/// does not stop within `REST_WAIT_MAX`, that rest is skipped.
const REST: Duration = Duration::from_millis(120);
const REST_EVERY: Duration = Duration::from_secs(2);
const REST_WAIT_MAX: Duration = Duration::from_millis(500);
const REST_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Work rests for at most this multiple of its last step, so that a short query stays short.
const REST_STEPS_MAX: u32 = 20;

/// The work that is paced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Background {
    /// Reads, writes or deletes events for the archive.
    Archive,
    /// Submits the lines of a bulk request.
    Bulk,
    /// Sets the expiry timers of stored documents.
    ExpiryScan,
    /// Runs or tries a job.
    Job,
    /// Migrates stored documents.
    Migration,
    /// Reads rows for a query that no index serves.
    QueryScan,
    /// Fires a backlog of timers.
    Timers,
    /// Fills or removes a unique index.
    UniqueBuild,
    /// Fills a view.
    ViewBuild,
}

/// The metric labels, in the order of [`Background`].
const LABELS: [&str; 9] =
    ["archive", "bulk", "expiry", "job", "migration", "scan", "timers", "unique_index", "view"];

/// The pacing of one node. Without calls of [`Pacer::set_pace`], nothing pauses.
pub struct Pacer(Mutex<State>);

struct State {
    pace: Pace,
    requests: VecDeque<Request>,
    /// The periods in which any step ran.
    busy: VecDeque<Range<Instant>>,
    /// When the running steps began, by their numbers.
    running: BTreeMap<u64, Instant>,
    last_number: u64,
    /// How many workers are pausing after a step.
    pausing: usize,
    /// When the last rest ended or was skipped.
    rested_at: Instant,
    /// The total of the pauses, for each kind of work.
    paused: [Duration; LABELS.len()],
    /// The number of lines that the steps of bulk requests have reached.
    bulk_size: usize,
}

struct Request {
    ended: Instant,
    latency: Duration,
    weight: u32,
}

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer(Mutex::new(State {
            pace: Pace::FULL,
            requests: VecDeque::new(),
            busy: VecDeque::new(),
            running: BTreeMap::new(),
            last_number: 0,
            pausing: 0,
            rested_at: Instant::now(),
            paused: Default::default(),
            bulk_size: STEP_ITEMS_MIN,
        }))
    }
}

impl State {
    /// Brings the periods up to now, and forgets what is older than the [`WINDOW`].
    fn advance(&mut self, now: Instant) {
        if let (Some(newest), Some(busy)) =
            (self.running.values().next_back(), self.busy.back_mut())
        {
            busy.end = busy.end.max(now.min(*newest + STEP_COUNTS_FOR));
        }
        let has_rested = self.busy.back().is_none_or(|busy| now - busy.end >= REST);
        if has_rested || now - self.rested_at > REST_EVERY + REST_WAIT_MAX {
            self.rested_at = now;
        }
        while self.busy.front().is_some_and(|busy| now - busy.end > WINDOW) {
            self.busy.pop_front();
        }
        self.forget_requests(now);
    }

    fn forget_requests(&mut self, now: Instant) {
        while self.requests.front().is_some_and(|request| now - request.ended > WINDOW) {
            self.requests.pop_front();
        }
    }
}

impl Pacer {
    /// Records a client's request that has just been served.
    pub fn note_request(&self, latency: Duration) {
        let mut state = self.0.lock();
        let now = Instant::now();
        match state.requests.back_mut() {
            Some(last) if now - last.ended < RESOLUTION => last.weight += 1,
            _ => {
                state.forget_requests(now);
                state.requests.push_back(Request { ended: now, latency, weight: 1 });
            }
        }
    }

    /// Begins a step.
    pub fn throttle(self: &Arc<Self>, work: Background) -> Throttle {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.advance(now);
        if state.busy.back().is_none_or(|busy| now - busy.end >= RESOLUTION) {
            state.busy.push_back(now..now);
        }
        state.last_number += 1;
        let number = state.last_number;
        state.running.insert(number, now);
        Throttle { pacer: self.clone(), work, number, began: now }
    }

    /// Records the number of lines that the steps of a bulk request have reached.
    pub fn note_bulk_size(&self, size: usize) {
        self.0.lock().bulk_size = size;
    }

    /// The number of lines for the first step of a bulk request while there are clients. It
    /// continues from the last request, up to a limit, because those lines may have been cheaper.
    pub fn first_bulk_size(&self) -> usize {
        self.0.lock().bulk_size.clamp(STEP_ITEMS_MIN, ITEMS_ENOUGH)
    }

    /// The recent steps of this node, which may add the `allowance` to the latency of clients.
    pub fn activity(&self, allowance: Duration) -> Activity {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.advance(now);
        let steps = state.busy.iter().map(|it| relative(it.start, now)..relative(it.end, now));
        Activity { steps: steps.collect(), allowance: allowance.as_secs_f64() }
    }

    /// The impact of any node's activity on the clients of this one, or `None` if it has none.
    pub fn assess(&self, activity: &Activity) -> Option<Impact> {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.forget_requests(now);
        let samples = Vec::from_iter(state.requests.iter().map(|it| Sample {
            ended: relative(it.ended, now),
            latency: it.latency.as_secs_f64(),
            weight: it.weight,
        }));
        drop(state);
        activity.assess(&samples)
    }

    /// The current pace.
    pub fn pace(&self) -> Pace {
        self.0.lock().pace
    }

    /// Applies a pace, and publishes it as metrics.
    pub fn set_pace(&self, pace: Pace) {
        let mut state = self.0.lock();
        state.pace = pace;
        let paused = state.paused;
        drop(state);
        let limits = [("latency", Limit::Latency), ("throughput", Limit::Throughput)];
        let limits = limits.map(|(reason, limit)| (reason, pace.limit == Some(limit)));
        metrics::record_pace(pace.share, pace.step, limits);
        for (work, total) in LABELS.into_iter().zip(paused) {
            metrics::record_pauses(work, total);
        }
    }

    fn must_rest(&self) -> bool {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.advance(now);
        state.pace.has_clients && now - state.rested_at > REST_EVERY
    }
}

fn relative(instant: Instant, now: Instant) -> f64 {
    -(now - instant).as_secs_f64()
}

/// One step of background work. Dropping it ends the step without a pause.
pub struct Throttle {
    pacer: Arc<Pacer>,
    work: Background,
    number: u64,
    began: Instant,
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let mut state = self.pacer.0.lock();
        state.advance(Instant::now());
        state.running.remove(&self.number);
    }
}

impl Throttle {
    /// Whether the step should end before it has all its items. That makes its batches smaller, so
    /// it ends early only if a pause is due, or if it is too long at any pace.
    pub fn is_over(&self) -> bool {
        let elapsed = self.began.elapsed();
        elapsed >= self.pacer.pace().step && (elapsed >= Pace::FULL.step || self.is_pause_due())
    }

    /// Whether [`Throttle::pause`] would wait.
    pub fn is_pause_due(&self) -> bool {
        self.pacer.pace().share < 1.0 || self.pacer.must_rest()
    }

    /// The number of items for the next step, if this one could have `size` and has `done` these.
    pub fn next_size(&self, size: usize, done: usize) -> usize {
        self.pacer.pace().next_size(size, done, self.began.elapsed())
    }

    /// Ends the step, and pauses for as long as the pace requires.
    pub async fn pause(self) {
        let step = self.began.elapsed();
        let pausing = Pausing::begin(self.pacer.clone(), self.work);
        drop(self);
        let pause = {
            let state = pausing.pacer.0.lock();
            state.pace.pause_after(step, state.running.len() + state.pausing)
        };
        if !pause.is_zero() {
            sleep(pause).await;
        }
        while pausing.pacer.must_rest() && pausing.began.elapsed() < step * REST_STEPS_MAX {
            sleep(REST_POLL_INTERVAL).await;
        }
    }
}

/// Counts a pause until it is dropped.
struct Pausing {
    pacer: Arc<Pacer>,
    work: Background,
    began: Instant,
}

impl Pausing {
    fn begin(pacer: Arc<Pacer>, work: Background) -> Pausing {
        pacer.0.lock().pausing += 1;
        Pausing { pacer, work, began: Instant::now() }
    }
}

impl Drop for Pausing {
    fn drop(&mut self) {
        let mut state = self.pacer.0.lock();
        state.pausing -= 1;
        state.paused[self.work as usize] += self.began.elapsed();
    }
}
