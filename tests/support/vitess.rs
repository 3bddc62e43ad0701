//! A real Vitess, by `tests/tools/vitess`, which never outlives the tests.
//!
//! A keyspace takes a server for each shard, so tests take turns on two of them, and find theirs
//! empty. Their names have `on_vitess` in them: `tests/run` leaves them out where there is no Go to
//! build Vitess with.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tokio::sync::{Mutex, MutexGuard};

const TOOL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/vitess");
/// Stops all of it when its input closes, however the tests end.
const SUPERVISE: &str =
    r#""$0" start "$@" >&2 && echo started && read -r _; "$0" stop "$1"; rm -rf "$1""#;

static OF_ONE_SHARD: Mutex<Option<Vitess>> = Mutex::const_new(None);
static OF_TWO_SHARDS: Mutex<Option<Vitess>> = Mutex::const_new(None);

/// One that runs, with the keyspace `quokka`.
pub struct Vitess {
    folder: PathBuf,
    url: String,
    shards: &'static [&'static str],
    supervisor: Child,
}

impl Vitess {
    /// None where it is not built.
    pub fn start(shards: &'static [&'static str], tablet_options: &str) -> Option<Vitess> {
        if !Command::new(TOOL).arg("is-installed").status().unwrap().success() {
            return super::server::missing("Vitess", "is not built");
        }
        let folder = tempfile::Builder::new().prefix("quokka-test-").tempdir().unwrap().keep();
        let port = super::port::free();
        let mut shell = Command::new("bash");
        shell.args(["-c", SUPERVISE, TOOL]).arg(&folder).arg(port.to_string()).args(shards);
        shell.env("TABLET_OPTIONS", tablet_options).process_group(0);
        let mut supervisor = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut said = String::new();
        BufReader::new(supervisor.stdout.as_mut().unwrap()).read_line(&mut said).unwrap();
        let url = format!("mysql://root@127.0.0.1:{port}/quokka");
        let vitess = Vitess { folder, url, shards, supervisor };
        assert_eq!(said, "started\n");
        Some(vitess)
    }

    /// The URL, as quokka takes it.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Runs a command of the tool on it, such as `split`.
    pub async fn tool(&self, command: &str, arguments: &[&str]) {
        let mut tool = Command::new(TOOL);
        tool.arg(command).arg(&self.folder).args(arguments);
        let output = tokio::task::spawn_blocking(move || tool.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// A connection to vtgate.
    pub async fn gateway(&self) -> Conn {
        connect(&self.url).await
    }

    /// A connection to the MySQL server of a shard, around Vitess.
    pub async fn server(&self, shard: &str) -> Conn {
        let port = std::fs::read_to_string(self.folder.join(shard).join("port")).unwrap();
        connect(&format!("mysql://root@127.0.0.1:{}/vt_quokka", port.trim())).await
    }

    /// One to the server of each shard that it was started with.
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
        // That closes its input.
        self.supervisor.wait().unwrap();
    }
}

async fn connect(url: &str) -> Conn {
    Conn::new(Opts::from_url(&format!("{url}?prefer_socket=false")).unwrap()).await.unwrap()
}

/// An empty keyspace that a test has alone.
pub struct Keyspace(MutexGuard<'static, Option<Vitess>>);

impl Keyspace {
    /// For tests that put entities into any partition.
    pub async fn of_one_shard() -> Option<Keyspace> {
        Keyspace::take(&OF_ONE_SHARD, &["-"], "").await
    }

    /// Even shards of quokka are in `-80`, odd ones in `80-`. Its errors have no texts.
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
