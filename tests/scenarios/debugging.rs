//! What an operator uses to find a fault and to fix a document.

use crate::access::new_token;
use crate::documents::*;
use crate::operations::assert_output;
use crate::support::cluster::Nodes;
use crate::support::server::Engine;
use crate::webhooks::{deliver, raw, with_hook};

const NOTICE: &str = r#"export const id = { maxLength: 64 };
export const commands = {
  receive: { creates: true, internal: true, uses: ["order.pass"], handle(_, { body }, context) {
    context.run("order", "middle", "pass", body.type);
  } },
};"#;
const ORDER: &str = r#"export const commands = {
  settle: { creates: "if-missing", internal: true, handle(state, how, context) {
    if (how === "throw") throw new Error(`the secret of ${context.entityId}`);
    if (how === "reject") throw reject("late", "the order has expired");
    for (let i = 0; how === "hang" || (how === "slow" && i < 1e6); ) i++;
    return (state.count = (state.count ?? 0) + 1);
  } },
  pass: { creates: "if-missing", uses: ["order.settle"], rejects: {},
    handle: (_, how, context) => context.run("order", how, "settle", how) },
  later: { creates: "if-missing", handle(_, request, context) {
    context.schedule("settle", { in: 0, request, on: ["order", "target"] });
    context.schedule("fine", { in: "1h", run: "settle" });
    context.cancel("setle");
  } },
};"#;

fn code() -> Code {
    let code = Code::new("");
    code.write("entities/notice.js", NOTICE);
    code.write("entities/order.js", ORDER);
    code
}

