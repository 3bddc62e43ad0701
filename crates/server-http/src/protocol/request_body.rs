//! Reads a complete request body, within limits on size and time.

use super::problem::{Code, Problem};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The timeout restarts each time this many bytes have arrived.
const STEP: usize = 1024;

/// Strips the byte-order mark that Windows editors add.
pub(crate) fn without_mark(text: Bytes) -> Bytes {
    let mark = "\u{feff}".as_bytes();
    if text.starts_with(mark) { text.slice(mark.len()..) } else { text }
}

/// A request body, as delivered by the connection.
pub(crate) trait RequestBody:
    hyper::body::Body<Data = Bytes, Error: Display + Send> + Unpin + Send + 'static
{
}

impl<B: hyper::body::Body<Data = Bytes, Error: Display + Send> + Unpin + Send + 'static> RequestBody
    for B
{
}

/// Like [`read_raw_body`], but without a byte-order mark.
pub(crate) async fn read_body(
    body: impl RequestBody,
    bytes_max: usize,
    timeout: Duration,
    stop_reading: &CancellationToken,
) -> Result<Bytes, Problem> {
    read_raw_body(body, bytes_max, timeout, stop_reading, |_| Ok(())).await.map(without_mark)
}

/// Reads a whole body of at most `bytes_max` bytes. Each KiB must arrive within `timeout`. During
/// shutdown, `stop_reading` ends the wait.
///
/// If the declared length exceeds the limit, this fails before reading. Without a declared length,
/// it fails as soon as the limit is exceeded. `admit` gets the length so far before each piece is
/// kept.
pub(crate) async fn read_raw_body(
    body: impl RequestBody,
    bytes_max: usize,
    timeout: Duration,
    stop_reading: &CancellationToken,
    admit: impl FnMut(usize) -> Result<(), Problem>,
) -> Result<Bytes, Problem> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large(bytes_max));
    }
    tokio::select! {
        biased;
        read = collect(body, bytes_max, timeout, admit) => read,
        () = stop_reading.cancelled() => Err(Problem::shutting_down()),
    }
}

fn too_large(bytes_max: usize) -> Problem {
    Problem::new(Code::RequestTooLarge, format!("the body is larger than {bytes_max} bytes"))
        .with_number("bytes_max", bytes_max as u64)
}

fn too_slow(timeout: Duration) -> Problem {
    let seconds = timeout.as_secs_f32();
    let detail =
        format!("less than 1 KiB of the body arrived in {seconds} seconds; nothing was changed");
    Problem::new(Code::RequestTimeout, detail)
}

async fn collect(
    mut body: impl RequestBody,
    bytes_max: usize,
    timeout: Duration,
    mut admit: impl FnMut(usize) -> Result<(), Problem>,
) -> Result<Bytes, Problem> {
    let mut first = Bytes::new();
    let mut more = BytesMut::new();
    let (mut deadline, mut since) = (Instant::now() + timeout, 0);
    while let Some(frame) =
        timeout_at(deadline, body.frame()).await.map_err(|_| too_slow(timeout))?
    {
        let frame = frame.map_err(|error| {
            Problem::new(Code::MalformedJson, format!("the body is incomplete: {error}"))
        })?;
        let Ok(data) = frame.into_data() else { continue };
        let length = first.len() + more.len() + data.len();
        if length > bytes_max {
            return Err(too_large(bytes_max));
        }
        admit(length)?;
        since += data.len();
        if since >= STEP {
            (deadline, since) = (Instant::now() + timeout, 0);
        }
        if first.is_empty() {
            first = data;
        } else {
            more.extend_from_slice(&data);
        }
    }
    if more.is_empty() {
        return Ok(first);
    }
    Ok([&first[..], &more[..]].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;
    use std::convert::Infallible;

    fn chunks(
        chunks: &[&'static str],
    ) -> impl hyper::body::Body<Data = Bytes, Error = Infallible> + Unpin + use<> {
        let frames: Vec<_> = chunks
            .iter()
            .map(|chunk| Ok(Frame::data(Bytes::from_static(chunk.as_bytes()))))
            .collect();
        StreamBody::new(futures_util::stream::iter(frames))
    }

    #[tokio::test]
    async fn bodies_up_to_the_limit_are_read_whole() {
        let (time, stop_reading) = (Duration::from_secs(60), CancellationToken::new());
        for (body, expected) in [
            (&[][..], Ok("")),
            (&["{}"], Ok("{}")),
            (&["ab", "", "cd", "efgh"], Ok("abcdefgh")),
            (&["abcdefgh", "i"], Err(Code::RequestTooLarge)),
            (&["abcdefghi"], Err(Code::RequestTooLarge)),
        ] {
            let read = read_body(chunks(body), 8, time, &stop_reading)
                .await
                .map_err(|problem| problem.code());
            assert_eq!(read, expected.map(|text| Bytes::from_static(text.as_bytes())), "{body:?}");
        }
        let announced =
            read_body(Full::new(Bytes::from_static(b"123456789")), 8, time, &stop_reading)
                .await
                .map_err(|problem| problem.code());
        assert_eq!(announced, Err(Code::RequestTooLarge));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_is_read_as_long_as_it_is_steady() {
        use futures_util::StreamExt;
        for (each_second, expected) in [(100, Ok(30_000)), (10, Err(Code::RequestTimeout))] {
            let frames = futures_util::stream::iter(0..300).then(move |_| async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from(vec![b' '; each_second])))
            });
            let (body, time) = (StreamBody::new(frames.boxed()), Duration::from_secs(30));
            let read = read_body(body, 1 << 20, time, &CancellationToken::new()).await;
            assert_eq!(read.map(|body| body.len()).map_err(|problem| problem.code()), expected);
        }
    }

    #[tokio::test]
    async fn a_stalled_body_ends_on_timeout_or_shutdown() {
        let body =
            || StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, Infallible>>());
        let stop_reading = CancellationToken::new();
        let read = read_body(body(), 8, Duration::from_millis(5), &stop_reading)
            .await
            .map_err(|problem| problem.code());
        assert_eq!(read, Err(Code::RequestTimeout));
        stop_reading.cancel();
        let read = read_body(body(), 8, Duration::from_secs(60), &stop_reading)
            .await
            .map_err(|problem| problem.code());
        assert_eq!(read, Err(Code::ShuttingDown));
        let complete = read_body(chunks(&["a", "b"]), 8, Duration::from_secs(60), &stop_reading)
            .await
            .map_err(|problem| problem.code());
        assert_eq!(
            complete,
            Ok(Bytes::from_static(b"ab")),
            "a complete body is read during shutdown"
        );
    }
}
