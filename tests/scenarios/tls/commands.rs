//! CLI commands over TLS, and `quokka cert`.

use crate::support::certificates::{Authority, with_tls};
use crate::support::test_db::TestDb;
use std::path::Path;
use std::process::{Command, Output};

/// Runs quokka in a directory.
fn quokka(directory: &Path, arguments: &[&str]) -> Output {
    let mut quokka = Command::new(env!("CARGO_BIN_EXE_quokka"));
    quokka.args(arguments).current_dir(directory).env_remove("QUOKKA_CA").output().unwrap()
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[test]
fn cli_commands_trust_the_given_ca() {
    let (db, authority) = (TestDb::sqlite().unwrap(), Authority::new());
    // The server does not mistake this variable for a setting.
    let mut setup = with_tls(db.setup(), &authority.node("n"));
    let ca = authority.ca().display().to_string();
    setup.settings.push(("QUOKKA_CA".into(), ca.clone()));
    let server = setup.start();
    let request = |arguments: &[&str]| {
        quokka(Path::new("."), &[arguments, &["--url", &server.base]].concat())
    };
    for arguments in [
        &["cluster", "--ca", &ca][..],
        &["view", "list", "--ca", &ca],
        &["archive", "list", "--ca", &ca],
        &["bench", "--duration", "500ms", "--entities", "10", "--ca", &ca],
        &["bench", "--bulk", "--duration", "500ms", "--entities", "10", "--ca", &ca],
    ] {
        let summary = request(arguments);
        assert!(summary.status.success(), "{arguments:?}: {}", text(&summary));
    }
    let named = Command::new(env!("CARGO_BIN_EXE_quokka"))
        .args(["cluster", "--url", &server.base])
        .env("QUOKKA_CA", &ca)
        .output()
        .unwrap();
    assert!(named.status.success(), "{}", text(&named));
    let stranger = Authority::new();
    let summary = request(&["cluster", "--ca", &stranger.ca().display().to_string()]);
    assert!(
        !summary.status.success() && text(&summary).contains("certificate"),
        "{}",
        text(&summary)
    );
}

/// Creates a CA, a server certificate and a client certificate from scratch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_for_a_first_server_take_three_commands() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    for (arguments, settings) in [
        (&["cert", "ca"][..], "cluster.ca"),
        (&["cert", "node", "n1", "--host", "127.0.0.1", "--host", "localhost"], "[tls]"),
        (&["cert", "client", "till"], "tls.client_ca"),
    ] {
        let summary = quokka(directory.path(), arguments);
        assert!(summary.status.success(), "{arguments:?}: {}", text(&summary));
        assert!(text(&summary).contains(settings) && text(&summary).contains("valid until 20"));
        let again = quokka(directory.path(), arguments);
        assert!(!again.status.success() && text(&again).contains("not overwritten"));
    }
    let elsewhere = quokka(directory.path(), &["cert", "ca", "--dir", "new/keys"]);
    assert!(directory.path().join("new/keys/ca.pem").is_file(), "{}", text(&elsewhere));
    let db = TestDb::sqlite().unwrap();
    let server = db
        .setup()
        .set("tls.certificate", &at("n1.pem"))
        .set("tls.key", &at("n1-key.pem"))
        .set("tls.client_ca", &at("ca.pem"))
        .start();
    let summary = quokka(directory.path(), &["cluster", "--ca", "ca.pem", "--url", &server.base]);
    assert!(summary.status.success(), "{}", text(&summary));
}
