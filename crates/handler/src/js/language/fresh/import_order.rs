//! Rewrites a module and its imports, in dependency order, into functions that re-evaluate them.

use super::rewrite::{Form, Origin, Parsed, parse};
use super::stateless;
use super::stateless::Kind;
use crate::js::language::built_in::BuiltIn;
use crate::js::language::sources::{DOCUMENTS, resolve};
use quokka_core::CollectTree;
use std::collections::{BTreeMap, BTreeSet};

/// The functions for a module and all its imports.
#[derive(Debug)]
pub(crate) struct Forms {
    /// One function per file, after those of its imports. Imports refer to indexes in this list.
    /// The function of a built-in module has no text.
    pub(crate) list: Vec<(String, Form)>,
    /// Why the module may keep state between commands. `None` if it is stateless and needs no
    /// re-evaluation.
    pub(crate) may_keep: Option<String>,
}

impl Forms {
    /// Rewrites a module and its imports. `names` has the exports of each file, as reported by the
    /// engine.
    pub(crate) fn make(
        files: &BTreeMap<String, String>,
        file: &str,
        names: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<Forms, (String, String)> {
        let mut rewriter =
            Rewriter { files, names, done: Vec::new(), open: Vec::new(), may_keep: None };
        rewriter.file(file)?;
        let list = rewriter.done.into_iter().map(|done| (done.file, done.form)).collect();
        Ok(Forms { list, may_keep: rewriter.may_keep })
    }

    /// How many characters the rewrite inserts before the first line of a file, or 0 if commands
    /// run on the original.
    pub(crate) fn shift(&self, file: &str) -> u32 {
        let mut forms = self.list.iter().filter(|_| self.may_keep.is_some());
        forms.find(|(name, _)| name == file).map_or(0, |(_, form)| form.shift)
    }
}

struct Done {
    file: String,
    form: Form,
    /// The exports that are never reassigned.
    constants: BTreeSet<String>,
    /// The kind of each export, if the file is stateless.
    kinds: BTreeMap<String, Kind>,
}

struct Rewriter<'a> {
    files: &'a BTreeMap<String, String>,
    names: &'a BTreeMap<String, BTreeSet<String>>,
    done: Vec<Done>,
    /// The import chain from the module to the current file.
    open: Vec<String>,
    may_keep: Option<String>,
}

