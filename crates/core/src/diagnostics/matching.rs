//! Decides which service owns a resource, and which resources of two regions form a pair. Tags and names are evidence;
//! if they fit several, a person decides (invariant ExactIdentity).

use std::collections::{BTreeMap, BTreeSet};

/// Words that tell two regions' copies of one thing apart.
const LOCATION_WORDS: [&str; 21] = [
    "dr",
    "standby",
    "secondary",
    "primary",
    "replica",
    "failover",
    "main",
    "active",
    "passive",
    "east",
    "west",
    "north",
    "south",
    "central",
    "us",
    "eu",
    "ap",
    "sa",
    "ca",
    "writer",
    "reader",
];

/// Words that describe what kind of thing it is, or that it is the real one. Not among them: words that may tell two
/// services apart (`data`, `store`, `live`, `backup`).
const GENERIC_WORDS: [&str; 24] = [
    "alb",
    "aurora",
    "cluster",
    "database",
    "db",
    "ecs",
    "eks",
    "elb",
    "ingress",
    "instance",
    "kafka",
    "lb",
    "mariadb",
    "msk",
    "mysql",
    "nlb",
    "pg",
    "postgres",
    "postgresql",
    "prd",
    "prod",
    "production",
    "rds",
    "sql",
];

/// Tags whose value names the owner of a resource, in lower case and without separators.
const OWNER_TAGS: [&str; 9] = [
    "app",
    "appname",
    "application",
    "applicationname",
    "app.kubernetes.io/name",
    "app.kubernetes.io/partof",
    "component",
    "service",
    "servicename",
];

fn tokenize(name: &str) -> impl Iterator<Item = String> {
    let split = name.split(|character: char| !character.is_ascii_alphanumeric());
    split.filter(|word| !word.is_empty()).map(str::to_ascii_lowercase)
}

/// The words of a name that describe what it is.
fn name_tokens(name: &str) -> Vec<String> {
    tokenize(name)
        .filter(|word| !LOCATION_WORDS.contains(&word.as_str()) && !is_region_code(word) && !is_number(word))
        .collect()
}

/// `use1`, `usw2`, `euc1`, `apne1`: an area, a direction, a number.
fn is_region_code(word: &str) -> bool {
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let direction = ["us", "eu", "ap", "sa", "ca"].iter().find_map(|area| letters.strip_prefix(area));
    let is_direction = |rest: &str| (1..=2).contains(&rest.len()) && rest.bytes().all(|byte| b"nsewc".contains(&byte));
    letters.len() < word.len() && direction.is_some_and(is_direction)
}

fn is_number(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_digit())
}

/// 0 for nothing in common, 100 for the same thing.
pub fn score(first: &str, other: &str) -> u32 {
    let (first, other) = (name_tokens(first), name_tokens(other));
    if first == other {
        return if first.is_empty() { 0 } else { 100 };
    }
    let (first, other): (BTreeSet<_>, BTreeSet<_>) = (first.into_iter().collect(), other.into_iter().collect());
    let all = first.union(&other).count();
    let common = first.intersection(&other).count();
    u32::try_from(common * 100 / all.max(1)).unwrap_or(0)
}

/// How closely a name matches that of a service, from nothing in common to the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameMatch {
    None,
    /// It contains the service's words among others: `billing-api` of `api`.
    Contains,
    /// It begins with the service's name and has more words: `shop-orders` of `shop`, which may be another service's.
    Prefix,
    /// Nothing is left but what kind of thing it is, and where.
    Exact,
}

/// How closely `name` matches the service's name. For `one/other`, the closer part counts.
pub fn name_match(service: &str, name: &str) -> NameMatch {
    name.split('/').map(|part| match_segment(service, part)).max().unwrap_or(NameMatch::None)
}

fn match_segment(service: &str, name: &str) -> NameMatch {
    let mut expected = tokenize(service).peekable();
    if expected.peek().is_none() {
        return NameMatch::None;
    }
    let (mut before, mut after) = (false, false);
    for word in tokenize(name) {
        match expected.peek() {
            Some(next) if *next == word => drop(expected.next()),
            Some(_) => before |= is_distinctive(&word),
            None => after |= is_distinctive(&word),
        }
    }
    match (expected.peek(), before, after) {
        (None, false, false) => NameMatch::Exact,
        (None, false, true) => NameMatch::Prefix,
        (None, true, _) => NameMatch::Contains,
        (Some(_), _, _) if contains_service(service, name) => NameMatch::Contains,
        (Some(_), _, _) => NameMatch::None,
    }
}

/// Whether this word can distinguish a resource from others of its kind.
fn is_distinctive(word: &str) -> bool {
    !(LOCATION_WORDS.contains(&word) || GENERIC_WORDS.contains(&word) || is_region_code(word) || is_number(word))
}

