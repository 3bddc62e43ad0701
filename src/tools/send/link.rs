//! One connection to a server, and what its answers say about a try. It never tries twice.

use super::printable::printable;
use anyhow::{Context, anyhow};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, RETRY_AFTER};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use quokka_platform::tls::{Address, Connector};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;
use url::{Position, Url};

/// How long a server may say nothing: longer than its `commands.timeout` is by default.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The answers of status 500 by which quokka says that nothing happened.
const FAULTS: [&str; 4] = ["handler-failed", "state-invalid", "response-invalid", "internal"];

/// What one try of a command or bundle came to.
#[derive(Debug, Clone)]
pub enum Heard {
    /// What is recorded under its id.
    Recorded {
        /// Whether that was there before this try.
        is_replayed: bool,
        /// Whether it is the answer to another request.
        is_mismatch: bool,
        /// Why a rule said no; none where it happened.
        rejection: Option<String>,
    },
    /// This try did nothing, and another one would fare the same.
    Refused { code: String, reason: String },
    /// This try did nothing; a later one may.
    Busy { reason: String, wait: Duration },
    /// It may have happened.
    Doubt(String),
    /// This try did nothing, and no other line would fare better.
    Barred(String),
}

pub struct Link {
    url: Url,
    /// The URL as the user wrote it.
    shown: String,
    address: Address,
    connector: Connector,
    token: Option<String>,
    connection: Option<SendRequest<Full<Bytes>>>,
}

/// An answer, as far as it came.
struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Link {
    pub fn new(url: &str, token: Option<&str>, ca: Option<&Path>) -> anyhow::Result<Link> {
        let parsed = Url::parse(url).ok().and_then(|url| Some((Address::of(&url)?, url)));
        let (address, parsed) = parsed.with_context(|| format!("{url:?} is no http URL"))?;
        let (connector, token) = (Connector::to_server(url, ca)?, token.map(str::to_owned));
        Ok(Link { url: parsed, shown: url.to_owned(), address, connector, token, connection: None })
    }

    /// Sends commands in one request, and tells of each.
    pub async fn commands(&mut self, lines: &[&str]) -> Vec<Heard> {
        let body = Some(("application/x-ndjson", lines.join("\n")));
        let reply = match self.exchange("/v1/commands", body).await {
            Ok(reply) if reply.status == 200 => reply,
            Ok(reply) => {
                return match reply.heard() {
                    Heard::Refused { reason, .. } => vec![Heard::Barred(reason); lines.len()],
                    heard => vec![heard; lines.len()],
                };
            }
            Err(heard) => return vec![heard; lines.len()],
        };
        let mut answers = reply.body.split(|byte| *byte == b'\n');
        let mut next = || {
            let answer: Value = serde_json::from_slice(answers.next()?).ok()?;
            Some(heard(answer["status"].as_u64()?, &answer))
        };
        let cut_off = || Heard::Doubt("the answer ended before this line".into());
        lines.iter().map(|_| next().unwrap_or_else(cut_off)).collect()
    }

    pub async fn bundle(&mut self, bundle: &str) -> Heard {
        let body = Some(("application/json", bundle.to_owned()));
        self.exchange("/v1/bundles", body).await.map_or_else(|heard| heard, Reply::heard)
    }

    /// What is recorded under a command id of an entity, which is named as `type/id`.
    pub async fn look_up(&mut self, entity: &str, command_id: &str) -> Heard {
        let id =
            percent_encoding::utf8_percent_encode(command_id, percent_encoding::NON_ALPHANUMERIC);
        let path = format!("/v1/entities/{entity}/commands/{id}");
        self.exchange(&path, None).await.map_or_else(|heard| heard, Reply::heard)
    }

    pub async fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        let heard = match self.exchange(path, None).await {
            Ok(Reply { status: 200, body, .. }) => {
                return serde_json::from_slice(&body).context("the answer cannot be read");
            }
            Ok(reply) => reply.heard(),
            Err(heard) => heard,
        };
        Err(anyhow!("{}", heard.reason()))
    }

    /// A POST where there is a body, else a GET.
    async fn exchange(&mut self, path: &str, body: Option<(&str, String)>) -> Result<Reply, Heard> {
        let mut request = Request::builder()
            .uri(format!("{}{path}", self.url.path().trim_end_matches('/')))
            .header(HOST, &self.url[Position::BeforeHost..Position::AfterPort]);
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = match body {
            Some((media_type, text)) => {
                request.method(Method::POST).header(CONTENT_TYPE, media_type).body(text.into())
            }
            None => request.body(Full::default()),
        };
        let request = request.map_err(|error| Heard::Barred(error.to_string()))?;
        let unsent = |reason: String| Heard::Busy { reason, wait: Duration::ZERO };
        let mut connection = timeout(SILENCE_MAX, self.connect())
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|error| unsent(format!("cannot connect: {error:#}")))?;
        let response = match timeout(SILENCE_MAX, connection.try_send_request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(mut error)) => {
                let was_sent = error.take_message().is_none();
                let reason = format!("the connection broke: {:#}", anyhow!(error.into_error()));
                return Err(if was_sent { Heard::Doubt(reason) } else { unsent(reason) });
            }
            Err(_) => return Err(Heard::Doubt("no answer came in time".into())),
        };
        let (head, mut rest) = response.into_parts();
        let mut body = Vec::new();
        loop {
            match timeout(SILENCE_MAX, rest.frame()).await {
                Ok(Some(Ok(frame))) => body.extend(frame.into_data().unwrap_or_default()),
                Ok(None) => break self.connection = Some(connection),
                Ok(Some(Err(_))) | Err(_) => break,
            }
        }
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body })
    }

    async fn connect(&mut self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        if let Some(mut kept) = self.connection.take()
            && kept.ready().await.is_ok()
        {
            return Ok(kept);
        }
        let stream = self.connector.connect(&self.address).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // Ends with its sender and the last of its bodies.
        tokio::spawn(connection);
        Ok(sender)
    }
}

