//! Real database servers. The tests of a run share one server of each kind, and those that need
//! exclusive use take turns on another. Each is started on first use with its own data directory.
//!
//! A server ignores SIGXFSZ, so a file size limit causes write errors instead of killing it. Tests
//! use this to simulate a full disk.
//!
//! A server never outlives the tests: a shell kills it when a pipe from the test process closes,
//! however that process ends. Most tests use servers with deliberately unhelpful global settings
//! (no strict mode, a time zone other than UTC, latin1, German messages, 4 MiB packets), to show
//! that quokka depends on none of them. Storage tests, and tests that depend on the packet size,
//! run a second time on servers with the engines' defaults.
//!
//! `TEST_MARIADB_URL` and `TEST_MYSQL_URL` select existing servers instead. Each URL needs a user
//! who can create databases and users, and no database name. These servers keep their settings, so
//! tests run on them only once. Some tests need a `max_allowed_packet` of 4 MiB. If a server is not
//! available, tests that need it are skipped with a message on stderr. With
//! `TEST_REQUIRE_SERVERS=1`, they fail.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use quokka_platform::tls::issue::{self, Holder};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{MutexGuard, OnceCell};

/// The password of test users. It contains every character that needs escaping in a URL or an SQL
/// literal.
pub const PASSWORD: &str = "S3cret'\"\\@:/?#%&+ é";
const PASSWORD_IN_URL: &str = "S3cret%27%22%5C%40%3A%2F%3F%23%25%26%2B%20%C3%A9";

const SUPERVISE: &str = r#"trap '' XFSZ; dir=$1; shift; "$@" </dev/null >>"$dir/log" 2>&1 & pid=$!; read how; kill -KILL $pid; wait $pid; [ "$how" = keep ] || rm -rf "$dir""#;

const HOSTILE: [&str; 10] = [
    "--sql-mode=",
    "--default-time-zone=+05:30",
    "--character-set-server=latin1",
    "--collation-server=latin1_swedish_ci",
    "--transaction-isolation=REPEATABLE-READ",
    "--lc-messages=de_DE",
    "--max-allowed-packet=4M",
    "--innodb-buffer-pool-size=64M",
    "--performance-schema=OFF",
    "--max-connections=400",
];

/// MySQL spins while it waits, which takes CPU time from the other tests. The doublewrite buffer
/// protects only against a loss of power.
const LESS_CPU: [&str; 4] = [
    "--innodb-log-writer-threads=OFF",
    "--innodb-spin-wait-delay=0",
    "--innodb-sync-spin-loops=0",
    "--innodb-doublewrite=OFF",
];

/// A database engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    MariaDb,
    MySql,
}

/// A running database server.
pub struct Server {
    engine: Engine,
    port: u16,
    admin: Opts,
    /// `None` if the tests did not start the server.
    own: Option<Own>,
    /// Held by a test that affects the whole server.
    turn: tokio::sync::Mutex<()>,
}

struct Own {
    command: Vec<String>,
    dir: PathBuf,
    supervisor: Mutex<Option<Child>>,
}

/// A fresh, empty database, and a user with all privileges on it and on nothing else.
pub struct Database {
    url: String,
    name: String,
    server: &'static Server,
    _turn: Option<MutexGuard<'static, ()>>,
}

/// Which global settings a server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settings {
    /// Those of [`HOSTILE`].
    Hostile,
    /// The engine's own defaults, and a certificate for `localhost`.
    Defaults,
}

/// Why there is no server.
type Unavailable = &'static str;

static MARIADB: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();
static MYSQL: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();
/// Tests that need a whole server take turns on these, so that they wait for no other test.
static MARIADB_EXCLUSIVE: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();
static MYSQL_EXCLUSIVE: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();
static MARIADB_WITH_DEFAULTS: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();
static MYSQL_WITH_DEFAULTS: OnceCell<Result<Server, Unavailable>> = OnceCell::const_new();

