//! Ports of 127.0.0.1 for servers that tests start.

use std::collections::HashSet;
use std::process::Command;

/// Returns an unused port, which no other test or tool will get for a long time.
pub fn free() -> u16 {
    let tool = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/free-port");
    let output = Command::new(tool).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().parse().unwrap()
}

#[test]
fn concurrent_callers_get_different_ports() {
    let callers = [(); 8].map(|()| std::thread::spawn(|| [(); 5].map(|()| free())));
    let ports: HashSet<u16> = callers.into_iter().flat_map(|it| it.join().unwrap()).collect();
    assert_eq!(ports.len(), 40);
}
