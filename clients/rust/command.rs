//! Commands and their answers.

use super::client::Client;
use super::error::{Error, typed};
use super::finite::is_finite;
use super::options::Pending;
use super::transport::{invalid, random};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::marker::PhantomData;

/// Follows the name of a command whose request JSON cannot hold. No server accepts such a name, so
/// a stored copy is not executed either.
const NOT_FINITE: &str = " has NaN or infinity in its request";

/// A command of any type. As JSON it can be stored, and sent again by any client.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Such as `account`.
    pub entity_type: String,
    /// Such as `alice`.
    pub entity_id: String,
    /// Such as `charge`.
    pub command: String,
    /// Where there is none, a UUID is made before the first try.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_id: Option<String>,
    /// `null` where there is none.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub request: Value,
    /// See [`Call::if_version`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// See [`Call::from`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub from: BTreeMap<String, (usize, String)>,
}

impl Command {
    pub(super) fn only_reads(&self) -> bool {
        super::types::READING.contains(&(self.entity_type.as_str(), self.command.as_str()))
    }

    /// Fails if the request is not the one that was given.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.command.ends_with(NOT_FINITE) { Err(invalid(&self.command)) } else { Ok(()) }
    }

    /// With the id of all its tries. One that only reads has none: with an id that the entity has
    /// recorded, it would get the answer of that command.
    pub(super) fn identified(mut self) -> Command {
        if self.only_reads() {
            self.command_id = None;
        } else if self.command_id.is_none() {
            self.command_id = Some(uuid());
        }
        self
    }
}

fn uuid() -> String {
    let version_4 = (random() & !0xf000) | 0x4000;
    let variant_1 = (random() >> 2) | (1 << 63);
    let mut text = format!("{version_4:016x}{variant_1:016x}");
    for place in [20, 16, 12, 8] {
        text.insert(place, '-');
    }
    text
}

/// What an accepted command was answered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Answer<Response = Value> {
    /// That of the entity after it; none for a condition in a bundle.
    pub version: Option<u64>,
    /// Its place in the log, for `min` of a view; none where it only read.
    pub token: Option<String>,
    /// Whether it had happened before this try.
    #[serde(default)]
    pub replayed: bool,
    /// What the handler returned.
    #[serde(default)]
    pub response: Response,
}

impl Answer {
    /// The same with a response of a generated type.
    pub fn typed<Response: DeserializeOwned>(self) -> Result<Answer<Response>, Error> {
        let Answer { version, token, replayed, response } = self;
        Ok(Answer { version, token, replayed, response: typed(&response)? })
    }

    pub(super) fn read(json: Value) -> Option<Answer> {
        json.get("response")?;
        serde_json::from_value(json).ok()
    }
}

/// What a bundle was answered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BundleAnswer {
    /// In the order of its commands.
    pub results: Vec<Answer>,
    /// The place of the whole in the log; none where it only read.
    pub token: Option<String>,
}

/// An entity as it is now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Versioned<State> {
    /// For [`Call::if_version`].
    pub version: u64,
    /// The document.
    pub state: State,
}

/// A command that is not sent yet. Await it for its response, or put it into a bulk or a bundle.
#[must_use = "a command is sent when it is awaited"]
pub struct Call<Response> {
    client: Client,
    command: Command,
    response: PhantomData<fn() -> Response>,
}

impl<Response: DeserializeOwned> Call<Response> {
    /// Names what is wanted, such as `pay-31`: an entity does it once, however often it is asked.
    pub fn id(mut self, command_id: impl Into<String>) -> Self {
        self.command.command_id = Some(command_id.into());
        self
    }

    /// Only if the entity is at this version; 0 is that of one that has none yet.
    pub fn if_version(mut self, version: u64) -> Self {
        self.command.if_version = Some(version);
        self
    }

    /// In a bundle: puts into `place` of the request what the response of an earlier command has
    /// at `source`, in place of a member that is there. Commands are counted from 0, and places are
    /// JSON pointers.
    pub fn from(mut self, place: &str, command: usize, source: &str) -> Self {
        self.command.from.insert(place.to_owned(), (command, source.to_owned()));
        self
    }

    /// The command, to be stored or put among those of other types.
    pub fn command(self) -> Command {
        self.command
    }

    /// Sends it, and gives version and token beside the response.
    pub async fn answer(self) -> Result<Answer<Response>, Error> {
        let command = self.command.identified();
        let answer = self.client.send_identified(&command).await?;
        answer.typed().map_err(|error| error.about(vec![command]))
    }
}

impl<Response: DeserializeOwned + 'static> IntoFuture for Call<Response> {
    type Output = Result<Response, Error>;
    type IntoFuture = Pending<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.answer().await?.response) })
    }
}

impl<Response> From<Call<Response>> for Command {
    fn from(call: Call<Response>) -> Command {
        call.command
    }
}

/// What the generated type of an entity holds.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) entity_type: &'static str,
    pub(super) entity_id: String,
}

impl Target {
    pub(super) fn call<Response>(&self, name: &str, request: impl Serialize) -> Call<Response> {
        let command = Command {
            entity_type: self.entity_type.to_owned(),
            entity_id: self.entity_id.clone(),
            command: format!("{name}{}", if is_finite(&request) { "" } else { NOT_FINITE }),
            request: json!(request),
            ..Command::default()
        };
        Call { client: self.client.clone(), command, response: PhantomData }
    }

    pub(super) async fn get<State: DeserializeOwned>(
        &self,
    ) -> Result<Option<Versioned<State>>, Error> {
        let parts = ["entities", self.entity_type, &self.entity_id];
        match self.client.read::<Versioned<Value>>(&parts, &[]).await {
            Ok(Versioned { version, state }) => {
                Ok(Some(Versioned { version, state: typed(&state)? }))
            }
            Err(error) if error.is_refused_as(404, "entity-not-found") => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Reads a member for which `null` is something else than being left out.
pub(super) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