/// The words by which a name differs from others of its kind.
pub fn distinctive_tokens(name: &str) -> BTreeSet<String> {
    tokenize(name).filter(|word| is_distinctive(word)).collect()
}

/// All of the service's words are in it, but for its place.
fn contains_service(service: &str, name: &str) -> bool {
    let (service, name) = (name_tokens(service), name_tokens(name));
    !service.is_empty() && service.iter().all(|word| name.contains(word))
}

/// Does a resource belong to a service?
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// It does. The text gives the evidence.
    Owned(String),
    /// There is some evidence, but it may belong to another service: a person decides.
    Possible,
    Other,
}

/// `explicit`: resources that a person has named as the service's. A tag that names the owner counts for more than a name,
/// and other tags never prove anything: `team: shop` keeps the databases of several services.
pub fn ownership(service: &str, explicit: &BTreeSet<String>, name: &str, tags: &BTreeMap<String, String>) -> Ownership {
    if explicit.contains(name) {
        return Ownership::Owned("`--resource`".to_owned());
    }
    let owners = tags.iter().filter(|(key, value)| is_owner_tag(key) && !distinctive_tokens(value).is_empty());
    let owners: Vec<(&String, &String, NameMatch)> =
        owners.map(|(key, value)| (key, value, name_match(service, value))).collect();
    if let Some((key, value, _)) = owners.first() {
        return match (owners.iter().map(|owner| owner.2).min(), owners.iter().map(|owner| owner.2).max()) {
            (Some(NameMatch::Exact), _) => Ownership::Owned(format!("its tag {key}={value}")),
            (_, Some(NameMatch::None) | None) => Ownership::Other,
            (_, Some(NameMatch::Contains | NameMatch::Prefix | NameMatch::Exact)) => Ownership::Possible,
        };
    }
    match name_match(service, name) {
        NameMatch::Exact => Ownership::Owned("its name".to_owned()),
        NameMatch::Prefix | NameMatch::Contains => Ownership::Possible,
        NameMatch::None if tags.values().any(|value| value.eq_ignore_ascii_case(service)) => Ownership::Possible,
        NameMatch::None => Ownership::Other,
    }
}

fn is_owner_tag(key: &str) -> bool {
    let bare = key.to_ascii_lowercase().replace(['-', '_', ' '], "");
    OWNER_TAGS.contains(&bare.as_str())
}

/// Least score of a pair.
const PAIR_SCORE_MIN: u32 = 50;

#[derive(Debug, PartialEq, Eq)]
pub struct ResourcePairs<'a> {
    /// Each of the service's with its one best partner.
    pub pairs: Vec<(&'a str, &'a str)>,
    /// Those with no partner, or with several that are as good: a person must decide.
    pub ambiguous: Vec<(&'a str, Vec<&'a str>)>,
    /// The resources that are not named after the service.
    pub others: Vec<&'a str>,
}

