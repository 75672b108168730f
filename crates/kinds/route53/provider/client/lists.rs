//! Lists all zones and their address records, for discovery.

use std::collections::BTreeMap;

use mesh_core::diagnostics::{NAMES_MAX, ResourceListing, SETS_MAX, ZONES_MAX, Zone, ZoneName};
use mesh_provider_api::records::normalize_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use tokio::time::Instant;

use super::{PageCursor, Route53Client, convert};

/// Maximum number of pages read from one zone, with 300 record sets each.
const ZONE_PAGES_MAX: usize = 20;
/// Maximum number of pages read from the list of zones, with 100 zones each.
const LIST_PAGES_MAX: usize = 6;

impl Route53Client {
    /// Lists the zones, public ones first, without reading their records.
    pub(crate) async fn zones(&self) -> Result<Listing<Zone>, ReadError> {
        let mut zones = Vec::new();
        let mut marker = None;
        for _ in 0..LIST_PAGES_MAX {
            let request = self.client.list_hosted_zones().set_marker(marker);
            let output = self.read("route53:ListHostedZones", || request.clone().send()).await?;
            zones.extend(output.hosted_zones().iter().map(|zone| Zone {
                id: zone.id().trim_start_matches("/hostedzone/").to_owned(),
                name: normalize_name(zone.name()),
                private: zone.config().is_some_and(|config| config.private_zone()),
                // Every zone has an SOA and an NS set, which carry no address.
                names: match zone.resource_record_set_count() {
                    Some(0..=2) => ResourceListing::complete(Vec::new()),
                    Some(_) | None => ResourceListing::default(),
                },
            }));
            marker = output.next_marker().filter(|_| output.is_truncated()).map(str::to_owned);
            if marker.is_none() {
                break;
            }
        }
        zones.sort_by(|a, b| (a.private, &a.name, &a.id).cmp(&(b.private, &b.name, &b.id)));
        let truncated = marker.is_some() || zones.len() > ZONES_MAX;
        zones.truncate(ZONES_MAX);
        Ok(Listing { items: zones, truncated })
    }

    /// Reads the names of a zone until `deadline`.
    pub(crate) async fn names(&self, zone_id: &str, deadline: Instant) -> Result<Listing<ZoneName>, ReadError> {
        let mut names: BTreeMap<String, ZoneName> = BTreeMap::new();
        let mut from = None;
        let mut more = false;
        for _ in 0..ZONE_PAGES_MAX {
            let (sets, next) = self.page_from(zone_id, from).await?;
            for set in &sets {
                let Some(read) = convert::record_set(set) else { continue };
                let record = normalize_name(set.name());
                if names.len() >= NAMES_MAX && !names.contains_key(&record) {
                    more = true;
                    continue;
                }
                let name = names.entry(record.clone()).or_insert_with(|| ZoneName { record, ..ZoneName::default() });
                match read {
                    Ok(set) if name.sets.len() < SETS_MAX => name.sets.push(set),
                    Err(reason) if name.unsupported.len() < SETS_MAX => name.unsupported.push(reason),
                    Ok(_) | Err(_) => more = true,
                }
            }
            from = next;
            if from.is_none() || Instant::now() >= deadline {
                break;
            }
        }
        Ok(Listing { items: names.into_values().collect(), truncated: more || from.is_some() })
    }

    async fn page_from(
        &self,
        zone_id: &str,
        from: Option<PageCursor>,
    ) -> Result<(Vec<aws_sdk_route53::types::ResourceRecordSet>, Option<PageCursor>), ReadError> {
        match from {
            Some(from) => self.page(zone_id, from).await,
            None => {
                let request =
                    self.client.list_resource_record_sets().hosted_zone_id(zone_id).max_items(super::PAGE_SIZE);
                let output = self.read("route53:ListResourceRecordSets", || request.clone().send()).await?;
                let next = output.next_record_name.filter(|_| output.is_truncated).map(|name| PageCursor {
                    name,
                    kind: output.next_record_type,
                    identifier: output.next_record_identifier,
                });
                Ok((output.resource_record_sets, next))
            }
        }
    }
}