impl Engine {
    /// The shared server of this engine, or `None` if it is not installed.
    async fn server_with(self, settings: Settings) -> Option<&'static Server> {
        let cell = match (self, settings) {
            (Engine::MariaDb, Settings::Hostile) => &MARIADB,
            (Engine::MySql, Settings::Hostile) => &MYSQL,
            (Engine::MariaDb, Settings::Defaults) => &MARIADB_WITH_DEFAULTS,
            (Engine::MySql, Settings::Defaults) => &MYSQL_WITH_DEFAULTS,
        };
        self.or_skip(cell.get_or_init(|| Server::find(self, settings)).await.as_ref())
    }

    fn or_skip<T>(self, server: Result<T, impl AsRef<str>>) -> Option<T> {
        server.map_or_else(|why| missing(self, why.as_ref()), Some)
    }

    /// A fresh database on the shared server.
    pub async fn database(self) -> Option<Database> {
        self.database_with(Settings::Hostile).await
    }

    /// A fresh database on the shared server with these settings.
    pub async fn database_with(self, settings: Settings) -> Option<Database> {
        let server = self.server_with(settings).await?;
        Some(Database::make(server).await)
    }

    /// A fresh database on a new server that no other test uses.
    pub async fn database_on_new_server(self) -> Option<Database> {
        let server = self.or_skip(Server::find(self, Settings::Hostile).await)?;
        if server.own.is_none() {
            return missing(self, "is external, but the test needs a new server");
        }
        Some(Database::make(Box::leak(Box::new(server))).await)
    }

    /// Starts a private server with additional options. It stops when it is dropped.
    pub async fn new_server_with(self, options: &[&str]) -> Option<Server> {
        let mut server = self.or_skip(Server::find(self, Settings::Hostile).await)?;
        let Some(own) = &mut server.own else {
            return missing(self, "is external, but the test needs a new server");
        };
        if !options.is_empty() {
            own.command.extend(options.iter().map(|option| (*option).to_owned()));
            server.kill();
            server.start().await;
        }
        Some(server)
    }

    /// A fresh database with exclusive use of the server. Returns `None` if the server is missing
    /// or external.
    pub async fn database_alone(self) -> Option<Database> {
        let cell = match self {
            Engine::MariaDb => &MARIADB_EXCLUSIVE,
            Engine::MySql => &MYSQL_EXCLUSIVE,
        };
        let server = self
            .or_skip(cell.get_or_init(|| Server::find(self, Settings::Hostile)).await.as_ref())?;
        if server.own.is_none() {
            return missing(self, "is external, so the test cannot stop or reconfigure it");
        }
        let turn = server.turn.lock().await;
        server.revive().await;
        Some(Database { _turn: Some(turn), ..Database::make(server).await })
    }
}

pub fn missing<T>(engine: impl std::fmt::Debug, why: &str) -> Option<T> {
    super::missing::server(&format!("{engine:?}, which {why}"))
}

impl Database {
    async fn make(server: &'static Server) -> Database {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let name = format!("q_{}_{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut admin = server.admin().await;
        let password = PASSWORD.replace('\\', r"\\").replace('\'', r"\'");
        for sql in [
            format!("CREATE DATABASE {name}"),
            format!("CREATE USER {name}@'%' IDENTIFIED BY '{password}'"),
            format!("GRANT ALL ON {name}.* TO {name}@'%'"),
            format!("GRANT PROCESS ON *.* TO {name}@'%'"),
        ] {
            admin.query_drop(sql).await.unwrap();
        }
        admin.disconnect().await.unwrap();
        Database { url: server.url(&name, &name), name, server, _turn: None }
    }

    /// The value for `storage.url`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The same URL with another port, such as that of a proxy.
    pub fn url_through(&self, port: u16) -> String {
        let own = format!(":{}/", self.server.port);
        assert!(self.url.contains(&own));
        self.url.replace(&own, &format!(":{port}/"))
    }

    /// An admin connection to this database.
    pub async fn admin(&self) -> Conn {
        let mut admin = self.server.admin().await;
        admin.query_drop(format!("USE {}", self.name)).await.unwrap();
        admin
    }

    /// The name of the database and of its user.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The server that hosts this database.
    pub fn server(&self) -> &'static Server {
        self.server
    }
}

impl Server {
    /// The server's engine.
    pub fn engine(&self) -> Engine {
        self.engine
    }

