//! The change feed over HTTP: pages, long polls, streams and limits.

use crate::support::follow::{Chain, Stream};
use crate::support::quokka::{Server, client, get, patient_client, post, send};
use crate::support::test_db::{TestDb, on_each_engine, on_sqlite};
use quokka_platform::task;
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn deposit(base: &str, entity: &str, command_id: &str, amount: i64) -> Value {
    let reply = post(
        &client(),
        base,
        &format!("account/{entity}/deposit"),
        command_id,
        &format!("{{\"amount\":{amount}}}"),
    )
    .await
    .unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.json()
}

async fn page(base: &str, query: &str) -> Value {
    let reply = get(&client(), base, &format!("/v1/feed?{query}")).await.unwrap();
    assert_eq!(reply.status, 200, "{query}: {}", reply.body);
    reply.json()
}

async fn error_of(base: &str, query: &str) -> (String, String) {
    let reply = get(&client(), base, &format!("/v1/feed?{query}")).await.unwrap();
    (reply.summary(), reply.json()["detail"].as_str().unwrap_or_default().to_owned())
}

fn events(page: &Value) -> Vec<String> {
    let events = page["events"].as_array().unwrap();
    events
        .iter()
        .map(|event| format!("{}/{}", event["entity_id"].as_str().unwrap(), event["version"]))
        .collect()
}

fn token(page: &Value) -> String {
    page["next_batch"].as_str().unwrap().to_owned()
}

