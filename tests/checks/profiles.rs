//! Rules for the profiles in Cargo.toml.

use crate::{assert_none, read};
use std::path::Path;

/// `dist` inherits the table of `release`, which gives up speed for a shorter build.
#[test]
fn what_is_shipped_is_fully_optimized() {
    let manifest: toml::Table = read(Path::new("Cargo.toml")).parse().unwrap();
    let table = |profile: &str| manifest["profile"][profile]["package"].as_table().unwrap().clone();
    let mut shipped = table("release");
    shipped.extend(table("dist"));
    // Only QuickJS stays at a lower level.
    let wanted = |name: &str| if name == "rquickjs-sys" { 2 } else { 3 };
    let slow = shipped.iter().filter(|(name, it)| it["opt-level"] != wanted(name).into());
    assert_none(slow.map(|(name, _)| format!("raise {name} in [profile.dist.package]")).collect());
}
