//! Decides whether a new `reshape` continues the active one.
//!
//! A document stores only how many functions it has passed through, so a function that changes
//! its position would run twice or never. Names identify functions exactly. An unnamed list has
//! only their source texts, so it may grow only if those leave no doubt.

use quokka_handler::Handlers;

const NAME_THEM: &str = "first give the existing functions names, as in \
                         `reshape = { cents: …, grams: … }`, and activate that; \
                         then add the new one";

/// The functions of one `reshape`.
#[derive(Clone, Copy)]
pub(super) struct Migrations<'a> {
    count: usize,
    /// Empty for a list.
    names: &'a [String],
    /// The source texts. Empty if the code is in Rust or is not stored.
    texts: &'a [String],
}

impl<'a> Migrations<'a> {
    pub(super) fn of(handlers: &'a dyn Handlers) -> Migrations<'a> {
        let code = handlers.description();
        let names = handlers.reshape_names();
        Migrations { count: code.shape as usize, names, texts: &code.functions.reshape }
    }

    pub(super) fn unknown(shape: u32) -> Migrations<'a> {
        Migrations { count: shape as usize, names: &[], texts: &[] }
    }

    /// The zero-based positions at which both have a function and the sources differ.
    fn changed(self, new: Migrations<'a>) -> impl Iterator<Item = usize> {
        (0..self.texts.len().min(new.texts.len()))
            .filter(move |at| self.texts[*at] != new.texts[*at])
    }
}

/// Returns warnings, or the reason to reject `new`, which must be at least as long as `old`.
pub(super) fn compare(old: Migrations<'_>, new: Migrations<'_>) -> Result<Vec<String>, String> {
    if old.names.is_empty() || new.names.is_empty() {
        compare_texts(old, new)?;
    } else {
        compare_names(old.names, new.names)?;
    }
    let warning = |at: usize| {
        let name = new.names.get(at).map_or((at + 1).to_string(), |name| format!("`{name}`"));
        format!(
            "function {name} of reshape was changed; \
             it does not run again on documents that are already migrated"
        )
    };
    Ok(old.changed(new).map(warning).collect())
}

fn compare_names(old: &[String], new: &[String]) -> Result<(), String> {
    let Some((was, is)) = old.iter().zip(new).find(|(was, is)| was != is) else { return Ok(()) };
    Err(format!(
        "reshape has `{is}` at the position of `{was}`, so a function would run twice or never: \
         keep the active names in their order ({}), and add new functions at the end",
        old.join(", ")
    ))
}

fn compare_texts(old: Migrations<'_>, new: Migrations<'_>) -> Result<(), String> {
    for from in old.changed(new) {
        let text = Some(&old.texts[from]);
        let has_arrived = |at: &usize| new.texts.get(*at) == text && old.texts.get(*at) != text;
        if let Some(to) = (0..new.texts.len()).find(has_arrived) {
            return Err(format!(
                "function {} of reshape has moved to position {}, so a function would run \
                 twice or never: add new functions at the end",
                from + 1,
                to + 1
            ));
        }
    }
    if old.count == 0 || new.count == old.count {
        return Ok(());
    }
    if !old.names.is_empty() && !new.texts.is_empty() {
        return Err(format!(
            "the active reshape has names ({}), and a list cannot continue it: keep the names",
            old.names.join(", ")
        ));
    }
    if let Some(at) = old.changed(new).next() {
        return Err(format!(
            "reshape has grown and its function {} was changed, so a new function may have been \
             inserted before the end: {NAME_THEM}",
            at + 1
        ));
    }
    let earlier_twin = |at: usize| new.texts[..at].iter().position(|text| *text == new.texts[at]);
    match (0..new.texts.len()).find_map(|at| Some((earlier_twin(at)?, at))) {
        Some((first, second)) => Err(format!(
            "reshape has grown and its functions {} and {} have the same source text, so their \
             order cannot be checked: {NAME_THEM}",
            first + 1,
            second + 1
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names and texts from `"cents:f grams:g"`, or from the list `"f g"`.
    fn parse(functions: &str) -> (Vec<String>, Vec<String>) {
        let functions = functions.split_whitespace();
        let names = functions.clone().filter_map(|one| Some(one.split_once(':')?.0.to_owned()));
        (
            names.collect(),
            functions.filter_map(|one| one.rsplit(':').next()).map(Into::into).collect(),
        )
    }

    #[test]
    fn a_function_never_changes_its_position() {
        for (old, new, expected) in [
            ("", "f f", Ok("")),
            ("f", "f g", Ok("")),
            ("f g", "f h", Ok("function 2 of reshape was changed")),
            ("f", "g f", Err("function 1 of reshape has moved to position 2")),
            ("f g", "g f", Err("has moved")),
            ("f", "f f", Err("functions 1 and 2 have the same source text")),
            ("f", "g F", Err("its function 1 was changed")),
            ("f f", "a:f b:f", Ok("")),
            ("f", "a:F", Ok("function `a` of reshape was changed")),
            ("f", "a:f b:g", Ok("")),
            ("f g", "b:g a:f", Err("has moved")),
            ("f", "b:f a:f", Err("the same source text")),
            ("f", "b:g a:F", Err("was changed")),
            ("a:f", "a:f b:f", Ok("")),
            ("a:f", "a:F b:g", Ok("function `a` of reshape was changed")),
            ("a:f", "b:f a:f", Err("has `b` at the position of `a`")),
            ("a:f b:f", "b:f a:f", Err("has `b` at the position of `a`")),
            ("a:f", "b:f", Err("keep the active names")),
            ("a:f", "f", Ok("")),
            ("a:f", "f g", Err("a list cannot continue it")),
        ] {
            let parsed = [old, new].map(parse);
            let [before, after] = parsed.each_ref().map(|(names, texts)| Migrations {
                count: texts.len(),
                names,
                texts,
            });
            let found = compare(before, after).map(|warnings| warnings.concat());
            let holds = match (&found, expected) {
                (Ok(text), Ok("")) => text.is_empty(),
                (Ok(text), Ok(part)) | (Err(text), Err(part)) => text.contains(part),
                _ => false,
            };
            assert!(holds, "{old} -> {new}: {found:?}");
        }
    }
}
