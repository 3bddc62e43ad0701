//! The settings of the HTTP server.

use quokka_platform::tls::Acceptor;
use std::num::NonZeroU32;
use std::time::Duration;

/// Settings of the HTTP server.
#[derive(Debug, Clone)]
pub struct Options {
    /// This node's name, for `Quokka-Handled-By`.
    pub node: String,
    /// The origins allowed to send cross-origin requests; `*` allows all.
    pub origins: Vec<String>,
    /// Additional host names of a server that listens only on loopback, or that has the console
    /// enabled without authentication; `*` allows all.
    pub hosts: Vec<String>,
    /// Whether `/console` is served.
    pub has_console: bool,
    /// Whether 500 responses include the details of a handler's failure (`handlers.dev`).
    pub shows_causes: bool,
    /// The maximum size of a request body, in bytes.
    pub body_max: usize,
    /// The maximum size of a line in a bulk request, in bytes.
    pub bulk_line_max: usize,
    /// The maximum total bytes of bulk responses buffered in temporary files.
    pub bulk_spill_max: u64,
    /// The maximum total bytes of CSV downloads buffered in temporary files.
    pub csv_spill_max: u64,
    /// How many CSV results are read from the database concurrently.
    pub csv_snapshots_max: usize,
    /// The maximum number of commands in a bundle.
    pub bundle_max: usize,
    /// The maximum total bytes of large read responses that clients have not yet received.
    pub unread_max: usize,
    /// How long the request headers may take, from their first byte.
    pub header_timeout: Duration,
    /// The maximum size of the request line and headers, in bytes; at least 8 KiB.
    pub header_bytes_max: usize,
    /// How long each KiB of a body may take.
    pub body_timeout: Duration,
    /// The rate limit per caller and second, if any.
    pub caller_rate: Option<NonZeroU32>,
    /// The maximum number of open connections.
    pub connections_max: usize,
    /// How many file descriptors are reserved for the rest of the process.
    pub files_reserved: u64,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    /// How long a graceful shutdown may take.
    pub grace: Duration,
    /// Accepts TLS connections, or `None` for plain HTTP.
    pub tls: Option<Acceptor>,
}
