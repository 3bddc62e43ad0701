//! Runs the pacer and the controller against modelled clients, in simulated time.

use super::controller::SHARE_MIN;
use super::{Background, Controller, Limit, Pace, Pacer, TICK};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const SEEDS: u64 = 3;
const ALLOWANCE: Duration = Duration::from_millis(10);
/// The time that the controller gets after a change, and for which it is then observed.
const CONVERGING: Duration = Duration::from_secs(6);
const OBSERVED: Duration = Duration::from_secs(12);
/// A step has a fixed cost, and one for each item.
const STEP_COST: Duration = Duration::from_millis(4);
const ITEM_COST: Duration = Duration::from_micros(50);

/// Times are in milliseconds.
#[derive(Clone, Copy)]
struct Clients {
    connections: usize,
    /// The mean interval between the requests of a connection, or 0 if it never pauses.
    interval: f64,
    usual: f64,
    /// During a step, a request takes this many times as long,
    slowdown: f64,
    /// and waits for up to this part of the step's length.
    blocking: f64,
}

const NONE: Clients = Clients { connections: 0, ..SERVICE };
const SERVICE: Clients =
    Clients { connections: 4, interval: 20.0, usual: 2.0, slowdown: 1.5, blocking: 0.0 };
const SATURATING: Clients =
    Clients { connections: 16, interval: 0.0, usual: 8.0, slowdown: 2.0, blocking: 0.0 };

struct Node {
    pacer: Arc<Pacer>,
    /// That of the node which the clients use.
    of_clients: Arc<Pacer>,
    allowance: Duration,
    controller: Mutex<Controller>,
    rng: Mutex<StdRng>,
    /// The number of running steps, and the length of the newest.
    running: Cell<usize>,
    step: Cell<Duration>,
}

#[derive(Default)]
struct Observed {
    /// In milliseconds.
    latencies: Vec<f64>,
    /// By worker.
    items: Vec<usize>,
    paces: Vec<Pace>,
}

impl Observed {
    /// The speed of all workers, relative to that of one which never pauses.
    fn speed(&self) -> f64 {
        ITEM_COST.mul_f64(self.items.iter().sum::<usize>() as f64).div_duration_f64(OBSERVED)
    }

    fn p99(&mut self) -> f64 {
        self.latencies.sort_by(f64::total_cmp);
        self.latencies[self.latencies.len() * 99 / 100]
    }

    fn share_range(&self) -> f64 {
        let shares = || self.paces.iter().map(|pace| pace.share);
        shares().fold(0.0, f64::max) - shares().fold(1.0, f64::min)
    }
}

impl Node {
    fn new(seed: u64) -> Node {
        Node::with_allowance(seed, ALLOWANCE)
    }

    /// With an odd seed, the clients use another node.
    fn with_allowance(seed: u64, allowance: Duration) -> Node {
        let pacer = Arc::<Pacer>::default();
        Node {
            of_clients: if seed % 2 == 1 { Arc::default() } else { pacer.clone() },
            pacer,
            allowance,
            controller: Mutex::new(Controller::new(allowance)),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            running: Cell::new(0),
            step: Cell::default(),
        }
    }

    fn random(&self, from: f64, until: f64) -> f64 {
        self.rng.lock().random_range(from..until)
    }

    /// Lets the controller converge, and then observes it.
    async fn run(&self, clients: Clients, workers: usize) -> Observed {
        let from = Instant::now() + CONVERGING;
        let until = from + OBSERVED;
        let connections = (0..clients.connections).map(|_| self.send(clients, from, until));
        let workers = (0..workers).map(|_| self.work(from, until));
        let (latencies, items, paces) =
            tokio::join!(join_all(connections), join_all(workers), self.control(from, until));
        Observed { latencies: latencies.concat(), items, paces }
    }

    async fn send(&self, clients: Clients, from: Instant, until: Instant) -> Vec<f64> {
        let millis = |count: f64| Duration::from_secs_f64(count / 1000.0);
        let mut latencies = Vec::new();
        let mut due = Instant::now();
        while Instant::now() < until {
            let began = Instant::now();
            let mut latency = millis(clients.usual * self.random(0.5, 1.5));
            if self.running.get() > 0 {
                let blocked = self.step.get().mul_f64(clients.blocking * self.random(0.0, 1.0));
                latency = latency.mul_f64(clients.slowdown) + blocked;
            }
            sleep(latency).await;
            self.of_clients.note_request(began.elapsed());
            latencies.extend((began >= from).then(|| began.elapsed().as_secs_f64() * 1000.0));
            due += millis(clients.interval * self.random(0.0, 2.0));
            if due > Instant::now() {
                sleep_until(due).await;
            }
        }
        latencies
    }

