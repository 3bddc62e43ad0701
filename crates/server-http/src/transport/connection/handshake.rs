//! The TLS handshake. It runs in the connection's task and must finish within `header_timeout`.
//!
//! A client that sends plain HTTP gets an error response. Any other failed handshake just closes
//! the connection. Scanners and clients that distrust the certificate are common, so failures are
//! logged at level debug.

use super::{LINGER, stop_linger};
use crate::options::Options;
use crate::protocol::problem;
use quokka_platform::tls::{Acceptor, Shown, Stream};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The first byte of a TLS handshake record.
const HANDSHAKE: u8 = 22;

/// Performs the handshake and identifies the client. Returns `None` on failure or timeout.
pub(super) async fn begin(
    tls: &Acceptor,
    stream: TcpStream,
    options: &Options,
    stop: &CancellationToken,
) -> Option<(Stream, Shown)> {
    let stopped = async {
        stop.cancelled().await;
        sleep(stop_linger(options.grace)).await;
    };
    let begun = tokio::select! {
        begun = timeout(options.header_timeout, greet(tls, stream)) => begun,
        () = stopped => return None,
    };
    match begun.unwrap_or_else(|late| Err(late.into())) {
        Ok(begun) => begun,
        Err(error) => {
            tracing::debug!(%error, "TLS handshake failed");
            None
        }
    }
}

async fn greet(tls: &Acceptor, stream: TcpStream) -> io::Result<Option<(Stream, Shown)>> {
    let mut first = [0];
    match (stream.peek(&mut first).await?, first) {
        (0, _) => Ok(None),
        (_, [HANDSHAKE]) => tls.accept(stream).await.map(Some),
        // Every HTTP method starts with an uppercase letter.
        (_, [b'A'..=b'Z']) => {
            let _ = timeout(LINGER, respond_and_close(stream, &problem::tls_expected())).await;
            Ok(None)
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Sends the only response of a connection, and waits until the peer closes.
pub(crate) async fn respond_and_close(mut stream: TcpStream, response: &str) -> io::Result<()> {
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    let mut scratch = [0; 1024];
    while stream.read(&mut scratch).await? > 0 {}
    Ok(())
}
