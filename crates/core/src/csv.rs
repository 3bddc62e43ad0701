//! What the server's CSV results and `quokka send` agree on: the columns of documents, and a
//! reversible guard against formulas.

use crate::Json;

/// The first columns for documents.
pub const METADATA: [&str; 3] = ["entity_id", "version", "committed_at"];
/// The last column for documents: an object with the fields that no cell holds exactly.
pub const OTHER: &str = "other_fields";
/// The column in which a refused line keeps its command id.
pub const KEPT_ID: &str = "quokka_id";
/// The column with the error of a refused line.
pub const REASON: &str = "quokka_refused";
/// Distinguishes a field of the state from one of the columns above.
pub const IN_STATE: &str = "$.";

/// A spreadsheet may evaluate a cell that starts with one of these.
const FORMULA: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// A spreadsheet that expects another delimiter ignores the quotes, and starts a cell after these.
const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

fn is_reserved(path: &str) -> bool {
    let name = path.trim_start_matches(IN_STATE);
    METADATA.contains(&name) || [OTHER, KEPT_ID, REASON].contains(&name)
}

/// The name of the column for a field of the state.
pub fn column_of(path: &str) -> String {
    if is_reserved(path) { format!("{IN_STATE}{path}") } else { path.to_owned() }
}

/// Reverses [`column_of`].
pub fn path_of(column: &str) -> &str {
    column.strip_prefix(IN_STATE).filter(|path| is_reserved(path)).unwrap_or(column)
}

/// Splits a column such as `zip:string` into its name and its JSON Schema type.
pub fn split_type(column: &str) -> Option<(&str, &str)> {
    let types = ["string", "number", "integer", "boolean", "array", "object"];
    column.rsplit_once(':').filter(|(_, name)| types.contains(name))
}

/// Whether a field's path would be read back from a header.
pub fn can_have_column(path: &str) -> bool {
    !path.is_empty() && !path.contains(['\0', '\r', '\n']) && split_type(path).is_none()
}

/// The array or object that the text of a cell is read as, if it is one.
pub fn structure(text: &str) -> Option<Json> {
    text.starts_with(['[', '{']).then(|| Json::canonical(text.as_bytes()).ok())?
}

/// Leading apostrophes do not change the result, which is what makes the guard reversible.
fn needs_guard(part: &str, is_first: bool) -> bool {
    let part = part.trim_start_matches('\'');
    let is_skipped = |it: char| it.is_whitespace() || it.is_control() || "\"\u{feff}".contains(it);
    is_first && part.starts_with(['\0', '\t', '\r', '\n'])
        || part.trim_start_matches(is_skipped).starts_with(FORMULA)
}

/// The parts of a text that could become cells, and whether each could be a formula.
fn parts(text: &str) -> impl Iterator<Item = (&str, bool)> {
    text.split_inclusive(BREAKS).enumerate().map(|(at, part)| (part, needs_guard(part, at == 0)))
}

/// Puts an apostrophe wherever a formula could start.
pub fn guard(text: &str) -> String {
    parts(text).flat_map(|(part, is_formula)| [if is_formula { "'" } else { "" }, part]).collect()
}

/// Reverses [`guard`].
pub fn unguard(text: &str) -> String {
    let original = parts(text)
        .map(|(part, is_formula)| part.strip_prefix('\'').filter(|_| is_formula).unwrap_or(part));
    original.collect()
}

/// Guards canonical JSON without changing its value. Its only breaks are semicolons in strings.
pub fn guard_json(json: &str) -> String {
    let mut guarded = String::with_capacity(json.len());
    for (part, is_formula) in parts(json) {
        if is_formula && guarded.pop().is_some() {
            guarded.push_str("\\u003b");
        }
        guarded.push_str(part);
    }
    guarded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_text_is_guarded_reversibly() {
        const ALPHABET: [char; 8] = ['a', '=', '\'', '"', ' ', ';', '\n', '\0'];
        let has_formula = |text: &str| {
            text.split(BREAKS).any(|it| it.trim_start_matches([' ', '"', '\0']).starts_with('='))
        };
        for (length, digits) in (0..6).flat_map(|n| (0..1 << (3 * n)).map(move |it| (n, it))) {
            let text = String::from_iter((0..length).map(|at| ALPHABET[digits >> (3 * at) & 7]));
            let (guarded, json) = (guard(&text), Json::from_serialize(&[&text]).unwrap());
            assert!(!has_formula(&guarded) && unguard(&guarded) == text, "{text:?}");
            let guarded = guard_json(json.as_str());
            assert!(!has_formula(&guarded) && structure(&guarded) == Some(json), "{text:?}");
        }
        assert_eq!(guard("'Tis a-b; c\nd"), "'Tis a-b; c\nd");
    }
}