    async fn work(&self, from: Instant, until: Instant) -> usize {
        let mut items = 0;
        let mut size = 1;
        while Instant::now() < until {
            let began = Instant::now();
            let throttle = self.pacer.throttle(Background::Job);
            self.running.set(self.running.get() + 1);
            self.step.set(STEP_COST + ITEM_COST * size as u32);
            sleep(self.step.get().mul_f64(self.random(0.8, 1.2))).await;
            self.running.set(self.running.get() - 1);
            items += if began >= from { size } else { 0 };
            size = throttle.next_size(size, size);
            throttle.pause().await;
        }
        items
    }

    async fn control(&self, from: Instant, until: Instant) -> Vec<Pace> {
        let mut paces = Vec::new();
        while Instant::now() < until {
            sleep(TICK).await;
            let impact = self.of_clients.assess(&self.pacer.activity(self.allowance));
            let pace = self.controller.lock().adjust(impact.as_slice());
            self.pacer.set_pace(pace);
            paces.extend((Instant::now() >= from).then_some(pace));
        }
        paces
    }
}

#[tokio::test(start_paused = true)]
async fn background_work_gets_the_capacity_that_clients_leave() {
    let distant = Clients { usual: 40.0, interval: 200.0, slowdown: 1.05, ..SERVICE };
    let busy = Clients { connections: 32, ..SERVICE };
    for seed in 0..SEEDS {
        for (clients, speed_min) in [(NONE, 0.9), (SERVICE, 0.8), (distant, 0.8), (busy, 0.7)] {
            let speed = Node::new(seed).run(clients, 1).await.speed();
            assert!(speed > speed_min, "seed {seed}, {} connections: {speed}", clients.connections);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn steps_shrink_until_few_requests_wait_for_long() {
    for seed in 0..SEEDS {
        let mut observed = Node::new(seed).run(Clients { blocking: 0.2, ..SERVICE }, 1).await;
        let (p99, speed) = (observed.p99(), observed.speed());
        assert!(p99 < 17.0 && speed > 0.7, "seed {seed}: p99 {p99}, speed {speed}");
    }
}

#[tokio::test(start_paused = true)]
async fn saturating_clients_keep_their_throughput_and_no_worker_starves() {
    for seed in 0..SEEDS {
        let alone = Node::new(seed).run(SATURATING, 0).await.latencies.len() as f64;
        for workers in [1, 4] {
            let observed = Node::new(seed).run(SATURATING, workers).await;
            let case = format!("seed {seed}, {workers} workers");
            let kept = observed.latencies.len() as f64 / alone;
            assert!(kept > 0.7, "{case}: clients keep {kept}");
            assert!(observed.speed() > 0.15, "{case}: speed {}", observed.speed());
            assert!(observed.share_range() < 0.25, "{case}: range {}", observed.share_range());
            let (least, most) = (observed.items.iter().min(), observed.items.iter().max());
            assert!(least.unwrap() * 2 > *most.unwrap(), "{case}: {:?}", observed.items);
            assert!(observed.paces.iter().all(|pace| pace.limit.is_some()), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_larger_allowance_speeds_up_work_beside_saturating_clients() {
    for seed in 0..SEEDS {
        let usual = Node::new(seed).run(SATURATING, 1).await.speed();
        let raised = Node::with_allowance(seed, ALLOWANCE * 10).run(SATURATING, 1).await.speed();
        assert!(raised > usual * 2.0, "seed {seed}: {usual}, and then {raised}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_always_hurts_still_gets_its_share() {
    for seed in 0..SEEDS {
        let observed =
            Node::new(seed).run(Clients { slowdown: 30.0, interval: 100.0, ..SERVICE }, 1).await;
        let last = observed.paces.last().unwrap();
        assert!(last.share < SHARE_MIN + 0.05, "seed {seed}: {last:?}");
        assert_eq!(last.limit, Some(Limit::Latency), "seed {seed}");
        assert!(observed.speed() > 0.15, "seed {seed}: speed {}", observed.speed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_pace_follows_clients_that_come_and_go() {
    for seed in 0..SEEDS {
        let node = Node::new(seed);
        for (clients, speeds) in
            [(SERVICE, 0.8..1.1), (SATURATING, 0.15..0.6), (SERVICE, 0.8..1.1), (NONE, 0.9..1.1)]
        {
            let speed = node.run(clients, 1).await.speed();
            assert!(speeds.contains(&speed), "seed {seed}: {speed} is not in {speeds:?}");
        }
    }
}
