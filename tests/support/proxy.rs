//! A TCP proxy for MySQL and MariaDB. It parses their packets, so it can break a connection at a
//! chosen point of a chosen statement. It runs in the test's runtime, and ends with it.

use quokka_platform::task;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// A fault to inject. A statement is selected by a substring of its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// No fault.
    PassThrough,
    /// New connections are closed immediately, and existing ones when they next send data.
    RefuseConnections,
    /// Connections stay open, but all data is dropped in both directions.
    BlackHole,
    /// The connection is closed before the statement reaches the server.
    CutBeforeRequest(&'static str),
    /// The connection is closed when half of the statement has reached the server.
    CutInsideRequest(&'static str),
    /// The server runs the statement, and the connection is closed before the response arrives.
    CutReply(&'static str),
    /// The statement reaches the server after [`DELAY`], which simulates a slow commit.
    Delay(&'static str),
    /// The first text is replaced with the second, which has the same length.
    Rewrite(&'static str, &'static str),
}

/// The minimum duration of a delayed statement.
pub const DELAY: Duration = Duration::from_millis(150);

/// Listens on a port of 127.0.0.1.
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
    stop: CancellationToken,
}

struct Shared {
    target: SocketAddr,
    fault: Mutex<Fault>,
    connections: AtomicUsize,
    cuts: AtomicUsize,
    delays: AtomicUsize,
    /// The statements since the recording began.
    recorded: Mutex<Option<Vec<String>>>,
}

impl Proxy {
    /// Starts a proxy for the port `target` on 127.0.0.1.
    pub async fn start(target: u16) -> Proxy {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared {
            target: (Ipv4Addr::LOCALHOST, target).into(),
            fault: Mutex::new(Fault::PassThrough),
            connections: AtomicUsize::new(0),
            cuts: AtomicUsize::new(0),
            delays: AtomicUsize::new(0),
            recorded: Mutex::default(),
        });
        let stop = CancellationToken::new();
        task::run(stop.clone().run_until_cancelled_owned(accept(
            listener,
            shared.clone(),
            stop.clone(),
        )));
        Proxy { port, shared, stop }
    }

    /// The port that the proxy listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sets the fault for both new and existing connections.
    pub fn set(&self, fault: Fault) {
        *self.shared.fault.lock().unwrap_or_else(PoisonError::into_inner) = fault;
    }

    /// The statements that are sent during an action.
    pub async fn record(&self, action: impl Future<Output = ()>) -> Vec<String> {
        *self.shared.recorded.lock().unwrap() = Some(Vec::new());
        action.await;
        self.shared.recorded.lock().unwrap().take().unwrap()
    }

    /// The number of connection attempts so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// The number of statements delayed so far.
    pub fn delays(&self) -> usize {
        self.shared.delays.load(Ordering::SeqCst)
    }

    /// The number of connections that a fault has closed or refused so far.
    pub fn cuts(&self) -> usize {
        self.shared.cuts.load(Ordering::SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Shared {
    fn fault(&self) -> Fault {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_cut(&self) {
        self.cuts.fetch_add(1, Ordering::SeqCst);
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>, stop: CancellationToken) {
    while let Ok((client, _)) = listener.accept().await {
        shared.connections.fetch_add(1, Ordering::SeqCst);
        if shared.fault() == Fault::RefuseConnections {
            shared.count_cut();
            continue;
        }
        let shared = shared.clone();
        let closed = stop.child_token();
        task::run(async move {
            let Ok(server) = TcpStream::connect(shared.target).await else { return };
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            let cut_reply = AtomicBool::new(false);
            // When either direction ends, both sockets close.
            tokio::select! {
                () = requests(from_client, to_server, &shared, &cut_reply) => {}
                () = replies(from_server, to_client, &shared, &cut_reply) => {}
                () = closed.cancelled() => {}
            }
        });
    }
}

/// Forwards packets one by one. Each has a three-byte length, a sequence byte and a payload.
async fn requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: &Shared,
    cut_reply: &AtomicBool,
) {
    loop {
        let mut packet = vec![0; 4];
        if from.read_exact(&mut packet).await.is_err() {
            return;
        }
        let length =
            usize::from(packet[0]) | usize::from(packet[1]) << 8 | usize::from(packet[2]) << 16;
        packet.resize(4 + length, 0);
        if from.read_exact(&mut packet[4..]).await.is_err() {
            return;
        }
        if let Some(recorded) = &mut *shared.recorded.lock().unwrap() {
            recorded.push(String::from_utf8_lossy(&packet[4..]).into_owned());
        }
        let has = |text: &str| memchr::memmem::find(&packet, text.as_bytes()).is_some();
        match shared.fault() {
            Fault::RefuseConnections => return shared.count_cut(),
            Fault::BlackHole => continue,
            Fault::CutBeforeRequest(text) if has(text) => return shared.count_cut(),
            Fault::CutInsideRequest(text) if has(text) => {
                let _ = to.write_all(&packet[..packet.len() / 2]).await;
                return shared.count_cut();
            }
            Fault::CutReply(text) if has(text) => cut_reply.store(true, Ordering::SeqCst),
            Fault::Delay(text) if has(text) => {
                shared.delays.fetch_add(1, Ordering::SeqCst);
                tokio::time::sleep(DELAY).await;
            }
            Fault::Rewrite(text, other) => {
                if let Some(at) = memchr::memmem::find(&packet, text.as_bytes()) {
                    packet[at..at + text.len()].copy_from_slice(other.as_bytes());
                }
            }
            Fault::PassThrough
            | Fault::CutBeforeRequest(_)
            | Fault::CutInsideRequest(_)
            | Fault::CutReply(_)
            | Fault::Delay(_) => {}
        }
        if to.write_all(&packet).await.is_err() {
            return;
        }
    }
}

async fn replies(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: &Shared,
    cut_reply: &AtomicBool,
) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        if cut_reply.load(Ordering::SeqCst) {
            return shared.count_cut();
        }
        if shared.fault() == Fault::BlackHole {
            continue;
        }
        if to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
}
