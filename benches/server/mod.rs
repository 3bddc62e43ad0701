//! A quokka server on a free port, for benchmarks.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// A running server; it is killed when this is dropped.
pub struct Server {
    child: Child,
    /// Its address and port.
    pub address: String,
}

impl Server {
    /// Starts a server on a database with additional arguments, and waits until it listens.
    pub fn start(storage: &str, arguments: &[&str]) -> Server {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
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

    /// Returns the process id.
    #[allow(dead_code, reason = "not every benchmark uses it")]
    pub fn process(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
