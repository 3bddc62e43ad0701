//! Fixtures for the cluster tests: a node's queues on a temporary database, and a scripted owner.

use super::link::wire::{BundleRequest, CommandRequest, FromOwner, Reader, ToOwner, write};
use super::link::{LinkContext, MEDIA_TYPE};
use super::peer::Peer;
use crate::partition::{self, BundleResult, Command, CommandResult, Partitions, WhenFull};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use quokka_core::{
    CommandId, CommandName, EntityId, EntityType, Json, Member, NodeId, Precondition, ShardCount,
};
use quokka_handler::native::{Context, Entity, Rejection};
use quokka_handler::{HandlerSet, RandomKey};
use quokka_platform::metrics::ForwardMetrics;
use quokka_platform::task;
use quokka_platform::tls::Connector;
use quokka_storage::log::Log;
use quokka_storage::store::{self, Content, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// The link timeout in tests.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(300);
/// The timeout for anything that is expected to happen.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Notes {
    texts: Vec<String>,
}

/// The one entity type.
pub(super) fn account() -> EntityType {
    EntityType::trusted("account")
}

/// `note TEXT` creates the entity if it is missing and returns all notes so far. `open` only
/// creates it. `tear` requires it to exist. `pay` is a transaction.
fn handlers(store: &dyn Store) -> HandlerSet {
    let note = |text: String, notes: &mut Notes| {
        notes.texts.push(text);
        Ok::<_, Rejection>(notes.texts.concat())
    };
    let entity = Entity::new("account")
        .creates_if_missing("note", note)
        .creates("open", |(): (), _: &mut Notes| Ok::<_, Rejection>(()));
    let entity = entity.command("tear", |(): (), notes: &mut Notes| {
        notes.texts.clear();
        Ok::<_, Rejection>(())
    });
    let pay = |(): (), _: &mut Notes, _: &Context<'_>| Ok::<_, Rejection>(());
    let entity = entity.creates_if_missing("pay", pay).uses("pay", ["account"]);
    BTreeMap::from([(account(), entity.build(RandomKey::of(store.identity())).unwrap())])
}

const FILE: &str = "quokka.sqlite";

/// A node's queues, on a database in a temporary directory.
pub(super) struct Here {
    pub(crate) context: Arc<LinkContext>,
    store: Arc<dyn Store>,
    directory: tempfile::TempDir,
}

impl Here {
    pub(super) async fn new(timeout: Duration) -> Here {
        Here::with_silence_max(timeout, SILENCE_MAX).await
    }

    pub(super) async fn with_silence_max(timeout: Duration, silence_max: Duration) -> Here {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("sqlite:{}", directory.path().join(FILE).display());
        let options = store::Options {
            url,
            shards: ShardCount::new(2).unwrap(),
            pool: 2,
            statement_timeout: Duration::from_secs(10),
            retry_for: Duration::from_secs(2),
        };
        let store = store::open(&options).await.unwrap();
        store.create_type(&account()).await.unwrap();
        let peer = Peer::new(&NodeId::trusted("here"), store.identity(), Connector::plain());
        let context = LinkContext {
            partitions: node(store.clone(), timeout),
            peer,
            silence_max,
            metrics: ForwardMetrics::new(),
        };
        Here { context: Arc::new(context), store, directory }
    }

    /// Blocks all writes until the returned connection is dropped.
    pub(super) fn locked(&self) -> rusqlite::Connection {
        let lock = rusqlite::Connection::open(self.directory.path().join(FILE)).unwrap();
        lock.execute_batch("BEGIN IMMEDIATE").unwrap();
        lock
    }

    /// The caller of each of an entity's commands, or an empty string if it had none.
    pub(super) async fn callers(&self, entity: &str) -> Vec<String> {
        let (id, all) = (EntityId::trusted(entity), usize::MAX);
        let events = self.store.versions(&account(), &id, 0, all, all, Content::Whole).await;
        let name =
            |caller: Json| caller.parse::<BTreeMap<String, String>>().unwrap()["subject"].clone();
        let callers = events.unwrap().into_iter().map(|stored| stored.event.caller.map(name));
        callers.map(Option::unwrap_or_default).collect()
    }

    /// The queues of another node on the same database.
    pub(super) fn another_node(&self) -> Partitions {
        node(self.store.clone(), Duration::from_secs(10))
    }
}

fn node(store: Arc<dyn Store>, timeout: Duration) -> Partitions {
    let options = partition::Options {
        timeout,
        queue_max: 1000,
        queue_bytes_max: 1 << 30,
        batch_rows_max: 100,
        batch_bytes_max: 1 << 20,
        row_bytes_max: 1 << 20,
        refuse_reuse: false,
        cache_bytes_max: 1 << 20,
        bundle_timeout: std::time::Duration::from_secs(2),
        retry_for: Duration::from_secs(1),
    };
    let handlers = handlers(&*store);
    Partitions::on(Log::new(store.clone()), options, store, handlers, None)
}

/// `note` with the command's id as its text.
pub(super) fn note(entity: &str, id: &str) -> Command {
    Command { request: Json::trusted(format!("{id:?}")), ..command(entity, id, "note") }
}

pub(super) fn command(entity: &str, id: &str, name: &str) -> Command {
    Command {
        entity_id: EntityId::trusted(entity),
        command_id: CommandId::trusted(id),
        is_fresh_id: false,
        name: CommandName::trusted(name),
        request: Json::null(),
        precondition: None,
        caller: None,
    }
}

pub(super) fn sent_by(caller: &str, command: Command) -> Command {
    Command { caller: Some(Json::trusted(format!("{{\"subject\":\"{caller}\"}}"))), ..command }
}

