//! Adds the files that views import from the entities directory, under their relative paths.

use quokka_handler::js::{Sources, sibling};
use std::path::Path;

/// Adds the files of `entities` that the sources in `views` may import. Blocks on the file system.
///
/// All sources of a view are stored with it, so only files whose names are mentioned are added.
/// Errors in that directory are reported when the entity types are loaded.
pub(crate) fn add_imported(sources: &mut Sources, views: &Path, entities: &Path) {
    let others = Sources::read_also(entities, &|path| is_mentioned(sources, path));
    let (Some(relative_path), Ok(others)) = (relative_path(views, entities), others) else {
        return;
    };
    let mut left = others.files;
    while let Some(path) = left.keys().find(|path| is_mentioned(sources, path)).cloned() {
        sources
            .files
            .extend(left.remove(&path).map(|text| (format!("{relative_path}{path}"), text)));
    }
}

fn is_mentioned(sources: &Sources, path: &str) -> bool {
    let name = format!("/{}", path.rsplit('/').next().unwrap_or(path).trim_end_matches(".ts"));
    sources.files.values().any(|text| text.contains(&name))
}

/// The relative path from one directory to another, with a slash after each segment.
fn relative_path(from: &Path, to: &Path) -> Option<String> {
    let steps = |directory: &Path| {
        let path = sibling("", std::path::absolute(directory).ok()?.to_str()?);
        Some(path.split_terminator('/').map(|step| format!("{step}/")).collect::<Vec<_>>())
    };
    let (from, to) = (steps(from)?, steps(to)?);
    let common = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
    Some("../".repeat(from.len() - common) + &to[common..].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_paths_match_those_of_editors() {
        for (views, entities, expected) in [
            ("views", "./entities/", "../entities/"),
            ("/app/read/views", "/app/write/../types", "../../types/"),
            ("/app/views", "/app", "../"),
            ("/app", "/app/entities", "entities/"),
        ] {
            assert_eq!(relative_path(views.as_ref(), entities.as_ref()).as_deref(), Some(expected));
        }
    }
}
