//! Decides which service owns a resource, and which resources of two regions form a pair. Tags and names are evidence;
//! if they fit several, a person decides (invariant ExactIdentity).

use std::collections::{BTreeMap, BTreeSet};

/// Words that tell two regions' copies of one thing apart.
const PLACES: [&str; 21] = [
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

/// Words that say what kind of thing it is, or that it is the real one. Not among them: words that may tell two services apart
/// (`data`, `store`, `live`, `backup`).
const KINDS: [&str; 24] = [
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

fn all_words(name: &str) -> impl Iterator<Item = String> {
    let split = name.split(|character: char| !character.is_ascii_alphanumeric());
    split.filter(|word| !word.is_empty()).map(str::to_ascii_lowercase)
}

/// The words of a name that say what it is.
fn words(name: &str) -> Vec<String> {
    all_words(name)
        .filter(|word| !PLACES.contains(&word.as_str()) && !is_region_code(word) && !is_number(word))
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
pub fn score(one: &str, other: &str) -> u32 {
    let (one, other) = (words(one), words(other));
    if one == other {
        return if one.is_empty() { 0 } else { 100 };
    }
    let (one, other): (BTreeSet<_>, BTreeSet<_>) = (one.into_iter().collect(), other.into_iter().collect());
    let all = one.union(&other).count();
    let common = one.intersection(&other).count();
    u32::try_from(common * 100 / all.max(1)).unwrap_or(0)
}

/// How closely a name matches that of a service, from nothing in common to the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kinship {
    None,
    /// It holds the service's words among others: `billing-api` of `api`.
    Mentions,
    /// It begins with the service's name and has more words: `shop-orders` of `shop`, which may be another service's.
    Longer,
    /// Nothing is left but what kind of thing it is, and where.
    Same,
}

/// How closely `name` matches the service's name. For `one/other`, the closer part counts.
pub fn kinship(service: &str, name: &str) -> Kinship {
    name.split('/').map(|part| kinship_of_one(service, part)).max().unwrap_or(Kinship::None)
}

fn kinship_of_one(service: &str, name: &str) -> Kinship {
    let mut wanted = all_words(service).peekable();
    if wanted.peek().is_none() {
        return Kinship::None;
    }
    let (mut before, mut after) = (false, false);
    for word in all_words(name) {
        match wanted.peek() {
            Some(next) if *next == word => drop(wanted.next()),
            Some(_) => before |= is_telling(&word),
            None => after |= is_telling(&word),
        }
    }
    match (wanted.peek(), before, after) {
        (None, false, false) => Kinship::Same,
        (None, false, true) => Kinship::Longer,
        (None, true, _) => Kinship::Mentions,
        (Some(_), _, _) if mentions(service, name) => Kinship::Mentions,
        (Some(_), _, _) => Kinship::None,
    }
}

/// Whether this word can distinguish a resource from others of its kind.
fn is_telling(word: &str) -> bool {
    !(PLACES.contains(&word) || KINDS.contains(&word) || is_region_code(word) || is_number(word))
}

/// The words by which a name differs from others of its kind.
pub fn telling_words(name: &str) -> BTreeSet<String> {
    all_words(name).filter(|word| is_telling(word)).collect()
}

/// All of the service's words are in it, but for its place.
fn mentions(service: &str, name: &str) -> bool {
    let (service, name) = (words(service), words(name));
    !service.is_empty() && service.iter().all(|word| name.contains(word))
}

/// Does a resource belong to a service?
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It does. The text gives the evidence.
    Own(String),
    /// There is some evidence, but it may belong to another service: a person decides.
    Possible,
    Other,
}

/// `named`: resources that a person has named as the service's. A tag that says the owner counts for more than a name, and
/// other tags never prove anything: `team: shop` keeps the databases of several services.
pub fn claim(service: &str, named: &BTreeSet<String>, name: &str, tags: &BTreeMap<String, String>) -> Claim {
    if named.contains(name) {
        return Claim::Own("`--resource`".to_owned());
    }
    let owners = tags.iter().filter(|(key, value)| is_owner_tag(key) && !telling_words(value).is_empty());
    let owners: Vec<(&String, &String, Kinship)> =
        owners.map(|(key, value)| (key, value, kinship(service, value))).collect();
    if let Some((key, value, _)) = owners.first() {
        return match (owners.iter().map(|owner| owner.2).min(), owners.iter().map(|owner| owner.2).max()) {
            (Some(Kinship::Same), _) => Claim::Own(format!("its tag {key}={value}")),
            (_, Some(Kinship::None) | None) => Claim::Other,
            (_, Some(Kinship::Mentions | Kinship::Longer | Kinship::Same)) => Claim::Possible,
        };
    }
    match kinship(service, name) {
        Kinship::Same => Claim::Own("its name".to_owned()),
        Kinship::Longer | Kinship::Mentions => Claim::Possible,
        Kinship::None if tags.values().any(|value| value.eq_ignore_ascii_case(service)) => Claim::Possible,
        Kinship::None => Claim::Other,
    }
}

fn is_owner_tag(key: &str) -> bool {
    let bare = key.to_ascii_lowercase().replace(['-', '_', ' '], "");
    OWNER_TAGS.contains(&bare.as_str())
}

/// Least score of a pair.
const ALIKE: u32 = 50;

#[derive(Debug, PartialEq, Eq)]
pub struct Matches<'a> {
    /// Each of the service's with its one best partner.
    pub pairs: Vec<(&'a str, &'a str)>,
    /// Those with no partner, or with several that are as good: a person must decide.
    pub unsure: Vec<(&'a str, Vec<&'a str>)>,
    /// The resources that are not named after the service.
    pub others: Vec<&'a str>,
}

