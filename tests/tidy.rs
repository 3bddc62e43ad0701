//! Holds the layout: what may import what, how long a file may be, that nothing is dead, that
//! documents tell the truth about commands and files. Each rule lists everything that breaks it.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The layers of the crates that hold several components, lowest first. A module imports from
/// lower layers only. Between crates, the compiler checks that.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "platform",
        &[
            &["backoff", "clock", "metrics", "logging", "program", "proxy", "text_file", "tls"],
            &["access", "calls", "http_client", "traces"],
        ],
    ),
    ("storage", &[&["store"], &["log"]]),
    ("engine", &[&["partition"], &["cluster", "feed"], &["rules", "tasks"]]),
    ("maintenance", &[&["archive"], &["erasure"], &["verify"]]),
    ("server", &[&["config", "examples", "http"], &["server"]]),
];
const LINES_MAX: usize = 700;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The files below a folder that end so, as paths from the repository's root; none where there is
/// no such folder.
fn files(folder: &str, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root().join(folder)];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.to_str().unwrap().ends_with(ending) {
                found.push(path.strip_prefix(root()).unwrap().to_path_buf());
            }
        }
    }
    found.sort();
    found
}

/// The `src` directory of every crate.
fn source_directories() -> Vec<String> {
    let crates = std::fs::read_dir(root().join("crates")).unwrap();
    let names = crates.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.map(|name| format!("crates/{name}/src")).chain(["src".into()]).collect()
}

/// The Rust files of all crates, and those of these further directories.
fn sources(further: &[&str]) -> Vec<PathBuf> {
    let directories = source_directories();
    let all = directories.iter().map(String::as_str).chain(further.iter().copied());
    all.flat_map(|directory| files(directory, ".rs")).collect()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// Source text without the lines that are comments.
fn code(path: &Path) -> String {
    let is_comment = |line: &str| line.starts_with("//") || line.starts_with("--");
    read(path)
        .lines()
        .filter(|line| !is_comment(line.trim_start()))
        .map(|line| format!("{line}\n"))
        .collect()
}

#[track_caller]
fn none(problems: Vec<String>) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

/// The crate's modules that a text names as `crate::module` or `crate::{module, module}`.
fn imports(text: &str) -> BTreeSet<String> {
    let name = |text: &str| {
        text.trim_start()
            .chars()
            .take_while(|character| character.is_ascii_lowercase() || *character == '_')
            .collect::<String>()
    };
    let mut found = BTreeSet::new();
    for (at, marker) in text.match_indices("crate::") {
        let rest = &text[at + marker.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            found.insert(name(rest));
            continue;
        };
        let mut depth = 0;
        let mut start = 0;
        for (at, character) in group.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if depth > 0 => depth -= 1,
                ',' | '}' if depth == 0 => {
                    found.insert(name(&group[start..at]));
                    start = at + 1;
                    if character == '}' {
                        break;
                    }
                }
                _ => {}
            }
        }
    }
    found
}

#[test]
fn imports_are_found_in_every_form() {
    let text = "use crate::core::ids::EntityId;\nuse crate::{http, store::{self, mysql}, config};\nlet x = crate::handler::x();";
    assert_eq!(
        imports(text).iter().map(String::as_str).collect::<Vec<_>>(),
        ["config", "core", "handler", "http", "store"]
    );
}

#[test]
fn imports_go_one_way() {
    let mut problems = Vec::new();
    for (name, layers) in LAYERS {
        let layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
        for path in files(&format!("crates/{name}/src"), ".rs") {
            let Some(own) = module_path(&path).into_iter().next() else { continue };
            let place = path.display();
            if layer(&own).is_none() {
                problems.push(format!("{place}: {own} is missing from LAYERS"));
            }
            for import in imports(&code(&path)) {
                if import != own && layer(&import) >= layer(&own) {
                    problems.push(format!("{place}: {own} must not import {import}"));
                }
            }
        }
    }
    none(problems);
}

/// The module that a source file is, as a path of names: `…/src/log/tail.rs` is `log`, `tail`.
fn module_path(path: &Path) -> Vec<String> {
    let mut names: Vec<String> = path
        .with_extension("")
        .components()
        .skip_while(|part| part.as_os_str() != "src")
        .skip(1)
        .map(|part| part.as_os_str().to_str().unwrap().to_owned())
        .collect();
    if names.last().is_some_and(|name| ["mod", "lib", "main"].contains(&name.as_str())) {
        names.pop();
    }
    names
}

/// Collects the paths that a file names, each from the crate's root on; what is only compiled for
/// tests is left out.
struct UsedPaths<'a> {
    module: &'a [String],
    found: BTreeSet<Vec<String>>,
    /// The child modules that exist for tests only.
    tests: BTreeSet<Vec<String>>,
}

