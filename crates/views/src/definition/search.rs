//! The tokenizer for full-text search, shared by all sinks.
//!
//! Scripts written with spaces are split at word boundaries. Others, such as Chinese and Japanese,
//! are split into single characters and bigrams, so that a word is found by its bigrams. Each
//! search engine has its own rules for words (length, alphabet, stop words), so tokens are encoded
//! in a plain form that all of them index.

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use icu_properties::CodePointMapData;
use icu_properties::props::Script;
use quokka_core::CollectTree;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use unicode_segmentation::UnicodeSegmentation;

/// The longest word, in bytes, that is not hashed or cut. Engines index at most 84 characters.
const BYTES_MAX: usize = 41;

/// How search terms match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Matching {
    /// Whole words, with their accents.
    Words,
    /// Prefixes of words, ignoring accents.
    Beginnings,
}

enum Piece<'t> {
    Word(&'t str),
    /// Adjacent characters of a script that is written without spaces.
    Run(Vec<char>),
}

/// The largest weight of a column.
const WEIGHT_MAX: u32 = 1000;

/// Converts `search: { name: 3 }` in a declaration to a list of names, and returns the weights.
pub(crate) fn take_weights(
    declared: &mut serde_json::Value,
) -> Result<BTreeMap<String, u32>, String> {
    let Some(given) = declared.get_mut("search").filter(|it| it.is_object()) else {
        return Ok(BTreeMap::new());
    };
    let weights: Option<BTreeMap<String, u32>> = serde_json::from_value(given.take()).ok();
    let weights = weights.filter(|it| it.values().all(|it| (1..=WEIGHT_MAX).contains(it)));
    let weights = weights
        .ok_or_else(|| format!("search: a weight must be an integer from 1 to {WEIGHT_MAX}"))?;
    *given = weights.keys().cloned().collect();
    Ok(weights)
}

/// The tokens under which these strings are indexed.
pub(crate) fn kept<'t>(
    texts: impl Iterator<Item = &'t str>,
    matching: Matching,
) -> BTreeSet<String> {
    texts.flat_map(|text| tokens(text, matching)).collect_tree()
}

/// The tokens of a string, each as often as it occurs.
fn tokens(text: &str, matching: Matching) -> Vec<String> {
    let (text, mut found) = (folded(text, matching), Vec::new());
    for piece in pieces(&text) {
        match piece {
            Piece::Word(word) if matching == Matching::Words => found.push(plain(word)),
            Piece::Word(word) => {
                // A search for Artagnan finds d'Artagnan.
                let parts = word.match_indices('\'').map(|(at, _)| &word[at + 1..]);
                found.extend(std::iter::once(word).chain(parts).map(beginning));
            }
            Piece::Run(run) => {
                found.extend(run.iter().map(|character| plain(&character.to_string())));
                found.extend(pairs(&run));
            }
        }
    }
    found
}

/// How well a string matches a search. Each term that occurs counts 1, plus its share of the
/// string's tokens. Other rows have no influence, because the caller may not be allowed to see
/// them.
pub(crate) fn score(text: &str, wanted: &[String], matching: Matching) -> f64 {
    let tokens = tokens(text, matching);
    let count = |term: &String| match term.strip_suffix('*') {
        Some(start) => tokens.iter().filter(|token| token.starts_with(start)).count(),
        None => tokens.iter().filter(|token| *token == term).count(),
    };
    let counts = wanted.iter().map(count).filter(|count| *count > 0);
    counts.fold(0.0, |score, count| score + 1.0 + count as f64 / tokens.len() as f64)
}

/// The tokens that a row must have to match this search. A trailing `*` marks a prefix.
pub(crate) fn wanted(text: &str, matching: Matching) -> Vec<String> {
    let text = folded(text, matching);
    let words = pieces(&text).into_iter().flat_map(|piece| match piece {
        Piece::Word(word) if matching == Matching::Words => vec![plain(word)],
        Piece::Word(word) => vec![beginning(word) + "*"],
        Piece::Run(run) if run.len() == 1 => vec![plain(&run[0].to_string())],
        Piece::Run(run) => pairs(&run).collect(),
    });
    words.collect_tree::<BTreeSet<String>>().into_iter().collect()
}

/// Normalizes wide and narrow forms, ligatures, composed letters and case.
fn folded(text: &str, matching: Matching) -> String {
    let text = ComposingNormalizerBorrowed::new_nfkc().normalize(text).to_lowercase();
    match matching {
        Matching::Words => text,
        Matching::Beginnings => without_accents(&text),
    }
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

/// Encodes a word in letters and digits that every engine indexes.
fn plain(word: &str) -> String {
    let hex = &data_encoding::HEXLOWER;
    if word.len() <= BYTES_MAX {
        format!("w{}", hex.encode(word.as_bytes()))
    } else {
        format!("h{}", hex.encode(&Sha256::digest(word)))
    }
}

/// Encodes a word for prefix matching. Long words are truncated.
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
    fn a_score_grows_with_the_terms_and_their_share() {
        let wanted = wanted("desk lam", Matching::Beginnings);
        let texts = ["chair", "a lamp for you", "lamp", "lamp on a desk", "Desk lamps"];
        let scores = texts.map(|text| score(text, &wanted, Matching::Beginnings));
        assert_eq!(scores, [0.0, 1.25, 2.0, 2.5, 3.0]);
    }

    #[test]
    fn strings_match_whole_words() {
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
            check(Matching::Words, text, found, not_found);
        }
        assert!(wanted(" !?", Matching::Words).is_empty());
    }

    #[test]
    fn strings_match_word_prefixes() {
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
