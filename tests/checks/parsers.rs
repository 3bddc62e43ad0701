//! Only a handler process parses or runs user code. Deep nesting overflows the stack of a parser,
//! which would abort the server.

use crate::{assert_none, code, files, sources};
use std::path::{Path, PathBuf};

const PARSERS: [&str; 2] = ["oxc", "rquickjs"];
const JS: &str = "crates/handler/src/js";
/// The code of the handler process, and the exceptions in it that the server runs too.
const IN_CHILD: [&str; 5] = ["child.rs", "engine", "language", "large", "values"];
const IN_SERVER: [&str; 3] = ["language/sources.rs", "large/held.rs", "large/states.rs"];
/// All that other files may name in those modules. None of it parses.
const ENTRY_POINTS: [&str; 6] = [
    "language::sources::",
    "large::held::",
    "large::states::",
    "large::residents;",
    "engine::too_slow",
    "child::child_main",
];

fn is_in_child(path: &Path) -> bool {
    let is_below = |name: &&str| path.starts_with(Path::new(JS).join(name));
    IN_CHILD.iter().any(is_below) && !IN_SERVER.iter().any(is_below)
}

#[test]
fn only_the_handler_process_parses_user_code() {
    let mut problems = Vec::new();
    let manifests = files("crates", "Cargo.toml");
    let manifests = manifests.into_iter().filter(|path| !path.starts_with("crates/handler"));
    let others: Vec<PathBuf> = sources(&[]).into_iter().filter(|path| !is_in_child(path)).collect();
    for path in others.iter().cloned().chain(manifests) {
        // This crate has only vectors with typed indices.
        let text = code(&path).replace("oxc_index", "");
        for parser in PARSERS.iter().filter(|parser| text.contains(**parser)) {
            problems.push(format!("{}: only a handler process may use {parser}", path.display()));
        }
    }
    for path in &others {
        for line in code(path).lines() {
            let names_child =
                |name: &&str| line.contains(&format!("{}::", name.replace(".rs", "")));
            // `quokka test` and `quokka dev` run the developer's own tests in their process.
            let is_forbidden = match line.contains("::test_file") {
                true => {
                    !path.starts_with("src/tools/develop") && *path != Path::new(JS).join("mod.rs")
                }
                false => {
                    path.starts_with(JS)
                        && IN_CHILD.iter().any(names_child)
                        && !ENTRY_POINTS.iter().any(|entry| line.contains(entry))
                }
            };
            if is_forbidden {
                problems
                    .push(format!("{}: calls into the handler process: {line}", path.display()));
            }
        }
    }
    assert_none(problems);
}
