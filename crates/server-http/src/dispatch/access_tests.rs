//! Tests of authorization: every route with every kind of caller.

use crate::routes;
use crate::serve::tests::{Server, start_for};
use quokka_platform::access::settings::{Auth, Role, Token};
use quokka_platform::access::token;
use serde_json::{Value, json};

/// The callers, whose tokens equal their names. `alice` is a customer, and the server does not know
/// the token of `stranger`.
const CALLERS: [&str; 5] = ["admin", "service", "monitor", "alice", "stranger"];
const ANYBODY: &str = "admin service monitor alice stranger";
const KNOWN: &str = "admin service monitor alice";

fn auth() -> Auth {
    let token = |name: &&str| {
        let role = if *name == "alice" { "customer" } else { name };
        let sha256 = token::write_hash(&token::hash(name.as_bytes()));
        (name.to_string(), Token { sha256, roles: vec![role.into()], claims: Default::default() })
    };
    let rules = ["command:account.add", "read:account", "history:account", "feed:account"];
    let customer = Role { rules: rules.map(str::to_owned).into(), entity: Some("{sub}".into()) };
    Auth {
        tokens: CALLERS[..4].iter().map(token).collect(),
        roles: [("customer".to_owned(), customer)].into(),
        ..Auth::default()
    }
}

