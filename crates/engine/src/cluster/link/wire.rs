//! Frames: a length, then a message by postcard. Several may share a chunk, and one may be spread
//! over several.

use crate::partition::{BundleError, Bundled, Command, CommandError, WhenFull};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use quokka_core::{Answer, CommandId, EntityId, EntityType, Json, Replay};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::time::Duration;

/// The longest message: more than any request or answer that the limits of the configuration allow.
const MESSAGE_MAX: usize = 32 << 20;
const LENGTH: usize = size_of::<u32>();

/// What is sent to an owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum ToOwner<'a> {
    /// Run a command.
    Command(Cow<'a, CommandRequest>),
    /// Look up the recorded answer of a command.
    LookUp {
        /// Identifies the request; the answer repeats it.
        number: u64,
        /// How long the answer is waited for.
        timeout: Duration,
        entity_type: EntityType,
        entity_id: EntityId,
        command_id: CommandId,
    },
    /// A liveness check.
    Ping,
    /// Run a bundle. Sent only where the owner takes them: see
    /// [`TAKES_BUNDLES`](super::TAKES_BUNDLES).
    Bundle(Cow<'a, BundleRequest>),
    /// Run a command of this caller. Sent only where the owner takes callers: see
    /// [`TAKES_CALLERS`](super::TAKES_CALLERS).
    CommandOf(Json, Cow<'a, CommandRequest>),
    /// Run a bundle whose commands have these callers, in their order. Sent as the one before.
    BundleOf(Vec<Option<Json>>, Cow<'a, BundleRequest>),
}

/// A bundle for its owner to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct BundleRequest {
    /// Identifies the request; the answer repeats it.
    pub number: u64,
    /// How long the answer is waited for.
    pub timeout: Duration,
    /// As [`CommandRequest::trace_id`].
    pub trace_id: Option<String>,
    /// In their order.
    pub commands: Vec<Bundled>,
}

impl BundleRequest {
    /// As it is sent, with the callers beside it.
    pub fn message(&self) -> ToOwner<'_> {
        if !have_callers(&self.commands) {
            return ToOwner::Bundle(Cow::Borrowed(self));
        }
        let callers = self.commands.iter().map(|bundled| bundled.command.caller.clone()).collect();
        ToOwner::BundleOf(callers, Cow::Borrowed(self))
    }

    /// Gives the commands back the callers that came beside them.
    pub fn with_callers(mut self, callers: Vec<Option<Json>>) -> BundleRequest {
        for (bundled, caller) in self.commands.iter_mut().zip(callers) {
            bundled.command.caller = caller;
        }
        self
    }
}

/// Whether any command of a bundle has a caller.
pub fn have_callers(commands: &[Bundled]) -> bool {
    commands.iter().any(|bundled| bundled.command.caller.is_some())
}

/// A command for its owner to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct CommandRequest {
    /// Identifies the request; the answer repeats it.
    pub number: u64,
    /// How long the answer is waited for.
    pub timeout: Duration,
    /// What to do where the queue is full.
    pub when_full: WhenFull,
    /// The W3C trace that the command belongs to: its id, or a whole `traceparent` where spans are
    /// wanted. Owners that make no spans only write the text into their log, whatever it is.
    pub trace_id: Option<String>,
    pub entity_type: EntityType,
    pub command: Command,
}

impl CommandRequest {
    /// As it is sent, with the caller beside it.
    pub fn message(&self) -> ToOwner<'_> {
        match &self.command.caller {
            None => ToOwner::Command(Cow::Borrowed(self)),
            Some(caller) => ToOwner::CommandOf(caller.clone(), Cow::Borrowed(self)),
        }
    }

    /// Gives the command back the caller that came beside it.
    pub fn with_caller(mut self, caller: Json) -> CommandRequest {
        self.command.caller = Some(caller);
        self
    }
}