/// Pairs of the service's. A partner is the service's as well, or has the same name but for its place.
pub fn pair_resources<'a>(
    service: &str,
    explicit: &BTreeSet<String>,
    local: &[&'a str],
    remote: &[&'a str],
) -> ResourcePairs<'a> {
    let is_own = |name: &str| explicit.contains(name) || name_match(service, name) >= NameMatch::Prefix;
    let (related, others): (Vec<&str>, Vec<&str>) = local.iter().copied().partition(|name| is_own(name));
    let (mut pairs, mut ambiguous) = (Vec::new(), Vec::new());
    for name in related {
        let score_of = |other: &str| match score(name, other) {
            100 => 100,
            score if is_own(other) => score,
            _ => 0,
        };
        let best = remote.iter().map(|other| score_of(other)).max().unwrap_or(0);
        let partners: Vec<&str> =
            remote.iter().copied().filter(|other| best >= PAIR_SCORE_MIN && score_of(other) == best).collect();
        match partners.as_slice() {
            [first] => pairs.push((name, *first)),
            _ => ambiguous.push((name, partners)),
        }
    }
    // A partner that matches two resources is paired with neither.
    let duplicates: BTreeSet<&str> = pairs
        .iter()
        .filter(|(_, partner)| pairs.iter().filter(|(_, other)| other == partner).count() > 1)
        .map(|(_, partner)| *partner)
        .collect();
    let (clear, shared): (Vec<_>, Vec<_>) = pairs.into_iter().partition(|(_, partner)| !duplicates.contains(partner));
    ambiguous.extend(shared.into_iter().map(|(name, partner)| (name, vec![partner])));
    ResourcePairs { pairs: clear, ambiguous, others }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_without_location_words() {
        assert_eq!(score("shop-prod-kafka", "shop-prod-dr-kafka"), 100);
        assert_eq!(score("shop-prod-postgres", "shop-prod-postgres-replica"), 100);
        assert_eq!(score("orders-use1", "orders-usw2"), 100);
        assert!(score("orders-db", "billing-queue") < PAIR_SCORE_MIN);
        assert!(score("api1", "eus1") < PAIR_SCORE_MIN, "a name that looks like a region's code is none");
        assert_eq!(score("dr", "replica"), 0, "nothing is left to compare");
    }

    #[test]
    fn resources_of_the_service_are_preferred() {
        let result = pair_resources(
            "shop",
            &BTreeSet::new(),
            &["shop-prod-eks", "other-eks"],
            &["shop-prod-dr-eks", "other-dr-eks"],
        );
        assert_eq!(result.pairs, [("shop-prod-eks", "shop-prod-dr-eks")]);
        assert!(result.ambiguous.is_empty());
    }

    #[test]
    fn equally_good_matches_are_ambiguous() {
        let result =
            pair_resources("shop", &BTreeSet::new(), &["shop-kafka"], &["shop-dr-kafka", "shop-standby-kafka"]);
        assert!(result.pairs.is_empty());
        assert_eq!(result.ambiguous, [("shop-kafka", vec!["shop-dr-kafka", "shop-standby-kafka"])]);
    }

    #[test]
    fn two_with_one_partner_are_left_to_a_person() {
        let result = pair_resources("shop", &BTreeSet::new(), &["shop-kafka", "shop-kafka-1"], &["shop-dr-kafka"]);
        assert!(result.pairs.is_empty(), "{result:?}");
        assert_eq!(result.ambiguous.len(), 2);
    }

    #[test]
    fn a_resource_without_the_service_name_is_not_owned() {
        let result = pair_resources("checkout", &BTreeSet::new(), &["billing-kafka"], &["billing-dr-kafka"]);
        assert_eq!((result.pairs, result.others), (Vec::new(), vec!["billing-kafka"]));
        let explicit = BTreeSet::from(["billing-kafka".to_owned()]);
        let result = pair_resources("checkout", &explicit, &["billing-kafka"], &["billing-dr-kafka"]);
        assert_eq!(result.pairs, [("billing-kafka", "billing-dr-kafka")], "a person knows better");
    }

    #[test]
    fn a_similar_resource_of_another_application_is_not_paired() {
        let result = pair_resources("shop", &BTreeSet::new(), &["shop-prod-eks"], &["billing-prod-eks"]);
        assert_eq!((result.pairs, result.ambiguous), (Vec::new(), vec![("shop-prod-eks", Vec::new())]));
    }

    #[test]
    fn a_name_is_the_service_s_only_if_nothing_else_is_in_it() {
        for (service, name, expected) in [
            ("shop", "shop", NameMatch::Exact),
            ("shop", "prod-shop-postgres-2", NameMatch::Exact),
            ("shop", "shop-use1-db", NameMatch::Exact),
            ("shop", "shop-admin-db", NameMatch::Prefix),
            ("shop", "shop-data", NameMatch::Prefix),
            ("shop", "platform/shop-worker", NameMatch::Prefix),
            ("api", "billing-api", NameMatch::Contains),
            ("shop", "shopping-db", NameMatch::None),
            // Services that differ by a word of place.
            ("payments-eu", "payments-eu-db", NameMatch::Exact),
            ("payments-eu", "payments-us-db", NameMatch::Contains),
            ("shop-2", "shop-db", NameMatch::Contains),
            ("", "shop", NameMatch::None),
        ] {
            assert_eq!(name_match(service, name), expected, "{name} for {service}");
        }
    }

    #[test]
    fn the_tag_that_names_the_owner_beats_every_other_tag_and_the_name() {
        let ownership_of = |name: &str, tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            ownership("shop", &BTreeSet::new(), name, &tags)
        };
        assert!(matches!(ownership_of("shop-prod-postgres", &[]), Ownership::Owned(_)));
        assert_eq!(ownership_of("shop-admin-db", &[]), Ownership::Possible);
        assert_eq!(ownership_of("billing-db", &[]), Ownership::Other);
        assert!(
            matches!(ownership_of("orders-7f3a", &[("Service", "shop")]), Ownership::Owned(reason) if reason.contains("Service=shop"))
        );
        assert!(matches!(
            ownership_of("orders-7f3a", &[("app", "shop"), ("component", "database")]),
            Ownership::Owned(_)
        ));
        for owner in ["service", "Application", "service-name", "app.kubernetes.io/name"] {
            let tags = [(owner, "billing"), ("used-by", "shop"), ("a", "shop")];
            assert_eq!(ownership_of("shop-db", &tags), Ownership::Other, "its owner says whose it is");
        }
        assert_eq!(ownership_of("orders-7f3a", &[("app", "shop"), ("service", "returns")]), Ownership::Possible);
        assert_eq!(
            ownership_of("orders-7f3a", &[("team", "shop")]),
            Ownership::Possible,
            "a team may have several services"
        );
    }
}
