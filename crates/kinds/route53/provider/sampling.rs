//! Measures how weighted records are distributed to resolvers. One of the zone's name servers is queried many times:
//! Route 53 picks anew for each query, and skips records that it considers unhealthy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use hickory_proto::rr::RecordType;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_providers::dns;
use tokio::time::timeout;

use super::Route53Provider;

/// A share of 10 % is measured to within 4 points, and the zone's servers are not burdened.
const SAMPLES: usize = 200;
const CONCURRENCY: usize = 20;
/// The records are already changed, so a slower measurement is not worth waiting for.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Route53Provider {
    /// How many answers led to each weighted set, by its identifier. `None` if no set has a weight or no server
    /// answers.
    pub(super) async fn sample_answers(
        &self,
        zone_id: &str,
        record: &str,
        sets: &[RecordSet],
    ) -> Option<BTreeMap<String, usize>> {
        let weighted: Vec<&RecordSet> =
            sets.iter().filter(|set| matches!(set.routing, RoutingPolicy::Weighted(_))).collect();
        let kind = weighted.first()?.kind;
        let sampling = async {
            let server = self.any_name_server(zone_id).await?;
            let (mut counts, mut owners) = (BTreeMap::new(), BTreeMap::new());
            for set in weighted.iter().filter(|set| set.kind == kind) {
                let id = set.set_identifier.clone()?;
                counts.insert(id.clone(), 0);
                owners.extend(self.targets_of(set).await?.into_iter().map(|value| (value, id.clone())));
            }
            let answers = stream::iter(0..SAMPLES).map(|_| dns::values(server, record, record_type(kind)));
            let answers: Vec<_> = answers.buffer_unordered(CONCURRENCY).collect().await;
            for answer in answers.into_iter().flatten() {
                if let Some(count) = answer.iter().find_map(|value| owners.get(value)).and_then(|id| counts.get_mut(id))
                {
                    *count += 1;
                }
            }
            Some(counts)
        };
        timeout(TIMEOUT, sampling).await.ok()?
    }

    /// The values that a client receives when this set is picked.
    async fn targets_of(&self, set: &RecordSet) -> Option<Vec<String>> {
        match &set.data {
            RecordData::Values { values, .. } => {
                Some(values.iter().map(|value| value.trim_end_matches('.').to_ascii_lowercase()).collect())
            }
            RecordData::Alias { dns_name, .. } => {
                let addresses = self.resolver.addresses(dns_name.trim_end_matches('.')).await.ok()?;
                Some(addresses.iter().map(ToString::to_string).collect())
            }
        }
    }
}

const fn record_type(kind: RecordKind) -> RecordType {
    match kind {
        RecordKind::A => RecordType::A,
        RecordKind::Aaaa => RecordType::AAAA,
        RecordKind::Cname => RecordType::CNAME,
    }
}
