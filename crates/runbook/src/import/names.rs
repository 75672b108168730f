//! Names for the service and its steps, out of what the document calls things.

use std::collections::{BTreeMap, BTreeSet};

use super::prose::Prose;
use super::{Said, times};
use crate::runbook::Runbook;
use crate::session::Value;

/// A step's name has no more letters.
const LENGTH_MAX: usize = 32;
/// Words that distinguish the environments, regions and copies of a service.
const ENVIRONMENTS: &[&str] = &[
    "af",
    "ap",
    "backup",
    "blue",
    "ca",
    "central",
    "cluster",
    "data",
    "database",
    "db",
    "dev",
    "dr",
    "east",
    "eu",
    "green",
    "live",
    "main",
    "me",
    "north",
    "postgres",
    "prod",
    "production",
    "replica",
    "sa",
    "sit",
    "south",
    "stage",
    "staging",
    "standby",
    "state",
    "table",
    "test",
    "us",
    "west",
];
/// Options whose values are names that somebody chose.
const CHOSEN: [&str; 11] = [
    "bucket",
    "cluster",
    "cluster-name",
    "db-instance-identifier",
    "function-name",
    "global-cluster-identifier",
    "name",
    "nodegroup-name",
    "secret-id",
    "stack-name",
    "table-name",
];
/// Prefixes of the titles of parts that are carried out one after the other.
const LABELS: [&str; 6] = ["issue", "option", "part", "phase", "stage", "step"];
/// Words that a name can do without.
const FILLING: [&str; 22] = [
    "a", "and", "any", "are", "as", "at", "by", "for", "from", "guide", "if", "in", "into", "is", "of", "on", "our",
    "runbook", "the", "to", "via", "with",
];

/// What most of the resources' names begin with.
pub fn service(runbook: &Runbook<'_>) -> Option<String> {
    let options = runbook.steps.iter().filter_map(|step| step.aws.as_ref()).flat_map(|aws| &aws.options);
    let values = options.filter(|(name, _)| CHOSEN.contains(&name.as_str())).flat_map(|(_, values)| values);
    let names: BTreeSet<Vec<String>> =
        values.filter_map(Value::known).map(parts).filter(|parts| parts.len() > 1).collect();
    let mut groups: BTreeMap<&str, Vec<&[String]>> = BTreeMap::new();
    for name in &names {
        groups.entry(name.first()?).or_default().push(name);
    }
    let (_, group) = groups.into_iter().max_by_key(|(_, group)| group.len())?;
    if group.len() < 2 || group.len() * 2 < names.len() {
        return None;
    }
    let first = group.first()?;
    let is_shared = |at: usize| group.iter().all(|name| name.get(at) == first.get(at));
    let own = (0..first.len()).take_while(|at| is_shared(*at)).map_while(|at| first.get(at));
    let own: Vec<&str> = own.map(String::as_str).take_while(|part| !ENVIRONMENTS.contains(part)).collect();
    (!own.is_empty()).then(|| own.join("-"))
}

fn parts(name: &str) -> Vec<String> {
    let name = name.rsplit('/').next().unwrap_or(name).to_lowercase();
    name.split(['-', '_', '.']).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// `Step 1.1: Deploy` is `Step 1.1` and `Deploy`; `3. Deploy` is `Deploy`.
pub fn labelled(text: &str) -> (Option<&str>, &str) {
    let is_number = |word: &str| {
        let bare = word.trim_end_matches([':', '.', ')', ',']);
        let is_letter = bare.len() == 1 && bare.starts_with(|letter: char| letter.is_ascii_uppercase());
        !bare.is_empty() && (is_letter || bare.chars().all(|letter| letter.is_ascii_digit() || letter == '.'))
    };
    let trim = |rest: &'_ str| -> usize {
        rest.len() - rest.trim_start_matches([' ', '-', ':', '\u{2013}', '\u{2014}']).len()
    };
    let mut words = text.split(' ');
    let (first, second) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let is_label = LABELS.iter().any(|label| first.eq_ignore_ascii_case(label)) && is_number(second);
    let end = if is_label { first.len() + 1 + second.len() } else { first.len() };
    let is_counted =
        first.starts_with(|letter: char| letter.is_ascii_digit()) && is_number(first) && first.ends_with(['.', ')']);
    if !is_label && !is_counted {
        return (None, text);
    }
    let (label, rest) = text.split_at_checked(end).unwrap_or((text, ""));
    let rest = rest.get(trim(rest)..).unwrap_or_default();
    let label = is_label.then(|| label.trim_end_matches([':', '.', ')', ',']));
    if rest.is_empty() { (None, text) } else { (label, rest) }
}

