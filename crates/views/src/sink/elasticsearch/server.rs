//! Requests to a search server, and what its answers mean.

use crate::sink::SinkError;
use reqwest::{Client, Method, StatusCode};
use serde::Deserialize;
use serde_json::Value as Json;
use std::time::Duration;
use url::Url;

/// How long connecting may take, and one answer.
const CONNECT_MAX: Duration = Duration::from_secs(2);
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The most bytes of an answer.
pub const BYTES_MAX: usize = 16 << 20;
/// The same where it holds one document. Earlier versions wrote as large ones as servers take.
const ONE_DOCUMENT_BYTES_MAX: usize = 101 << 20;

/// Where requests go.
#[derive(Clone)]
pub struct Server {
    client: Client,
    url: Url,
}

/// What a request carries.
pub enum Body<'b> {
    /// Elasticsearch refuses even an empty one where it expects none.
    None,
    Json(&'b Json),
    Lines(String),
}

/// What a server said, be it yes or no.
pub struct Answer {
    pub status: StatusCode,
    pub text: String,
}

impl Server {
    pub fn new(url: &str) -> Result<Server, String> {
        let mut url = Url::parse(url).map_err(|error| error.to_string())?;
        // Else what is joined to it takes the place of its last part.
        url.set_path(&format!("{}/", url.path().trim_end_matches('/')));
        let client = quokka_platform::proxy::client_for(&url)
            .connect_timeout(CONNECT_MAX)
            .timeout(ANSWER_MAX)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Server { client, url })
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Body<'_>,
    ) -> Result<Answer, SinkError> {
        self.send_within(method, path, body, BYTES_MAX).await
    }

    /// Asks for so many documents, or for half as many until they fit into an answer; returns that
    /// with their number.
    pub async fn ask_for_documents(
        &self,
        path: &str,
        mut count: usize,
        question: impl Fn(usize) -> Json,
    ) -> Result<(Answer, usize), SinkError> {
        loop {
            let bytes_max = if count > 1 { BYTES_MAX } else { ONE_DOCUMENT_BYTES_MAX };
            let question = question(count);
            match self.send_within(Method::POST, path, Body::Json(&question), bytes_max).await {
                Err(SinkError::TooLarge) if count > 1 => count /= 2,
                answer => return Ok((answer?, count)),
            }
        }
    }

    async fn send_within(
        &self,
        method: Method,
        path: &str,
        body: Body<'_>,
        bytes_max: usize,
    ) -> Result<Answer, SinkError> {
        let failed = |error: reqwest::Error| {
            SinkError::new(format!("the search server cannot be asked: {}", error.without_url()))
        };
        let url = self
            .url
            .join(path.trim_start_matches('/'))
            .map_err(|error| SinkError::new(error.to_string()))?;
        let request = self.client.request(method, url);
        let request = match body {
            Body::None => request,
            Body::Json(json) => {
                request.header("content-type", "application/json").body(json.to_string())
            }
            Body::Lines(lines) => {
                request.header("content-type", "application/x-ndjson").body(lines)
            }
        };
        let mut response = request.send().await.map_err(failed)?;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            // What it says may repeat the password.
            return Ok(Answer { status, text: String::new() });
        }
        if response.content_length().is_some_and(|length| length > bytes_max as u64) {
            return Err(SinkError::TooLarge);
        }
        let mut text = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            text.extend_from_slice(&chunk);
            if text.len() > bytes_max {
                return Err(SinkError::TooLarge);
            }
        }
        Ok(Answer { status, text: String::from_utf8(text).map_err(|_| unreadable())? })
    }
}

impl Answer {
    /// Its text, where it says yes.
    pub fn success(self) -> Result<String, SinkError> {
        if self.status.is_success() {
            return Ok(self.text);
        }
        let error = self.error();
        let reason =
            if error.is_object() { format!(": {}", reason(&error)) } else { String::new() };
        Err(SinkError::new(format!("the search server answers {}{reason}", self.status)))
    }

    /// Whether it says yes, or names this error, which means that there was nothing to do.
    pub fn success_or(self, harmless: &str) -> Result<(), SinkError> {
        if self.error()["type"] == harmless { Ok(()) } else { self.success().map(drop) }
    }

    /// The text of what a search found. A question that the server refuses is refused every time.
    pub fn found(self) -> Result<String, SinkError> {
        if self.status == StatusCode::BAD_REQUEST
            && self.error()["type"] == "search_phase_execution_exception"
        {
            return Err(SinkError::Refused(
                "the search server cannot answer this query: compare fewer or shorter values"
                    .into(),
            ));
        }
        self.success()
    }

    /// Null where it names none, as a proxy's page does not.
    fn error(&self) -> Json {
        parse::<Json>(&self.text).map(|answer| answer["error"].clone()).unwrap_or_default()
    }
}

pub fn unreadable() -> SinkError {
    SinkError::new("the search server gave an answer that cannot be read")
}

pub fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, SinkError> {
    serde_json::from_str(text).map_err(|_| unreadable())
}

/// What the server says of an error, without what it quotes of documents.
pub fn reason(error: &Json) -> String {
    let text = |name: &str| error[name].as_str().unwrap_or_default();
    let reason = text("reason").split(" Preview of field's value").next().unwrap_or_default();
    format!("{}: {reason}", text("type"))
}
