//! The crate `quokka` exports the paths of `tests/compat/paths.rs`, and nothing else. Whatever a
//! release exports must keep working, so nothing may be exported by accident.

use crate::{assert_none, code, read};
use std::collections::BTreeSet;
use std::path::Path;
use syn::{Item, UseTree, Visibility};

/// The names that a `use` declares. A glob is `*`.
fn names(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => names(&path.tree),
        UseTree::Name(name) => vec![name.ident.to_string()],
        UseTree::Rename(name) => vec![name.rename.to_string()],
        UseTree::Glob(_) => vec!["*".to_owned()],
        UseTree::Group(group) => group.items.iter().flat_map(names).collect(),
    }
}

fn collect(module: &str, items: &[Item], exported: &mut BTreeSet<String>) {
    for item in items {
        let (visibility, names) = match item {
            Item::Use(item) => (&item.vis, names(&item.tree)),
            Item::Mod(item) => (&item.vis, vec![item.ident.to_string()]),
            Item::Struct(item) => (&item.vis, vec![item.ident.to_string()]),
            Item::Enum(item) => (&item.vis, vec![item.ident.to_string()]),
            Item::Fn(item) => (&item.vis, vec![item.sig.ident.to_string()]),
            _ => continue,
        };
        if !matches!(visibility, Visibility::Public(_)) {
            continue;
        }
        exported.extend(names.iter().map(|name| format!("{module}::{name}")));
        if let Item::Mod(syn::ItemMod { ident, content: Some((_, items)), .. }) = item {
            collect(&format!("{module}::{ident}"), items, exported);
        }
    }
}

/// A module that is re-exported as a whole fails too, because its items are not found here.
#[test]
fn exactly_the_listed_paths_are_exported() {
    // These have their own files.
    let elsewhere = ["quokka::commands::main", "quokka::sink_conformance"];
    let mut exported = BTreeSet::from(elsewhere.map(String::from));
    for (module, file) in [
        ("quokka", "src/lib.rs"),
        ("quokka", "src/compat/exports.rs"),
        ("quokka::store", "src/compat/exports/store.rs"),
        ("quokka::view", "src/compat/exports/view.rs"),
    ] {
        collect(module, &syn::parse_file(&read(Path::new(file))).unwrap().items, &mut exported);
    }
    let (source, mut listed) = (code(Path::new("tests/compat/paths.rs")), BTreeSet::new());
    for list in source.split("\nimport! {").skip(1).filter_map(|rest| rest.split('}').next()) {
        for (module, names) in list.split(';').filter_map(|line| line.split_once("=>")) {
            listed
                .extend(names.split_whitespace().map(|name| format!("{}::{name}", module.trim())));
        }
    }
    assert!(listed.len() > 1000, "{}", listed.len());
    let added = exported.difference(&listed).map(|path| format!("{path} is not listed"));
    let hidden = listed.difference(&exported).map(|path| format!("{path} is not exported by name"));
    assert_none(added.chain(hidden).collect());
}
