//! Several quokka processes on one database. Each keeps its port across restarts.

use super::port;
use super::quokka::{Server, Setup, get};
use super::test_db::TestDb;
use super::wire::Wire;
use quokka_core::{EntityId, ShardCount};
use quokka_engine::cluster::Status;
use quokka_platform::task;
use std::time::Duration;
use tokio::time::Instant;

/// Cluster tests are expensive, so only one runs at a time. Other tests run concurrently.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The heartbeat interval in tests.
pub const HEARTBEAT: Duration = Duration::from_millis(200);
/// A node that sends no heartbeat for this long counts as down.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(800);

/// The nodes of one cluster, named `n0`, `n1` …
pub struct Nodes {
    pub nodes: Vec<Node>,
    client: reqwest::Client,
    _turn: tokio::sync::MutexGuard<'static, ()>,
}

/// One node of a cluster.
pub struct Node {
    pub setup: Setup,
    /// `None` while the node is down.
    pub server: Option<Server>,
    /// The proxy through which other nodes reach this one.
    pub wire: Wire,
    /// The URL for clients, which bypasses the proxy: `http://127.0.0.1:PORT` or `https://…`.
    pub base: String,
}

impl Nodes {
    /// Starts nodes that elect a leader through the database.
    pub async fn elected(db: &TestDb, count: usize) -> Nodes {
        Nodes::start((0..count).map(|_| db.setup().set("cluster.topology", "elected")).collect())
            .await
    }

    /// Starts two nodes that have the same fixed list of nodes.
    pub async fn static_pair(setup: Setup) -> Nodes {
        let setups = vec![setup.set("cluster.topology", "static"); 2];
        Nodes::start_knowing(setups, |_, setup, urls| {
            let list = format!(r#"[{{id="n0",url="{}"}},{{id="n1",url="{}"}}]"#, urls[0], urls[1]);
            setup.set("cluster.nodes", &list)
        })
        .await
    }

    /// Starts one node per setup, and sets its cluster name, addresses and timings.
    pub async fn start(setups: Vec<Setup>) -> Nodes {
        Nodes::start_knowing(setups, |_, setup, _| setup).await
    }

    /// Like [`Nodes::start`], for settings that depend on the URLs of all nodes. `complete` gets
    /// the node's index, its setup and those URLs.
    pub async fn start_knowing(
        setups: Vec<Setup>,
        complete: impl Fn(usize, Setup, &[String]) -> Setup,
    ) -> Nodes {
        let turn = TURN.lock().await;
        let ports: Vec<u16> = setups.iter().map(|_| port::free()).collect();
        let mut wires = Vec::new();
        for port in &ports {
            wires.push(Wire::to(*port).await);
        }
        let urls: Vec<String> =
            wires.iter().map(|wire| format!("http://127.0.0.1:{}", wire.port())).collect();
        let mut nodes = Vec::new();
        for (number, ((setup, port), wire)) in setups.into_iter().zip(ports).zip(wires).enumerate()
        {
            let heartbeat = format!("{}ms", HEARTBEAT.as_millis());
            let setup = Setup { listen: format!("127.0.0.1:{port}"), ..setup }
                .set("cluster.node", &format!("n{number}"))
                .set("cluster.advertise", &urls[number])
                .set("cluster.heartbeat", &heartbeat)
                .set("cluster.forward_timeout", "300ms");
            let setup = complete(number, setup, &urls);
            let server = setup.start();
            nodes.push(Node { base: server.base.clone(), server: Some(server), setup, wire });
        }
        Nodes { nodes, client: super::quokka::client(), _turn: turn }
    }

    /// The URLs for clients.
    pub fn bases(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.base.clone()).collect()
    }

    pub fn server(&self, number: usize) -> &Server {
        self.nodes[number].server.as_ref().unwrap()
    }

    pub fn signal(&self, number: usize, signal: rustix::process::Signal) {
        self.server(number).signal(signal);
    }

    /// Stops a node until it gets SIGCONT. On SQLite, that happens between its writes, because a
    /// process that is stopped with the write lock blocks all others.
    pub async fn freeze(&self, number: usize) {
        let _lock = self.nodes[number].setup.storage.strip_prefix("sqlite:").map(|path| {
            let file = rusqlite::Connection::open(path).unwrap();
            file.busy_timeout(Duration::from_secs(60)).unwrap();
            file.execute_batch("BEGIN IMMEDIATE").unwrap();
            file
        });
        self.server(number).freeze().await;
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self, number: usize) {
        self.nodes[number].server.take().unwrap().kill();
    }