/// Waits for the first failure that touched an order.
async fn failure(node: &Api, id: &str) -> Value {
    let path = format!("admin/failures?entity=order/{id}");
    node.until(&path, |it| it["failures"][0].is_object()).await["failures"][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_shows_the_failures_and_the_handler_times_of_all() {
    let (Some(db), code) = (TestDb::on(Engine::MariaDb).await, code()) else { return };
    let setup = with_hook(code.on(&db)).set("handlers.time_limit", "1s");
    let mut nodes = Nodes::static_pair(setup).await;
    let [one, other] = [0, 1].map(|it| Api::at(&nodes.bases()[it]));
    for at in 0..8 {
        assert_eq!(deliver(&one.1, &format!("evt_{at}"), "throw").await.status, 500);
    }
    assert_eq!(deliver(&one.1, "evt_late", "reject").await.status, 200);
    assert_eq!(raw(&one.1, "pay", "{}", "wrong").await.status, 401);
    has(&one.command("order/client/pass", "", json!("reject")).await, 422, "late");
    one.ok("order/client/pass", json!("slow")).await;
    for node in [&one, &other] {
        let thrown = failure(node, "throw").await;
        let fields = ["command", "sender", "cause", "failed_in", "count"].map(|it| &thrown[it]);
        assert_eq!(
            json!(fields),
            json!(["notice.receive", "webhook", "handler-failed", "order.settle", 8])
        );
        assert!(thrown["source"].as_str().unwrap().starts_with("order.js:3:"), "{thrown}");
        let rejected = failure(node, "reject").await;
        assert_eq!(
            json!([rejected["detail"], rejected["failed_in"]]),
            json!(["late", "order.settle"])
        );
        has(&node.get("admin/failures").await, 200, "webhook-refused");
        has(&node.get("admin/failures?entity=order/client").await, 200, r#""failures":[]"#);
    }

    has(&one.command("order/client/pass", "", json!("hang")).await, 500, "");
    assert_eq!(failure(&other, "hang").await["cause"], "limit-exceeded");
    let all = other.get("admin/statistics").await.json();
    let of = |name| all["commands"].as_array().unwrap().iter().find(|it| it["command"] == name);
    let (caller, callee) = (of("order.pass").unwrap(), of("order.settle").unwrap());
    // The callee has run for its whole time limit.
    assert!(callee["cpu_seconds"].as_f64() > caller["cpu_seconds"].as_f64(), "{all}");
    assert_eq!(json!([callee["accepted"], callee["mean_seconds"]]), json!([1, null]));
    assert_eq!(of("notice.receive").unwrap()["failed"], 8);

    for (how, cause) in [("reject", "rejected"), ("throw", "handler-failed")] {
        one.ok(&format!("order/timer-{how}/later"), json!(how)).await;
        assert_eq!(failure(&other, &format!("timer-{how}")).await["cause"], cause);
    }
    for filter in ["", "&type=order", "&entity=order/timer-throw"] {
        let path = format!("tasks?state=failing{filter}");
        let list = one.until(&path, |it| it["tasks"][0].is_object()).await;
        assert_eq!(json!([list["tasks"][0]["name"], list["tasks"][1]]), json!(["settle", null]));
    }

    one.ok("order/throw/later", Value::Null).await;
    has(&one.get("admin/failures").await, 200, "the secret of throw");
    other.erase("order/throw").await;
    let left = one.until("admin/failures", |it| it.to_string().contains("order/reject")).await;
    assert!(!left.to_string().contains("secret of throw"), "{left}");
    // These orders have no events.
    for (node, id) in [(&one, "reject"), (&other, "hang")] {
        let erased = send(node.0.delete(format!("{}/v1/entities/order/{id}", node.1))).await;
        has(&erased.unwrap(), 404, "entity-not-found");
        has(&one.get(&format!("admin/failures?entity=order/{id}")).await, 200, r#""failures":[]"#);
    }
    nodes.kill(1);
    assert!(one.get("admin/failures").await.json()["missing_nodes"][0].is_string());
}

#[tokio::test]
async fn a_command_that_times_out_in_its_queue_is_listed() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let setup = code.on(&db).set("commands.timeout", "1s").set("commands.bundle_timeout", "1s");
    let server = setup.set("storage.retry_for", "1s").start();
    let node = Api::at(&server.base);
    let lock = rusqlite::Connection::open(db.url().trim_start_matches("sqlite:")).unwrap();
    lock.execute_batch("BEGIN IMMEDIATE").unwrap();
    for path in ["order/a/later", "order/a/later", "order/b/pass", "order/c/pass"] {
        assert!(node.command(path, "", json!("x")).await.status >= 503);
    }
    drop(lock);
    let total = |list: &Value| -> u64 {
        list["failures"].as_array().unwrap().iter().filter_map(|it| it["count"].as_u64()).sum()
    };
    for (id, count) in [("a", 2), ("b", 1), ("c", 1)] {
        node.until(&format!("admin/failures?entity=order/{id}"), |it| total(it) >= count).await;
    }
}

#[tokio::test]
async fn always_authorized_operators_need_the_rules_for_the_data_too() {
    let (db, code, mut tokens, mut settings) =
        (TestDb::sqlite().unwrap(), code(), Vec::new(), String::new());
    for (name, rules) in [
        ("all", "'*'"),
        ("ops", "'admin:*'"),
        ("app", "'command:*', 'read:*', 'history:user', 'admin:jobs', 'admin:failures'"),
    ] {
        let (token, section) = new_token(name, name);
        settings += &format!("{section}\n[auth.roles.{name}]\nrules = [{rules}]\n");
        tokens.push(token);
    }
    code.write("quokka.toml", &settings);
    let mut setup = code.on(&db);
    setup.config = Some(code.0.path().join("quokka.toml"));
    let server = setup.start();
    let [all, ops, app] = [0, 1, 2].map(|at| {
        let cli = db.setup().env("QUOKKA_URL", &server.base).env("QUOKKA_TOKEN", &tokens[at]);
        move |line: &str| cli.run(&Vec::from_iter(line.split(' ')))
    });
    let internal = "run order/a settle --internal --id fix-1";
    assert_output(all("run order/a settle"), false, &["unknown-command", "--internal"]);
    assert_output(all(internal), true, &["1"]);
    assert_output(all(internal), true, &["had already run"]);
    assert_output(all(&format!("{internal} 5")), false, &["nothing has run"]);
    assert_output(
        all("run order/a settle --internal --if-version 7"),
        false,
        &["version-mismatch"],
    );
    assert_output(app("get order/a"), true, &[r#""count": 1"#]);
    server.has_logged("/v1/admin/entities/order/a/settle").await;
    let event = select(&db, "SELECT command_id, caller FROM `order`").await;
    assert!(
        event.starts_with("operator fix-1 ") && event.contains(r#""subject":"all""#),
        "{event}"
    );

    assert_output(app(r#"run order/a pass "throw""#), false, &["quokka failures --entity order/a"]);
    assert_output(all("failures"), true, &["the secret"]);
    for caller in [&ops, &app] {
        for line in [internal, "each order settle --internal --name x", "failures --entity order/a"]
        {
            assert_output(caller(line), false, &["403"]);
        }
        let shown = assert_output(caller("failures"), true, &["in order.settle at order.js:3"]);
        assert!(!shown.contains("secret") && !shown.contains("order/"), "{shown}");
    }
    let tried = r#"each order pass "throw" --dry-run"#;
    assert_output(ops(tried), false, &["403"]);
    assert!(!assert_output(app(tried), true, &["1 matching"]).contains("secret"));

    assert_output(all(r#"each order pass "throw" --name j"#), false, &["1 failed"]);
    for (caller, expected) in [(&all, [true, true]), (&app, [true, false]), (&ops, [false, false])]
    {
        let shown = assert_output(caller("jobs show j"), true, &["1 failed"]);
        assert_eq!(["order/a", "throw"].map(|it| shown.contains(it)), expected, "{shown}");
    }
}

#[tokio::test]
async fn mistakes_are_reported_and_a_node_needs_no_files() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let warnings = [r#"order.js:13:20: cancel("setle")"#, "declare rejects in order.settle"];
    let client = code.0.path().join("client");
    assert_output(code.on(&db).run(&["check"]), true, &warnings);
    let generate = ["client", "python", "--to", client.to_str().unwrap()];
    assert_output(code.on(&db).run(&generate), true, &warnings);

    let absent = db.setup().entities(&code.0.path().join("absent")).set("views.path", "absent");
    assert!(absent.try_start().is_err());
    let absent = absent.set("handlers.deploy", "true");
    let server = absent.start();
    let cli = code.on(&db).env("QUOKKA_URL", &server.base);
    assert_output(cli.run(&["deploy"]), true, &["active"]);
    assert_output(cli.run(&["check", "--url"]), true, &["no changes"]);
    assert_output(absent.run(&["check"]), true, &["release 1"]);
}

#[tokio::test]
async fn a_command_of_an_operator_runs_once_if_a_deploy_changes_who_may_send_it() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = code.on(&db).start();
    let (node, cli) = (Api::at(&server.base), db.setup().env("QUOKKA_URL", &server.base));
    let run = |id, how| cli.run(&["run", "order/a", "settle", how, "--internal", "--id", id]);
    for (id, is_internal) in [("one", "internal: false"), ("two", "internal: true")] {
        assert_output(run(id, "1"), true, &[]);
        code.write("entities/order.js", &ORDER.replace("internal: true", is_internal));
        has(&node.reload().await, 200, "");
        assert_output(run(id, "1"), true, &["had already run"]);
    }
    has(&node.get("entities/order/a").await, 200, r#""count":2"#);
    assert_output(run("three", r#""reject""#), false, &["was rejected"]);
    assert_output(run("three", "1"), false, &["nothing has run"]);
}