/// A name out of a sentence: its first significant words.
pub fn of_text(text: &str) -> String {
    let text = without_asides(labelled(text).1);
    let first = text.split(';').next().unwrap_or(&text);
    // `Immediate: Shift everything back`
    let rest = first.split_once(": ").filter(|(lead, _)| lead.split_whitespace().count() <= 2).map(|(_, rest)| rest);
    let text = rest.unwrap_or(first).to_lowercase().replace(['\'', '\u{2019}'], "");
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let mut name = String::new();
    for word in words.filter(|word| !word.is_empty() && !FILLING.contains(word)) {
        if !name.is_empty() && name.len() + 1 + word.len() > LENGTH_MAX {
            break;
        }
        name.push_str(if name.is_empty() { "" } else { "-" });
        name.extend(word.chars().take(LENGTH_MAX));
    }
    if name.is_empty() { "step".to_owned() } else { name }
}

/// Without what stands in parentheses.
pub fn without_asides(text: &str) -> String {
    let mut depth = 0_usize;
    let mut out = String::new();
    for letter in text.chars() {
        match letter {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ if depth == 0 => out.push(letter),
            _ => {}
        }
    }
    if out.trim().is_empty() { text.replace(['(', ')'], "") } else { out.trim().to_owned() }
}

/// Gives each name once: the second one gets a number.
#[derive(Default)]
pub struct Taken(BTreeSet<String>);

impl Taken {
    pub fn has(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    pub fn take(&mut self, name: &str) -> String {
        let mut unique = name.to_owned();
        let mut number = 2;
        while !self.0.insert(unique.clone()) {
            let ending = format!("-{number}");
            let short: String = name.chars().take(LENGTH_MAX - ending.len()).collect();
            unique = format!("{}{ending}", short.trim_end_matches('-'));
            number += 1;
        }
        unique
    }
}

/// `RTO: 15 minutes`, `downtime < 5 minutes`, `RPO < 1 minute`.
pub fn objectives(prose: &Prose) -> (Option<Said>, Option<Said>) {
    let cells = prose.tables.iter().flat_map(|table| &table.rows).map(|row| {
        let texts: Vec<&str> = row.iter().map(|cell| cell.said.text.as_str()).collect();
        (row.first().map_or(0, |cell| cell.said.line), texts.join(" "))
    });
    let phrases = prose.phrases.iter().map(|phrase| (phrase.line, phrase.text.clone()));
    let said: Vec<(usize, String)> = phrases.chain(cells).collect();
    let find = |words: &[&str]| {
        said.iter().find_map(|(line, text)| {
            let lower = text.to_lowercase();
            let at = words.iter().find_map(|word| word_at(&lower, word))?;
            Some(Said::new(times::shown(times::any(lower.get(at..)?)?), *line))
        })
    };
    (find(&["rto", "downtime"]), find(&["rpo"]))
}

/// Where a word begins. `rpo` does not match in `purpose`.
fn word_at(text: &str, word: &str) -> Option<usize> {
    let is_whole = |at: &usize| {
        let (before, rest) = text.split_at_checked(*at).unwrap_or_default();
        let behind = rest.strip_prefix(word).unwrap_or_default();
        !before.ends_with(char::is_alphanumeric) && !behind.starts_with(char::is_alphanumeric)
    };
    text.match_indices(word).map(|(at, _)| at).find(is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_short_and_given_once() {
        assert_eq!(of_text("Deploy the VPC, subnets and NAT gateways"), "deploy-vpc-subnets-nat-gateways");
        assert_eq!(of_text("Step 1.1: Deploy VPC and Networking (30 minutes)"), "deploy-vpc-networking");
        assert_eq!(of_text("\u{1f389}"), "step");
        let mut taken = Taken::default();
        let long = "a".repeat(32);
        assert_eq!([taken.take(&long), taken.take(&long)], [long.clone(), format!("{}-2", "a".repeat(30))]);
    }

    #[test]
    fn an_objective_is_named_by_a_whole_word() {
        assert_eq!(word_at("purpose: move within 5 minutes", "rpo"), None);
        assert_eq!(word_at("purpose and rpo: 5 minutes", "rpo"), Some(12));
        assert_eq!(word_at("rto/rpo < 5 minutes", "rpo"), Some(4));
    }

    #[test]
    fn the_service_is_what_its_resources_are_named_after() {
        let named = |names: &[&str]| {
            let lines: String =
                names.iter().map(|name| format!("aws dynamodb describe-table --table-name {name}\n")).collect();
            service(&Runbook::read(&format!("```sh\n{lines}```\n")))
        };
        assert_eq!(named(&["maip-prod-orders", "maip-dr-carts"]).as_deref(), Some("maip"));
        assert_eq!(named(&["shop-web-prod-a", "shop_web_b"]).as_deref(), Some("shop-web"));
        assert_eq!(named(&["orders-a", "carts-b", "users-c"]), None);
    }
}
