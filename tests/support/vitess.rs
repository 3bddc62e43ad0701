//! A real Vitess, started by `tests/tools/vitess`. It never outlives the tests.
//!
//! A keyspace needs one MySQL server per shard, so tests take turns on two keyspaces, which are
//! emptied before each test. The names of these tests contain `on_vitess`, so that `tests/run` can
//! skip them if Go is not available to build Vitess.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use quokka_platform::task;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tokio::sync::{Mutex, MutexGuard};

const TOOL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/vitess");
/// Stops Vitess when stdin closes, however the tests end.
const SUPERVISE: &str =
    r#""$0" start "$@" >&2 && echo started && read -r _; "$0" stop "$1"; rm -rf "$1""#;

static OF_ONE_SHARD: Mutex<Option<Vitess>> = Mutex::const_new(None);
static OF_TWO_SHARDS: Mutex<Option<Vitess>> = Mutex::const_new(None);

/// A running Vitess with the keyspace `quokka`.
pub struct Vitess {
    directory: PathBuf,
    url: String,
    shards: &'static [&'static str],
    supervisor: Child,
}

impl Vitess {
    /// Returns `None` if Vitess is not built.
    pub fn start(shards: &'static [&'static str], tablet_options: &str) -> Option<Vitess> {
        if !Command::new(TOOL).arg("is-installed").status().unwrap().success() {
            return super::server::missing("Vitess", "is not built");
        }
        let dir = tempfile::Builder::new().prefix("quokka-test-").tempdir().unwrap().keep();
        let port = super::port::free();
        let mut shell = Command::new("bash");
        shell.args(["-c", SUPERVISE, TOOL]).arg(&dir).arg(port.to_string()).args(shards);
        shell.env("TABLET_OPTIONS", tablet_options).process_group(0);
        let mut supervisor = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut printed = String::new();
        BufReader::new(supervisor.stdout.as_mut().unwrap()).read_line(&mut printed).unwrap();
        let url = format!("mysql://root@127.0.0.1:{port}/quokka");
        let vitess = Vitess { directory: dir, url, shards, supervisor };
        assert_eq!(printed, "started\n");
        Some(vitess)
    }

    /// The value for `storage.url`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Runs a subcommand of `tests/tools/vitess`, such as `split`.
    pub async fn tool(&self, command: &str, arguments: &[&str]) {
        let mut tool = Command::new(TOOL);
        tool.arg(command).arg(&self.directory).args(arguments);
        let output = task::run_blocking(move || tool.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// A connection to vtgate.
    pub async fn gateway(&self) -> Conn {
        connect(&self.url).await
    }

    /// A direct connection to the MySQL server of a shard, bypassing Vitess.
    pub async fn server(&self, shard: &str) -> Conn {
        let port = std::fs::read_to_string(self.directory.join(shard).join("port")).unwrap();
        connect(&format!("mysql://root@127.0.0.1:{}/vt_quokka", port.trim())).await
    }

    /// A direct connection to the server of each initial shard.
    pub async fn servers(&self) -> Vec<Conn> {
        futures_util::future::join_all(self.shards.iter().map(|shard| self.server(shard))).await
    }

    async fn empty(&self) {
        for mut server in self.servers().await {
            let tables: Vec<(String, String)> = server.query("SHOW FULL TABLES").await.unwrap();
            for (name, kind) in tables {
                let kind = kind.trim_start_matches("BASE ");
                server.query_drop(format!("DROP {kind} `{name}`")).await.unwrap();
            }
        }
    }
}

impl Drop for Vitess {
    fn drop(&mut self) {
        // `wait` closes the supervisor's stdin.
        self.supervisor.wait().unwrap();
    }
}

async fn connect(url: &str) -> Conn {
    Conn::new(Opts::from_url(&format!("{url}?prefer_socket=false")).unwrap()).await.unwrap()
}

/// An empty keyspace for the exclusive use of one test.
pub struct Keyspace(MutexGuard<'static, Option<Vitess>>);

impl Keyspace {
    /// For tests that put entities into any partition.
    pub async fn of_one_shard() -> Option<Keyspace> {
        Keyspace::take(&OF_ONE_SHARD, &["-"], "").await
    }

    /// quokka's even shards are in `-80`, and its odd ones in `80-`. Errors have no message text.
    pub async fn of_two_shards() -> Option<Keyspace> {
        Keyspace::take(&OF_TWO_SHARDS, &["-80", "80-"], "--queryserver-config-terse-errors").await
    }

    async fn take(
        shared: &'static Mutex<Option<Vitess>>,
        shards: &'static [&'static str],
        tablet_options: &str,
    ) -> Option<Keyspace> {
        let mut vitess = shared.lock().await;
        if vitess.is_none() {
            *vitess = Some(Vitess::start(shards, tablet_options)?);
        }
        let keyspace = Keyspace(vitess);
        keyspace.empty().await;
        Some(keyspace)
    }
}

impl std::ops::Deref for Keyspace {
    type Target = Vitess;

    fn deref(&self) -> &Vitess {
        self.0.as_ref().unwrap()
    }
}
