//! [`Tokenizer::Legacy`](super::Tokenizer::Legacy). Stored indexes and other versions have these
//! tokens, so they must not change.

use super::token::{Tokens, beginning, plain};
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use icu_properties::CodePointMapData;
use icu_properties::props::Script;
use unicode_segmentation::UnicodeSegmentation;

enum Piece<'t> {
    Word(&'t str),
    /// Adjacent characters of a script that is written without spaces.
    Run(Vec<char>),
}

pub(super) fn tokens(text: &str, is_loose: bool) -> Tokens {
    let (text, mut found) = (folded(text, is_loose), Vec::new());
    for piece in pieces(&text) {
        match piece {
            Piece::Word(word) if !is_loose => found.push(plain(word)),
            Piece::Word(word) => {
                let parts = word.match_indices('\'').map(|(at, _)| &word[at + 1..]);
                found.extend(std::iter::once(word).chain(parts).map(beginning));
            }
            Piece::Run(run) => {
                found.extend(run.iter().map(|character| plain(&character.to_string())));
                found.extend(pairs(&run));
            }
        }
    }
    Tokens { length: found.len(), single: found, phrases: Vec::new() }
}

pub(super) fn terms(text: &str, is_loose: bool) -> Vec<String> {
    let text = folded(text, is_loose);
    let terms = pieces(&text).into_iter().flat_map(|piece| match piece {
        Piece::Word(word) if !is_loose => vec![plain(word)],
        Piece::Word(word) => vec![beginning(word) + "*"],
        Piece::Run(run) if run.len() == 1 => vec![plain(&run[0].to_string())],
        Piece::Run(run) => pairs(&run).collect(),
    });
    terms.collect()
}

/// Normalizes wide and narrow forms, ligatures, composed letters and case.
fn folded(text: &str, is_loose: bool) -> String {
    let text = ComposingNormalizerBorrowed::new_nfkc().normalize(text).to_lowercase();
    if is_loose { without_accents(&text) } else { text }
}

/// Removes accents, and transliterates special letters.
fn without_accents(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for letter in DecomposingNormalizerBorrowed::new_nfkd().normalize(text).chars() {
        match letter {
            // The accents of Latin, Greek and Cyrillic. In other scripts, marks change the letter.
            '\u{300}'..='\u{36f}' => {}
            'ß' => plain.push_str("ss"),
            'æ' => plain.push_str("ae"),
            'œ' => plain.push_str("oe"),
            'þ' => plain.push_str("th"),
            'ø' => plain.push('o'),
            'ł' => plain.push('l'),
            'đ' | 'ð' => plain.push('d'),
            'ħ' => plain.push('h'),
            'ı' => plain.push('i'),
            // Final sigma occurs only at the end of a word.
            'ς' => plain.push('σ'),
            '’' => plain.push('\''),
            letter => plain.push(letter),
        }
    }
    // Recompose characters that were decomposed but have no accents, such as Hangul.
    ComposingNormalizerBorrowed::new_nfkc().normalize(&plain).into_owned()
}

fn pieces(text: &str) -> Vec<Piece<'_>> {
    let (mut pieces, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let run: Vec<char> =
            rest.chars().take_while(|character| is_written_without_spaces(*character)).collect();
        rest = &rest[run.iter().map(|character| character.len_utf8()).sum()..];
        if !run.is_empty() {
            pieces.push(Piece::Run(run));
        }
        let (spaced, after) =
            rest.split_at(rest.find(is_written_without_spaces).unwrap_or(rest.len()));
        pieces.extend(spaced.unicode_words().map(Piece::Word));
        rest = after;
    }
    pieces
}

fn is_written_without_spaces(character: char) -> bool {
    let is_of = |script: Script| {
        [
            Script::Han,
            Script::Hiragana,
            Script::Katakana,
            Script::Hangul,
            Script::Thai,
            Script::Lao,
            Script::Khmer,
            Script::Myanmar,
        ]
        .contains(&script)
    };
    // The long vowel mark is shared by two scripts, so Unicode assigns it to neither.
    character == 'ー'
        || (!character.is_ascii()
            && character.is_alphanumeric()
            && is_of(CodePointMapData::<Script>::new().get(character)))
}

fn pairs(run: &[char]) -> impl Iterator<Item = String> {
    run.windows(2).map(|pair| plain(&pair.iter().collect::<String>()))
}
