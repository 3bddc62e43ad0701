//! Imports within a crate go one way.

use crate::{assert_none, code, files, read, source_directories};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The layers of the crates that hold several components, lowest first. A module imports from
/// lower layers only. Between crates, the compiler checks that.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "platform",
        &[
            &["backoff", "clock", "opaque", "program", "proxy", "task", "text_file"],
            &["logging", "metrics", "xid"],
            &["invariant", "pacing", "supervisor", "tls"],
            &["http_client"],
            &["access", "calls", "traces"],
            &["hooks"],
        ],
    ),
    ("storage", &[&["store"], &["log"]]),
    (
        "engine",
        &[
            &["failures"],
            &["partition"],
            &["cluster", "feed"],
            &["hooks", "rules", "tasks"],
            &["delivery"],
        ],
    ),
    ("maintenance", &[&["archive"], &["erasure"], &["verify"]]),
    ("server", &[&["config", "examples"], &["server"]]),
];

/// The modules that the source refers to as `crate::module` or `crate::{module, module}`.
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
            let location = path.display();
            if layer(&own).is_none() {
                problems.push(format!("{location}: {own} is missing from LAYERS"));
            }
            for import in imports(&code(&path)) {
                if import != own && layer(&import) >= layer(&own) {
                    problems.push(format!("{location}: {own} must not import {import}"));
                }
            }
        }
    }
    assert_none(problems);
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

/// Collects the paths that a file uses, relative to the crate root. Skips test-only code.
struct UsedPaths<'a> {
    module: &'a [String],
    found: BTreeSet<Vec<String>>,
    /// The child modules that exist for tests only.
    tests: BTreeSet<Vec<String>>,
}

impl UsedPaths<'_> {
    /// Records a path that starts with `crate`, `super` or `self`, or with the name of a child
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
    lists.filter(|list| list.path.is_ident("cfg")).any(|list| list.tokens.to_string() == "test")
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

/// The paths that this module's source uses.
fn used_paths<'a>(module: &'a [String], text: &str) -> UsedPaths<'a> {
    let mut used = UsedPaths { module, found: BTreeSet::new(), tests: BTreeSet::new() };
    syn::visit::Visit::visit_file(&mut used, &syn::parse_file(text).unwrap());
    used
}

/// For each directory, the import graph of its child modules. The parent module is not part of the
/// graph; a name that it re-exports counts as a name of the child that defines it.
fn import_graphs(
    sources: &BTreeMap<Vec<String>, String>,
) -> BTreeMap<Vec<String>, BTreeMap<String, BTreeSet<String>>> {
    let used: Vec<UsedPaths<'_>> =
        sources.iter().map(|(module, text)| used_paths(module, text)).collect();
    let tests: Vec<&Vec<String>> = used.iter().flat_map(|used| &used.tests).collect();
    let used = used.iter().filter(|used| !tests.iter().any(|tests| used.module.starts_with(tests)));
    let used: Vec<(&[String], &BTreeSet<Vec<String>>)> =
        used.map(|used| (used.module, &used.found)).collect();
    let mut reexports: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for (module, paths) in &used {
        for path in paths.iter().filter(|path| {
            path.len() > module.len() + 1
                && path.starts_with(module)
                && sources.contains_key(&path[..=module.len()])
        }) {
            let name = module.iter().chain(path.last()).cloned().collect();
            reexports.entry(name).or_insert_with(|| path.clone());
        }
    }
    let mut found: BTreeMap<Vec<String>, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for (module, paths) in &used {
        for path in *paths {
            let path = (0..=path.len())
                .rev()
                .find_map(|length| reexports.get(&path[..length]))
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

/// Finds a cycle in the graph: each module imports the next, and the last imports the first.
fn cycle(graph: &BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    let mut rest = graph.clone();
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
fn cycles_are_found() {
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
        cycle(&import_graphs(&sources)[&split("a")]),
        Some(vec!["b".to_owned(), "c".to_owned()])
    );
    sources.insert(split("a::c"), "fn f() { crate::a::e::g() }".into());
    assert_eq!(cycle(&import_graphs(&sources)[&split("a")]), None);
}

#[test]
fn sibling_modules_have_no_import_cycle() {
    let mut problems = Vec::new();
    for directory in source_directories() {
        let paths = files(&directory, ".rs");
        let sources = paths.iter().map(|path| (module_path(path), read(path))).collect();
        for (directory, graph) in import_graphs(&sources) {
            if let Some(names) = cycle(&graph) {
                let (directory, names) = (directory.join("/"), names.join(" -> "));
                problems.push(format!("{directory}/{directory}: an import cycle: {names}"));
            }
        }
    }
    assert_none(problems);
}
