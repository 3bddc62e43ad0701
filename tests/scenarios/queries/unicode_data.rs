//! The search terms of Unicode's published cases, from Debian's package `unicode-data`.

use crate::support::missing;
use quokka_views::Definition;
use quokka_views::sink::query::words;
use std::collections::{BTreeSet, HashMap};

/// The lines of a file, without comments.
fn cases(file: &str) -> Option<Vec<String>> {
    let Ok(text) = std::fs::read_to_string(format!("/usr/share/unicode/{file}")) else {
        return missing::server("the package unicode-data");
    };
    let lines = text.lines().map(|line| line.split('#').next().unwrap().trim().to_owned());
    Some(lines.filter(|line| !line.is_empty()).collect())
}

/// The characters with these hexadecimal codes.
fn decode(codes: &str) -> String {
    let codes = codes.split([' ', '×']).filter(|code| !code.is_empty());
    codes.map(|code| char::from_u32(u32::from_str_radix(code, 16).unwrap()).unwrap()).collect()
}

fn searcher() -> impl Fn(&str) -> Vec<String> {
    let definition: Definition = serde_json::from_str(r#"{"from":["a"],"search":["a"]}"#).unwrap();
    move |text| words(text, &definition).unwrap_or_default()
}

#[test]
fn words_end_at_the_boundaries_of_uax_29() {
    let Some(cases) = cases("auxiliary/WordBreakTest.txt") else { return };
    let (terms, mut compared) = (searcher(), 0);
    for case in &cases {
        let segments = Vec::from_iter(case.split('÷').map(decode));
        // Katakana is written without spaces, and so is found by its substrings.
        if segments.concat().contains('\u{3031}') {
            continue;
        }
        let mut expected = BTreeSet::new();
        for word in segments.iter().filter(|it| it.contains(char::is_alphanumeric)) {
            assert_eq!(terms(word).len(), 1, "{word:?} is one word in {case}");
            expected.extend(terms(word));
        }
        assert_eq!(terms(&segments.concat()), Vec::from_iter(expected), "{case}");
        compared += 1;
    }
    assert!(compared > 1500, "{compared}");
}

#[test]
fn letters_are_folded_by_nfkc_casefold() {
    let Some(lines) = cases("DerivedNormalizationProps.txt") else { return };
    let (terms, mut folded_by_terms) = (searcher(), HashMap::new());
    for line in &lines {
        let [codes, "NFKC_CF", folded] = Vec::from_iter(line.split(';').map(str::trim))[..] else {
            continue;
        };
        let (first, last) = codes.split_once("..").unwrap_or((codes, codes));
        let [first, last] = [first, last].map(|code| decode(code).pop().unwrap());
        let folded = decode(folded);
        for character in first..=last {
            if folded.is_empty() {
                assert_eq!(terms(&format!("a{character}b")), terms("ab"), "{line}");
            } else if character.is_alphabetic() && folded.chars().all(char::is_alphabetic) {
                // A mark needs a letter before it.
                let found = terms(&format!("q{character}"));
                assert_eq!(found, terms(&format!("q{folded}")), "{line}");
                let other = folded_by_terms.entry(found).or_insert_with(|| folded.clone());
                assert_eq!(*other, folded, "different letters stay different: {line}");
            }
        }
    }
    assert!(folded_by_terms.len() > 2500, "{}", folded_by_terms.len());
}