impl Rewriter<'_> {
    /// Rewrites a file after its imports, and returns its index.
    fn file(&mut self, file: &str) -> Result<usize, (String, String)> {
        if let Some(index) = self.done.iter().position(|done| done.file == file) {
            return Ok(index);
        }
        if let Some(built_in) = BuiltIn::named(file) {
            let names = || built_in.names().iter().map(|name| (*name).to_owned());
            self.done.push(Done {
                file: file.to_owned(),
                form: Form { text: String::new(), shift: 0 },
                constants: names().collect_tree(),
                kinds: names().map(|name| (name, Kind::Free)).collect_tree(),
            });
            return Ok(self.done.len() - 1);
        }
        let wrong = |message: String| (file.to_owned(), message);
        if self.open.iter().any(|open| open == file) {
            return Err(wrong("it has circular imports".into()));
        }
        let (Some(source), Some(names)) = (self.files.get(file), self.names.get(file)) else {
            return Err(wrong("the file was not loaded".into()));
        };
        let mut parsed = parse(source).map_err(wrong)?;
        self.open.push(file.to_owned());
        let mut indexes = Vec::new();
        for import in &parsed.imports {
            let import = resolve(self.files, file, import).map_err(wrong)?;
            indexes.push(self.file(&import)?);
        }
        self.open.pop();
        let others: Vec<&BTreeSet<String>> =
            indexes.iter().filter_map(|index| self.names.get(&self.done[*index].file)).collect();
        parsed.complete(names, &others).map_err(wrong)?;
        let constants = self.constants(&parsed, &indexes).map_err(wrong)?;
        let form = parsed.form(&indexes, &constants);
        let kinds = self.kinds(source, &parsed, &indexes).unwrap_or_else(|reason| {
            self.may_keep.get_or_insert(format!("{file}: {reason}"));
            BTreeMap::new()
        });
        self.done.push(Done { file: file.to_owned(), form, constants, kinds });
        Ok(self.done.len() - 1)
    }

    /// The exports that are never reassigned. Fails if an imported name may be, because a local
    /// copy would not follow the change.
    fn constants(&self, parsed: &Parsed, indexes: &[usize]) -> Result<BTreeSet<String>, String> {
        let is_constant =
            |number: usize, name: &str| self.done[indexes[number]].constants.contains(name);
        for (number, name, _) in &parsed.names {
            if !is_constant(*number, name) {
                let from = &self.done[indexes[*number]].file;
                return Err(format!(
                    "it imports `{name}`, which {from} may assign to after its export"
                ));
            }
        }
        let constants = parsed.exports.iter().filter(|(_, origin)| match origin {
            Origin::Local(local) => parsed.is_constant(local),
            Origin::From(number, name) => is_constant(*number, name),
            Origin::All(_) => true,
        });
        Ok(constants.map(|(name, _)| name.clone()).collect_tree())
    }

    /// The kind of each export, or the reason why the file may keep state between commands.
    fn kinds(
        &self,
        source: &str,
        parsed: &Parsed,
        indexes: &[usize],
    ) -> Result<BTreeMap<String, Kind>, String> {
        // Stored code has its own copy of this module, which may differ.
        if source == DOCUMENTS.1 {
            return Ok(BTreeMap::from([("documents".to_owned(), Kind::Factory)]));
        }
        let other = |number: usize, name: &str| {
            self.done[indexes[number]].kinds.get(name).copied().unwrap_or(Kind::Other)
        };
        let names = parsed.names.iter();
        let names = names.map(|(number, name, local)| (local.clone(), other(*number, name)));
        let all = |number: usize| match BuiltIn::named(&self.done[indexes[number]].file) {
            Some(_) => Kind::Free,
            None => Kind::Other,
        };
        let namespaces = parsed.namespaces.iter();
        let namespaces = namespaces.map(|(number, local)| (local.clone(), all(*number)));
        let known = stateless::check(source, names.chain(namespaces).collect_tree())?;
        let kinds = parsed.exports.iter().map(|(name, origin)| {
            let kind = match origin {
                Origin::Local(local) => known.get(local).copied().unwrap_or(Kind::Other),
                Origin::From(number, name) => other(*number, name),
                Origin::All(number) => all(*number),
            };
            (name.clone(), kind)
        });
        Ok(kinds.collect_tree())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files that are rewritten for `a.js`, or the error. Each source is `(file, exports,
    /// text)`.
    fn made(sources: &[(&str, &str, &str)]) -> String {
        let files = sources
            .iter()
            .map(|(file, _, text)| ((*file).to_owned(), (*text).to_owned()))
            .collect();
        let names = |names: &str| names.split_whitespace().map(str::to_owned).collect();
        let names = sources
            .iter()
            .map(|(file, exported, _)| ((*file).to_owned(), names(exported)))
            .collect();
        match Forms::make(&files, "a.js", &names) {
            Ok(forms) => {
                forms.list.iter().map(|(file, _)| file.as_str()).collect::<Vec<_>>().join(" ")
            }
            Err((file, reason)) => format!("{file}: {reason}"),
        }
    }

    #[test]
    fn imports_come_before_their_importers() {
        let a = ("a.js", "x", "import './b.js'; import { z } from './c.js'; export const x = z;");
        let c = ("c.js", "z", "let z = 1; export { z };");
        for (sources, expected) in [
            (&[a, ("b.js", "", "import './c.js'"), c][..], "c.js b.js a.js"),
            (&[a, ("b.js", "", ""), c], "b.js c.js a.js"),
            (&[a, ("b.js", "", "import './a.js'"), c], "a.js: it has circular imports"),
            (&[a, ("b.js", "", "arguments"), c], "b.js: `arguments` is used outside of functions"),
            (
                &[a, ("b.js", "", ""), ("c.js", "z", "export let z = 1; z++;")],
                "a.js: it imports `z`, which c.js may assign to after its export",
            ),
            (
                &[
                    a,
                    ("b.js", "", ""),
                    ("c.js", "z", "export * from './d.js'"),
                    ("d.js", "z", "export const z = 1"),
                ],
                "b.js d.js c.js a.js",
            ),
            (
                &[a, ("b.js", "", ""), ("c.js", "", "export const z = 1")],
                "c.js: cannot resolve the export `z`",
            ),
        ] {
            assert_eq!(made(sources), expected, "{sources:?}");
        }
    }
}
