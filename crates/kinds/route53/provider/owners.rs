//! Detects DNS controllers that own a name, from the marker records that they leave beside it. Such controllers revert
//! changes to their records.

use std::collections::BTreeSet;

use mesh_provider_api::records::normal_name;

use super::client::Neighbour;

/// external-dns marks what it owns with a TXT record: at the name itself, or at the name with one of these prefixes.
/// Its users may configure a further prefix and suffix (`--txt-prefix`, `--txt-suffix`).
const OWNED_AS: [&str; 3] = ["a-", "aaaa-", "cname-"];
const HERITAGE: &str = "heritage=";

/// The owners as the controller recorded them, such as `external-dns/owner=use1`.
pub(crate) fn owners(record: &str, neighbours: &[Neighbour]) -> Vec<String> {
    let record = normal_name(record);
    let names: BTreeSet<&str> =
        neighbours.iter().filter(|one| one.texts.is_none()).map(|one| one.name.as_str()).collect();
    let mut owners = BTreeSet::new();
    for Neighbour { name, texts } in neighbours {
        for text in texts.iter().flatten().map(|text| text.trim_matches('"')) {
            let is_plain = text.starts_with(HERITAGE);
            // external-dns can be configured to encrypt its marks.
            let is_marked = OWNED_AS.iter().any(|mark| name.strip_prefix(mark) == Some(record.as_str()));
            if is_marked && !is_plain {
                owners.insert("external-dns, with encrypted marks".to_owned());
            } else if is_plain && marks(name, &record, &names) {
                owners.insert(text.split(',').find(|part| part.contains("/owner=")).unwrap_or(text).to_owned());
            }
        }
    }
    owners.into_iter().collect()
}

/// `externaldns-a-api.example.com` is the mark of `api.example.com`, unless there is an `a-api.example.com`.
fn marks(mark: &str, record: &str, names: &BTreeSet<&str>) -> bool {
    let is_of = |name: &str| {
        let (first, parent) = name.split_once('.').unwrap_or((name, ""));
        mark.strip_suffix(parent).is_some_and(|front| front.contains(first))
    };
    let longest = names.iter().copied().chain([record]).filter(|name| is_of(name)).max_by_key(|name| name.len());
    is_of(record) && longest.is_some_and(|longest| longest.len() == record.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_dns_controller_is_found_whatever_stands_before_and_after_the_name() {
        let mark = "\"heritage=external-dns,external-dns/owner=use1,external-dns/resource=ingress/shop/api\"";
        let neighbour = |name: &str, text: Option<&str>| Neighbour {
            name: format!("{name}.example.com"),
            texts: text.map(|text| vec![text.to_owned()]),
        };
        let names = ["api", "api-v2", "a"].map(|name| neighbour(name, None));
        let of = |name: &str, text: &str| {
            let all: Vec<Neighbour> = names.iter().cloned().chain([neighbour(name, Some(text))]).collect();
            owners("api.example.com", &all)
        };
        for name in
            ["api", "a-api", "cname-api", "externaldns-api", "extdns-a-api", "a-api-txt", "_owner.api", "x.a-api"]
        {
            assert_eq!(of(name, mark), ["external-dns/owner=use1"], "{name}");
        }
        for name in ["a-api-v2", "extdns-a-api-v2", "www"] {
            assert_eq!(of(name, mark), Vec::<String>::new(), "{name} marks another name");
        }
        assert_eq!(of("a-api", "\"Zm9vYmFy\"").len(), 1, "an encrypted mark");
        assert_eq!(of("api", "\"v=spf1 -all\""), Vec::<String>::new());
    }
}
