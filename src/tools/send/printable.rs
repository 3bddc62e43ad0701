//! Makes text from a file or a server safe to print.

/// Longer text is cut in the middle, because the end of a message says what to do.
const CHARACTERS_MAX: usize = 1000;

/// One short line, without characters that control a terminal or reorder its text.
pub(super) fn printable(text: &str) -> String {
    let is_control = |character: char| {
        character.is_control()
            || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let head_end = text.char_indices().nth(CHARACTERS_MAX / 2);
    let tail_start = text.char_indices().nth_back(CHARACTERS_MAX / 2);
    match (head_end, tail_start) {
        (Some((head, _)), Some((tail, _))) if head < tail => {
            format!("{} … {}", &text[..head], &text[tail..]).replace(is_control, " ")
        }
        _ => text.replace(is_control, " "),
    }
}
