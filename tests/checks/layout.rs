//! Rules for source files and scripts.

use crate::{assert_none, code, files, read, root, source_directories, sources};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

const LINES_MAX: usize = 700;
const FILES_MAX: usize = 25;
const COLUMNS_MAX: usize = 100;

/// A `mod.rs` is a table of contents: documentation, module declarations and re-exports.
#[test]
fn mod_files_contain_no_code() {
    let mut problems = Vec::new();
    for path in sources(&[]).into_iter().filter(|path| path.ends_with("mod.rs")) {
        let found = syn::parse_file(&read(&path)).unwrap();
        let is_name = |item: &syn::Item| match item {
            syn::Item::Mod(module) => module.content.is_none(),
            item => matches!(item, syn::Item::Use(_) | syn::Item::Macro(_)),
        };
        if !found.items.iter().all(is_name) {
            problems.push(format!("{}: move the code to a child module", path.display()));
        }
    }
    assert_none(problems);
}

#[test]
fn files_can_be_read_in_one_sitting() {
    let mut problems = Vec::new();
    for path in sources(&["tests", "examples"]) {
        let lines = read(&path).lines().count();
        if lines > LINES_MAX {
            problems.push(format!(
                "{} has {lines} lines; at most {LINES_MAX} are allowed",
                path.display()
            ));
        }
    }
    assert_none(problems);
}

#[test]
fn directories_can_be_taken_in_at_a_glance() {
    let mut counts: BTreeMap<PathBuf, usize> = BTreeMap::new();
    for (top, ending) in ["src", "crates", "tests"]
        .iter()
        .flat_map(|it| [".rs", ".js", ".py"].map(|ending| (it, ending)))
    {
        for path in files(top, ending) {
            *counts.entry(path.parent().unwrap().to_owned()).or_default() += 1;
        }
    }
    let crowded = counts.iter().filter(|(_, count)| **count > FILES_MAX);
    assert_none(
        crowded.map(|(it, count)| format!("{} has {count} source files", it.display())).collect(),
    );
}

/// rustfmt does not wrap comments. The rows of a table cannot be wrapped.
#[test]
fn comments_fit_in_the_line_width() {
    let mut problems = Vec::new();
    for path in sources(&["tests", "examples", "benches"]) {
        for (number, line) in (1..).zip(read(&path).lines()) {
            let is_prose = line.trim_start().starts_with("//") && !line.ends_with('|');
            if is_prose && line.chars().count() > COLUMNS_MAX {
                problems.push(format!("{}:{number}: over {COLUMNS_MAX} columns", path.display()));
            }
        }
    }
    assert_none(problems);
}

/// Collects the files that are reachable through `mod name;`.
fn reach(path: &Path, reached: &mut BTreeSet<PathBuf>) {
    if !root().join(path).is_file() || !reached.insert(path.to_path_buf()) {
        return;
    }
    let stem = path.file_stem().unwrap().to_str().unwrap();
    let parent = path.parent().unwrap();
    let directory = if ["lib", "main", "mod"].contains(&stem) {
        parent.to_path_buf()
    } else {
        parent.join(stem)
    };
    for line in code(path).lines() {
        let declaration = line.trim().trim_end_matches(';');
        let Some((before, name)) =
            declaration.rsplit_once("mod ").filter(|_| line.trim_end().ends_with(';'))
        else {
            continue;
        };
        if before.is_empty() || before.ends_with(' ') {
            reach(&directory.join(format!("{name}.rs")), reached);
            reach(&directory.join(name).join("mod.rs"), reached);
        }
    }
}

#[test]
fn no_file_is_dead() {
    let mut reached = BTreeSet::new();
    for directory in source_directories() {
        reach(&Path::new(&directory).join("lib.rs"), &mut reached);
    }
    reach(Path::new("src/main.rs"), &mut reached);
    for binary in ["checks", "scenarios"] {
        reach(&Path::new("tests").join(binary).join("main.rs"), &mut reached);
    }
    reach(Path::new("tests/support/mod.rs"), &mut reached);
    let all = sources(&["tests"]).into_iter();
    assert_none(
        all.filter(|path| !reached.contains(path))
            .map(|path| format!("{} is part of no crate", path.display()))
            .collect(),
    );
}

