//! The binary that benchmarks measure, and a server of it on a free port.

#![allow(dead_code, reason = "no benchmark uses all of it")]
#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// A command for the binary in `BINARY`, or else for the one that Cargo has built.
pub(crate) fn quokka() -> Command {
    let binary = std::env::var_os("BINARY").unwrap_or(env!("CARGO_BIN_EXE_quokka").into());
    Command::new(std::path::absolute(binary).unwrap())
}

/// A running server; it is killed when this is dropped.
pub(crate) struct Server {
    child: Child,
    /// Its address and port.
    pub address: String,
}

impl Server {
    /// Starts a server on a database with additional arguments, and waits until it listens.
    pub(crate) fn start(storage: &str, arguments: &[&str]) -> Server {
        Server::run(quokka(), storage, arguments)
    }

    /// Like [`Server::start`], with the binary of this command.
    pub(crate) fn run(mut command: Command, storage: &str, arguments: &[&str]) -> Server {
        command.args(["serve", "--listen", "127.0.0.1:0", "--storage", storage]).args(arguments);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let address = line.trim().rsplit_once("http://").unwrap().1.to_owned();
        Server { child, address }
    }

    /// Returns its base URL.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the process id.
    pub(crate) fn process(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