pub(super) fn at_version(version: u64, command: Command) -> Command {
    Command { precondition: Some(Precondition::Version(version)), ..command }
}

/// The owner's end of links, controlled by the test. Unread data stays buffered, as in a paused
/// process.
pub(super) struct Owner {
    pub(crate) member: Member,
    sessions: mpsc::Receiver<Session>,
}

/// One connection of the link.
pub(super) struct Session {
    incoming: Incoming,
    reader: Reader,
    /// Sending `None` breaks the connection.
    out: mpsc::Sender<Option<Bytes>>,
}

impl Owner {
    /// Accepts links on a new port.
    pub(super) async fn listen(name: &str) -> Owner {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member {
            id: NodeId::trusted(name),
            url: format!("http://{}", listener.local_addr().unwrap()),
        };
        let (taken, sessions) = mpsc::channel(16);
        task::run(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let taken = taken.clone();
                let serve = service_fn(move |request: Request<Incoming>| {
                    let taken = taken.clone();
                    async move {
                        let (out, chunks) = mpsc::channel(16);
                        let session = Session {
                            incoming: request.into_body(),
                            reader: Reader::default(),
                            out,
                        };
                        taken.send(session).await.map_err(io::Error::other)?;
                        let response = Response::builder().header(CONTENT_TYPE, MEDIA_TYPE);
                        Ok::<_, io::Error>(
                            response.body(StreamBody::new(chunks_of(chunks))).unwrap(),
                        )
                    }
                });
                task::run(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), serve),
                );
            }
        });
        Owner { member, sessions }
    }

    /// The next connection that the link makes.
    pub(super) async fn session(&mut self) -> Session {
        tokio::time::timeout(TEST_TIMEOUT, self.sessions.recv())
            .await
            .expect("the link connects")
            .unwrap()
    }
}

fn chunks_of(
    chunks: mpsc::Receiver<Option<Bytes>>,
) -> BoxStream<'static, Result<Frame<Bytes>, io::Error>> {
    Box::pin(stream::unfold(chunks, |mut chunks| async move {
        let frame = chunks.recv().await?.map(Frame::data).ok_or_else(|| io::Error::other("cut"));
        Some((frame, chunks))
    }))
}

impl Session {
    /// The next message, or `None` once the other end has disconnected.
    pub(super) async fn receive(&mut self) -> Option<ToOwner<'static>> {
        loop {
            if let Some(message) = self.reader.next().unwrap() {
                return Some(message);
            }
            let frame = tokio::time::timeout(TEST_TIMEOUT, self.incoming.frame())
                .await
                .expect("a frame should arrive")?
                .ok()?;
            self.reader.take(&frame.into_data().ok()?);
        }
    }

    /// The next command. Responds to pings meanwhile.
    pub(super) async fn command(&mut self) -> CommandRequest {
        loop {
            match self.receive().await.expect("a command should arrive") {
                ToOwner::Command(request) => return request.into_owned(),
                ToOwner::Ping => self.say(&FromOwner::Pong).await,
                other => panic!("expected a command, got {other:?}"),
            }
        }
    }

    /// The next bundle.
    pub(super) async fn bundle(&mut self) -> BundleRequest {
        loop {
            match self.receive().await.expect("a bundle should arrive") {
                ToOwner::Bundle(request) => return request.into_owned(),
                ToOwner::Ping => self.say(&FromOwner::Pong).await,
                other => panic!("expected a bundle, got {other:?}"),
            }
        }
    }

    /// The number of the next lookup.
    pub(super) async fn look_up(&mut self) -> u64 {
        loop {
            match self.receive().await.expect("a lookup should arrive") {
                ToOwner::LookUp { number, .. } => return number,
                ToOwner::Ping => self.say(&FromOwner::Pong).await,
                other => panic!("expected a lookup, got {other:?}"),
            }
        }
    }

    /// Responds only to pings, until the other end disconnects.
    pub(super) async fn idle(mut self) {
        while let Some(message) = self.receive().await {
            if message == ToOwner::Ping {
                self.say(&FromOwner::Pong).await;
            }
        }
    }

    pub(super) async fn say(&mut self, message: &FromOwner) {
        self.send(&frame(message)).await;
    }

    pub(super) async fn respond(&mut self, request: &CommandRequest, result: CommandResult) {
        self.say(&FromOwner::Answer { number: request.number, result }).await;
    }

    pub(super) async fn respond_to_bundle(
        &mut self,
        request: &BundleRequest,
        result: BundleResult,
    ) {
        self.say(&FromOwner::BundleAnswer { number: request.number, result }).await;
    }

    /// Sends raw bytes. The other end may have disconnected.
    pub(super) async fn send(&mut self, bytes: &[u8]) {
        let _ = self.out.send(Some(Bytes::copy_from_slice(bytes))).await;
    }

    /// Breaks the connection.
    pub(super) async fn cut(self) {
        let _ = self.out.send(None).await;
    }
}

pub(super) fn frame(message: &FromOwner) -> Vec<u8> {
    let mut chunk = BytesMut::new();
    write(&mut chunk, message).unwrap();
    chunk.to_vec()
}

/// Handles a forwarded command, as an owner does.
pub(super) async fn handle(node: &Partitions, request: &CommandRequest) -> CommandResult {
    node.submit(&request.entity_type, request.command.clone(), WhenFull::Refuse)
        .await?
        .answer()
        .await
}

/// Formats a result for assertions: the version and response, or the error.
pub(super) fn outcome_text(result: &CommandResult) -> String {
    match result {
        Ok((recorded, replay)) => {
            format!("{} {} {replay:?}", recorded.version, recorded.response.as_str())
        }
        Err(error) => format!("{error:?}"),
    }
}