/// Feed events have all documented fields. Rejected events are included only on request.
async fn events_are_complete(db: TestDb) {
    let server = db.setup().start();
    let base = &server.base;
    deposit(base, "alice", "d-1", 5).await;
    let refused =
        post(&client(), base, "account/alice/charge", "c-1", r#"{"amount":50}"#).await.unwrap();
    assert_eq!(refused.status, 422);
    let all = page(base, "types=account&rejected=true").await;
    assert_eq!(events(&all), ["alice/1", "alice/2"]);
    let history = get(&client(), base, "/v1/entities/account/alice/events?include=state")
        .await
        .unwrap()
        .json();
    for (event, summary) in
        all["events"].as_array().unwrap().iter().zip(history["events"].as_array().unwrap())
    {
        let mut event = event.as_object().unwrap().clone();
        assert_eq!(
            (event.remove("entity_type"), event.remove("entity_id")),
            (Some("account".into()), Some("alice".into()))
        );
        assert!(event.remove("shard").unwrap().is_u64());
        assert_eq!(Value::Object(event), *summary);
    }
    let accepted = page(base, "types=account").await;
    assert_eq!(events(&accepted), ["alice/1"]);
    assert_eq!(
        events(
            &page(base, &format!("types=account&since={}&rejected=true", token(&accepted))).await
        ),
        [] as [&str; 0]
    );
    assert_eq!(events(&page(base, "").await), ["alice/1"], "the default is all types");
    assert_eq!(server.stop().code(), Some(0));
}

on_each_engine!(feed_events_match_the_history, events_are_complete);

/// Every page size returns each event once and in its entity's order, forward and backward.
async fn pages_hold_everything_once(db: TestDb) {
    let server = db.setup().start();
    let base = &server.base;
    for number in 0..60 {
        deposit(base, &format!("e{}", number % 9), &format!("d-{number}"), 1).await;
    }
    let mut all = Vec::new();
    for limit in [1, 7, 1000] {
        let mut chain = Chain::new(base, &format!("types=account&limit={limit}"));
        while chain.step().await > 0 {}
        assert_eq!(chain.received.len(), 60, "limit {limit}");
        all = chain.received.keys().cloned().collect();
    }
    for limit in [1, 7, 1000] {
        let (mut received, mut since) = (Vec::new(), String::new());
        loop {
            let page = page(base, &format!("types=account&order=desc&limit={limit}{since}")).await;
            assert!(page["events"].as_array().unwrap().len() <= limit);
            received.extend(page["events"].as_array().unwrap().iter().map(|event| {
                (event["shard"].as_u64().unwrap(), event["event_id"].as_u64().unwrap())
            }));
            let times: Vec<&str> = page["events"]
                .as_array()
                .unwrap()
                .iter()
                .map(|event| event["committed_at"].as_str().unwrap())
                .collect();
            assert!(times.is_sorted_by(|newer, older| newer >= older), "{times:?}");
            let Some(next) = page["next_batch"].as_str() else { break };
            since = format!("&since={next}");
        }
        received.sort();
        let expected: Vec<(u64, u64)> =
            all.iter().map(|(_, shard, event_id)| (*shard, *event_id)).collect();
        assert_eq!(received, expected, "backwards, limit {limit}");
    }
    let newest = page(base, "entity=account/e0&order=desc&limit=2").await;
    assert_eq!(events(&newest), ["e0/7", "e0/6"]);
    let older =
        page(base, &format!("entity=account/e0&order=desc&limit=2&since={}", token(&newest))).await;
    assert_eq!(events(&older), ["e0/5", "e0/4"]);
    let on =
        page(base, &format!("entity=account/e0&since={}", newest["start"].as_str().unwrap())).await;
    assert_eq!(events(&on), [] as [&str; 0]);
    deposit(base, "e0", "more", 1).await;
    assert_eq!(
        events(&page(base, &format!("entity=account/e0&since={}", token(&on))).await),
        ["e0/8"]
    );
}

on_each_engine!(dense_log_pages_of_every_size_hold_every_event_once, pages_hold_everything_once);

/// Which tokens a feed accepts, and the errors for the others.
async fn tokens_are_validated(db: TestDb) {
    let server = db.setup().start();
    let base = &server.base;
    let response = deposit(base, "alice", "d-1", 5).await;
    let response = response["token"].as_str().unwrap();
    deposit(base, "alice", "d-2", 5).await;
    deposit(base, "bob", "d-1", 5).await;
    assert_eq!(
        events(&page(base, &format!("entity=account/alice&since={response}")).await),
        ["alice/2"]
    );
    let now = page(base, "types=account&since=now").await;
    assert_eq!(events(&now), [] as [&str; 0]);
    assert!(token(&now).len() < 400);
    let entity = page(base, "entity=account/alice").await;
    assert_eq!(events(&entity), ["alice/1", "alice/2"]);
    // A type that is new to the token starts at its oldest event. A type that is omitted for a
    // while keeps its position.
    post(&client(), base, "red_packet/p1/create", "c-1", r#"{"amount":100,"count":2}"#)
        .await
        .unwrap();
    let both = page(base, &format!("types=account,red_packet&since={}", token(&now))).await;
    let only = page(base, &format!("types=red_packet&since={}", token(&both))).await;
    assert_eq!(
        events(&page(base, &format!("types=account,red_packet&since={}", token(&only))).await),
        [] as [&str; 0]
    );
    let (now, entity) = (token(&now), token(&entity));
    let forged = format!("{}{}", &now[..now.len() - 1], if now.ends_with('A') { "Q" } else { "A" });
    for (query, code, detail) in [
        (format!("types=account&since={response}"), "400 invalid-token", "entity=type/id"),
        (format!("types=account&since={entity}"), "400 invalid-token", "entity=type/id"),
        (format!("entity=account/bob&since={entity}"), "400 invalid-token", "another entity"),
        (
            format!("types=account&since={forged}"),
            "400 invalid-token",
            "issued by another database",
        ),
        ("types=account&since=5".into(), "400 invalid-token", "issued by another database"),
        ("types=account&limit=1001".into(), "400 invalid-query", ""),
        ("types=account&timeout=6m".into(), "400 invalid-query", "5m"),
        ("types=account&entity=account/alice".into(), "400 invalid-query", ""),
        ("entity=alice".into(), "400 invalid-query", "type/id"),
        ("types=account&rejected=yes".into(), "400 invalid-query", ""),
        ("types=nothing".into(), "404 unknown-entity-type", ""),
    ] {
        let summary = error_of(base, &query).await;
        assert!(summary.0 == code && summary.1.contains(detail), "{query}: {summary:?}");
    }
}

on_sqlite!(feed_tokens_are_validated, tokens_are_validated);

#[tokio::test]
async fn tokens_of_many_types_work_in_urls_headers_and_forms() {
    use quokka_core::feed_token::TypesCut;
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("storage.shards", "6").start();
    let log = crate::documents::open(&db).await.identity().clone();
    // Types that are not requested keep their positions in a token.
    let token_of = |types: usize| {
        let one = |n| (quokka_core::EntityType::trusted(&format!("t{n}")), vec![1 << 40; 6]);
        TypesCut { positions: (0..types).map(one).collect(), ..TypesCut::default() }.token(&log)
    };
    let (long, longer, url) = (token_of(900), token_of(5000), format!("{}/v1/feed", server.base));
    assert!(long.len() > 48 << 10 && longer.len() > 256 << 10);
    deposit(&server.base, "a", "k", 1).await;
    assert_eq!(events(&page(&server.base, &format!("types=account&since={long}")).await), ["a/1"]);
    let resumed =
        client().get(&url).header("accept", "text/event-stream").header("last-event-id", &long);
    assert_eq!(resumed.send().await.unwrap().status(), 200);
    let elsewhere = get(&client(), &server.base, &format!("/v1/views?since={long}")).await.unwrap();
    assert_eq!(elsewhere.summary(), "414 uri-too-long");

    let posted = async |query: &str, media: &str, form: String| {
        let request = client().post(format!("{url}?{query}")).header("content-type", media);
        send(request.body(form)).await.unwrap()
    };
    let form = "application/x-www-form-urlencoded";
    let first = posted("limit=5", form, format!("types=account&since={longer}\n")).await.json();
    assert_eq!(events(&first), ["a/1"]);
    deposit(&server.base, "a", "l", 1).await;
    let next = posted("", form, format!("since={}&timeout=60s", token(&first))).await.json();
    assert_eq!(events(&next), ["a/2"]);
    assert_eq!(posted("limit=1", form, "limit=2".into()).await.summary(), "400 invalid-query");
    assert_eq!(posted("", form, "types=none".into()).await.summary(), "404 unknown-entity-type");
    assert_eq!(posted("", "application/json", "{}".into()).await.status, 415);
}

/// A long poll returns after a commit on any node, or else at its timeout.
async fn long_polls_wake_on_commits(db: TestDb) {
    let servers = [db.setup().start(), db.setup().start()];
    deposit(&servers[0].base, "alice", "d-0", 1).await;
    let mut since = token(&page(&servers[0].base, "types=account").await);
    for (number, writer) in [0, 1, 0, 1].into_iter().enumerate() {
        let (query, command_id) =
            (format!("types=account&timeout=4m&since={since}"), format!("d-{}", number + 1));
        let (waiting, _) = tokio::join!(
            page(&servers[0].base, &query),
            deposit(&servers[writer].base, "alice", &command_id, 1)
        );
        assert_eq!(events(&waiting), [format!("alice/{}", number + 2)]);
        since = token(&waiting);
    }
    let nothing =
        page(&servers[0].base, &format!("types=account&timeout=300ms&since={since}")).await;
    assert_eq!((events(&nothing), token(&nothing)), (vec![], since.clone()));
    // When the node shuts down, waiting polls return and can resume on another node.
    let [first, second] = servers;
    let base = first.base.clone();
    let query = format!("types=account&timeout=4m&since={since}");
    let waiting = task::run(async move { page(&base, &query).await });
    followers(&first, 1.0).await;
    assert_eq!(first.stop().code(), Some(0));
    assert_eq!(token(&waiting.await.unwrap()), since);
    deposit(&second.base, "alice", "last", 1).await;
    assert_eq!(
        events(&page(&second.base, &format!("types=account&since={since}")).await),
        ["alice/6"]
    );
}

on_each_engine!(long_polls_wake_on_commits_of_any_node, long_polls_wake_on_commits);

async fn metric(server: &Server, name: &str) -> f64 {
    let text = get(&client(), &server.base, "/metrics").await.unwrap().body;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
}

async fn followers(server: &Server, count: f64) {
    let give_up = std::time::Instant::now() + Duration::from_secs(60);
    while metric(server, "quokka_feed_followers").await != count {
        assert!(std::time::Instant::now() < give_up, "never reached {count} consumers");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The token advances even if a filter excludes all events. No later event is skipped or repeated.
async fn filtered_events_move_the_token(db: TestDb) {
    let server = db.setup().start();
    let base = &server.base;
    deposit(base, "alice", "d-1", 1).await;
    let start = token(&page(base, "types=account").await);
    for number in 0..3 {
        post(&client(), base, "account/alice/charge", &format!("c-{number}"), r#"{"amount":50}"#)
            .await
            .unwrap();
    }
    let moved = page(base, &format!("types=account&since={start}")).await;
    assert_eq!(events(&moved), [] as [&str; 0]);
    assert_ne!(token(&moved), start);
    deposit(base, "alice", "d-2", 1).await;
    assert_eq!(
        events(&page(base, &format!("types=account&since={}", token(&moved))).await),
        ["alice/5"]
    );
    assert_eq!(
        events(&page(base, &format!("types=account&since={start}&rejected=true")).await),
        ["alice/2", "alice/3", "alice/4", "alice/5"]
    );
    // Excluded events do not count toward the limit, so a partial page marks the end.
    deposit(base, "alice", "d-3", 1).await;
    assert_eq!(
        events(&page(base, "types=account&limit=3").await),
        ["alice/1", "alice/5", "alice/6"]
    );
    assert_eq!(
        events(&page(base, "entity=account/alice&limit=3").await),
        ["alice/1", "alice/5", "alice/6"]
    );
}

on_sqlite!(filtered_events_advance_the_token, filtered_events_move_the_token);

/// A stream delivers existing and new events, and resumes where a client left off.
async fn streams_resume(db: TestDb) {
    let server = db.setup().start();
    let base = &server.base;
    for number in 0..5 {
        deposit(base, &format!("e{number}"), "d", 1).await;
    }
    let mut stream = Stream::open(base, "types=account", None).await;
    let mut ids = Vec::new();
    for _ in 0..5 {
        ids.push(stream.event().await.unwrap());
    }
    deposit(base, "e5", "d", 1).await;
    let (last, event) = stream.event().await.unwrap();
    assert_eq!(event["entity_id"], "e5");
    for (received, (id, _)) in ids.iter().enumerate() {
        let mut resumed = Stream::open(base, "types=account", Some(id)).await;
        for (_, expected) in &ids[received + 1..] {
            assert_eq!(resumed.event().await.unwrap().1["entity_id"], expected["entity_id"]);
        }
        assert_eq!(resumed.event().await.unwrap().1["entity_id"], "e5");
    }
    assert_eq!(events(&page(base, &format!("types=account&since={last}")).await), [] as [&str; 0]);
    assert_eq!(server.stop().code(), Some(0));
    assert!(stream.event().await.is_none(), "a stream ends cleanly when the node stops");
}

on_sqlite!(streams_resume_after_any_event, streams_resume);

/// A client that does not read blocks no writer, and gets all events once it reads.
async fn slow_readers_get_everything(db: TestDb) {
    let server = db.setup().set("feed.memory_max", "64 KiB").set("commands.timeout", "5m").start();
    let base = &server.base;
    let mut stream = Stream::open(base, "types=account&since=now", None).await;
    let lines: String = (0..4000)
        .map(|number| {
            format!(
                "{{\"entity_type\":\"account\",\"entity_id\":\"e{}\",\"command\":\"deposit\",\"command_id\":\"d-{number}\",\"request\":{{\"amount\":1}}}}\n",
                number % 5
            )
        })
        .collect();
    let bulk = patient_client()
        .post(format!("{base}/v1/commands"))
        .header("content-type", "application/x-ndjson")
        .body(lines);
    let responses = send(bulk).await.unwrap().body;
    assert_eq!(
        responses.lines().filter(|line| line.starts_with("{\"status\":200,")).count(),
        4000,
        "{}",
        responses.lines().last().unwrap()
    );
    let mut versions = std::collections::HashMap::new();
    for _ in 0..4000 {
        let (_, event) = stream.event().await.unwrap();
        let version: &mut u64 =
            versions.entry(event["entity_id"].as_str().unwrap().to_owned()).or_default();
        *version += 1;
        assert_eq!(event["version"].as_u64(), Some(*version));
    }
    assert_eq!(versions.values().sum::<u64>(), 4000);
}

on_each_engine!(dense_log_a_slow_stream_gets_everything, slow_readers_get_everything);

/// Consumers beyond the limit get 503.
async fn followers_are_bounded(db: TestDb) {
    let server = db.setup().set("feed.followers_max", "2").start();
    let first = Stream::open(&server.base, "types=account", None).await;
    let _second = Stream::open(&server.base, "types=account", None).await;
    followers(&server, 2.0).await;
    assert_eq!(error_of(&server.base, "types=account").await.0, "503 overloaded");
    drop(first);
    followers(&server, 1.0).await;
    assert_eq!(events(&page(&server.base, "types=account").await), [] as [&str; 0]);
}

on_sqlite!(bounded_consumers_beyond_the_limit_get_503, followers_are_bounded);

/// Waits until there are `count` consumers. Gives up before a long poll would time out or a stream
/// would send a keep-alive.
async fn followers_soon(server: &Server, count: f64, what: &str) {
    let waited = tokio::time::timeout(Duration::from_secs(8), followers(server, count)).await;
    assert!(waited.is_ok(), "{what}: never reached {count} consumers");
}

/// HTTP/1 clients that close, reset or half-close the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_a_disconnected_consumer_frees_its_slot_immediately() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    deposit(&server.base, "alice", "d", 1).await;
    let poll = "GET /v1/feed?since=now&timeout=5m HTTP/1.1\r\nhost: x\r\n\r\n";
    let stream = "GET /v1/feed HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n";
    let behind = format!("{poll}GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n");
    for request in [poll, stream, &behind] {
        for way in ["close", "break", "half"] {
            let what = format!("{way} {request}");
            let mut client =
                TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
            client.write_all(request.as_bytes()).await.unwrap();
            followers_soon(&server, 1.0, &what).await;
            let mut kept = None;
            match way {
                "close" => drop(client),
                "break" => {
                    rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
                    drop(client);
                }
                _ => {
                    client.shutdown().await.unwrap();
                    kept = Some(client);
                }
            }
            followers_soon(&server, 0.0, &what).await;
            if let Some(mut client) = kept {
                // The client can still read, so it gets its current position.
                let mut response = String::new();
                client.read_to_string(&mut response).await.unwrap();
                let end = if request == stream { "\r\n0\r\n\r\n" } else { "\"}" };
                assert!(
                    response.starts_with("HTTP/1.1 200 ") && response.ends_with(end),
                    "{what}: {response}"
                );
                assert!(
                    response.contains(if request == stream {
                        "id: s_"
                    } else {
                        "\"next_batch\":\"s_"
                    }),
                    "{what}: {response}"
                );
                assert_eq!(response.contains("\"live\""), request == behind, "{what}: {response}");
            }
        }
    }
}

/// HTTP/2 clients that cancel one stream or drop the whole connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_a_disconnected_http2_consumer_frees_its_slot_immediately() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    deposit(&server.base, "alice", "d", 1).await;
    for (query, accept) in
        [("since=now&timeout=5m", "application/json"), ("types=account", "text/event-stream")]
    {
        for is_intact in [false, true] {
            let what = format!("{accept}, whole connection: {is_intact}");
            let stream =
                TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
            let (requests, connection) = h2::client::handshake(stream).await.unwrap();
            let connection = task::run(connection);
            let request = hyper::Request::get(format!("{}/v1/feed?{query}", server.base))
                .header("accept", accept)
                .body(())
                .unwrap();
            let (response, _) =
                requests.ready().await.unwrap().send_request(request, true).unwrap();
            followers_soon(&server, 1.0, &what).await;
            if is_intact {
                connection.abort();
                followers_soon(&server, 0.0, &what).await;
            } else {
                drop(response);
                followers_soon(&server, 0.0, &what).await;
                connection.abort();
            }
        }
    }
}
