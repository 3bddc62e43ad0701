//! The words of texts, cut in the same way for every sink.
//!
//! Scripts that are written with spaces are cut at the ends of words. Others, such as Chinese and
//! Japanese, are cut into each character and each pair of neighbours, so that a word is found by
//! the pairs that it is made of. Engines have rules of their own for what counts as a word (its
//! length, its letters, a list of words that are too common), so they are given words of one plain
//! form that all of them keep.

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use icu_properties::CodePointMapData;
use icu_properties::props::Script;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use unicode_segmentation::UnicodeSegmentation;

/// The longest word that is kept as it is, in bytes; engines know none of more than 84 letters.
const BYTES_MAX: usize = 41;

/// Which words are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Matching {
    /// The whole ones that are wanted, with their accents.
    Whole,
    /// All that begin with a wanted one, whatever their accents.
    Beginnings,
}

enum Piece<'t> {
    Word(&'t str),
    /// Characters next to each other that are written without spaces.
    Run(Vec<char>),
}

/// What some texts are found by.
pub fn kept<'t>(texts: impl Iterator<Item = &'t str>, matching: Matching) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for text in texts.map(|text| folded(text, matching)) {
        for piece in pieces(&text) {
            match piece {
                Piece::Word(word) if matching == Matching::Whole => drop(found.insert(plain(word))),
                Piece::Word(word) => {
                    // Whoever looks for Artagnan finds d'Artagnan.
                    let parts = word.match_indices('\'').map(|(at, _)| &word[at + 1..]);
                    found.extend(std::iter::once(word).chain(parts).map(beginning));
                }
                Piece::Run(run) => {
                    found.extend(run.iter().map(|character| plain(&character.to_string())));
                    found.extend(pairs(&run));
                }
            }
        }
    }
    found
}

/// What a text is found by that holds all words of this one. A `*` at the end stands for whatever
/// follows.
pub fn wanted(text: &str, matching: Matching) -> Vec<String> {
    let text = folded(text, matching);
    let words = pieces(&text).into_iter().flat_map(|piece| match piece {
        Piece::Word(word) if matching == Matching::Whole => vec![plain(word)],
        Piece::Word(word) => vec![beginning(word) + "*"],
        Piece::Run(run) if run.len() == 1 => vec![plain(&run[0].to_string())],
        Piece::Run(run) => pairs(&run).collect(),
    });
    words.collect::<BTreeSet<String>>().into_iter().collect()
}

/// Wide and narrow forms, ligatures, composed letters and capitals become one.
fn folded(text: &str, matching: Matching) -> String {
    let text = ComposingNormalizerBorrowed::new_nfkc().normalize(text).to_lowercase();
    match matching {
        Matching::Whole => text,
        Matching::Beginnings => without_accents(&text),
    }
}

/// Letters as they are written where there are no accents.
fn without_accents(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for letter in DecomposingNormalizerBorrowed::new_nfkd().normalize(text).chars() {
        match letter {
            // The accents of Latin, Greek and Cyrillic. Marks of other scripts make other letters.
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
            // It has this form at the end of a word only.
            'ς' => plain.push('σ'),
            '’' => plain.push('\''),
            letter => plain.push(letter),
        }
    }
    // Puts those together again that were taken apart and have no accents, such as Korean ones.
    ComposingNormalizerBorrowed::new_nfkc().normalize(&plain).into_owned()
}

fn pieces(text: &str) -> Vec<Piece<'_>> {
    let (mut pieces, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let run: Vec<char> =
            rest.chars().take_while(|character| stands_without_spaces(*character)).collect();
        rest = &rest[run.iter().map(|character| character.len_utf8()).sum()..];
        if !run.is_empty() {
            pieces.push(Piece::Run(run));
        }
        let (spaced, after) = rest.split_at(rest.find(stands_without_spaces).unwrap_or(rest.len()));
        pieces.extend(spaced.unicode_words().map(Piece::Word));
        rest = after;
    }
    pieces
}

fn stands_without_spaces(character: char) -> bool {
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
    // The sign that makes a vowel long belongs to two scripts, and so to none.
    character == 'ー'
        || (!character.is_ascii()
            && character.is_alphanumeric()
            && is_of(CodePointMapData::<Script>::new().get(character)))
}

