//! Generates `docs/reference/settings.md` from `config/quokka.toml`, and checks that it is current.
//! The tests of the server compare that file with the defaults and the allowed values.

use crate::{read, root};
use std::path::Path;

const INTRODUCTION: &str = "\
# Settings

<!-- Generated from config/quokka.toml. To update: UPDATE_DOCS=1 cargo test --test checks settings -->

This page lists every setting of a server. [Configuration](configuration.md) explains how to set
them, and how to write durations and sizes. [config/quokka.toml](../../config/quokka.toml) has the
same text as a file that you can copy.

## Top level
";

/// Parses `key = value`, which is commented out if the key has no fixed default.
fn setting(line: &str) -> Option<(&str, &str)> {
    line.trim_start_matches("# ").split_once(" = ").filter(|(key, _)| !key.contains(' '))
}

/// A word of a comment as Markdown. A path in the manual becomes a link.
fn markdown(word: &str) -> String {
    let core = word.trim_start_matches('(').trim_end_matches([')', '.', ',', ';']);
    match core.strip_prefix("docs/") {
        Some(page) => word.replace(core, &format!("[{page}](../{page})")),
        None => word.replace('*', "\\*"),
    }
}

/// The comment of a setting or a section. Its allowed values are a paragraph of their own.
fn paragraphs(comment: &[&str]) -> String {
    let line = |line: &&str| {
        let words = Vec::from_iter(line.split(' ').map(markdown)).join(" ");
        if line.starts_with("Allowed: ") { format!("\n{words}\n") } else { format!("{words}\n") }
    };
    comment.iter().map(line).collect()
}

fn page(file: &str) -> String {
    let (mut page, mut section, mut comment) = (INTRODUCTION.to_owned(), String::new(), Vec::new());
    // The first paragraph is about the file itself.
    for line in file.lines().skip_while(|line| !line.is_empty()).skip(1) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            page += &format!("\n## `[{name}]`\n");
            section = format!("{name}.");
        } else if let Some((key, value)) = setting(line) {
            let label = if line.starts_with('#') { "Example" } else { "Default" };
            let text = paragraphs(&comment);
            page += &format!("\n### `{section}{key}`\n\n{text}\n{label}: `{value}`\n");
            comment.clear();
        } else if let Some(text) = line.strip_prefix("# ") {
            comment.push(text);
        } else if !comment.is_empty() {
            page += &format!("\n{}", paragraphs(&comment));
            comment.clear();
        }
    }
    page
}

#[test]
fn the_settings_reference_is_current() {
    let path = Path::new("docs/reference/settings.md");
    let page = page(&read(Path::new("config/quokka.toml")));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(root().join(path), &page).unwrap();
    }
    assert!(
        read(path) == page,
        "{} is out of date: run `UPDATE_DOCS=1 cargo test --test checks settings`",
        path.display()
    );
}
