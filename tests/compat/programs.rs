//! Small programs as they were written against earlier versions. Do not adapt them to a change.

use clap::Parser;
use data_encoding::HEXLOWER;
use quokka::access::{Access, Area, Right, rule::Rule};
use quokka::cli::{CertArgs, Cli, Command, VerifyArgs};
use quokka::config::{self, Extended, Hook, Secret, StorageUrl, Verify};
use quokka::core::ShardCount;
use quokka::view::query::Field;
use quokka::view::sink::conformance::{Make, in_database};
use quokka::view::{Definition, View};
use quokka::{Config, Entity, Quokka, Rejection, store};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const SECRET: &str = "the secret of the hook";

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    total: u64,
}

fn add(by: u64, counter: &mut Counter) -> Result<u64, Rejection> {
    counter.total += by;
    Ok(counter.total)
}

fn receive(request: Value, state: &mut Value) -> Result<(), Rejection> {
    *state = request;
    Ok(())
}

fn free_port() -> u16 {
    let tool = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/free-port");
    let output = std::process::Command::new(tool).output().unwrap();
    String::from_utf8_lossy(&output.stdout).trim().parse().unwrap()
}

fn config(directory: &Path, port: u16) -> Config {
    Config {
        listen: format!("127.0.0.1:{port}"),
        storage: config::Storage {
            url: StorageUrl::new(format!("sqlite:{}/quokka.sqlite", directory.display())),
            url_file: None,
            replica_url: None,
            replica_url_file: None,
            replica_lag_max: Duration::from_secs(5),
            shards: 4,
            pool: 4,
            statement_timeout: Duration::from_secs(60),
            retry_for: Duration::from_secs(2),
        },
        views: config::Views { path: None, poll: Duration::from_millis(50) },
        ..Config::default()
    }
}

/// A process can run only one server, because it has one metrics recorder.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_uses_its_config_and_its_extended_settings() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut hook = Hook::default();
    (hook.verify, hook.secret) = (Some(Verify::Hmac), Some(Secret::new(SECRET)));
    (hook.header, hook.run) = (Some("x-signature".into()), "event.receive".into());
    let mut extended = Extended::default();
    extended.scan_max = 1;
    extended.hooks.insert("card".into(), hook);
    let columns = json!({ "name": "string", "total": "integer" });
    let definition = json!({ "from": ["counter"], "columns": columns, "scans": true });
    let view = View::new("totals", "1", definition, |event| {
        let (id, Counter { total }) = (event.entity_id(), event.state()?);
        Ok(json!({ "key": id, "set": { "name": id, "total": total } }))
    });
    let counter = Entity::new("counter").creates_if_missing("add", add);
    let event = Entity::new("event").entity_id_max(64).creates_if_missing("receive", receive);
    let event = event.internal("receive");
    let server = Quokka::builder().entity(counter).entity(event).view(view).extended(extended);
    let client = async {
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let url = |path: &str| format!("http://127.0.0.1:{port}/{path}");
        while !client.get(url("health/ready")).send().await.is_ok_and(|it| it.status() == 200) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        for id in ["a", "b", "c"] {
            let added = client.post(url(&format!("v1/entities/counter/{id}/add"))).json(&2);
            let added: Value = added.send().await.unwrap().json().await.unwrap();
            let path = format!("v1/views/totals/{id}?wait=30s");
            let row = client.get(url(&path)).query(&[("min", added["token"].as_str())]).send();
            let row = row.await.unwrap().text().await.unwrap();
            assert!(row.contains(r#""total":2"#), "{row}");
        }
        let scan = client.get(url("v1/views/totals?by=name")).send().await.unwrap();
        let scan = scan.text().await.unwrap();
        assert!(scan.contains("views.scan_max"), "{scan}");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), b"{}");
        let webhook = client.post(url("v1/hooks/card")).json(&json!({}));
        let webhook = webhook.header("x-signature", HEXLOWER.encode(signature.as_ref()));
        let received = webhook.send().await.unwrap();
        assert!(received.status().is_success(), "{:?}", received.text().await);
    };
    tokio::select! {
        ended = server.serve(config(directory.path(), port)) => panic!("{ended:?}"),
        () = client => {}
    }
}

#[test]
fn the_command_line_has_its_released_spellings() {
    let parse = |line: &str| Cli::try_parse_from(line.split(' ')).unwrap().command;
    assert!(matches!(
        parse("quokka verify --mend"),
        Command::Verify(VerifyArgs { mend: true, .. })
    ));
    assert!(matches!(parse("quokka reshape"), Command::Reshape(_)));
    let Command::Cert(CertArgs { folder, .. }) = parse("quokka cert ca --folder keys") else {
        panic!()
    };
    assert_eq!(folder, Path::new("keys"));
    let Command::Serve(settings) = parse("quokka serve --listen [::1]:80") else { panic!() };
    assert_eq!(settings.overrides().listen.as_deref(), Some("[::1]:80"));
}

#[test]
fn permissions_are_checked() {
    let rule = Rule::parse("admin:views").unwrap();
    assert!(rule.allows(Right::Admin(Area::Views)) && !rule.allows(Right::Admin(Area::Tasks)));
    assert!(Access::open().allows_on(Right::Read("account"), "alice"));
}

#[test]
fn a_sink_reads_the_definition() {
    let text = r#"{"from":["sale"],"columns":{"price":"integer"},"indexes":[["prize"]]}"#;
    let definition = Arc::new(Definition::stored(text).unwrap());
    let (field, _) = Field::find("price", &definition).unwrap();
    assert_eq!(field.name(&definition), "price");
    let faults = definition.faults(&Default::default());
    let tokens = Vec::from_iter(faults.iter().map(|(tokens, _)| tokens.join(" ")));
    assert_eq!(tokens, ["from sale", "indexes prize"]);
}

async fn sqlite() -> Option<(Make, tempfile::TempDir)> {
    let directory = tempfile::tempdir().unwrap();
    let options = store::Options {
        url: format!("sqlite:{}/quokka.sqlite", directory.path().display()),
        shards: ShardCount::new(4).unwrap(),
        pool: 4,
        statement_timeout: Duration::from_secs(60),
    };
    Some((in_database(store::open(&options).await.unwrap()), directory))
}

quokka::sink_conformance!(sums: sqlite().await);