impl UsedPaths<'_> {
    /// Notes a path that starts with `crate`, `super` or `self`, or with the name of a child
    /// module.
    fn note(&mut self, names: &[String]) {
        let supers = names.iter().take_while(|name| *name == "super").count();
        let (base, rest) = match names.first().map(String::as_str) {
            Some("crate") => (0, &names[1..]),
            Some("super") if supers <= self.module.len() => {
                (self.module.len() - supers, &names[supers..])
            }
            Some("self") => (self.module.len(), &names[1..]),
            Some(_) => (self.module.len(), names),
            None => return,
        };
        self.found.insert(self.module[..base].iter().chain(rest).cloned().collect());
    }

    fn note_tree(&mut self, before: &[String], tree: &syn::UseTree) {
        let with = |name: String| before.iter().cloned().chain([name]).collect::<Vec<_>>();
        match tree {
            syn::UseTree::Path(path) => self.note_tree(&with(path.ident.to_string()), &path.tree),
            syn::UseTree::Name(name) if name.ident == "self" => self.note(before),
            syn::UseTree::Name(name) => self.note(&with(name.ident.to_string())),
            syn::UseTree::Rename(name) => self.note(&with(name.ident.to_string())),
            syn::UseTree::Glob(_) => self.note(before),
            syn::UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.note_tree(before, tree))
            }
        }
    }
}

/// Whether an item is compiled only for tests.
fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.filter(|list| list.path.is_ident("cfg")).any(|list| {
        let condition = list.tokens.to_string().replace(' ', "");
        condition == "test" || condition == r#"any(test,feature="testing")"#
    })
}

impl<'ast> syn::visit::Visit<'ast> for UsedPaths<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if is_for_tests(&item.attrs) {
            self.tests
                .insert(self.module.iter().cloned().chain([item.ident.to_string()]).collect());
        } else {
            syn::visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !is_for_tests(&item.attrs) {
            self.note_tree(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        if path.segments.len() > 1 {
            self.note(
                &path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>(),
            );
        }
        syn::visit::visit_path(self, path);
    }
}

/// What a source text of this module names.
fn used_paths<'a>(module: &'a [String], text: &str) -> UsedPaths<'a> {
    let mut used = UsedPaths { module, found: BTreeSet::new(), tests: BTreeSet::new() };
    syn::visit::Visit::visit_file(&mut used, &syn::parse_file(text).unwrap());
    used
}

/// For each folder, which of its files and subfolders name which others; a folder's own `mod.rs`
/// (or `folder.rs`) stands above all of them and is left out. A name that the folder's own file
/// hands on from one of its children counts as a name of that child.
fn taken_from(
    sources: &BTreeMap<Vec<String>, String>,
) -> BTreeMap<Vec<String>, BTreeMap<String, BTreeSet<String>>> {
    let used: Vec<UsedPaths<'_>> =
        sources.iter().map(|(module, text)| used_paths(module, text)).collect();
    let tests: Vec<&Vec<String>> = used.iter().flat_map(|used| &used.tests).collect();
    let used = used.iter().filter(|used| !tests.iter().any(|tests| used.module.starts_with(tests)));
    let used: Vec<(&[String], &BTreeSet<Vec<String>>)> =
        used.map(|used| (used.module, &used.found)).collect();
    let mut handed_on: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for (module, paths) in &used {
        for path in paths.iter().filter(|path| {
            path.len() > module.len() + 1
                && path.starts_with(module)
                && sources.contains_key(&path[..=module.len()])
        }) {
            let name = module.iter().chain(path.last()).cloned().collect();
            handed_on.entry(name).or_insert_with(|| path.clone());
        }
    }
    let mut found: BTreeMap<Vec<String>, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for (module, paths) in &used {
        for path in *paths {
            let path = (0..=path.len())
                .rev()
                .find_map(|length| handed_on.get(&path[..length]))
                .unwrap_or(path);
            let common = module.iter().zip(path).take_while(|(own, other)| own == other).count();
            if common < module.len()
                && common < path.len()
                && sources.contains_key(&path[..=common])
            {
                found
                    .entry(module[..common].to_vec())
                    .or_default()
                    .entry(module[common].clone())
                    .or_default()
                    .insert(path[common].clone());
            }
        }
    }
    found
}

/// A circle among these, where there is one: each name takes from the next one, and the last from
/// the first.
fn circle(taken: &BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    let mut rest = taken.clone();
    while let Some(free) = rest
        .iter()
        .find(|(_, others)| others.iter().all(|other| !rest.contains_key(other)))
        .map(|(name, _)| name.clone())
    {
        rest.remove(&free);
    }
    let mut way = vec![rest.keys().next()?.clone()];
    loop {
        let next =
            rest[way.last().unwrap()].iter().find(|other| rest.contains_key(*other)).unwrap();
        if let Some(start) = way.iter().position(|name| name == next) {
            return Some(way.split_off(start));
        }
        way.push(next.clone());
    }
}

