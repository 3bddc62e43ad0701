//! CLI commands over TLS, and `quokka cert`.

use crate::support::certificates::{Authority, with_tls};
use crate::support::place::Place;
use std::path::Path;
use std::process::{Command, Output};

/// Runs quokka in a directory.
fn quokka(folder: &Path, arguments: &[&str]) -> Output {
    let mut quokka = Command::new(env!("CARGO_BIN_EXE_quokka"));
    quokka.args(arguments).current_dir(folder).env_remove("QUOKKA_CA").output().unwrap()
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
    let (place, authority) = (Place::sqlite().unwrap(), Authority::new());
    // The server does not mistake this variable for a setting.
    let mut setup = with_tls(place.setup(), &authority.node("n"));
    let ca = authority.ca().display().to_string();
    setup.settings.push(("QUOKKA_CA".into(), ca.clone()));
    let server = setup.start();
    let ask = |arguments: &[&str]| {
        quokka(Path::new("."), &[arguments, &["--url", &server.base]].concat())
    };
    for arguments in [
        &["cluster", "--ca", &ca][..],
        &["view", "list", "--ca", &ca],
        &["archive", "list", "--ca", &ca],
        &["bench", "--duration", "500ms", "--entities", "10", "--ca", &ca],
        &["bench", "--bulk", "--duration", "500ms", "--entities", "10", "--ca", &ca],
    ] {
        let told = ask(arguments);
        assert!(told.status.success(), "{arguments:?}: {}", text(&told));
    }
    let named = Command::new(env!("CARGO_BIN_EXE_quokka"))
        .args(["cluster", "--url", &server.base])
        .env("QUOKKA_CA", &ca)
        .output()
        .unwrap();
    assert!(named.status.success(), "{}", text(&named));
    let stranger = Authority::new();
    let told = ask(&["cluster", "--ca", &stranger.ca().display().to_string()]);
    assert!(!told.status.success() && text(&told).contains("certificate"), "{}", text(&told));
}

/// Creates a CA, a server certificate and a client certificate from scratch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_for_a_first_server_take_three_commands() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).display().to_string();
    for (arguments, settings) in [
        (&["cert", "ca"][..], "cluster.ca"),
        (&["cert", "node", "n1", "--host", "127.0.0.1", "--host", "localhost"], "[tls]"),
        (&["cert", "client", "till"], "tls.client_ca"),
    ] {
        let told = quokka(folder.path(), arguments);
        assert!(told.status.success(), "{arguments:?}: {}", text(&told));
        assert!(text(&told).contains(settings) && text(&told).contains("valid until 20"));
        let again = quokka(folder.path(), arguments);
        assert!(!again.status.success() && text(&again).contains("not overwritten"));
    }
    let place = Place::sqlite().unwrap();
    let server = place
        .setup()
        .set("tls.certificate", &at("n1.pem"))
        .set("tls.key", &at("n1-key.pem"))
        .set("tls.client_ca", &at("ca.pem"))
        .start();
    let told = quokka(folder.path(), &["cluster", "--ca", "ca.pem", "--url", &server.base]);
    assert!(told.status.success(), "{}", text(&told));
}
