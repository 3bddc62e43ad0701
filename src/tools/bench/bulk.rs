//! A connection that streams commands to `POST /v1/commands` and reads the responses concurrently,
//! with a bounded number of commands in flight.

use super::command::{Command, Settled, kind};
use super::report::Tally;
use super::target::Template;
use super::wire::{Head, Wire, invalid, timed_out};
use super::{Load, PAUSE_MAX, PAUSE_MIN, RESPONSE_TIMEOUT};
use bytes::{Buf, BytesMut};
use quokka_platform::backoff::Backoff;
use quokka_platform::tls;
use std::collections::VecDeque;
use std::io::{Error, ErrorKind, Write};
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The maximum number of commands in flight.
const WINDOW_LINES: usize = 100;
/// Their maximum total size.
const WINDOW_BYTES: usize = 256 << 10;

/// The state of one connection's commands, across the requests that carry them.
struct Stream<'a> {
    load: &'a Load,
    tally: Tally,
    template: Template,
    connection: usize,
    step: usize,
    window: usize,
    /// In flight, in order.
    sent: VecDeque<Command>,
    /// Waiting for a retry with the same ids.
    again: VecDeque<Command>,
    /// Nothing is sent before this time, because the server is overloaded.
    resume: Instant,
}

/// Streams until the run ends and all of the connection's commands are settled.
pub(super) async fn connection(load: &Load, connection: usize) -> Tally {
    let template = load.target.line_template();
    let window = (WINDOW_BYTES / template.len()).clamp(1, WINDOW_LINES);
    let (sent, again) = (VecDeque::with_capacity(window), VecDeque::new());
    let mut stream = Stream {
        load,
        tally: Tally::default(),
        template,
        connection,
        step: 0,
        window,
        sent,
        again,
        resume: Instant::now(),
    };
    let mut backoff = Backoff::between(PAUSE_MIN, PAUSE_MAX);
    loop {
        let recorded = stream.step;
        if let Err(error) = stream.request().await {
            if stream.step > recorded {
                backoff.reset();
            }
            stream.lose(&error);
            backoff.wait().await;
        }
        if stream.is_finished() {
            return stream.tally;
        }
    }
}

