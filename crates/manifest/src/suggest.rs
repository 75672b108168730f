//! "Did you mean": the known word that is nearest to an unknown one.

/// The nearest of `known`: the same but for case, `-` and `_`, or at most a third of the letters away.
pub(crate) fn nearest<'a>(input: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // A word longer than every key cannot match, and computing the distance takes quadratic time.
    if input.len() > 64 {
        return None;
    }
    let normalize = |word: &str| word.chars().filter(|c| c.is_alphanumeric()).collect::<String>().to_lowercase();
    let normalized = normalize(input);
    let allowed = |word: &str| 1.max(word.chars().count().min(normalized.chars().count()) / 3);
    candidates
        .into_iter()
        .map(|word| (strsim::levenshtein(&normalized, &normalize(word)), word))
        .filter(|(distance, word)| *distance <= allowed(word))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, word)| word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion_and_an_unrelated_word_does_not() {
        let candidates = ["depends-on", "description", "regions", "resources"];
        assert_eq!(nearest("dependsOn", candidates), Some("depends-on"));
        assert_eq!(nearest("depend-on", candidates), Some("depends-on"));
        assert_eq!(nearest("region", candidates), Some("regions"));
        assert_eq!(nearest("Resources", candidates), Some("resources"));
        assert_eq!(nearest("tomatoes", candidates), None);
        assert_eq!(nearest(&"x".repeat(1000), candidates), None);
    }
}
