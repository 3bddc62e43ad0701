//! Splits text at the word boundaries of UAX #29, before it is folded.
//!
//! In scripts without spaces, only a dictionary could find the words. Their text stays in one
//! piece, in which any substring can be found.

use icu_normalizer::ComposingNormalizerBorrowed;
use icu_properties::props::{
    DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup, Script,
};
use icu_properties::script::ScriptWithExtensions;
use icu_properties::{CodePointMapData, CodePointSetData};
use std::borrow::Cow;
use unicode_segmentation::UnicodeSegmentation;

/// The scripts that do not separate words, or attach particles to them, as Korean does.
const UNSPACED: [Script; 17] = [
    Script::Han,
    Script::Hiragana,
    Script::Katakana,
    Script::Hangul,
    Script::Thai,
    Script::Lao,
    Script::Khmer,
    Script::Myanmar,
    Script::Bopomofo,
    Script::Yi,
    Script::TaiLe,
    Script::NewTaiLue,
    Script::TaiTham,
    Script::TaiViet,
    Script::Ahom,
    Script::Balinese,
    Script::Javanese,
];

pub(super) enum Piece<'t> {
    /// A word, or a sign that stands for letters, such as `™`.
    Word(&'t str),
    /// Text in scripts without spaces, including the words that touch it, as in `第3章`. Those are
    /// also pieces of their own.
    Run(&'t str),
}

/// Removes invisible characters and unifies apostrophes, so that neither moves a boundary.
pub(super) fn visible(text: &str) -> Cow<'_, str> {
    if text.is_ascii() && !text.contains('`') {
        return text.into();
    }
    let invisible = CodePointSetData::new::<DefaultIgnorableCodePoint>();
    let shown = |character| match character {
        '`' | '´' | 'ʹ' | 'ʻ' | 'ʼ' | 'ʽ' | '׳' | '‘' | '’' | '‛' | '′' | '＇' | '｀' => {
            Some('\'')
        }
        // Hebrew abbreviations are typed with either.
        '״' => Some('"'),
        _ => (character.is_ascii() || !invisible.contains(character)).then_some(character),
    };
    let mut visible = String::with_capacity(text.len());
    visible.extend(text.chars().filter_map(shown));
    visible.into()
}

pub(super) fn pieces(text: &str) -> Vec<Piece<'_>> {
    let (mut pieces, mut at) = (Vec::new(), 0);
    // Where the text without gaps begins that ends at `at`, and whether it is a run.
    let (mut start, mut is_run) = (0, false);
    while at < text.len() {
        let spaced = &text[at..];
        let spaced = &spaced[..spaced.find(is_unspaced).unwrap_or(spaced.len())];
        let (offset, end) = (at, at + spaced.len());
        for (from, word) in words(spaced).into_iter().chain([(spaced.len(), "")]) {
            if offset + from > at {
                pieces.extend(is_run.then(|| Piece::Run(&text[start..at])));
                (start, is_run) = (offset + from, false);
            }
            pieces.extend((!word.is_empty()).then_some(Piece::Word(word)));
            at = offset + from + word.len();
        }
        let unspaced = &text[end..];
        at += unspaced.find(|it| !is_unspaced(it) && !is_mark(it)).unwrap_or(unspaced.len());
        is_run |= at > end;
    }
    pieces.extend(is_run.then(|| Piece::Run(&text[start..])));
    pieces
}

/// The words of text in scripts with spaces, with their offsets.
fn words(text: &str) -> Vec<(usize, &str)> {
    if text.is_ascii() {
        return text.unicode_word_indices().collect();
    }
    let nfkc = ComposingNormalizerBorrowed::new_nfkc();
    let is_word = |(_, segment): &(usize, &str)| {
        segment.contains(char::is_alphanumeric)
            || !(segment.is_ascii() || nfkc.is_normalized(segment))
    };
    text.split_word_bound_indices().filter(is_word).collect()
}

/// Whether a character belongs to a script without spaces, or is shared by such scripts.
pub(super) fn is_unspaced(character: char) -> bool {
    // Thai comes first. Earlier characters that these scripts use are also Latin.
    character >= '\u{e00}' && {
        let scripts = ScriptWithExtensions::new().get_script_extensions_val(character);
        scripts.iter().any(|script| UNSPACED.contains(&script))
    }
}

/// Whether a character belongs to the one before it.
pub(super) fn is_mark(character: char) -> bool {
    GeneralCategoryGroup::Mark.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}