/// Pairs of the service's. A partner is the service's as well, or has the same name but for its place.
pub fn matches<'a>(service: &str, named: &BTreeSet<String>, here: &[&'a str], there: &[&'a str]) -> Matches<'a> {
    let is_own = |name: &str| named.contains(name) || kinship(service, name) >= Kinship::Longer;
    let (related, others): (Vec<&str>, Vec<&str>) = here.iter().copied().partition(|name| is_own(name));
    let (mut pairs, mut unsure) = (Vec::new(), Vec::new());
    for name in related {
        let score_of = |other: &str| match score(name, other) {
            100 => 100,
            score if is_own(other) => score,
            _ => 0,
        };
        let best = there.iter().map(|other| score_of(other)).max().unwrap_or(0);
        let partners: Vec<&str> =
            there.iter().copied().filter(|other| best >= ALIKE && score_of(other) == best).collect();
        match partners.as_slice() {
            [one] => pairs.push((name, *one)),
            _ => unsure.push((name, partners)),
        }
    }
    // A partner that matches two resources is paired with neither.
    let doubled: BTreeSet<&str> = pairs
        .iter()
        .filter(|(_, partner)| pairs.iter().filter(|(_, other)| other == partner).count() > 1)
        .map(|(_, partner)| *partner)
        .collect();
    let (clear, shared): (Vec<_>, Vec<_>) = pairs.into_iter().partition(|(_, partner)| !doubled.contains(partner));
    unsure.extend(shared.into_iter().map(|(name, partner)| (name, vec![partner])));
    Matches { pairs: clear, unsure, others }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_without_their_places() {
        assert_eq!(score("maip-prod-kafka", "maip-prod-dr-kafka"), 100);
        assert_eq!(score("maip-prod-postgres", "maip-prod-postgres-replica"), 100);
        assert_eq!(score("orders-use1", "orders-usw2"), 100);
        assert!(score("orders-db", "billing-queue") < ALIKE);
        assert!(score("api1", "eus1") < ALIKE, "a name that looks like a region's code is none");
        assert_eq!(score("dr", "replica"), 0, "nothing is left to compare");
    }

    #[test]
    fn the_service_s_own_are_preferred() {
        let found =
            matches("maip", &BTreeSet::new(), &["maip-prod-eks", "other-eks"], &["maip-prod-dr-eks", "other-dr-eks"]);
        assert_eq!(found.pairs, [("maip-prod-eks", "maip-prod-dr-eks")]);
        assert!(found.unsure.is_empty());
    }

    #[test]
    fn several_that_are_as_good_are_left_to_a_person() {
        let found = matches("maip", &BTreeSet::new(), &["maip-kafka"], &["maip-dr-kafka", "maip-standby-kafka"]);
        assert!(found.pairs.is_empty());
        assert_eq!(found.unsure, [("maip-kafka", vec!["maip-dr-kafka", "maip-standby-kafka"])]);
    }

    #[test]
    fn two_with_one_partner_are_left_to_a_person() {
        let found = matches("maip", &BTreeSet::new(), &["maip-kafka", "maip-kafka-1"], &["maip-dr-kafka"]);
        assert!(found.pairs.is_empty(), "{found:?}");
        assert_eq!(found.unsure.len(), 2);
    }

    #[test]
    fn what_has_nothing_of_the_service_s_name_is_somebody_else_s() {
        let found = matches("checkout", &BTreeSet::new(), &["billing-kafka"], &["billing-dr-kafka"]);
        assert_eq!((found.pairs, found.others), (Vec::new(), vec!["billing-kafka"]));
        let named = BTreeSet::from(["billing-kafka".to_owned()]);
        let found = matches("checkout", &named, &["billing-kafka"], &["billing-dr-kafka"]);
        assert_eq!(found.pairs, [("billing-kafka", "billing-dr-kafka")], "a person knows better");
    }

    #[test]
    fn another_application_s_is_no_partner_however_alike_the_rest_of_its_name_is() {
        let found = matches("shop", &BTreeSet::new(), &["shop-prod-eks"], &["billing-prod-eks"]);
        assert_eq!((found.pairs, found.unsure), (Vec::new(), vec![("shop-prod-eks", Vec::new())]));
    }

    #[test]
    fn a_name_is_the_service_s_only_if_nothing_else_is_in_it() {
        for (service, name, expected) in [
            ("shop", "shop", Kinship::Same),
            ("shop", "prod-shop-postgres-2", Kinship::Same),
            ("shop", "shop-use1-db", Kinship::Same),
            ("shop", "shop-admin-db", Kinship::Longer),
            ("shop", "shop-data", Kinship::Longer),
            ("shop", "platform/shop-worker", Kinship::Longer),
            ("api", "billing-api", Kinship::Mentions),
            ("shop", "shopping-db", Kinship::None),
            // Services that differ by a word of place.
            ("payments-eu", "payments-eu-db", Kinship::Same),
            ("payments-eu", "payments-us-db", Kinship::Mentions),
            ("shop-2", "shop-db", Kinship::Mentions),
            ("", "shop", Kinship::None),
        ] {
            assert_eq!(kinship(service, name), expected, "{name} for {service}");
        }
    }

    #[test]
    fn the_tag_that_names_the_owner_beats_every_other_tag_and_the_name() {
        let of = |name: &str, tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            claim("shop", &BTreeSet::new(), name, &tags)
        };
        assert!(matches!(of("shop-prod-postgres", &[]), Claim::Own(_)));
        assert_eq!(of("shop-admin-db", &[]), Claim::Possible);
        assert_eq!(of("billing-db", &[]), Claim::Other);
        assert!(matches!(of("orders-7f3a", &[("Service", "shop")]), Claim::Own(why) if why.contains("Service=shop")));
        assert!(matches!(of("orders-7f3a", &[("app", "shop"), ("component", "database")]), Claim::Own(_)));
        for owner in ["service", "Application", "service-name", "app.kubernetes.io/name"] {
            let tags = [(owner, "billing"), ("used-by", "shop"), ("a", "shop")];
            assert_eq!(of("shop-db", &tags), Claim::Other, "its owner says whose it is");
        }
        assert_eq!(of("orders-7f3a", &[("app", "shop"), ("service", "returns")]), Claim::Possible);
        assert_eq!(of("orders-7f3a", &[("team", "shop")]), Claim::Possible, "a team may have several services");
    }
}
