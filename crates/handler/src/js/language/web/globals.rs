//! Finds the web globals that a module names, and installs them.

use super::{encoding, url};
use crate::js::language::script;
use crate::random::{RandomBytes, uuid};
use quokka_core::CollectTree;
use rquickjs::object::Property;
use rquickjs::{Ctx, Error, Exception, Function, Object, TypedArray};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Each script, with the globals that it defines.
const SCRIPTS: [(&str, &[&str]); 5] = [
    (include_str!("url.js"), &["URL", "URLSearchParams"]),
    (include_str!("encoding.js"), &["TextEncoder", "TextDecoder"]),
    (include_str!("base64.js"), &["atob", "btoa"]),
    (include_str!("clone.js"), &["structuredClone"]),
    (include_str!("crypto.js"), &["crypto"]),
];

/// The source of the bytes that `crypto` returns.
pub(crate) trait Random {
    /// Fills the buffer, or returns why there are no random bytes now.
    fn fill(&self, buffer: &mut [u8]) -> Result<(), &'static str>;
}

impl Random for RefCell<RandomBytes> {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), &'static str> {
        self.borrow_mut().fill(buffer);
        Ok(())
    }
}

/// Installs the globals that the sources name. Must run before the realm is frozen.
pub(crate) fn install<'js>(
    ctx: &Ctx<'js>,
    sources: &[&String],
    random: Rc<dyn Random>,
) -> Result<(), Error> {
    let named = named(sources);
    if named.is_empty() {
        return Ok(());
    }
    let host = Object::new(ctx.clone())?;
    url::offer(&host)?;
    encoding::offer(&host)?;
    offer_random(&host, random)?;
    for (source, names) in SCRIPTS {
        if names.iter().any(|name| named.contains(name)) {
            let script = script::compile(ctx, &format!("quokka:{}", names[0]), source)?;
            let globals: Object<'js> = script.call((host.clone(),))?;
            for name in names {
                let value = Property::from(globals.get::<_, Object<'js>>(*name)?);
                ctx.globals().prop(*name, value.writable().configurable())?;
            }
        }
    }
    Ok(())
}

/// The globals that the sources contain as words, also in strings: `globalThis["URL"]` must work.
fn named(sources: &[&String]) -> BTreeSet<&'static str> {
    let has_word = |text: &[u8], name: &str| {
        let in_word =
            |at| text.get(at).is_some_and(|it: &u8| it.is_ascii_alphanumeric() || *it == b'_');
        memchr::memmem::find_iter(text, name)
            .any(|at| !at.checked_sub(1).is_some_and(in_word) && !in_word(at + name.len()))
    };
    let names = SCRIPTS.iter().flat_map(|(_, names)| *names).copied();
    names.filter(|name| sources.iter().any(|text| has_word(text.as_bytes(), name))).collect_tree()
}

fn offer_random<'js>(host: &Object<'js>, random: Rc<dyn Random>) -> Result<(), Error> {
    let for_uuid = random.clone();
    let bytes = move |ctx: Ctx<'js>, count: u32| {
        // The script has checked the limit of the standard, but a subclass can lie about a length.
        let mut bytes = vec![0; count.min(1 << 16) as usize];
        random.fill(&mut bytes).map_err(|reason| Exception::throw_type(&ctx, reason))?;
        TypedArray::<u8>::new_copy(ctx, bytes)
    };
    let id = move |ctx: Ctx<'js>| {
        let mut bytes = [0; 16];
        for_uuid.fill(&mut bytes).map_err(|reason| Exception::throw_type(&ctx, reason))?;
        Ok::<_, Error>(uuid(bytes))
    };
    host.set("randomBytes", Function::new(host.ctx().clone(), bytes)?)?;
    host.set("randomUuid", Function::new(host.ctx().clone(), id)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::js::language::sources::reachable_texts;

    #[test]
    fn only_the_module_and_its_imports_are_searched() {
        let files = [
            ("a.js", "import './lib/b.mjs'; const baseURL = cryptography(atob);"),
            ("lib/b.mjs", "globalThis['URLSearchParams']"),
            ("c.js", "new TextEncoder()"),
            ("d.js", "await import(`./${name}.js`)"),
            ("e.js", ""),
        ];
        let files = files.map(|(file, text)| (file.to_owned(), text.to_owned())).into();
        let found = |file| Vec::from_iter(named(&reachable_texts(&files, file))).join(" ");
        assert_eq!(found("a.js"), "URLSearchParams atob");
        assert_eq!(found("d.js"), "TextEncoder URLSearchParams atob");
        assert_eq!(found("e.js"), "");
    }
}
