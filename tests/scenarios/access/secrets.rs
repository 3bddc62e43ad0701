//! No log line, response or CLI output contains a configured password or key.

use crate::support::quokka::{Setup, client, get, post, send};
use crate::support::server::{Engine, PASSWORD};
use mysql_async::prelude::Queryable;
use quokka_core::LogIdentity;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

const REDIS: &str = "pl4nted-for-redis";
const SEARCH: &str = "pl4nted-for-search";
const OBJECTS: &str = "pl4nted-for-objects";
const ETCD: &str = "pl4nted-for-etcd";

const VIEW: &str =
    "export default { from: ['account'], sink: '{sink}', columns: { owner: 'string' },
  map: ({ entity_id, state }) => ({ key: entity_id, set: { owner: state.owner ?? null } }) };";

/// A server that rejects all requests, like a Redis without users or a web server. Its Redis errors
/// echo the request.
fn refuse_all() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let refuse = |mut stream: TcpStream| {
        let mut request = [0; 4096];
        while let Ok(length @ 1..) = stream.read(&mut request) {
            let text = String::from_utf8_lossy(&request[..length]);
            let response = if let Some(commands) = text.strip_prefix('*') {
                let refusal = |command: &str| {
                    format!(
                        "-ERR unknown command, with args beginning with: {}\r\n",
                        command.replace("\r\n", " ")
                    )
                };
                commands.split("\r\n*").map(refusal).collect()
            } else {
                let body = r#"{"error":{"type":"security_exception","reason":"no such user"}}"#;
                format!(
                    "HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                )
            };
            let _ = stream.write_all(response.as_bytes());
        }
    };
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| drop(std::thread::spawn(move || refuse(stream))))
    });
    port
}

/// Runs a subcommand and returns its output.
fn written(setup: &Setup, command: &str) -> String {
    let mut run = Command::new(env!("CARGO_BIN_EXE_quokka"));
    let output = run
        .arg(command)
        .envs(setup.settings.iter().cloned())
        .env("QUOKKA_STORAGE__URL", &setup.storage)
        .output()
        .unwrap();
    format!(
        "quokka {command}: {}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_output_contains_a_secret() {
    let Some(database) = Engine::MariaDb.database().await else { return };
    let directory = tempfile::tempdir().unwrap();
    for (view, sink) in [("cached", "cache"), ("found", "search")] {
        std::fs::write(directory.path().join(format!("{view}.js")), VIEW.replace("{sink}", sink))
            .unwrap();
    }
    let port = refuse_all();
    let mut setup = Setup::on(database.url())
        .set("views.path", directory.path().to_str().unwrap())
        .set("sinks.cache.kind", "redis")
        .set("sinks.cache.url", &format!("redis://app:{REDIS}@127.0.0.1:{port}"))
        .set("sinks.search.kind", "elasticsearch")
        .set("sinks.search.url", &format!("http://app:{SEARCH}@127.0.0.1:{port}"))
        .set("archive.url", "s3://quokka/events")
        .set("archive.after", "0s")
        .set("cluster.etcd_user", "app")
        .set("cluster.etcd_password", ETCD)
        .set("log.level", "trace");
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "app"),
        ("AWS_SECRET_ACCESS_KEY", OBJECTS),
        ("AWS_ENDPOINT", &format!("http://127.0.0.1:{port}")),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "us-east-1"),
    ] {
        setup.settings.push((name.into(), value.into()));
    }
    let server = setup.start();
    let mut summary = vec![
        post(&client(), &server.base, "account/a/deposit", "k", r#"{"amount":1}"#)
            .await
            .unwrap()
            .body,
    ];
    server.has_logged("403 Forbidden").await;
    server.has_logged("$17 ***").await;
    summary.push(
        send(client().post(format!("{}/v1/admin/archive/run", server.base))).await.unwrap().body,
    );
    for path in [
        "/",
        "/metrics",
        "/health/ready",
        "/v1/cluster",
        "/v1/views",
        "/v1/views/cached/a",
        "/v1/views/found",
        "/v1/entities/account/a/events",
    ] {
        summary.push(get(&client(), &server.base, path).await.unwrap().body);
    }
    summary.push(server.log());
    summary.push(written(&setup, "config"));
    summary.push(written(&setup, "check"));
    summary.push(written(&setup.clone().set("sinks.cache.kind", "rediss"), "check"));
    // Include the error of a server that fails to start.
    summary.push(
        Setup { storage: database.url().replacen('_', "_x", 1), ..setup.clone() }
            .try_start()
            .err()
            .unwrap(),
    );

    let secret: Vec<u8> = database
        .admin()
        .await
        .query_first(format!("SELECT log_secret FROM {}.quokka_meta", database.name()))
        .await
        .unwrap()
        .unwrap();
    let identity = LogIdentity::new(secret.clone().try_into().unwrap());
    let proof = data_encoding::BASE64URL_NOPAD.encode(&identity.derive("cluster", &[]));
    let in_url = database.url().split(':').nth(2).unwrap().split('@').next().unwrap().to_owned();
    let mut secrets = vec![
        proof,
        in_url,
        data_encoding::BASE64.encode(&secret),
        data_encoding::HEXLOWER.encode(&secret),
        format!("{secret:?}"),
    ];
    for planted in [PASSWORD, REDIS, SEARCH, OBJECTS, ETCD] {
        secrets.extend([
            planted.to_owned(),
            data_encoding::BASE64.encode(format!("app:{planted}").as_bytes()),
        ]);
    }
    for text in summary {
        for secret in &secrets {
            if let Some(at) = text.to_lowercase().find(&secret.to_lowercase()) {
                let line = text.to_lowercase()[..at].lines().count();
                panic!(
                    "{secret:?} was leaked: {}",
                    text.lines().nth(line.saturating_sub(1)).unwrap_or_default()
                );
            }
        }
    }
}