fn pairs(run: &[char]) -> impl Iterator<Item = String> {
    run.windows(2).map(|pair| plain(&pair.iter().collect::<String>()))
}

/// A word as letters and digits that every engine keeps.
fn plain(word: &str) -> String {
    let hex = &data_encoding::HEXLOWER;
    if word.len() <= BYTES_MAX {
        format!("w{}", hex.encode(word.as_bytes()))
    } else {
        format!("h{}", hex.encode(&Sha256::digest(word)))
    }
}

/// The same for words that are found by their beginnings. Of long ones only the first bytes count.
fn beginning(word: &str) -> String {
    let ends = word.char_indices().map(|(at, character)| at + character.len_utf8());
    let end = ends.take_while(|end| *end <= BYTES_MAX).last().unwrap_or(0);
    plain(&word[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(matching: Matching, text: &str, found: &[&str], not_found: &[&str]) {
        let kept = kept(std::iter::once(text), matching);
        assert!(
            kept.iter()
                .all(|word| word.len() <= 84
                    && word.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        );
        let is_kept = |wanted: &String| match wanted.strip_suffix('*') {
            Some(beginning) => kept.iter().any(|word| word.starts_with(beginning)),
            None => kept.contains(wanted),
        };
        let finds = |words: &&&str| {
            let wanted = wanted(words, matching);
            !wanted.is_empty() && wanted.iter().all(is_kept)
        };
        assert_eq!(
            found.iter().filter(|words| !finds(words)).collect::<Vec<_>>(),
            [] as [&&str; 0],
            "{text}"
        );
        assert_eq!(not_found.iter().filter(finds).collect::<Vec<_>>(), [] as [&&str; 0], "{text}");
    }

    #[test]
    fn texts_are_found_by_their_words() {
        let long = "x".repeat(50);
        for (text, found, not_found) in [
            (
                "Hello, wide World!",
                &["hello", "WORLD wide", "ｗｉｄｅ"][..],
                &["hell", "worlds", "world hi"][..],
            ),
            ("It is I", &["is", "i", "it"], &["s"]),
            ("这是一个测试。", &["测试", "测", "一个测试"], &["测个", "试测"]),
            ("東京タワーへ行く", &["東京", "タワー", "行く"], &["京都", "ワタ"]),
            ("한국어를 씁니다", &["한국어", "국어"], &["국한"]),
            ("ภาษาไทย", &["ไทย"], &["ยไ"]),
            ("über 3.14 don't", &["ÜBER", "3.14", "don't"], &["uber", "don"]),
            ("mixed测试text", &["测试", "text", "mixed"], &["ixed"]),
            (&long, &[&long], &["x"]),
        ] {
            check(Matching::Whole, text, found, not_found);
        }
        assert!(wanted(" !?", Matching::Whole).is_empty());
    }

    #[test]
    fn texts_are_found_by_the_beginnings_of_their_words() {
        let long = "x".repeat(50);
        for (text, found, not_found) in [
            (
                "Beyoncé, live in Łódź",
                &["beyonce", "BEYONCÉ", "beyo lod", "bèy", "l"][..],
                &["once", "odz", "beyonces", "beyo x"][..],
            ),
            ("Rock'n'Roll Conférence", &["rock", "rock'n", "roll", "rock’n’roll conf"], &["ock"]),
            ("L’Œuvre, Straße, Smørrebrød", &["oeuvre", "strasse", "smorre"], &["uvre"]),
            ("ΟΔΥΣΣΕΑΣ Ёлка", &["οδυσ", "ΟΔΥΣ", "Οδυσσέας", "елка"], &["δυσ"]),
            ("ガラス 한국어를", &["ガラス", "국어"], &["カラス", "국한"]),
            ("हिन्दी", &["हिन्दी", "हि"], &["हन"]),
            (&long, &[&long, "xx"], &["y"]),
        ] {
            check(Matching::Beginnings, text, found, not_found);
        }
        assert!(wanted(" !?", Matching::Beginnings).is_empty());
    }
}
