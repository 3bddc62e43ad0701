//! What `context.run` and `context.read` return, and what is recorded.

use super::*;

on_each_engine!(calls_commit_together_or_are_rolled_back, calls, on_vitess);
async fn calls(db: TestDb) {
    let code = code();
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let (add, no) = (json!([["add", 1]]), json!([["add", 1], ["reject", "no"]]));
    let nested = json!([["add", 1], ["run", "c", add], ["reject", "no"]]);
    let cases = [
        (json!([["read", "b"], ["run", "b", add], ["read", "b"]]), json!([null, [1], 1])),
        (json!([["run", "b", add], ["run", "b", [["run", "c", add]]]]), json!([[2], [[1]]])),
        (json!([["add", 5], ["run", "b", add], ["run", "c", no]]), json!("no")),
        (json!([["try", ["run", "b", nested]], ["read", "b"], ["read", "c"]]), json!(["no", 2, 1])),
        (json!([["run", "b", add], ["run", "nobody", add, "old"]]), json!("entity-not-found")),
        (json!([["run", "b", add, "new"]]), json!("entity-exists")),
        (json!([["run", "b", [["run", "a", add]]]]), json!("reentrant-call")),
        (json!([["try", ["read", "a"]]]), json!(["reentrant-call"])),
        (json!([["run", "c", [["delete"]]], ["read", "c"]]), json!([[], null])),
        (
            json!([["try", ["run", "c", add, "old"]], ["run", "c", add, "new"]]),
            json!(["entity-not-found", [1]]),
        ),
    ];
    let mut replies = Vec::new();
    for (key, (steps, expected)) in cases.iter().enumerate() {
        replies.push(docs.send("a/any0", &key.to_string(), steps).await);
        assert_eq!(result(&replies[key]), *expected, "{steps}");
    }
    assert_eq!(result(&docs.send("a/look", "", &json!([["read", "b"]])).await), json!([2]));
    let counts = async |docs: &Docs| {
        [docs.events("a").await.len(), docs.events("b").await.len(), docs.events("c").await.len()]
    };
    assert_eq!(counts(&docs).await, [cases.len(), 3, 3]);
    assert_eq!(docs.state("a").await, json!({}));

    // A new server has no cached responses.
    server.kill();
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    for (key, (steps, _)) in cases.iter().enumerate() {
        let again = docs.send("a/any0", &key.to_string(), steps).await;
        assert_eq!(again.header("idempotency-replayed"), Some("true"), "{steps}");
        assert_eq!(again.body, replies[key].body);
    }
    assert_eq!(counts(&docs).await, [cases.len(), 3, 3]);
    for command in ["verify", "replay"] {
        let (is_fine, printed) = setup(&db, &code).run(&[command]);
        assert!(is_fine, "{printed}");
    }
}

#[tokio::test]
async fn a_call_in_a_try_block_runs_once() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let call = json!(["run", "b", [["add", 1]]]);
    let steps = json!([["try", call], ["add", 1], ["retry", call], ["try", ["read", "b"]]]);
    assert_eq!(docs.run("a", steps).await, json!([[1], 1, 2]));
}

#[tokio::test]
async fn large_states_roll_back_like_small_ones() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let (fill, add) = (json!([["fill", 80_000]]), json!(["run", "b", [["add", 1]]]));
    docs.run("a", json!([["fill", 80_000], ["run", "b", fill]])).await;
    let undone = json!(["try", ["run", "c", [add, add, ["reject", "no"]]]]);
    for round in 0..3 {
        let steps = json!([["add", 1], add, undone, ["read", "b"], add]);
        let expected = json!([round + 1, [2 * round + 1], "no", 2 * round + 1, [2 * round + 2]]);
        assert_eq!(docs.run("a", steps).await, expected);
        assert_eq!(docs.run("a", json!([["add", 7], add, ["reject", "no"]])).await, "no");
    }
    assert_eq!(docs.state("b").await, json!({"n": 6, "text": "x".repeat(80_000)}));
}

#[tokio::test]
async fn results_have_the_types_and_the_schema_version_of_their_source() {
    let wallet = |exports: &str| {
        format!(
            "const big = {{ type: 'object', properties: {{ cents: {{ type: 'integer', format: 'int64' }} }} }};
            export const state = big; {exports}
            export const commands = {{
              set: {{ creates: true, request: big, handle: (state, {{ cents }}) => void (state.cents = cents) }},
              get: {{ reads: true, response: big, handle: ({{ cents }}) => ({{ cents }}) }},
              refuse: {{ rejects: {{ no: big }}, handle({{ cents }}) {{ throw reject('no', 'no', {{ cents }}); }} }},
            }};"
        )
    };
    let auditor = "export const commands = { check: {
      creates: 'if-missing', uses: ['wallet', 'wallet.get', 'wallet.refuse'],
      handle(state: unknown, id: string, context: any) {
        const found = [context.read('wallet', id), context.run('wallet', id, 'get')];
        try { context.run('wallet', id, 'refuse'); } catch (error: any) { found.push(error.details); }
        return found.map(({ cents }) => `${typeof cents} ${cents}`);
      },
    } };";
    let code = Directory::new(&[("wallet.js", &wallet("")), ("auditor.ts", auditor)]);
    let db = TestDb::sqlite().unwrap();
    let server = setup(&db, &code).start();
    let run = async |path, request| post(&client(), &server.base, path, "", request).await.unwrap();
    assert_eq!(run("wallet/w/set", r#"{"cents":9007199254740993}"#).await.status, 200);
    let expected = |cents: u64| json!(vec![format!("bigint {cents}"); 3]);
    assert_eq!(result(&run("auditor/a/check", r#""w""#).await), expected(9007199254740993));

    let reshape =
        "export const reshape = [(state) => { state.cents = BigInt(state.cents) + 2n; }];";
    code.write("wallet.js", &wallet(reshape));
    let docs = Docs::at(&server.base);
    let reloaded = docs.post("admin/handlers/reload", "application/json", String::new()).await;
    assert_eq!(reloaded.status, 200, "{}", reloaded.body);
    assert_eq!(result(&run("auditor/a/check", r#""w""#).await), expected(9007199254740995));
}

#[tokio::test]
async fn invalid_uses_do_not_load() {
    for (command, expected) in [
        ("uses: ['other']", "uses other, which is not an entity type"),
        ("uses: ['thing.missing']", "thing has no such command"),
        ("uses: ['thing.first']", "uses itself"),
        ("reads: true, uses: ['thing.last']", "only reads, but uses thing.last"),
        ("uses: 'thing.last'", "uses"),
    ] {
        let module = format!(
            "export const commands = {{ first: {{ uses: ['thing.second'], handle() {{}} }},
              second: {{ {command}, handle() {{}} }}, last: {{ handle() {{}} }} }};"
        );
        let problems = Directory::new(&[("thing.js", &module)]).problems().await;
        assert!(problems.contains(expected), "{command}: {problems}");
    }
}
