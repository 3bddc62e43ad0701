//! Following the feed.

use super::client::Client;
use super::error::{Error, typed};
use super::transport::{Request, WAIT_FIRST, path};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Less than the 30 seconds after which many proxies give up.
const POLL: Duration = Duration::from_secs(25);

/// What a command did.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedEvent {
    /// Such as `account`.
    pub entity_type: String,
    /// Such as `alice`.
    pub entity_id: String,
    /// That of the entity after it.
    pub version: u64,
    /// Such as `charge`.
    pub command: String,
    /// Such as `pay-31`.
    pub command_id: String,
    /// As the handler got it.
    pub request: Value,
    /// What the handler returned, or its rejection.
    pub response: Value,
    /// Whether the handler said no.
    pub rejected: bool,
    /// The document after it; `null` where the entity was deleted, or its creation refused.
    pub state: Value,
    /// The shape in which the state was written.
    #[serde(default)]
    pub shape: u64,
    /// In RFC 3339.
    pub committed_at: String,
    /// The bundle in which it came.
    pub bundle: Option<BundlePart>,
    /// Who sent it; `null` where that is not known.
    #[serde(default)]
    pub caller: Value,
    /// The options of each timer and call that it set, and `null` for each that it cancelled.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub tasks: Value,
}

impl FeedEvent {
    /// The state as the generated type of `entity_type`; none where it is `null`.
    pub fn state<State: DeserializeOwned>(&self) -> Result<Option<State>, Error> {
        typed(&self.state)
    }
}

/// The place of an event in its bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundlePart {
    /// The same for all of its events.
    pub id: String,
    /// How many events the bundle made.
    pub size: usize,
    /// From 0.
    pub index: usize,
}

/// Events, and the place after them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedPage {
    /// There are none where only the place has moved.
    pub events: Vec<FeedEvent>,
    /// Store it together with what you made of the events: it is the next `since`.
    #[serde(rename = "next_batch")]
    pub next: String,
}

/// A place in the feed.
#[derive(Debug, Clone)]
#[must_use]
pub struct Follower {
    client: Client,
    parameters: BTreeMap<String, String>,
}

impl Client {
    /// Follows the events of these entity types from the oldest on; with `&[]`, those of all.
    pub fn follow(&self, types: &[&str]) -> Follower {
        let follower = Follower { client: self.clone(), parameters: BTreeMap::new() };
        if types.is_empty() { follower } else { follower.with("types", types.join(",")) }
    }

    /// Follows the events of one entity.
    pub fn follow_entity(&self, entity_type: &str, entity_id: &str) -> Follower {
        self.follow(&[]).with("entity", format!("{entity_type}/{entity_id}"))
    }
}

impl Follower {
    fn with(mut self, name: &str, value: String) -> Follower {
        self.parameters.insert(name.to_owned(), value);
        self
    }

    /// Begins after this token, or with `"now"` after the newest event. `None` changes nothing.
    pub fn since<'t>(self, token: impl Into<Option<&'t str>>) -> Follower {
        match token.into() {
            Some(token) => self.with("since", token.to_owned()),
            None => self,
        }
    }

    /// The most events of a page, up to 1,000; else 100.
    pub fn limit(self, limit: usize) -> Follower {
        self.with("limit", limit.to_string())
    }

    /// Shows rejected commands, too.
    pub fn with_rejected(self) -> Follower {
        self.with("rejected", "true".to_owned())
    }

    /// Waits for the next page, however long the servers are away. Nothing is lost where this is
    /// cancelled, as in `select!`.
    pub async fn next(&mut self) -> Result<FeedPage, Error> {
        let transport = &self.client.transport;
        let since = self.parameters.get("since");
        let mut parameters: Vec<_> = self.parameters.clone().into_iter().collect();
        // "now" becomes a token at once: after a broken poll it would mean a later place.
        if since.is_none_or(|since| since != "now") {
            parameters.push(("timeout".to_owned(), format!("{}s", POLL.as_secs())));
        }
        let request =
            Request { path: path(&["feed"], &parameters)?, poll: POLL, ..Request::default() };
        loop {
            let read = |json| serde_json::from_value::<FeedPage>(json).ok();
            let page = transport.tries().without_deadline().settle(&request, &[], read).await?;
            if !page.events.is_empty() || since != Some(&page.next) {
                self.parameters.insert("since".to_owned(), page.next.clone());
                return Ok(page);
            }
            // A node that is about to stop answers without waiting.
            tokio::time::sleep(WAIT_FIRST).await;
        }
    }
}
