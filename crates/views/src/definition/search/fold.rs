//! Folds text by NFKC_Casefold, which unifies case, wide and narrow forms, ligatures and composed
//! letters. The invisible characters that it would remove are gone already.

use super::properties::{CHANGES_CASE, is_mark};
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use std::borrow::Cow;

/// With `is_loose`, it also removes accents and optional marks, and transliterates special letters.
pub(super) fn fold(text: &str, is_loose: bool) -> Cow<'_, str> {
    if text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return text.into();
    } else if text.is_ascii() {
        return text.to_ascii_lowercase().into();
    }
    let normalized = match is_loose {
        true => DecomposingNormalizerBorrowed::new_nfkd().normalize(text),
        false => ComposingNormalizerBorrowed::new_nfkc().normalize(text),
    };
    let mut folded = String::with_capacity(text.len());
    for character in normalized.chars().filter(|it| !(is_loose && is_optional(*it))) {
        if character.is_ascii() {
            folded.push(character.to_ascii_lowercase());
        } else if !CHANGES_CASE.contains(character) {
            push(&mut folded, character, is_loose);
        } else {
            // The standard library has no case folding. By way of upper case, ß becomes ss and ς
            // becomes σ. Cherokee folds to upper case.
            for upper in character.to_lowercase().flat_map(char::to_uppercase) {
                match CHANGES_CASE.contains(upper) {
                    true => upper.to_lowercase().for_each(|it| push(&mut folded, it, is_loose)),
                    false => push(&mut folded, upper, is_loose),
                }
            }
        }
    }
    // A change of case can leave a letter and a mark that compose.
    if !folded.is_ascii()
        && (is_loose || folded != normalized)
        && let Cow::Owned(composed) = ComposingNormalizerBorrowed::new_nfc().normalize(&folded)
    {
        return composed.into();
    }
    folded.into()
}

fn push(folded: &mut String, letter: char, is_loose: bool) {
    match letter {
        // The lower case of İ is i.
        '\u{307}' if folded.ends_with('i') => {}
        // NFKC splits the vowel am of Thai and Lao, whose second half is another vowel.
        'า' | 'າ' if folded.ends_with(['\u{e4d}', '\u{ecd}']) => {
            folded.pop();
            folded.push(if letter == 'า' { 'ำ' } else { 'ຳ' });
        }
        _ if !is_loose => folded.push(letter),
        'æ' => folded.push_str("ae"),
        'œ' => folded.push_str("oe"),
        'þ' => folded.push_str("th"),
        'ø' => folded.push('o'),
        'ł' => folded.push('l'),
        'đ' | 'ð' => folded.push('d'),
        'ħ' => folded.push('h'),
        'ı' => folded.push('i'),
        // Alef wasla has no decomposition, unlike the other forms of alef.
        '\u{671}' => folded.push('\u{627}'),
        _ => folded.push(letter),
    }
}

/// Whether writers may leave a character out. In other scripts, marks change the letter.
fn is_optional(character: char) -> bool {
    match character {
        // The accents of Latin, Greek and Cyrillic, and the tatweel, which stretches Arabic words.
        '\u{300}'..='\u{36f}' | '\u{1dc0}'..='\u{1dff}' | '\u{fe20}'..='\u{fe2f}' | '\u{640}' => {
            true
        }
        // Hebrew, Arabic and Syriac.
        '\u{591}'..='\u{74a}' | '\u{897}'..='\u{8ff}' | '\u{fb1e}' => is_mark(character),
        _ => false,
    }
}
