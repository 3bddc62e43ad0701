//! Full-text search: the tokens of rows, the terms of queries, and the ranking. All sinks share it.
//!
//! A term is a token, a prefix of tokens that ends with `*`, or a phrase: tokens that are separated
//! by spaces, and must be adjacent in one phrase of the row.

mod fold;
mod legacy;
mod properties;
mod segment;
#[cfg(test)]
mod tests;
mod token;
mod unicode;

use quokka_core::CollectTree;
use std::collections::{BTreeMap, BTreeSet};
use token::Tokens;

/// The rules by which a generation of a view splits text into tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Tokenizer {
    /// The only one that versions up to 0.28 know.
    Legacy,
    /// Segments by UAX #29, and folds by NFKC_Casefold.
    #[default]
    Unicode,
}

/// How search terms match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Matching {
    pub tokenizer: Tokenizer,
    /// Whether they match prefixes of words and ignore accents.
    pub is_loose: bool,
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

fn tokens(text: &str, Matching { tokenizer, is_loose }: Matching) -> Tokens {
    match tokenizer {
        Tokenizer::Legacy => legacy::tokens(text, is_loose),
        Tokenizer::Unicode => unicode::tokens(text, is_loose),
    }
}

/// The tokens and phrases under which these strings are indexed.
pub(crate) fn kept<'t>(
    texts: impl Iterator<Item = &'t str>,
    matching: Matching,
) -> BTreeSet<String> {
    let all = texts.map(|text| tokens(text, matching));
    all.flat_map(|tokens| tokens.single.into_iter().chain(tokens.phrases)).collect_tree()
}

/// The terms that a row must all have to match this search.
pub(crate) fn wanted(text: &str, Matching { tokenizer, is_loose }: Matching) -> Vec<String> {
    let terms = match tokenizer {
        Tokenizer::Legacy => legacy::terms(text, is_loose),
        Tokenizer::Unicode => unicode::terms(text, is_loose),
    };
    terms.into_iter().collect_tree::<BTreeSet<String>>().into_iter().collect()
}

/// The tokens and prefixes in terms, including those of phrases.
pub fn split<'t>(terms: impl IntoIterator<Item = &'t String>) -> impl Iterator<Item = &'t str> {
    terms.into_iter().flat_map(|term| term.split(' '))
}

/// The terms that are phrases of several tokens.
pub(crate) fn phrases<'t>(
    terms: impl IntoIterator<Item = &'t String>,
) -> impl Iterator<Item = &'t str> {
    terms.into_iter().map(String::as_str).filter(|term| term.contains(' '))
}

/// How well a string matches a search. Each term that occurs counts 1, plus its share of the
/// string's words, and half of that if it only begins words. Other rows have no influence, because
/// the caller may not be allowed to see them.
pub(crate) fn score(text: &str, wanted: &[String], matching: Matching) -> f64 {
    let Tokens { single, phrases, length } = tokens(text, matching);
    let points = |count: usize| 1.0 + (count as f64 / length.max(1) as f64).min(1.0);
    let of_term = |term: &String| {
        let whole = term.strip_suffix('*').unwrap_or(term);
        let count = match single.iter().filter(|token| *token == whole).count() {
            0 if whole == term => phrases.iter().map(|phrase| phrase.matches(whole).count()).sum(),
            count => count,
        };
        if count > 0 {
            return points(count);
        }
        match single.iter().filter(|token| whole != term && token.starts_with(whole)).count() {
            0 => 0.0,
            count => points(count) / 2.0,
        }
    };
    wanted.iter().map(of_term).sum()
}