#[test]
fn circles_are_found() {
    let files = [
        ("a", "mod b; mod c; pub use b::Thing;"),
        (
            "a::b",
            "use super::{c::{self, d}, e, x::z};\n#[cfg(test)]\nmod tests { use super::super::x::Y; }",
        ),
        ("a::c", "fn f() { crate::a::e::g(super::Thing) }"),
        ("a::e", "use std::fmt;"),
        ("a::x", "#[cfg(test)]\nmod y;"),
        ("a::x::y", "use super::super::b::Thing;"),
    ];
    let split = |name: &str| name.split("::").map(str::to_owned).collect::<Vec<_>>();
    let mut sources: BTreeMap<Vec<String>, String> =
        files.iter().map(|(name, text)| (split(name), (*text).to_owned())).collect();
    assert_eq!(
        circle(&taken_from(&sources)[&split("a")]),
        Some(vec!["b".to_owned(), "c".to_owned()])
    );
    sources.insert(split("a::c"), "fn f() { crate::a::e::g() }".into());
    assert_eq!(circle(&taken_from(&sources)[&split("a")]), None);
}

#[test]
fn files_take_from_each_other_in_one_direction() {
    let mut problems = Vec::new();
    for directory in source_directories() {
        let paths = files(&directory, ".rs");
        let sources = paths.iter().map(|path| (module_path(path), read(path))).collect();
        for (folder, taken) in taken_from(&sources) {
            if let Some(names) = circle(&taken) {
                let (folder, names) = (folder.join("/"), names.join(" -> "));
                problems.push(format!("{directory}/{folder}: an import cycle: {names}"));
            }
        }
    }
    none(problems);
}

/// A folder's `mod.rs` is its table of contents: what it says of the folder, the files, and the
/// names that others use.
#[test]
fn folders_begin_with_a_table_of_contents() {
    let mut problems = Vec::new();
    for path in sources(&[]).into_iter().filter(|path| path.ends_with("mod.rs")) {
        let found = syn::parse_file(&read(&path)).unwrap();
        let is_name = |item: &syn::Item| match item {
            syn::Item::Mod(module) => module.content.is_none(),
            item => matches!(item, syn::Item::Use(_) | syn::Item::Macro(_)),
        };
        if !found.items.iter().all(is_name) {
            problems.push(format!("{}: code belongs into files beside it", path.display()));
        }
    }
    none(problems);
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
    none(problems);
}

/// The files that `mod name;` lines lead to, from a file on; `#[path]` is not used.
fn reach(path: &Path, reached: &mut BTreeSet<PathBuf>) {
    if !root().join(path).is_file() || !reached.insert(path.to_path_buf()) {
        return;
    }
    let stem = path.file_stem().unwrap().to_str().unwrap();
    let parent = path.parent().unwrap();
    let folder = if ["lib", "main", "mod"].contains(&stem) || parent == Path::new("tests") {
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
            reach(&folder.join(format!("{name}.rs")), reached);
            reach(&folder.join(name).join("mod.rs"), reached);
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
    for entry in std::fs::read_dir(root().join("tests")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "rs") {
            reach(path.strip_prefix(root()).unwrap(), &mut reached);
        }
    }
    let all = sources(&["tests"]).into_iter();
    none(
        all.filter(|path| !reached.contains(path))
            .map(|path| format!("{} is part of no crate", path.display()))
            .collect(),
    );
}

/// The statements in a text that would hide the conflict of a key, on tables other than quokka's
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
    none(
        sources
            .flat_map(|path| {
                hidden_conflicts(&code(&path))
                    .into_iter()
                    .map(move |what| format!("{}: {what}", path.display()))
            })
            .collect(),
    );
}

#[test]
fn no_test_is_switched_off() {
    let mark = concat!("#[", "ignore");
    let sources = sources(&["tests", "examples"]).into_iter();
    none(
        sources
            .filter(|path| read(path).contains(mark))
            .map(|path| format!("{} has a test that does not run", path.display()))
            .collect(),
    );
}

fn documents() -> Vec<PathBuf> {
    let mut documents = vec![PathBuf::from("README.md")];
    documents.extend(
        ["ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md"]
            .map(PathBuf::from)
            .into_iter()
            .filter(|path| root().join(path).exists()),
    );
    documents.extend(files("docs", ".md"));
    documents.extend(files("examples", ".md"));
    documents
}