/// What an owner sends. Answers have the numbers of their requests.
#[derive(Debug, Serialize, serde::Deserialize)]
pub enum FromOwner {
    /// What a command was answered.
    Answer { number: u64, result: Result<(Answer, Replay), CommandError> },
    /// What a look-up found.
    Found { number: u64, result: Result<Option<Answer>, CommandError> },
    /// The owner is there.
    Pong,
    /// The owner takes no more; what it has taken it still answers.
    Leaving,
    /// The owner cannot reach the database: whatever it has taken is better handled elsewhere.
    NoStorage,
    /// What a bundle was answered.
    BundleAnswer { number: u64, result: Result<(Vec<Answer>, Replay), BundleError> },
}

/// Appends a message to a chunk.
pub fn write<T: Serialize>(chunk: &mut BytesMut, message: &T) -> Result<(), postcard::Error> {
    let start = chunk.len();
    chunk.put_u32(0);
    let writer = postcard::to_io(message, chunk.writer())?;
    let chunk = writer.into_inner();
    let length = u32::try_from(chunk.len() - start - LENGTH)
        .map_err(|_| postcard::Error::SerializeBufferFull)?;
    chunk[start..start + LENGTH].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Puts messages together from the chunks that come.
#[derive(Default)]
pub struct Reader(BytesMut);

/// What came is no message of this version of quokka.
#[derive(Debug, thiserror::Error)]
#[error("a message cannot be read")]
pub struct Unreadable;

impl Reader {
    /// Takes a chunk.
    pub fn take(&mut self, chunk: &Bytes) {
        self.0.extend_from_slice(chunk);
    }

    /// The next message that is whole.
    pub fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Unreadable> {
        let Some(length) = self.0.first_chunk::<LENGTH>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MESSAGE_MAX {
            return Err(Unreadable);
        }
        if self.0.len() < LENGTH + length {
            self.0.reserve(LENGTH + length - self.0.len());
            return Ok(None);
        }
        self.0.advance(LENGTH);
        let message = self.0.split_to(length);
        postcard::from_bytes(&message).map(Some).map_err(|_| Unreadable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::CommandName;

    #[test]
    fn messages_are_found_wherever_the_chunks_end() {
        let look_up = |number| ToOwner::LookUp {
            number,
            timeout: Duration::from_millis(1500),
            entity_type: EntityType::trusted("account"),
            entity_id: EntityId::trusted("a"),
            command_id: CommandId::trusted("k"),
        };
        let mut sent = BytesMut::new();
        for message in [look_up(1), ToOwner::Ping, look_up(u64::MAX)] {
            write(&mut sent, &message).unwrap();
        }
        for size in [1, 2, 3, 5, 7, sent.len()] {
            let mut reader = Reader::default();
            let mut found = Vec::new();
            for chunk in sent.chunks(size) {
                reader.take(&Bytes::copy_from_slice(chunk));
                while let Some(message) = reader.next::<ToOwner<'_>>().unwrap() {
                    found.push(message);
                }
            }
            assert_eq!(found, [look_up(1), ToOwner::Ping, look_up(u64::MAX)], "chunks of {size}");
        }
    }

    /// Nodes of the last version before callers write and read commands in this form.
    #[test]
    fn commands_without_a_caller_keep_their_form() {
        let earlier = b"\0\x01\x02\0\0\0\x07account\x01a\x01k\0\x04open\x04null\0";
        let request = CommandRequest {
            number: 1,
            timeout: Duration::from_secs(2),
            when_full: WhenFull::Refuse,
            trace_id: None,
            entity_type: EntityType::trusted("account"),
            command: Command {
                entity_id: EntityId::trusted("a"),
                command_id: CommandId::trusted("k"),
                is_fresh_id: false,
                name: CommandName::trusted("open"),
                request: Json::null(),
                precondition: None,
                caller: None,
            },
        };
        assert_eq!(postcard::to_stdvec(&request.message()).unwrap(), earlier);
        assert_eq!(postcard::from_bytes::<ToOwner<'_>>(earlier).unwrap(), request.message());
    }

    #[test]
    fn what_is_no_message_is_refused() {
        let mut reader = Reader::default();
        reader.take(&Bytes::from_static(b"GET / HTTP/1.1\r\n"));
        assert!(reader.next::<ToOwner<'_>>().is_err());
        let mut reader = Reader::default();
        reader.take(&Bytes::from_static(&[0, 0, 0, 1, 99]));
        assert!(reader.next::<ToOwner<'_>>().is_err());
    }
}
