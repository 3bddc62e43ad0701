//! The settings of the HTTP server.

use quokka_platform::tls::Acceptor;
use std::num::NonZeroU32;
use std::time::Duration;

/// Settings of the HTTP server.
#[derive(Debug, Clone)]
pub struct Options {
    /// This node's name, for `Quokka-Handled-By`.
    pub node: String,
    /// Pages of other sites that may send requests from browsers; `*` for all.
    pub origins: Vec<String>,
    /// Further names of a server that listens on loopback only, or is open and has the console on;
    /// `*` for all.
    pub hosts: Vec<String>,
    /// Whether `/console` is served.
    pub has_console: bool,
    /// Whether 500 answers say what went wrong in a handler (`handlers.dev`).
    pub tells_causes: bool,
    /// The most bytes of one body.
    pub body_max: usize,
    /// The most bytes of one line among many commands.
    pub bulk_line_max: usize,
    /// The most bytes of answers to many commands that wait in temporary files, of all requests
    /// together.
    pub bulk_spill_max: u64,
    /// How many commands of a stream are under way while others send single ones.
    pub bulk_window: usize,
    /// The most commands of one bundle.
    pub bundle_max: usize,
    /// The most bytes of large answers to reads that wait for their clients to read them.
    pub unread_max: usize,
    /// How long a request's head may take from its first byte.
    pub header_timeout: Duration,
    /// The most bytes of a request's head; at least 8 KiB.
    pub header_bytes_max: usize,
    /// How long a body may take.
    pub body_timeout: Duration,
    /// How much one caller may ask for in a second; none for no limit.
    pub caller_rate: Option<NonZeroU32>,
    /// The most connections at once.
    pub connections_max: usize,
    /// How many open files are left to the rest of the program.
    pub files_reserved: u64,
    /// How long a connection may be silent between requests.
    pub idle_timeout: Duration,
    /// How long a stop may take.
    pub grace: Duration,
    /// Begins connections over TLS; none where clients speak without.
    pub tls: Option<Acceptor>,
}
