//! Tells the program its commit, and links development builds so that they take less memory.

use std::path::Path;
use std::process::Command;

/// Keeps one of functions that have the same code. LLD knows it, GNU ld does not.
const FOLD: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let setting = |name| std::env::var(name).unwrap_or_default();
    let given = Some(setting("SOURCE_COMMIT")).filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out).unwrap_or_else(|| "unknown".into());
    println!("cargo::rustc-env=BUILT_FROM={commit:.7}");
    // Development builds have no debug assertions, and check what they have to by this.
    println!("cargo::rustc-check-cfg=cfg(development)");
    if setting("PROFILE") == "debug" {
        println!("cargo::rustc-cfg=development");
    }
    // Unoptimised code has megabytes of relocations, which each server and handler process would
    // read and apply. Tests hold this program to limits of memory.
    if setting("PROFILE") == "debug" && setting("TARGET").ends_with("-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        // And megabytes of functions that are alike.
        if linker_takes(FOLD, &setting("RUSTC"), &setting("TARGET"), &setting("OUT_DIR")) {
            println!("cargo::rustc-link-arg-bins={FOLD}");
        }
    }
}

/// Whether an empty program can be linked with this argument.
fn linker_takes(argument: &str, rustc: &str, target: &str, folder: &str) -> bool {
    let source = Path::new(folder).join("empty.rs");
    let mut link = Command::new(rustc);
    link.arg(&source).args(["--target", target, "--out-dir", folder]);
    link.arg(format!("-Clink-arg={argument}"));
    link.args(std::env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    link.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    std::fs::write(&source, "fn main() {}").is_ok()
        && link.output().is_ok_and(|output| output.status.success())
}

fn checked_out() -> Option<String> {
    // Else git would find the repository of a project that holds a copy of these sources.
    if !Path::new(".git").exists() {
        return None;
    }
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&moves).exists() {
        println!("cargo::rerun-if-changed={moves}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
