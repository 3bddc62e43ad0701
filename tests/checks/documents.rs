//! The commands, links, files and tests that the documentation names exist.

use crate::{assert_none, files, read, root, sources};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

fn documents() -> Vec<PathBuf> {
    let top = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];
    let others = ["clients/suite/README.md", "tests/system/torture/README.md"];
    let others = others.into_iter().chain(["crates/README.md"]);
    let named = top.into_iter().chain(others).map(PathBuf::from);
    named.chain(["docs", "benches", "examples"].iter().flat_map(|it| files(it, ".md"))).collect()
}

#[test]
fn every_error_code_is_documented() {
    let (source, list) = (
        read(Path::new("crates/server-http/src/protocol/problem/code.rs")),
        read(Path::new("docs/reference/errors.md")),
    );
    // Each code follows its status.
    let codes: Vec<&str> = source
        .split("StatusCode::")
        .filter_map(|rest| {
            rest.split_once(',')?.1.trim_start().strip_prefix('"')?.split('"').next()
        })
        .collect();
    assert!(codes.len() > 30, "{codes:?}");
    assert_none(
        codes
            .into_iter()
            .filter(|code| !list.contains(&format!("\n### {code}\n")))
            .map(|code| format!("docs/reference/errors.md lacks a section for `{code}`"))
            .collect(),
    );
}

/// Lines of code blocks, and code spans, each with its line number. Skips the output in `console`
/// blocks.
fn code_of(document: &str) -> Vec<(usize, String)> {
    let mut block = None;
    let mut found = Vec::new();
    for (at, line) in document.lines().enumerate() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            block = block.xor(Some(language));
        } else if block == Some("console") {
            found.extend(line.strip_prefix("$ ").map(|command| (at + 1, command.to_string())));
        } else if block.is_some() {
            found.push((at + 1, line.trim_start_matches("$ ").to_string()));
        } else {
            found.extend(line.split('`').skip(1).step_by(2).map(|span| (at + 1, span.to_string())));
        }
    }
    found
}

/// The arguments of a shell line, if it runs quokka.
fn quokka_arguments(line: &str) -> Option<Vec<&str>> {
    let line = line.split(" #").next().unwrap();
    let mut words = line
        .split_whitespace()
        .skip_while(|word| word.contains('=') && !word.starts_with('-'))
        .peekable();
    let program = words.next()?;
    match program {
        "cargo" if words.peek() == Some(&"run") && !line.contains("--example") => {
            Some(words.skip_while(|word| *word != "--").skip(1).collect())
        }
        _ if program == "quokka" || program.ends_with("/quokka") => Some(words.collect()),
        _ => None,
    }
}

/// The `--help` output of a subcommand, or `None` if it does not exist.
fn help(subcommand: &str) -> Option<String> {
    let arguments = subcommand.split_whitespace().chain(["--help"]);
    let output = Command::new(env!("CARGO_BIN_EXE_quokka")).args(arguments).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
fn commands_in_documents_exist() {
    let mut known: BTreeMap<String, Option<String>> = BTreeMap::new();
    let (mut problems, mut checked) = (Vec::new(), 0);
    for path in documents() {
        for (line, text) in code_of(&read(&path)) {
            let Some(arguments) = quokka_arguments(&text) else { continue };
            let location = format!("{}:{line}", path.display());
            let is_word = |word: &&&str| word.starts_with(|first: char| first.is_ascii_lowercase());
            let words: Vec<&str> = arguments.iter().take_while(is_word).copied().collect();
            let subcommand = words.first().copied().unwrap_or_default();
            // Some subcommands have subcommands.
            let longer = words[..words.len().min(2)].join(" ");
            let mut explained = |name: &str| {
                known.entry(name.to_owned()).or_insert_with_key(|name| help(name)).clone()
            };
            let Some(help) = explained(&longer).or_else(|| explained(subcommand)) else {
                problems.push(format!("{location}: there is no `quokka {subcommand}`"));
                continue;
            };
            checked += 1;
            for flag in arguments
                .iter()
                .take_while(|word| **word != "--")
                .filter(|word| word.starts_with("--"))
                .map(|word| word.split('=').next().unwrap())
            {
                if !help
                    .split(|character: char| character.is_whitespace() || character == ',')
                    .any(|word| word == flag)
                {
                    problems.push(format!("{location}: `quokka {subcommand}` has no {flag}"));
                }
            }
        }
    }
    assert!(checked > 0, "the documents show how to start quokka");
    assert_none(problems);
}

/// The lines of a document that are outside code blocks.
fn prose(document: &str) -> impl Iterator<Item = &str> {
    let mut is_block = false;
    document.lines().filter(move |line| {
        is_block ^= line.trim_start().starts_with("```");
        !is_block
    })
}

/// The targets of a document's relative links, as path and anchor. Either can be empty.
fn links(document: &str) -> impl Iterator<Item = (&str, &str)> {
    let targets = prose(document).flat_map(|line| line.split("](").skip(1));
    let targets = targets.filter_map(|rest| rest.split([')', ' ']).next());
    targets
        .filter(|link| !link.contains("://"))
        .map(|link| link.split_once('#').unwrap_or((link, "")))
}

/// Whether a heading of the document has this anchor, as GitHub derives it.
fn has_anchor(document: &str, anchor: &str) -> bool {
    prose(document).filter(|line| line.starts_with('#')).any(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    })
}

#[test]
fn links_and_paths_in_documents_resolve() {
    let mut problems = Vec::new();
    for path in documents() {
        let text = read(&path);
        for (link, anchor) in links(&text) {
            let target = if link.is_empty() { path.clone() } else { path.with_file_name(link) };
            let exists = root().join(&target).exists()
                && (anchor.is_empty() || has_anchor(&read(&target), anchor));
            if !exists {
                problems.push(format!("{}: broken link to {link}#{anchor}", path.display()));
            }
        }
        let is_path = |span: &str| {
            ["crates/", "src/", "tests/", "examples/", "config/", "schema/"]
                .iter()
                .any(|top| span.starts_with(top))
                && !span.contains([' ', '*', '<', '{'])
        };
        for (line, span) in code_of(&text) {
            if is_path(&span) && !root().join(&span).exists() {
                problems.push(format!("{}:{line}: there is no {span}", path.display()));
            }
        }
    }
    assert_none(problems);
}

#[test]
fn the_index_lists_every_page() {
    let index =
        read(Path::new("docs/README.md")) + &read(Path::new("docs/reference/clients/README.md"));
    let listed: Vec<&str> = links(&index).map(|(link, _)| link).chain(["README.md"]).collect();
    let is_listed = |page: &PathBuf| {
        ["docs", "docs/reference/clients"]
            .iter()
            .any(|directory| listed.iter().any(|link| Path::new(directory).join(link) == *page))
    };
    let missing = files("docs", ".md").into_iter().filter(|page| !is_listed(page));
    assert_none(missing.map(|page| format!("{} is not in the index", page.display())).collect());
}

#[test]
fn the_tests_that_the_security_model_names_exist() {
    let sources: String = sources(&["tests"]).iter().map(|path| read(path)).collect();
    let table = read(Path::new("SECURITY.md"));
    let named = table.lines().filter_map(|line| line.strip_suffix("` |")?.rsplit('`').next());
    let missing = named.filter(|name| !sources.contains(&format!("fn {name}(")));
    assert_none(missing.map(|name| format!("SECURITY.md: there is no test {name}")).collect());
}