/// The statements in a text that would hide a key conflict, on tables other than quokka's
/// own bookkeeping.
fn hidden_conflicts(text: &str) -> Vec<String> {
    let text = text.to_ascii_uppercase().split_whitespace().collect::<Vec<_>>().join(" ");
    let mut found = Vec::new();
    for form in [
        "INSERT IGNORE",
        "INSERT OR IGNORE",
        "INSERT OR REPLACE",
        "REPLACE INTO",
        "ON DUPLICATE KEY",
        "ON CONFLICT",
    ] {
        for (at, _) in text.match_indices(form) {
            let start = text[..at + form.len()].rfind("INSERT").unwrap_or(at);
            let table = text[start..].split_once("INTO ").map_or("", |(_, table)| table);
            if !table.trim_start_matches('`').starts_with("QUOKKA_") {
                found.push(format!("{form} on {}", table.split([' ', '(']).next().unwrap()));
            }
        }
    }
    found
}

#[test]
fn hidden_conflicts_are_found() {
    for (statement, is_fine) in [
        ("INSERT IGNORE INTO `account` (shard) VALUES (1)", false),
        ("insert into account (shard) values (1)\n on duplicate key update shard = 1", false),
        ("REPLACE INTO account VALUES (1)", false),
        ("\"INSERT INTO {table} VALUES\", \" ON CONFLICT DO NOTHING\"", false),
        (
            "INSERT INTO quokka_barrier (slot) VALUES (\" . sql(\") ON DUPLICATE KEY UPDATE writes = writes + 1",
            true,
        ),
        ("INSERT INTO `account` VALUES (1)", true),
    ] {
        assert_eq!(hidden_conflicts(statement).is_empty(), is_fine, "{statement}");
    }
}

#[test]
fn event_tables_never_hide_a_conflict() {
    let sources = sources(&[]).into_iter().chain(files("schema", ".sql"));
    assert_none(
        sources
            .flat_map(|path| {
                hidden_conflicts(&code(&path))
                    .into_iter()
                    .map(move |what| format!("{}: {what}", path.display()))
            })
            .collect(),
    );
}

/// On MySQL, reading that table fails while any session's statement has an emoji.
#[test]
fn sessions_are_listed_with_show_processlist() {
    let table = concat!("information_schema.", "processlist");
    let sources = sources(&["tests", "benches"]).into_iter();
    assert_none(
        sources
            .filter(|path| code(path).to_ascii_lowercase().contains(table))
            .map(|path| format!("{} reads {table}: use SHOW PROCESSLIST", path.display()))
            .collect(),
    );
}

#[test]
fn no_test_is_ignored() {
    let mark = concat!("#[", "ignore");
    let sources = sources(&["tests", "examples"]).into_iter();
    assert_none(
        sources
            .filter(|path| read(path).contains(mark))
            .map(|path| format!("{} has a test that does not run", path.display()))
            .collect(),
    );
}

#[test]
fn scripts_can_be_run() {
    use std::os::unix::fs::PermissionsExt;
    let mut scripts = files("examples", "try.sh");
    scripts.extend(files("tests/tools", ""));
    let others = "tests/run .ci/run deploy/entrypoint.sh deploy/debian/postinst";
    scripts.extend(others.split(' ').map(PathBuf::from));
    let checks = "lint-python manifests monitoring";
    scripts.extend(checks.split(' ').map(|name| Path::new("tests/checks").join(name)));
    let system = "console/run openapi openapi-generators/run providers/run readme tutorial types";
    scripts.extend(system.split(' ').map(|name| Path::new("tests/system").join(name)));
    let is_executable = |path: &PathBuf| {
        std::fs::metadata(root().join(path)).unwrap().permissions().mode() & 0o111 != 0
    };
    let problem = |path: PathBuf| {
        let shell = if read(&path).starts_with("#!/bin/sh") { "sh" } else { "bash" };
        let check = Command::new(shell).arg("-n").arg(root().join(&path)).output().unwrap();
        if !is_executable(&path) {
            return Some(format!("{} is not executable", path.display()));
        }
        (!check.status.success()).then(|| String::from_utf8_lossy(&check.stderr).into_owned())
    };
    assert_none(scripts.into_iter().filter_map(problem).collect());
}