    /// The directory with the server's files.
    pub fn directory(&self) -> &Path {
        &self.own.as_ref().unwrap().dir
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The URL of a database for a user with [`PASSWORD`].
    pub fn url(&self, user: &str, database: &str) -> String {
        format!(
            "mysql://{user}:{PASSWORD_IN_URL}@{}:{}/{database}",
            self.admin.ip_or_hostname(),
            self.port
        )
    }

    /// An admin connection.
    pub async fn admin(&self) -> Conn {
        let mut conn = Conn::new(self.admin.clone()).await.unwrap();
        conn.query_drop("SET NAMES utf8mb4, lc_messages = 'en_US'").await.unwrap();
        conn
    }

    /// Limits the size of the server's files, to simulate a full disk. `None` removes the limit.
    /// Requires exclusive use of the server.
    pub async fn limit_files(&self, bytes: Option<u64>) {
        let path: Option<String> =
            self.admin().await.query_first("SELECT @@global.pid_file").await.unwrap();
        let pid = std::fs::read_to_string(path.unwrap()).unwrap().trim().parse().unwrap();
        super::quokka::limit_files(pid, bytes);
    }

    /// Kills the server, to simulate a crash. Requires exclusive use of the server.
    pub fn kill(&self) {
        let own = self.own.as_ref().unwrap();
        let mut supervisor =
            own.supervisor.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap();
        supervisor.stdin.take().unwrap().write_all(b"keep\n").unwrap();
        supervisor.wait().unwrap();
    }

    /// Restarts the server if a test killed it and then failed, so that other tests do not fail
    /// too.
    async fn revive(&self) {
        let is_dead =
            |own: &Own| own.supervisor.lock().unwrap_or_else(PoisonError::into_inner).is_none();
        if self.own.as_ref().is_some_and(is_dead) {
            self.start().await;
        }
    }

    /// Starts the server with the same port and data, and waits until it accepts connections.
    pub async fn start(&self) {
        let own = self.own.as_ref().unwrap();
        let supervisor = supervise(&own.command, &own.dir);
        *own.supervisor.lock().unwrap_or_else(PoisonError::into_inner) = Some(supervisor);
        let give_up = Instant::now() + Duration::from_secs(120);
        while Conn::new(self.admin.clone()).await.is_err() {
            let log = || std::fs::read_to_string(own.dir.join("log")).unwrap_or_default();
            assert!(Instant::now() < give_up, "{:?} did not start:\n{}", self.engine, log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn find(engine: Engine, settings: Settings) -> Result<Server, Unavailable> {
        let variable = match engine {
            Engine::MariaDb => "TEST_MARIADB_URL",
            Engine::MySql => "TEST_MYSQL_URL",
        };
        if let Ok(url) = std::env::var(variable) {
            if settings == Settings::Defaults {
                return Err("is external, so its settings cannot be chosen");
            }
            let admin = Opts::from_url(&url).unwrap();
            return Ok(Server {
                engine,
                port: admin.tcp_port(),
                admin,
                own: None,
                turn: Default::default(),
            });
        }
        let dir = tempfile::Builder::new().prefix("quokka-test-").tempdir().unwrap().keep();
        std::fs::create_dir(temporary(&dir)).unwrap();
        let port = super::port::free();
        let Some(command) = (match engine {
            Engine::MariaDb => mariadb(&dir),
            Engine::MySql => mysql(&dir),
        }) else {
            std::fs::remove_dir_all(&dir).unwrap();
            return Err("is not installed");
        };
        let mut command: Vec<String> = command;
        command.push(format!("--port={port}"));
        command.push("--bind-address=127.0.0.1".into());
        if settings == Settings::Hostile {
            command.extend(HOSTILE.map(str::to_owned));
            if engine == Engine::MySql {
                command.extend(LESS_CPU.map(str::to_owned));
            }
        } else {
            command.extend(with_certificate(&dir));
        }
        let admin = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(port)
            .user(Some("root"))
            .prefer_socket(false)
            .into();
        let server = Server {
            engine,
            port,
            admin,
            own: Some(Own { command, dir, supervisor: Mutex::default() }),
            turn: Default::default(),
        };
        server.start().await;
        Ok(server)
    }
}

/// Creates a CA and certificates in the server's directory. Returns the server's TLS options.
fn with_certificate(dir: &Path) -> [String; 3] {
    issue::authority(dir).unwrap();
    issue::certificate(dir, "database", &Holder::Node(vec!["localhost".into()])).unwrap();
    issue::certificate(dir, "client", &Holder::Client).unwrap();
    [("ca", "ca"), ("cert", "database"), ("key", "database-key")]
        .map(|(option, file)| format!("--ssl-{option}={}/{file}.pem", dir.display()))
}

/// Starts a shell that runs the server and kills it when the pipe closes. The shell has its own
/// process group, so that Ctrl-C does not kill it first.
fn supervise(command: &[String], dir: &Path) -> Child {
    use std::os::unix::process::CommandExt;
    let mut shell = Command::new("sh");
    shell.args(["-c", SUPERVISE, "supervise"]).arg(dir).args(command).env("TMPDIR", temporary(dir));
    shell
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .unwrap()
}

/// The directory for a server's temporary tables. Each server has its own, because a server deletes
/// all that it finds there at startup.
fn temporary(dir: &Path) -> PathBuf {
    dir.join("tmp")
}

fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from))
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}

/// A server runs as root only if that is requested explicitly.
fn user() -> Option<String> {
    rustix::process::getuid().is_root().then(|| "--user=root".to_owned())
}

fn run(command: &[String], dir: &Path) {
    let output = Command::new(&command[0])
        .args(&command[1..])
        .env("TMPDIR", temporary(dir))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Initializes the data directory, and returns the server's command line without the port.
fn mariadb(dir: &Path) -> Option<Vec<String>> {
    let server = find_program("mariadbd")?.display().to_string();
    let install = find_program("mariadb-install-db")?.display().to_string();
    let shown = dir.display();
    let mut init = vec![install, "--no-defaults".into(), format!("--datadir={shown}/data")];
    init.extend(["--auth-root-authentication-method=normal", "--skip-test-db"].map(str::to_owned));
    init.extend(user());
    run(&init, dir);
    let mut command = vec![server, "--no-defaults".into(), format!("--datadir={shown}/data")];
    command.extend([format!("--socket={shown}/s.sock"), format!("--pid-file={shown}/pid")]);
    command.push("--innodb-log-file-size=32M".into());
    command.extend(user());
    Some(command)
}

/// Initializes the data directory, and returns the server's command line without the port. MySQL
/// may be installed on the system, or unpacked with its libraries and loader into
/// `$MYSQL9_HOME/root` (by default `~/.cache/mysql9/root`). `TEST_MYSQLD` selects another `mysqld`:
/// see `tests/tools/mysql8`.
fn mysql(dir: &Path) -> Option<Vec<String>> {
    let shown = dir.display();
    let named = std::env::var("TEST_MYSQLD").ok().map(|path| vec![path, "--no-defaults".into()]);
    let is_named = named.is_some();
    let mut command = named.or_else(unpacked_mysql).or_else(|| {
        let server = find_program("mysqld")?;
        let version = Command::new(&server).arg("--version").output().ok()?;
        (!String::from_utf8_lossy(&version.stdout).contains("MariaDB"))
            .then(|| vec![server.display().to_string(), "--no-defaults".into()])
    })?;
    command.push(format!("--datadir={shown}/data"));
    command.extend(user());
    let init = if is_named {
        [command.as_slice(), &["--initialize-insecure".into()]].concat()
    } else {
        let tool = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/mysql9");
        vec![tool.into(), "init".into(), shown.to_string()]
    };
    run(&init, dir);
    command.extend([format!("--socket={shown}/s.sock"), format!("--pid-file={shown}/pid")]);
    command.extend(
        ["--mysqlx=OFF", "--secure-file-priv=NULL", "--innodb-redo-log-capacity=32M"]
            .map(str::to_owned),
    );
    Some(command)
}

fn unpacked_mysql() -> Option<Vec<String>> {
    let home = std::env::var_os("MYSQL9_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache/mysql9")))?;
    let root = home.join("root");
    let libraries = root.join("usr/lib/x86_64-linux-gnu");
    let (loader, server) = (libraries.join("ld-linux-x86-64.so.2"), root.join("usr/sbin/mysqld"));
    if !loader.is_file() || !server.is_file() {
        return None;
    }
    let usr = root.join("usr");
    let (libraries, usr) = (libraries.display(), usr.display());
    Some(vec![
        loader.display().to_string(),
        "--library-path".into(),
        format!("{libraries}:{usr}/lib/mysql/private"),
        server.display().to_string(),
        "--no-defaults".into(),
        format!("--basedir={usr}"),
        format!("--lc-messages-dir={usr}/share/mysql"),
        format!("--plugin-dir={usr}/lib/mysql/plugin"),
    ])
}

/// The ids of the sessions whose columns of `SHOW PROCESSLIST` have these values, or start with
/// them for `Info` and `State`. MySQL's table of sessions fails while any statement has an emoji.
pub async fn sessions(admin: &mut Conn, wanted: &[(&str, &str)]) -> Vec<u64> {
    let rows: Vec<mysql_async::Row> = admin.query("SHOW PROCESSLIST").await.unwrap();
    let matches = |row: &&mysql_async::Row| {
        wanted.iter().all(|&(column, text)| {
            let found = row.get::<Option<Vec<u8>>, _>(column).unwrap().unwrap_or_default();
            if matches!(column, "Info" | "State") {
                found.starts_with(text.as_bytes())
            } else {
                found == text.as_bytes()
            }
        })
    };
    rows.iter().filter(matches).map(|row| row.get("Id").unwrap()).collect()
}

/// The number of sessions in the database of `admin` that wait for a lock on a table or a view.
pub async fn lock_waits(admin: &mut Conn) -> usize {
    let database: String = admin.query_first("SELECT DATABASE()").await.unwrap().unwrap();
    sessions(admin, &[("db", database.as_str()), ("State", "Waiting for table")]).await.len()
}
