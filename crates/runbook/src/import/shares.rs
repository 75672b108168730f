//! `10% Lambda, 90% ECS`: weights of DNS records, in words.

use std::collections::BTreeSet;

use super::prose::Prose;
use super::{Run, spell};

/// Words that mean the weights of a name.
const DNS: [&str; 4] = ["route53", "route 53", "dns", "weight"];
const NO_NAMES: [&str; 9] = ["and", "at", "first", "for", "in", "of", "on", "to", "traffic"];

/// The names between which the traffic is shared.
pub struct Weights(BTreeSet<String>);

impl Weights {
    pub fn from_prose(prose: &Prose) -> Self {
        Self(prose.phrases.iter().flat_map(|phrase| shares(&phrase.text)).map(|(name, _)| name).collect())
    }

    /// The command that gives the records the weights of a sentence, with the variable for its change.
    pub fn run(&self, text: &str, save: &str) -> Option<Run> {
        let shares = shares(text);
        if shares.is_empty() || self.0.len() < 2 {
            return None;
        }
        let weight = |name: &String| shares.iter().find(|(given, _)| given == name).map_or(0, |(_, weight)| *weight);
        let set = |name: &String| {
            format!(
                "{{\"Action\": \"UPSERT\", \"ResourceRecordSet\": {{\"Name\": \"<public name>\", \"Type\": \"CNAME\", \"TTL\": 60, \
                 \"SetIdentifier\": \"{name}\", \"Weight\": {}, \"ResourceRecords\": [{{\"Value\": \"<host name of {name}>\"}}]}}}}",
                weight(name)
            )
        };
        let sets: Vec<String> = self.0.iter().map(set).collect();
        let batch = format!("{{\"Changes\": [{}]}}", sets.join(", "));
        let words = [
            "aws",
            "route53",
            "change-resource-record-sets",
            "--hosted-zone-id",
            "<hosted zone id>",
            "--change-batch",
            &batch,
        ];
        let words =
            words.into_iter().chain(["--query", "ChangeInfo.Id", "--output", "text"]).map(spell::quoted).collect();
        Some(Run { words, is_repeatable: true, save: Some(save.to_owned()), ..Run::default() })
    }
}

/// Who gets how many percent. Empty: it is not about DNS.
fn shares(text: &str) -> Vec<(String, u32)> {
    let lower = text.to_lowercase();
    if !DNS.iter().any(|word| lower.contains(word)) {
        return Vec::new();
    }
    let words: Vec<&str> = lower.split_whitespace().collect();
    let share = |pair: &[&str]| {
        let [share, name] = pair else { return None };
        let percent = share.strip_suffix('%')?.parse::<u32>().ok().filter(|percent| *percent <= 100)?;
        let name = name.trim_matches(|letter: char| !letter.is_ascii_alphanumeric());
        (!name.is_empty() && !NO_NAMES.contains(&name)).then(|| (name.to_owned(), percent))
    };
    words.windows(2).filter_map(share).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::prose;

    #[test]
    fn who_is_not_named_gets_nothing() {
        let weights = Weights::from_prose(&prose::read("- Route53 weights: 10% Lambda, 90% ECS\n"));
        let run = weights.run("Shift Route53 to 100% ECS (takes a minute)", "A").expect("shares");
        let batch = run.words.iter().find(|word| word.contains("Changes")).expect("a batch");
        assert!(batch.contains("\"ecs\", \"Weight\": 100") && batch.contains("\"lambda\", \"Weight\": 0"), "{batch}");
        assert_eq!(weights.run("Load test with 100% CPU", "A"), None);
    }
}
