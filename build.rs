//! Links the program of development builds to a fixed address.
//!
//! Unoptimised code has megabytes of relocations, which each server and handler process would read
//! and apply. Tests hold this program to limits of memory, and it still takes more than a release.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let setting = |name| std::env::var(name).unwrap_or_default();
    if setting("PROFILE") == "debug" && setting("TARGET").ends_with("-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
