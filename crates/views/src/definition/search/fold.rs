//! Folds text by NFKC_Casefold, which unifies case, wide and narrow forms, ligatures and composed
//! letters. The invisible characters that it would remove are gone already.

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use icu_properties::CodePointSetData;
use icu_properties::props::ChangesWhenCasefolded;

/// With `is_loose`, it also removes accents and optional marks, and transliterates special letters.
pub(super) fn fold(text: &str, is_loose: bool) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let changes = CodePointSetData::new::<ChangesWhenCasefolded>();
    let mut folded = String::with_capacity(text.len());
    for character in DecomposingNormalizerBorrowed::new_nfkd().normalize(text).chars() {
        if character.is_ascii() {
            folded.push(character.to_ascii_lowercase());
        } else if is_loose && is_optional(character) {
            continue;
        } else if changes.contains(character) {
            // The standard library has no case folding. By way of upper case, ß becomes ss and ς
            // becomes σ. Cherokee folds to upper case.
            for upper in character.to_lowercase().flat_map(char::to_uppercase) {
                match changes.contains(upper) {
                    true => upper.to_lowercase().for_each(|it| push(&mut folded, it, is_loose)),
                    false => folded.push(upper),
                }
            }
        } else {
            push(&mut folded, character, is_loose);
        }
    }
    if folded.is_ascii() {
        return folded;
    }
    ComposingNormalizerBorrowed::new_nfc().normalize(&folded).into_owned()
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
        '\u{591}'..='\u{74a}' | '\u{897}'..='\u{8ff}' | '\u{fb1e}' => {
            super::segment::is_mark(character)
        }
        _ => false,
    }
}
