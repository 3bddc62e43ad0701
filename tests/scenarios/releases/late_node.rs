//! A node that no deploy notifies.

use super::*;

#[tokio::test]
async fn one_release_decides_which_names_are_unknown_on_every_route() {
    let db = TestDb::sqlite().unwrap();
    // The servers form no cluster, so only the database tells the second one about releases.
    let setup = with_hook(without_files(&db));
    let servers = [setup.start(), setup.start()];
    let [first, late] = servers.each_ref().map(|server| Api::at(&server.base));
    let mut body = upload(1);
    let mut add = async |directory: &str, name: &str, text: &str| {
        body[directory][format!("{name}.js")] = text.into();
        has(&first.deploy(body.clone()).await, 200, r#""changed":true"#);
    };
    let watch = async |path: &str| {
        let request = late.0.post(format!("{}/v1/watch", late.1));
        let mut stream = request.json(&json!({"paths": [path]})).send().await.unwrap();
        let mut text = String::new();
        while !text.contains("data: ") {
            text += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
        }
        assert!(text.contains("event: result"), "{text}");
    };
    let plain = shop(1, "");

    add("entities", "single", &plain).await;
    late.ok("single/a/price", Value::Null).await;
    add("entities", "bundled", &plain).await;
    has(&late.bundle(&[line("bundled/a/price", "", Value::Null)]).await, 200, "");
    add("entities", "streamed", &plain).await;
    let lines = ["streamed/a/price", "missing/a/price"].map(|path| line(path, "", Value::Null));
    let results = late.stream(lines.into_iter()).await;
    assert_eq!([&results[0]["status"], &results[1]["status"]], [200, 404]);
    add("entities", "fetched", &plain).await;
    has(&late.get("entities/fetched/a").await, 404, "entity-not-found");
    add("entities", "batched", &plain).await;
    has(&late.post("reads", json!({"entities": ["batched/a"]})).await, 200, "");
    add("entities", "followed", &plain).await;
    has(&late.get("feed?types=followed").await, 200, "");
    add("entities", "payment", PAYMENT).await;
    has(&late.deliver("{}").await, 200, "");
    add("entities", "single", &plain.replace("{ price:", "{ newer: { handle() {} }, price:")).await;
    late.ok("single/a/newer", Value::Null).await;
    add("views", "queried", &tagged(1)).await;
    assert_ne!(late.get("views/queried").await.status, 404);
    add("entities", "watched", &plain).await;
    watch("/v1/entities/watched/a").await;

    has(&late.get("entities/missing/a").await, 404, "unknown-entity-type");
    has(&late.get("views/missing").await, 404, "unknown-view");
    has(&late.command("single/a/missing", "", Value::Null).await, 404, "unknown-command");
}
