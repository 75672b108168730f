//! "Did you mean" for retired and mistyped keys and values.

/// The keys of earlier builds, and their replacements.
const RENAMED_KEYS: &[(&str, &str)] = &[
    ("active", "database"),
    ("at-least", "min-capacity"),
    ("back", "reverse-copy"),
    ("clean-up", "cleanup"),
    ("closed-security-group", "fence-security-group"),
    ("cool-down", "cooldown"),
    ("decided-by", "approvers"),
    ("fail-after", "failure-threshold"),
    ("keep-old", "retain-source"),
    ("moved", "drain-threshold"),
    ("moved-timeout", "drain-timeout"),
    ("notice-timeout", "notification-timeout"),
    ("notices", "notifications"),
    ("pass-after", "success-threshold"),
    ("profile", "preset"),
    ("protect", "reprotect"),
    ("protected-again", "max-time-without-standby"),
    ("stay", "duration"),
    ("steer", "routing"),
    ("ttl-ahead", "ttl-lead-time"),
];

const RENAMED_VALUES: &[(&str, &str)] = &[("hold", "block"), ("rehearse", "preflight")];

/// The new name of a retired key or value, if it is one of `candidates`.
pub(crate) fn replacement<'a>(input: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let (_, new) = RENAMED_KEYS.iter().chain(RENAMED_VALUES).find(|(old, _)| *old == input)?;
    candidates.into_iter().find(|candidate| candidate == new)
}

/// The nearest of `candidates`: the same but for case, `-` and `_`, or at most a third of the letters away.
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
    use crate::reference::{KeyLookup, find};

    #[test]
    fn an_error_about_a_retired_key_or_value_names_its_replacement() {
        for (yaml, path, hint) in [
            ("notices: []", "notices", "did you mean `notifications`?"),
            ("policy: {moved: 99%}", "policy.moved", "did you mean `drain-threshold`?"),
            ("checks: [{fail-after: 3}]", "checks[0].fail-after", "did you mean `failure-threshold`?"),
            ("drills: {kind: rehearse}", "drills.kind", "did you mean `preflight`?"),
            // The replacement is not valid at this level.
            ("fail-after: 3", "fail-after", "known here: "),
        ] {
            let text = format!("apiVersion: mesh/v1\nservice: shop\n{yaml}\n");
            let errors = crate::parse(&text, "shop.yaml").expect_err(yaml);
            assert!(errors.iter().any(|error| error.path == path && error.hint.starts_with(hint)), "{errors:?}");
        }
    }

    #[test]
    fn the_lookup_of_a_retired_key_suggests_a_replacement_that_exists() {
        for &(old, new) in RENAMED_KEYS {
            let lookup = find(&format!("parent.{old}"));
            assert!(
                matches!(&lookup, KeyLookup::None(paths) if paths.iter().any(|path| path.ends_with(new))),
                "{old}: {lookup:?}"
            );
        }
    }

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