impl Stream<'_> {
    fn is_over(&self) -> bool {
        Instant::now() >= self.load.stop
    }

    fn is_finished(&self) -> bool {
        self.is_over() && self.sent.is_empty() && self.again.is_empty()
    }

    /// Runs one streaming request. After an error, the commands in flight are still in `sent`.
    async fn request(&mut self) -> Result<(), Error> {
        let target = &self.load.target;
        let mut wire = Wire::connect(target).await?;
        let mut output = Vec::new();
        write!(
            output,
            "POST {}/v1/commands HTTP/1.1\r\n{}Content-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n",
            target.base, target.greeting
        )?;
        // TLS may buffer written bytes until they are flushed.
        let (is_buffered, mut is_flushed) = (matches!(wire.stream, tls::Stream::Tls(_)), true);
        let (mut reader, mut writer) = tokio::io::split(&mut wire.stream);
        let (mut head, mut responses, mut written) = (None::<Head>, BytesMut::new(), 0);
        let mut is_ended = false;
        let mut last_read = Instant::now();
        loop {
            if head.is_none() {
                head = Head::take(&mut wire.input)?;
            }
            let is_complete = match &mut head {
                Some(head) => head.body.take(&mut wire.input, &mut responses)?,
                None => false,
            };
            match &head {
                Some(head) if head.status != 200 && is_complete => {
                    return self.refused(head, &responses);
                }
                Some(head) if head.status == 200 => self.take_responses(&mut responses)?,
                _ => {}
            }
            if is_complete {
                return if self.sent.is_empty() {
                    Ok(())
                } else {
                    Err(ErrorKind::UnexpectedEof.into())
                };
            }
            if written == output.len() {
                output.clear();
                written = 0;
            }
            if !is_ended {
                self.fill(&mut output)?;
                if self.is_finished() {
                    output.extend_from_slice(b"0\r\n\r\n");
                    is_ended = true;
                }
            }
            let wake = if self.sent.len() < self.window && self.resume > Instant::now() {
                self.resume
            } else {
                last_read + RESPONSE_TIMEOUT
            };
            wire.input.reserve(4 << 10);
            let write = async {
                match &output[written..] {
                    [] => writer.flush().await.map(|()| None),
                    rest => writer.write(rest).await.map(Some),
                }
            };
            tokio::select! {
                count = reader.read_buf(&mut wire.input) => match count? {
                    0 => return Err(ErrorKind::UnexpectedEof.into()),
                    _ => last_read = Instant::now(),
                },
                count = write, if written < output.len() || !is_flushed => match count? {
                    Some(count) => {
                        written += count;
                        is_flushed = !is_buffered;
                    }
                    None => is_flushed = true,
                },
                () = tokio::time::sleep_until(wake.into()) => {
                    if last_read.elapsed() >= RESPONSE_TIMEOUT {
                        return Err(timed_out());
                    }
                }
            }
        }
    }

    /// Fills the window with one chunk of as many lines as fit.
    fn fill(&mut self, output: &mut Vec<u8>) -> Result<(), Error> {
        let now = Instant::now();
        if now < self.resume {
            return Ok(());
        }
        let room = self.window - self.sent.len();
        let fresh = if self.load.may_send(self.step, now) {
            room.saturating_sub(self.again.len())
        } else {
            0
        };
        let count = self.again.len().min(room) + fresh;
        if count == 0 {
            return Ok(());
        }
        write!(output, "{:x}\r\n", count * self.template.len())?;
        for _ in 0..count {
            let line = self.again.pop_front().unwrap_or_else(|| {
                let entity = self.load.entity(self.connection, self.step);
                self.step += 1;
                Command::new(entity, now)
            });
            output.extend_from_slice(
                self.template.fill(&self.load.target.entities[line.entity], &line.id),
            );
            self.sent.push_back(line);
        }
        output.extend_from_slice(b"\r\n");
        Ok(())
    }

    /// Settles the commands whose responses have arrived.
    fn take_responses(&mut self, responses: &mut BytesMut) -> Result<(), Error> {
        while let Some(end) = memchr::memchr(b'\n', responses) {
            let response = responses.split_to(end);
            responses.advance(1);
            if response.iter().all(u8::is_ascii_whitespace) {
                continue;
            }
            let line =
                self.sent.pop_front().ok_or_else(|| invalid("more responses than commands"))?;
            self.handle_response(line, &response)?;
        }
        Ok(())
    }

    fn handle_response(&mut self, mut line: Command, response: &[u8]) -> Result<(), Error> {
        let is_accepted = response.starts_with(b"{\"status\":200,");
        let status = if is_accepted { 200 } else { status(response)? };
        match line.receive(status, response) {
            Some(settled) => self.load.settle(&mut self.tally, line, settled),
            None => {
                self.retry(line);
                self.resume = Instant::now() + PAUSE_MIN * 4;
            }
        }
        Ok(())
    }

    /// Queues the command for a retry, unless its deadline has passed.
    fn retry(&mut self, line: Command) {
        if Instant::now() < self.load.give_up(line.may_have_happened) {
            return self.again.push_back(line);
        }
        self.load.settle(&mut self.tally, line, Settled::Failed);
    }

    /// Handles an error status for the whole request: none of its commands had an effect.
    fn refused(&mut self, head: &Head, body: &[u8]) -> Result<(), Error> {
        let kind = kind(head.status, body);
        let is_temporary = matches!(head.status, 429 | 503);
        for mut line in std::mem::take(&mut self.sent) {
            line.error.clone_from(&kind);
            match is_temporary {
                true => self.retry(line),
                false => self.load.settle(&mut self.tally, line, Settled::Failed),
            }
        }
        self.resume = Instant::now() + head.retry_after.unwrap_or(PAUSE_MIN * 4).min(PAUSE_MAX);
        Err(Error::other(kind))
    }

    /// Handles a broken connection: the commands in flight may have been recorded.
    fn lose(&mut self, error: &Error) {
        // Preserve the order: first the commands in flight, then the waiting ones.
        let waiting = std::mem::take(&mut self.again);
        for mut line in std::mem::take(&mut self.sent) {
            line.lose(error);
            self.retry(line);
        }
        waiting.into_iter().for_each(|line| self.retry(line));
    }
}

fn status(response: &[u8]) -> Result<u16, Error> {
    #[derive(serde::Deserialize)]
    struct Response {
        status: u16,
    }
    serde_json::from_slice(response)
        .map(|response: Response| response.status)
        .map_err(|error| invalid(&format!("a response line has no status: {error}")))
}
