//! A real etcd, on free ports and with its own data directory. It never outlives the test: a shell
//! kills it when a pipe from the test process closes.

use super::port;
use etcd_client::{Client, ConnectOptions};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

const SUPERVISE: &str = r#"dir=$1; shift; "$@" </dev/null >>"$dir/log" 2>&1 & pid=$!; echo $pid >"$dir/pid.new"; mv "$dir/pid.new" "$dir/pid"; read how; kill -CONT $pid; kill -KILL $pid; wait $pid"#;

/// An etcd that is running, or was killed and can be restarted.
pub struct Etcd {
    dir: tempfile::TempDir,
    port: u16,
    peer_port: u16,
    supervisor: Option<Child>,
}

impl Etcd {
    /// Starts etcd. Returns `None` if it is not installed.
    pub async fn start() -> Option<Etcd> {
        let has_etcd = Command::new("etcd")
            .arg("--version")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success());
        if !has_etcd {
            return super::missing::server("etcd");
        }
        let mut etcd = Etcd {
            dir: tempfile::tempdir().unwrap(),
            port: port::free(),
            peer_port: port::free(),
            supervisor: None,
        };
        etcd.restart().await;
        Some(etcd)
    }

    /// `http://127.0.0.1:PORT`
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Restarts etcd with the same data and ports.
    pub async fn restart(&mut self) {
        let (client, peer) = (self.url(), format!("http://127.0.0.1:{}", self.peer_port));
        let dir = self.dir.path();
        let mut shell = Command::new("sh");
        shell
            .args(["-c", SUPERVISE, "supervise"])
            .arg(dir)
            .args(["etcd", "--data-dir"])
            .arg(dir.join("data"));
        shell.args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
            "--listen-peer-urls",
            &peer,
        ]);
        shell.args([
            "--initial-advertise-peer-urls",
            &peer,
            "--initial-cluster",
            &format!("default={peer}"),
        ]);
        self.supervisor = Some(
            shell
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            // The health check works with or without authentication.
            let response = tokio::time::timeout(
                Duration::from_secs(1),
                super::quokka::client().get(format!("{client}/health")).send(),
            )
            .await;
            if matches!(response, Ok(Ok(reply)) if reply.status().is_success()) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "etcd did not start:\n{}",
                std::fs::read_to_string(dir.join("log")).unwrap_or_default()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        let Some(mut supervisor) = self.supervisor.take() else { return };
        drop(supervisor.stdin.take());
        supervisor.wait().unwrap();
    }

    /// Deletes its data. It must not be running.
    pub fn wipe(&self) {
        assert!(self.supervisor.is_none());
        std::fs::remove_dir_all(self.dir.path().join("data")).unwrap();
    }

    pub fn signal(&self, signal: Signal) {
        let pid = read_pid(self.dir.path());
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    pub async fn client(&self) -> Client {
        Client::connect([self.url()], None).await.unwrap()
    }

    /// Enables authentication, with this password for `root`.
    pub async fn require_password(&self, password: &str) {
        let mut client = self.client().await;
        client.user_add("root", password, None).await.unwrap();
        client.user_grant_role("root", "root").await.unwrap();
        client.auth_enable().await.unwrap();
        let options = ConnectOptions::new().with_user("root", password);
        Client::connect([self.url()], Some(options)).await.unwrap();
    }
}

fn read_pid(dir: &Path) -> i32 {
    std::fs::read_to_string(dir.join("pid")).unwrap().trim().parse().unwrap()
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}
