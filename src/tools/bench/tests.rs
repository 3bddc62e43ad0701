//! Tests the load generator against correct, unreliable and incorrect fake servers.

use super::*;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use std::collections::HashMap;
use std::sync::Mutex;

/// How a fake server behaves.
#[derive(Clone, Copy, PartialEq)]
enum Behavior {
    Honest,
    /// Rejects a third of the commands. Rejections create versions too.
    Rejecting,
    /// Returns 503 or 504, or drops the connection, before or after it records the command.
    Troubled,
    /// Reports a version that is one higher than the number of recorded commands.
    Lying,
    /// Loses every tenth command that it acknowledged.
    Forgetful,
    /// Returns `entity-not-found` for every command.
    Refusing,
}

struct Fake {
    behavior: Behavior,
    /// The statuses by entity and command id. Their number is the entity's version.
    recorded: Mutex<HashMap<String, HashMap<String, u16>>>,
    attempts: AtomicU64,
}

impl Fake {
    /// Returns the status and body for one attempt, or `None` to drop the connection.
    fn handle(&self, entity: &str, id: &str) -> Option<(u16, String)> {
        let attempts = self.attempts.fetch_add(1, Ordering::Relaxed);
        // Dropped connections are rarer, because each loses the responses of a whole window.
        let failure = match attempts % 997 {
            _ if self.behavior != Behavior::Troubled => 0,
            at @ (4 | 500) => at,
            at => [0, 0, 2, 3, 0, 5][(at % 6) as usize],
        };
        match (self.behavior, failure) {
            (Behavior::Refusing, _) => {
                return Some((404, r#"{"code":"entity-not-found","status":404}"#.into()));
            }
            (_, 2) => return Some((503, r#"{"code":"overloaded","status":503}"#.into())),
            (_, 3) => return Some((504, r#"{"code":"outcome-unknown","status":504}"#.into())),
            (_, 4) => return None,
            _ => {}
        }
        let mut recorded = self.recorded.lock().unwrap();
        let responses = recorded.entry(entity.to_string()).or_default();
        let status = *responses.entry(id.to_string()).or_insert(
            if self.behavior == Behavior::Rejecting && attempts.is_multiple_of(3) {
                422
            } else {
                200
            },
        );
        let version = responses.len();
        if self.behavior == Behavior::Forgetful && attempts % 10 == 9 {
            responses.remove(id);
        }
        match failure {
            5 => Some((504, r#"{"code":"outcome-unknown","status":504}"#.into())),
            500 => None,
            _ if status == 200 => Some((200, format!(r#"{{"status":200,"version":{version}}}"#))),
            _ => Some((
                422,
                r#"{"code":"rejected","status":422,"rejection":{"code":"insufficient_funds"}}"#
                    .into(),
            )),
        }
    }

    fn version(&self, entity: &str) -> usize {
        let recorded = self.recorded.lock().unwrap().get(entity).map_or(0, HashMap::len);
        recorded + usize::from(self.behavior == Behavior::Lying)
    }
}

fn broken() -> Response {
    let body =
        futures_util::stream::once(async { Err::<Bytes, _>(std::io::Error::other("broken")) });
    Response::new(Body::from_stream(body))
}

async fn command(
    State(fake): State<Arc<Fake>>,
    Path((_, entity, _)): Path<(String, String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    assert_eq!(body, r#"{"amount":1}"#);
    assert_eq!(headers[header::CONTENT_TYPE], "application/json");
    match fake.handle(&entity, headers["idempotency-key"].to_str().unwrap()) {
        Some((status, body)) => {
            (StatusCode::from_u16(status).unwrap(), [(header::RETRY_AFTER, "0")], body)
                .into_response()
        }
        None => broken(),
    }
}

async fn read(
    State(fake): State<Arc<Fake>>,
    Path((_, entity)): Path<(String, String)>,
) -> Response {
    match fake.version(&entity) {
        0 => (StatusCode::NOT_FOUND, r#"{"code":"entity-not-found"}"#).into_response(),
        version => format!(r#"{{"state":{{}},"version":{version}}}"#).into_response(),
    }
}

/// Responds to each line as it arrives, while later ones are still being sent.
async fn bulk(State(fake): State<Arc<Fake>>, body: Body) -> Response {
    use futures_util::StreamExt;
    let lines = futures_util::stream::unfold(
        (body.into_data_stream(), Vec::new(), fake),
        |(mut body, mut rest, fake)| async move {
            let bytes = body.next().await?.ok()?;
            rest.extend_from_slice(&bytes);
            let end = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let lines: Vec<u8> = rest.drain(..end).collect();
            let mut responses = String::new();
            for line in String::from_utf8(lines).unwrap().lines() {
                let line: serde_json::Value = serde_json::from_str(line).unwrap();
                assert_eq!(
                    (&line["command"], &line["request"]["amount"]),
                    (&"deposit".into(), &1.into())
                );
                match fake.handle(
                    line["entity_id"].as_str().unwrap(),
                    line["command_id"].as_str().unwrap(),
                ) {
                    Some((_, response)) => responses += &(response + "\n"),
                    None => {
                        return Some((Err(std::io::Error::other("broken")), (body, rest, fake)));
                    }
                }
            }
            Some((Ok(responses), (body, rest, fake)))
        },
    );
    Response::new(Body::from_stream(lines))
}

/// Runs the load test against a fake server, with single requests and with streaming.
fn outcomes(behavior: Behavior, entities: usize) -> Vec<(Outcome, Arc<Fake>)> {
    outcomes_with(behavior, &Options { entities, ..options() })
}

fn outcomes_with(behavior: Behavior, options: &Options) -> Vec<(Outcome, Arc<Fake>)> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let run_one = |bulk| {
        let fake =
            Arc::new(Fake { behavior, recorded: Mutex::default(), attempts: AtomicU64::new(0) });
        let routes = Router::new()
            .route("/v1/entities/{type}/{id}/{command}", post(command))
            .route("/v1/entities/{type}/{id}", get(read))
            .route("/v1/commands", post(self::bulk))
            .with_state(fake.clone());
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = runtime.spawn(async { axum::serve(listener, routes).await });
        let outcome = run(&Options { url, bulk, ..options.clone() }).unwrap();
        server.abort();
        (outcome, fake)
    };
    [false, true].map(run_one).into()
}

fn options() -> Options {
    Options {
        url: "http://127.0.0.1:9865".into(),
        token: None,
        ca: None,
        entities: 10,
        connections: 4,
        duration: Duration::from_millis(200),
        entity_type: "account".into(),
        command: "deposit".into(),
        request: r#"{ "amount": 1 }"#.into(),
        bulk: false,
        bundle: false,
        view: None,
    }
}

fn recorded(fake: &Fake) -> u64 {
    fake.recorded.lock().unwrap().values().map(|responses| responses.len() as u64).sum()
}

#[test]
fn every_response_of_a_correct_server_is_counted() {
    for (outcome, fake) in outcomes(Behavior::Honest, 10) {
        assert!(outcome.report.committed > 0 && outcome.failure().is_none(), "{outcome}");
        assert_eq!(
            (outcome.report.committed, outcome.report.errors, outcome.checked),
            (recorded(&fake), 0, 10),
            "{outcome}"
        );
        assert_eq!(fake.recorded.lock().unwrap().len(), 10, "all entities are written");
        assert!(
            outcome.report.p50_ms > 0.0 && outcome.report.p50_ms <= outcome.report.p99_ms,
            "{outcome}"
        );
    }
}

#[test]
fn rejections_are_versions_too() {
    for (outcome, fake) in outcomes(Behavior::Rejecting, 1) {
        assert!(outcome.report.committed > 0 && outcome.failure().is_none(), "{outcome}");
        assert_eq!(
            (outcome.report.committed, outcome.report.errors),
            (recorded(&fake), 0),
            "{outcome}"
        );
    }
}

#[test]
fn transient_errors_are_retried_with_the_same_command_id() {
    for (outcome, fake) in outcomes(Behavior::Troubled, 3) {
        assert!(fake.attempts.load(Ordering::Relaxed) > outcome.report.committed, "no retries");
        assert_eq!((outcome.failure(), outcome.report.errors), (None, 0), "{outcome}");
        assert_eq!(outcome.report.committed, recorded(&fake), "{outcome}");
    }
}

#[test]
fn wrong_final_versions_are_detected() {
    for behavior in [Behavior::Lying, Behavior::Forgetful] {
        for (outcome, _) in outcomes(behavior, 3) {
            let failure = outcome.failure().unwrap_or_default();
            assert!(
                failure.contains("3 of 3 entities do not match the responses, such as account/"),
                "{failure}\n{outcome}"
            );
        }
    }
}

#[test]
fn a_run_without_a_recorded_command_fails_with_the_reason() {
    for (outcome, _) in outcomes(Behavior::Refusing, 3) {
        assert_eq!((outcome.report.committed, outcome.report.tps), (0, 0.0));
        assert_eq!(outcome.errors[0].0, "404 entity-not-found");
        assert_eq!(outcome.errors[0].1, outcome.report.errors);
        assert!(outcome.failure().unwrap_or_default().contains("the command must create them"));
    }
}

#[test]
fn an_unreachable_server_is_reported() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let error =
        run(&Options { url: format!("http://{closed}"), ..options() }).unwrap_err().to_string();
    assert!(
        error.starts_with(&format!("http://{closed} cannot be reached: connection refused"))
            && error.contains("quokka serve"),
        "{error}"
    );
}

#[test]
fn a_peer_that_does_not_speak_http_is_reported() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        std::io::Write::write_all(&mut listener.accept().unwrap().0, b"5.7.0 mysql\n\n").unwrap()
    });
    let error = run(&Options { url, ..options() }).unwrap_err().to_string();
    assert!(error.contains("does not speak HTTP"), "{error}");
    server.join().unwrap();
}

#[test]
fn invalid_arguments_are_reported() {
    let refused = |options: Options| run(&options).unwrap_err().to_string();
    assert_eq!(
        refused(Options { connections: 0, ..options() }),
        "--connections is 0; allowed: 1 to 20000"
    );
    assert_eq!(
        refused(Options { entities: 0, ..options() }),
        "--entities is 0; allowed: 1 to 10000000"
    );
    assert!(
        refused(Options { duration: Duration::ZERO, ..options() }).starts_with("--duration is 0")
    );
    assert!(
        refused(Options { request: "{amount:1}".into(), ..options() })
            .starts_with("--request is not valid JSON: ")
    );
    assert!(
        refused(Options { entity_type: "Account".into(), ..options() })
            .starts_with("--type \"Account\": ")
    );
    assert!(refused(Options { command: "".into(), ..options() }).starts_with("--command \"\": "));
    assert!(
        refused(Options { url: "localhost:9865".into(), ..options() })
            .starts_with("--url \"localhost:9865\" is not an HTTP URL")
    );
    assert!(
        refused(Options {
            url: "https://localhost".into(),
            ca: Some("no/such.pem".into()),
            ..options()
        })
        .starts_with("--ca no/such.pem: cannot be read")
    );
}

#[test]
fn the_json_line_has_the_promised_keys_in_order() {
    let report = Report {
        tps: 1.5,
        p50_ms: 0.25,
        p99_ms: 2.0,
        committed: 3,
        errors: 0,
        seconds: 2.0,
        connections: 4,
        entities: 5,
        view_lag_p50_ms: None,
        view_lag_p99_ms: None,
    };
    let expected = r#"{"tps":1.5,"p50_ms":0.25,"p99_ms":2.0,"committed":3,"errors":0,"seconds":2.0,"connections":4,"entities":5}"#;
    assert_eq!(serde_json::to_string(&report).unwrap(), expected);
}

#[test]
fn responses_are_parsed_at_any_split_point() {
    let message = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nRetry-After: 2\r\n\r\n4\r\nab\r\n\r\n3;x=y\r\nc\nd\r\n0\r\nA: b\r\n\r\nnext";
    for cut in 0..message.len() {
        let (mut input, mut content, mut head) =
            (bytes::BytesMut::new(), bytes::BytesMut::new(), None);
        let mut is_complete = false;
        for part in [&message[..cut], &message[cut..]] {
            input.extend_from_slice(part);
            if head.is_none() {
                head = wire::Head::take(&mut input).unwrap();
            }
            is_complete |=
                head.as_mut().is_some_and(|head| head.body.take(&mut input, &mut content).unwrap());
        }
        let head = head.unwrap();
        assert_eq!((head.status, head.retry_after), (200, Some(Duration::from_secs(2))));
        assert_eq!(
            (is_complete, &content[..], &input[..]),
            (true, &b"ab\r\nc\nd"[..], &b"next"[..]),
            "cut at {cut}"
        );
    }
}

#[test]
fn a_run_that_ends_before_it_has_connected_still_sends_commands() {
    let options = Options { duration: Duration::from_nanos(1), ..options() };
    for (outcome, _) in outcomes_with(Behavior::Honest, &options) {
        assert!(outcome.report.committed >= options.connections as u64);
    }
}