#[test]
fn every_problem_has_a_section_among_the_errors() {
    let (source, list) = (
        read(Path::new("crates/server/src/http/protocol/problem/code.rs")),
        read(Path::new("docs/reference/errors.md")),
    );
    // Each stands behind its status.
    let codes: Vec<&str> = source
        .split("StatusCode::")
        .filter_map(|rest| {
            rest.split_once(',')?.1.trim_start().strip_prefix('"')?.split('"').next()
        })
        .collect();
    assert!(codes.len() > 30, "{codes:?}");
    none(
        codes
            .into_iter()
            .filter(|code| !list.contains(&format!("\n### {code}\n")))
            .map(|code| format!("docs/reference/errors.md lacks a section for `{code}`"))
            .collect(),
    );
}

/// Lines of code blocks, and code spans, each with its line number.
fn code_of(document: &str) -> Vec<(usize, String)> {
    let mut is_block = false;
    let mut found = Vec::new();
    for (at, line) in document.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            is_block = !is_block;
        } else if is_block {
            found.push((at + 1, line.trim_start_matches("$ ").to_string()));
        } else {
            found.extend(line.split('`').skip(1).step_by(2).map(|span| (at + 1, span.to_string())));
        }
    }
    found
}

/// The arguments that a line of shell gives to quokka, where it does.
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

/// What the program, or a subcommand of it, says about itself; none where there is no such
/// subcommand.
fn help(subcommand: &str) -> Option<String> {
    let arguments = subcommand.split_whitespace().chain(["--help"]);
    let output = Command::new(env!("CARGO_BIN_EXE_quokka")).args(arguments).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
fn commands_in_documents_exist() {
    let mut known: BTreeMap<String, Option<String>> = BTreeMap::new();
    let (mut problems, mut seen) = (Vec::new(), 0);
    for path in documents() {
        for (line, text) in code_of(&read(&path)) {
            let Some(arguments) = quokka_arguments(&text) else { continue };
            let place = format!("{}:{line}", path.display());
            let is_word = |word: &&&str| word.starts_with(|first: char| first.is_ascii_lowercase());
            let words: Vec<&str> = arguments.iter().take_while(is_word).copied().collect();
            let subcommand = words.first().copied().unwrap_or_default();
            // Some subcommands have subcommands.
            let longer = words[..words.len().min(2)].join(" ");
            let mut explained = |name: &str| {
                known.entry(name.to_owned()).or_insert_with_key(|name| help(name)).clone()
            };
            let Some(help) = explained(&longer).or_else(|| explained(subcommand)) else {
                problems.push(format!("{place}: there is no `quokka {subcommand}`"));
                continue;
            };
            seen += 1;
            for flag in arguments
                .iter()
                .filter(|word| word.starts_with("--"))
                .map(|word| word.split('=').next().unwrap())
            {
                if !help
                    .split(|character: char| character.is_whitespace() || character == ',')
                    .any(|word| word == flag)
                {
                    problems.push(format!("{place}: `quokka {subcommand}` has no {flag}"));
                }
            }
        }
    }
    assert!(seen > 0, "the documents show how to start quokka");
    none(problems);
}

#[test]
fn links_and_paths_in_documents_lead_somewhere() {
    let mut problems = Vec::new();
    for path in documents() {
        let text = read(&path);
        let folder = root().join(&path).parent().unwrap().to_path_buf();
        let prose: String = text.split("```").step_by(2).collect();
        for link in
            prose.split("](").skip(1).map(|rest| rest.split([')', '#', ' ']).next().unwrap())
        {
            if !link.is_empty() && !link.contains("://") && !folder.join(link).exists() {
                problems.push(format!("{}: the link to {link} leads nowhere", path.display()));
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
    none(problems);
}

#[test]
fn the_tests_exist_that_show_what_nobody_can_do() {
    let sources: String = sources(&["tests"]).iter().map(|path| read(path)).collect();
    let table = read(Path::new("SECURITY.md"));
    let named = table.lines().filter_map(|line| line.strip_suffix("` |")?.rsplit('`').next());
    let missing = named.filter(|name| !sources.contains(&format!("fn {name}(")));
    none(missing.map(|name| format!("SECURITY.md: there is no test {name}")).collect());
}

#[test]
fn scripts_can_be_run() {
    use std::os::unix::fs::PermissionsExt;
    let mut scripts = files("examples", "try.sh");
    scripts.extend(files("tests/tools", ""));
    scripts.extend(
        ["tests/run", "tests/readme", ".ci/run", "deploy/entrypoint.sh"].map(PathBuf::from),
    );
    scripts.extend(["tests/deploy", "tests/types", "deploy/debian/postinst"].map(PathBuf::from));
    scripts.extend(["tests/openapi", "tests/console/run", "tests/tutorial"].map(PathBuf::from));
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
    none(scripts.into_iter().filter_map(problem).collect());
}