    /// Sends SIGTERM. Returns the exit status and the duration of the shutdown.
    pub async fn stop(&mut self, number: usize) -> (std::process::ExitStatus, Duration) {
        let server = self.nodes[number].server.take().unwrap();
        let since = Instant::now();
        let status = task::run_blocking(move || server.stop()).await.unwrap();
        (status, since.elapsed())
    }

    /// Restarts a node on its port.
    pub async fn restart(&mut self, number: usize) {
        let setup = self.nodes[number].setup.clone();
        let server = task::run_blocking(move || setup.start()).await.unwrap();
        let node = &mut self.nodes[number];
        (node.base, node.server) = (server.base.clone(), Some(server));
    }

    /// The cluster status as a node sees it, or `None` if the node does not respond.
    pub async fn status(&self, number: usize) -> Option<Status> {
        let response = tokio::time::timeout(
            Duration::from_secs(2),
            get(&self.client, &self.nodes[number].base, "/v1/cluster"),
        )
        .await;
        serde_json::from_str(&response.ok()?.ok()?.body).ok()
    }

    /// Waits until these nodes have a leader among them, and agree on a shard map in which exactly
    /// they own shards. Returns how long that took.
    pub async fn agree(&self, numbers: &[usize]) -> Duration {
        let since = Instant::now();
        let mut names: Vec<String> = numbers.iter().map(|number| format!("n{number}")).collect();
        names.sort();
        loop {
            let mut summary = Vec::new();
            for number in numbers {
                summary.push(self.status(*number).await);
            }
            let owners = |status: &Status| {
                let mut owners: Vec<String> = status
                    .shards
                    .iter()
                    .map(|owner| owner.as_ref().map_or_else(String::new, ToString::to_string))
                    .collect();
                owners.sort();
                owners.dedup();
                owners
            };
            let is_settled = |status: &Option<Status>| {
                status.as_ref().is_some_and(|status| {
                    let is_led = status
                        .leader
                        .as_ref()
                        .is_some_and(|leader| names.iter().any(|name| name == leader.as_str()));
                    owners(status) == names && is_led
                })
            };
            if summary.iter().all(is_settled)
                && summary.windows(2).all(|pair| {
                    pair[0].as_ref().unwrap().shards == pair[1].as_ref().unwrap().shards
                })
            {
                return since.elapsed();
            }
            assert!(
                since.elapsed() < Duration::from_secs(60),
                "{names:?} do not agree: {summary:?}\n{}",
                self.logs()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The indexes of all nodes.
    pub fn all(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    /// The indexes of all nodes except one.
    pub fn others(&self, number: usize) -> Vec<usize> {
        self.all().into_iter().filter(|other| *other != number).collect()
    }

    /// The owner of an entity, according to node `observer`.
    pub async fn owner(&self, entity: &str, observer: usize) -> usize {
        let shard = ShardCount::new(64).unwrap().shard_of(&EntityId::new(entity, 64).unwrap());
        self.named(observer, |status| {
            status.shards[usize::from(shard.0)].as_ref().map(ToString::to_string)
        })
        .await
    }

    /// The leader, according to node `observer`.
    pub async fn leader(&self, observer: usize) -> usize {
        self.named(observer, |status| status.leader.as_ref().map(ToString::to_string)).await
    }

    /// Polls the status of `observer` until `name` finds a node in it. On a slow machine, the
    /// response may be late or an election may be in progress.
    async fn named(&self, observer: usize, name: impl Fn(&Status) -> Option<String>) -> usize {
        let since = Instant::now();
        loop {
            if let Some(name) = self.status(observer).await.as_ref().and_then(&name) {
                return number(&name);
            }
            assert!(
                since.elapsed() < Duration::from_secs(60),
                "the status of n{observer} names no such node\n{}",
                self.logs()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// One counter of a node, summed over its labels.
    pub async fn metric(&self, number: usize, name: &str) -> f64 {
        let text = get(&self.client, &self.nodes[number].base, "/metrics").await.unwrap().body;
        let is_it =
            |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        text.lines()
            .filter(is_it)
            .filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok())
            .sum()
    }

    pub fn logs(&self) -> String {
        let log =
            |node: &Node| node.server.as_ref().map_or_else(|| "(down)\n".to_owned(), Server::log);
        self.nodes
            .iter()
            .enumerate()
            .map(|(number, node)| format!("--- n{number}\n{}", log(node)))
            .collect()
    }
}

fn number(name: &str) -> usize {
    name.trim_start_matches('n').parse().unwrap()
}
