//! Splits text at the word boundaries of UAX #29, before it is folded.
//!
//! In scripts without spaces, only a dictionary could find the words. Their text stays in one
//! piece, in which any substring can be found.

use super::properties::{INVISIBLE, is_apostrophe, is_mark, is_of_word, is_unspaced};
use icu_normalizer::ComposingNormalizerBorrowed;
use std::borrow::Cow;
use unicode_segmentation::UnicodeSegmentation;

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
    let shown = |character| match character {
        _ if is_apostrophe(character) => Some('\''),
        // Hebrew abbreviations are typed with either.
        '״' => Some('"'),
        _ => (!INVISIBLE.contains(character)).then_some(character),
    };
    let mut visible = String::with_capacity(text.len());
    visible.extend(text.chars().filter_map(shown));
    visible.into()
}

pub(super) fn pieces(text: &str) -> Vec<Piece<'_>> {
    if text.is_ascii() {
        return text.unicode_words().map(Piece::Word).collect();
    }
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
    let nfkc = ComposingNormalizerBorrowed::new_nfkc();
    let is_word = |(_, segment): &(usize, &str)| {
        segment.contains(|it| is_of_word(it) && !is_mark(it))
            || !(segment.is_ascii() || nfkc.is_normalized(segment))
    };
    text.split_word_bound_indices().filter(is_word).collect()
}
