//! Detects DNS controllers that own a name, from the marker records that they leave beside it. Such controllers revert
//! changes to their records.

use std::collections::BTreeSet;

use mesh_provider_api::records::normalize_name;

use super::client::NearbyRecord;

/// external-dns marks what it owns with a TXT record: at the name itself, or at the name with one of these prefixes.
/// Its users may configure a further prefix and suffix (`--txt-prefix`, `--txt-suffix`).
const MARKER_PREFIXES: [&str; 3] = ["a-", "aaaa-", "cname-"];
const HERITAGE: &str = "heritage=";

/// The owners as the controller recorded them, such as `external-dns/owner=use1`.
pub(crate) fn owners(record: &str, neighbours: &[NearbyRecord]) -> Vec<String> {
    let record = normalize_name(record);
    let names: BTreeSet<&str> =
        neighbours.iter().filter(|entry| entry.texts.is_none()).map(|entry| entry.name.as_str()).collect();
    let mut owners = BTreeSet::new();
    for NearbyRecord { name, texts } in neighbours {
        for text in texts.iter().flatten().map(|text| text.trim_matches('"')) {
            let is_plain = text.starts_with(HERITAGE);
            // external-dns can be configured to encrypt its marks.
            let is_marked = MARKER_PREFIXES.iter().any(|marker| name.strip_prefix(marker) == Some(record.as_str()));
            if is_marked && !is_plain {
                owners.insert("external-dns, with encrypted marks".to_owned());
            } else if is_plain && is_marker_of(name, &record, &names) {
                owners.insert(text.split(',').find(|part| part.contains("/owner=")).unwrap_or(text).to_owned());
            }
        }
    }
    owners.into_iter().collect()
}

/// `externaldns-a-api.example.com` is the mark of `api.example.com`, unless there is an `a-api.example.com`.
fn is_marker_of(marker: &str, record: &str, names: &BTreeSet<&str>) -> bool {
    let refers_to = |name: &str| {
        let (first, parent) = name.split_once('.').unwrap_or((name, ""));
        marker.strip_suffix(parent).is_some_and(|prefix| prefix.contains(first))
    };
    let longest = names.iter().copied().chain([record]).filter(|name| refers_to(name)).max_by_key(|name| name.len());
    refers_to(record) && longest.is_some_and(|longest| longest.len() == record.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ownership_record_is_found_with_any_prefix_or_suffix() {
        let marker = "\"heritage=external-dns,external-dns/owner=use1,external-dns/resource=ingress/shop/api\"";
        let neighbour = |name: &str, text: Option<&str>| NearbyRecord {
            name: format!("{name}.example.com"),
            texts: text.map(|text| vec![text.to_owned()]),
        };
        let names = ["api", "api-v2", "a"].map(|name| neighbour(name, None));
        let owners_with = |name: &str, text: &str| {
            let all: Vec<NearbyRecord> = names.iter().cloned().chain([neighbour(name, Some(text))]).collect();
            owners("api.example.com", &all)
        };
        for name in
            ["api", "a-api", "cname-api", "externaldns-api", "extdns-a-api", "a-api-txt", "_owner.api", "x.a-api"]
        {
            assert_eq!(owners_with(name, marker), ["external-dns/owner=use1"], "{name}");
        }
        for name in ["a-api-v2", "extdns-a-api-v2", "www"] {
            assert_eq!(owners_with(name, marker), Vec::<String>::new(), "{name} marks another name");
        }
        assert_eq!(owners_with("a-api", "\"Zm9vYmFy\"").len(), 1, "an encrypted mark");
        assert_eq!(owners_with("api", "\"v=spf1 -all\""), Vec::<String>::new());
    }
}