/// Returns the status and body of a response. A POST sends a number for the test's handlers.
async fn call(server: &Server, caller: &str, method: &str, path: &str, key: &str) -> (u16, String) {
    let mut request = server
        .client
        .request(method.parse().unwrap(), format!("{}{path}", server.base))
        .bearer_auth(caller);
    if method == "POST" {
        let (media_type, body) = match path {
            "/v1/commands" => ("application/x-ndjson", "5"),
            "/v1/feed" => ("application/x-www-form-urlencoded", "limit=5"),
            _ => ("application/json", "5"),
        };
        request = request.header("content-type", media_type).body(body);
    }
    if !key.is_empty() {
        request = request.header("idempotency-key", key);
    }
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

#[tokio::test]
async fn every_route_admits_only_authorized_callers() {
    let server = start_for(&auth()).await;
    let cases = [
        ("GET /", ANYBODY),
        ("GET /health/live", ANYBODY),
        ("GET /health/ready", ANYBODY),
        ("GET /problems/rejected", ANYBODY),
        ("GET /v1/openapi.json", KNOWN),
        ("GET /v1/schemas", "admin service"),
        ("GET /metrics", "admin monitor"),
        ("POST /v1/entities/account/add", "admin service"),
        ("POST /v1/entities/account/alice/add", "admin service alice"),
        ("POST /v1/entities/account/alice/open", "admin service"),
        ("POST /v1/entities/account/bob/add", "admin service"),
        ("POST /v1/entities/other/alice/add", "admin service"),
        ("GET /v1/entities/account", "admin service alice"),
        ("GET /v1/entities/other", "admin service"),
        ("GET /v1/entities/account/alice", "admin service alice"),
        ("HEAD /v1/entities/account/alice", "admin service alice"),
        ("GET /v1/entities/account/bob", "admin service"),
        ("GET /v1/entities/account/alice/events", "admin service alice"),
        ("GET /v1/entities/account/bob/events", "admin service"),
        ("GET /v1/entities/account/alice/events/1/bundle", "admin service alice"),
        ("GET /v1/entities/account/bob/events/1/bundle", "admin service"),
        ("GET /v1/entities/account/alice/commands/k", "admin service alice"),
        ("GET /v1/entities/account/bob/commands/k", "admin service"),
        ("POST /v1/commands", KNOWN),
        ("POST /v1/bundles", KNOWN),
        ("POST /v1/reads", KNOWN),
        ("GET /v1/admin/reshape", "admin"),
        ("POST /v1/admin/reshape", "admin"),
        ("GET /v1/feed", "admin service alice"),
        ("POST /v1/feed", "admin service alice"),
        ("GET /v1/feed?types=account", "admin service alice"),
        ("GET /v1/feed?types=other", "admin service"),
        ("GET /v1/feed?entity=account/alice", "admin service alice"),
        ("GET /v1/feed?entity=account/bob", "admin service"),
        ("GET /v1/views", "admin"),
        ("GET /v1/views/by_owner", "admin service"),
        ("GET /v1/views/by_owner/alice", "admin service"),
        ("GET /v1/admin/views/by_owner/dead-letters", "admin"),
        ("POST /v1/admin/views/by_owner/dead-letters/retry", "admin"),
        ("POST /v1/admin/views/by_owner/dead-letters/skip", "admin"),
        ("POST /v1/admin/views/by_owner/rebuild", "admin"),
        ("DELETE /v1/admin/views/by_owner", "admin"),
        ("GET /v1/entities/account/alice/tasks", "admin service alice"),
        ("GET /v1/entities/account/bob/tasks", "admin service"),
        ("DELETE /v1/entities/account/alice/tasks/close", "admin"),
        ("POST /v1/entities/account/alice/tasks/close/run", "admin"),
        ("GET /v1/tasks", "admin"),
        ("POST /v1/admin/tasks/release", "admin"),
        ("POST /v1/find", KNOWN),
        ("POST /v1/watch", KNOWN),
        ("DELETE /v1/callers/zoe", "admin"),
        ("GET /v1/admin/jobs", "admin"),
        ("GET /v1/admin/jobs/sale", "admin"),
        ("POST /v1/admin/jobs/sale", "admin"),
        ("DELETE /v1/admin/jobs/sale", "admin"),
        ("POST /v1/admin/entities/account/alice/deposit", "admin"),
        ("GET /v1/admin/failures", "admin"),
        ("GET /v1/admin/statistics", "admin monitor"),
        ("GET /v1/admin/deliveries", "admin"),
        ("POST /v1/admin/deliveries/copy/reset", "admin"),
        ("DELETE /v1/admin/deliveries/copy", "admin"),
        ("GET /v1/cluster", "admin"),
        ("GET /v1/admin/archive", "admin"),
        ("GET /v1/admin/archive/files", "admin"),
        ("POST /v1/admin/archive/run", "admin"),
        ("POST /v1/admin/archive/verify", "admin"),
        ("POST /v1/admin/archive/restore", "admin"),
        ("POST /v1/admin/handlers/reload", "admin"),
        ("GET /v1/admin/releases", "admin"),
        ("POST /v1/admin/releases", "admin"),
        ("DELETE /v1/admin/releases", "admin"),
        // Not even an admin may call the endpoints for nodes.
        ("POST /v1/cluster/heartbeat", ""),
        ("POST /v1/cluster/view", ""),
        ("POST /v1/cluster/changes", ""),
        ("POST /v1/cluster/archive", ""),
        ("POST /v1/cluster/code", ""),
        ("POST /v1/cluster/failures", ""),
        ("POST /v1/cluster/statistics", ""),
        ("POST /v1/cluster/impact", ""),
        ("POST /v1/cluster/gather", ""),
        ("POST /v1/cluster/link", ""),
        // No token stands in for a signature.
        ("POST /v1/hooks/stripe", ""),
        ("DELETE /v1/entities/account/alice", "admin"),
    ];
    for (route, expected) in cases {
        let (method, path) = route.split_once(' ').unwrap();
        let mut let_in = Vec::new();
        for caller in CALLERS {
            let (status, body) = call(&server, caller, method, path, "").await;
            match status {
                401 => {
                    assert!(caller == "stranger" || path.contains("/hooks/"), "{route}: {body}")
                }
                403 => assert!(caller != "stranger" || expected.is_empty(), "{route}: {body}"),
                _ => let_in.push(caller),
            }
        }
        assert_eq!(let_in.join(" "), expected, "{route}");
    }
    let is_of = |path: &str, resource: &str| {
        let path = path.split_once(' ').unwrap().1;
        let (path, resource) = (path.split('/'), resource.split('/'));
        path.clone().count() == resource.clone().count()
            && path.zip(resource).all(|(part, pattern)| part == pattern || pattern.starts_with('{'))
    };
    for resource in routes::resources() {
        assert!(cases.iter().any(|(path, _)| is_of(path, resource)), "{resource} is not tested");
    }
}

#[tokio::test]
async fn forbidden_and_missing_resources_get_the_same_response() {
    let server = start_for(&auth()).await;
    assert_eq!(call(&server, "admin", "POST", "/v1/entities/account/bob/add", "k").await.0, 200);
    let responses = [
        ("GET", "/v1/entities/account/bob"),
        ("GET", "/v1/entities/account/nobody"),
        ("GET", "/v1/entities/other/bob"),
        ("GET", "/v1/entities/account/bob/events"),
        ("GET", "/v1/entities/account/bob/commands/k"),
        ("GET", "/v1/entities/account/bob/commands/never"),
        ("POST", "/v1/entities/account/bob/add"),
        ("POST", "/v1/entities/account/bob/oops"),
        ("GET", "/v1/views/by_owner"),
        ("GET", "/v1/admin/archive"),
    ];
    let mut observed = Vec::new();
    for (method, path) in responses {
        observed.push(call(&server, "alice", method, path, "k").await);
    }
    observed.dedup();
    let [(403, body)] = observed.as_slice() else { panic!("{observed:?}") };
    assert!(!body.contains("bob") && !body.contains("available"), "{body}");
    // An unknown path is still a 404.
    let (status, body) =
        call(&server, "alice", "POST", "/v1/entities/account/alice/add/x", "").await;
    assert_eq!(status, 404, "{body}");
}

#[tokio::test]
async fn a_customer_follows_the_feed_and_sees_only_own_events() {
    let server = start_for(&auth()).await;
    for (entity, key) in [("bob", "1"), ("alice", "2"), ("zoe", "3"), ("alice", "4"), ("bob", "5")]
    {
        let path = format!("/v1/entities/account/{entity}/add");
        assert_eq!(call(&server, "admin", "POST", &path, key).await.0, 200);
    }
    let read = async |path: &str| -> Value {
        let (status, body) = call(&server, "alice", "GET", path, "").await;
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    };
    let listed = json!({"entities": [{"entity_id": "alice", "version": 2}], "next": null});
    assert_eq!(read("/v1/entities/account").await, listed);
    assert_eq!(read("/v1/entities/account?after=bob").await["entities"], json!([]));
    for path in ["/v1/feed", "/v1/feed?order=desc", "/v1/feed?types=account"] {
        let page = read(path).await;
        let ids = page["events"].as_array().unwrap().iter().map(|event| &event["entity_id"]);
        assert_eq!(ids.collect::<Vec<_>>(), ["alice", "alice"], "{path}");
    }
    // A page without her events still advances past the events of other entities.
    let token = read("/v1/feed").await["next_batch"].as_str().unwrap().to_owned();
    call(&server, "admin", "POST", "/v1/entities/account/bob/add", "6").await;
    let page = read(&format!("/v1/feed?since={token}")).await;
    assert!(page["events"].as_array().unwrap().is_empty() && page["next_batch"] != token.as_str());
}

#[tokio::test]
async fn a_tenant_sees_the_entities_that_begin_with_its_name() {
    let mut auth = auth();
    let rules = ["read:account", "feed:account"].map(str::to_owned).into();
    auth.roles.insert("customer".into(), Role { rules, entity: Some("{tenant}-*".into()) });
    auth.tokens.get_mut("alice").unwrap().claims = [("tenant".into(), "b".into())].into();
    let server = start_for(&auth).await;
    let entities = ["a-1", "b-1", "b", "b-2", "c-1", "b_4", "b-3", "a-2", "b-1", "bb-1", "c-2"];
    for (key, entity) in entities.iter().enumerate() {
        let path = format!("/v1/entities/account/{entity}/add");
        assert_eq!(call(&server, "admin", "POST", &path, &format!("k{key}")).await.0, 200);
    }
    // Reads all pages of a path, following the cursor.
    let read = async |path: &str, list: &str, next: &str, parameter: &str| {
        let (mut observed, mut from) = (Vec::new(), String::new());
        loop {
            let (status, body) =
                call(&server, "alice", "GET", &format!("{path}limit=2{from}"), "").await;
            assert_eq!(status, 200, "{path}: {body}");
            let page: Value = serde_json::from_str(&body).unwrap();
            let ids = page[list].as_array().unwrap().iter().map(|entry| &entry["entity_id"]);
            let ids: Vec<String> = ids.map(|id| id.as_str().unwrap().to_owned()).collect();
            let is_last = ids.is_empty();
            observed.extend(ids);
            let Some(next) = page[next].as_str().filter(|_| !is_last) else { return observed };
            assert!(next.starts_with("b-") || next.starts_with("s_"), "{next}");
            from = format!("&{parameter}={next}");
        }
    };
    let listed = read("/v1/entities/account?", "entities", "next", "after").await;
    assert_eq!(listed, ["b-1", "b-2", "b-3"]);
    let followed = read("/v1/feed?", "events", "next_batch", "since").await;
    assert_eq!(followed, ["b-1", "b-2", "b-3", "b-1"]);
    let back = read("/v1/feed?order=desc&", "events", "next_batch", "since").await;
    assert_eq!(back, ["b-1", "b-3", "b-2", "b-1"]);
}

#[tokio::test]
async fn a_reused_command_id_does_not_leak_the_response_of_another_command() {
    let server = start_for(&auth()).await;
    let path = "/v1/entities/account/alice";
    assert_eq!(call(&server, "admin", "POST", &format!("{path}/open"), "secret").await.0, 200);
    // A caller that may send both commands gets the original response, marked as a mismatch.
    let (status, body) = call(&server, "service", "POST", &format!("{path}/add"), "secret").await;
    assert!(status == 200 && body.contains(r#""sum":5"#), "{body}");
    let (status, body) = call(&server, "alice", "POST", &format!("{path}/add"), "secret").await;
    assert!(status == 200 && body.contains(r#""sum":5"#), "she may read the history: {body}");

    let only_adds = Role { rules: vec!["command:account.add".into()], entity: None };
    let mut auth = auth();
    auth.roles.insert("customer".into(), only_adds);
    let server = start_for(&auth).await;
    assert_eq!(call(&server, "admin", "POST", &format!("{path}/open"), "secret").await.0, 200);
    let (status, body) = call(&server, "alice", "POST", &format!("{path}/add"), "secret").await;
    assert!(status == 422 && body.contains("command-id-reused") && !body.contains("sum"), "{body}");
    let (status, body) =
        call(&server, "alice", "GET", &format!("{path}/commands/secret"), "").await;
    let never = call(&server, "alice", "GET", &format!("{path}/commands/never"), "").await;
    assert_eq!((status, body.replace("secret", "never")), never);
    assert_eq!(never.0, 404);
}

#[tokio::test]
async fn a_batch_read_requires_permission_for_every_entity() {
    let server = start_for(&auth()).await;
    for id in ["alice", "bob"] {
        call(&server, "admin", "POST", &format!("/v1/entities/account/{id}/add"), "").await;
    }
    for (other, status) in [("account/alice", 200), ("account/bob", 403), ("other/alice", 403)] {
        let request = server.client.post(format!("{}/v1/reads", server.base)).bearer_auth("alice");
        let body = json!({"entities": ["account/alice", other]}).to_string();
        let response = request.header("content-type", "application/json").body(body).send().await;
        assert_eq!(response.unwrap().status(), status, "{other}");
    }
    let (_, listed) = call(&server, "alice", "GET", "/v1/entities/account?include=state", "").await;
    assert!(listed.contains("alice") && !listed.contains("bob"), "{listed}");
}