impl std::fmt::Display for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.shown)
    }
}

impl Reply {
    /// As the answer to one command or bundle.
    fn heard(self) -> Heard {
        let answer = serde_json::from_slice(&self.body).ok().filter(Value::is_object);
        let mut answer = answer.unwrap_or(json!({}));
        for mark in ["replayed", "mismatch"] {
            answer[mark] = self.headers.contains_key(format!("idempotency-{mark}")).into();
        }
        let seconds = self.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        match (heard(self.status.into(), &answer), seconds) {
            (Heard::Busy { reason, .. }, Some(seconds)) => {
                Heard::Busy { reason, wait: Duration::from_secs(seconds) }
            }
            (heard, _) => heard,
        }
    }
}

impl Heard {
    pub fn reason(&self) -> &str {
        match self {
            Heard::Recorded { rejection, .. } => rejection.as_deref().unwrap_or("it happened"),
            Heard::Refused { reason, .. }
            | Heard::Busy { reason, .. }
            | Heard::Doubt(reason)
            | Heard::Barred(reason) => reason,
        }
    }
}

/// An answer without a `code` may be that of a proxy, which knows nothing of what happened.
fn heard(status: u64, answer: &Value) -> Heard {
    let recorded = |rejection| Heard::Recorded {
        is_replayed: answer["replayed"] == true,
        is_mismatch: answer["mismatch"] == true,
        rejection,
    };
    let code = answer["code"].as_str();
    let reason = || match (code, answer["index"].as_u64()) {
        (None, _) => format!("status {status}, and no answer of quokka"),
        (Some(_), Some(index)) if answer["problem"].is_object() => {
            format!("command {index}: {}", fault(&answer["problem"]))
        }
        (Some(_), _) => fault(answer),
    };
    match (status, code) {
        (200, _) if answer["entity_id"].is_string() || answer["results"].is_array() => {
            recorded(None)
        }
        (422, Some("rejected")) => recorded(Some(reason())),
        (408 | 429 | 503, Some(_)) | (429, None) => {
            Heard::Busy { reason: reason(), wait: Duration::ZERO }
        }
        (401, _) | (300..500, None) => Heard::Barred(reason()),
        (400..500, Some(code)) => Heard::Refused { code: code.into(), reason: reason() },
        (500, Some(code)) if FAULTS.contains(&code) => {
            Heard::Refused { code: code.into(), reason: reason() }
        }
        _ => Heard::Doubt(reason()),
    }
}

fn fault(problem: &Value) -> String {
    let parts = ["/code", "/rejection/code", "/detail", "/handler/message"].into_iter();
    let parts: Vec<&str> = parts.filter_map(|pointer| problem.pointer(pointer)?.as_str()).collect();
    printable(&parts.join(": "))
}
