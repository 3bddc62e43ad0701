//! Finds the name that a user probably meant, for "did you mean" in error messages.

/// Returns the candidate that is most similar to `name`, or the last of several that are equally
/// similar. Similarity is the normalized Damerau-Levenshtein distance, from 0 to 1 (equal), and
/// must be at least `similarity_min`.
pub fn nearest<'c>(
    name: &str,
    candidates: impl IntoIterator<Item = &'c str>,
    similarity_min: f64,
) -> Option<&'c str> {
    // A comparison takes time in proportion to both lengths, and a caller may send a huge name.
    let shortest = (name.chars().count() as f64 * similarity_min) as usize;
    let comparable = candidates.into_iter().filter(|candidate| candidate.len() >= shortest);
    comparable
        .map(|candidate| (strsim::normalized_damerau_levenshtein(name, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= similarity_min)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        for (name, similarity_min, expected) in [
            ("onwer", 0.5, Some("owner")),
            ("ownerss", 0.5, Some("owners")),
            ("idxx", 0.5, Some("id")),
            ("idxx", 0.6, None),
            ("balance", 0.5, None),
            ("", 0.5, None),
        ] {
            assert_eq!(
                nearest(name, ["id", "owner", "owners"], similarity_min),
                expected,
                "{name}"
            );
        }
    }
}
