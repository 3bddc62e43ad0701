//! A Rust server that loads JavaScript without calling `Quokka::run_worker_if_asked`. This test
//! binary is such a server. The stage `examples` of `tests/run` tests one that calls it.

use quokka::config::{self, Overrides};
use quokka_core::LogIdentity;
use quokka_handler::{RandomKey, js};
use std::process::Command;
use std::time::Duration;

const ADVICE: &str = "must call `Quokka::run_worker_if_asked()`";

#[tokio::test]
async fn a_worker_that_does_not_start_names_the_missing_call() {
    let options = js::Options::new(RandomKey::of(&LogIdentity::new([7; 32])));
    let options = js::Options { program: "false".into(), ..options };
    let error = js::load("examples/bank/entities".as_ref(), &options).await.err().unwrap();
    assert!(error.to_string().contains(ADVICE), "{error}");
}

#[tokio::test]
async fn a_server_that_is_started_as_a_worker_opens_no_database() {
    if std::env::args().nth(1).as_deref() == Some(js::SUBCOMMAND) {
        let config = config::load(None, &Overrides::default()).unwrap();
        let served = quokka::Quokka::builder().serve(config);
        let _ = tokio::time::timeout(Duration::from_secs(5), served).await;
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let database = directory.path().join("quokka.sqlite");
    let this_test = "handlers::embedded::a_server_that_is_started_as_a_worker_opens_no_database";
    let output = Command::new(std::env::current_exe().unwrap())
        .args([js::SUBCOMMAND, "--exact", this_test, "--nocapture"])
        .env("QUOKKA_STORAGE__URL", format!("sqlite:{}", database.display()))
        .env("QUOKKA_LISTEN", "127.0.0.1:0")
        .output()
        .unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && errors.contains(ADVICE), "{errors}");
    assert!(!database.exists());
}
