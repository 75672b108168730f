//! Load balancers that records point at. Route 53 refuses an alias to one that is gone, and a CNAME to it leads
//! nowhere: a failover would learn that after the promotion. AWS removes a load balancer's name with it, so a DNS query
//! shows whether it exists, and needs no permission.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::model::aws::elb;
use mesh_provider_api::records::normalize_name;
use mesh_providers::dns::Resolver;

use super::zone::LoadBalancerLookup;

/// The load balancers of `sets` that are not known to exist.
pub(crate) async fn unconfirmed_load_balancers(
    resolver: &Resolver,
    sets: &[RecordSet],
) -> BTreeMap<String, LoadBalancerLookup> {
    let names: BTreeSet<String> = sets.iter().filter_map(load_balancer).collect();
    let lookups = join_all(names.into_iter().map(|name| async move {
        let status = match resolver.exists(&name).await {
            Ok(true) => None,
            Ok(false) => Some(LoadBalancerLookup::NotFound),
            Err(error) => Some(LoadBalancerLookup::Unknown(error.into())),
        };
        (name, status)
    }));
    lookups.await.into_iter().filter_map(|(name, status)| Some((name, status?))).collect()
}

/// The name of the load balancer that a set leads to, if it is one.
pub(super) fn load_balancer(set: &RecordSet) -> Option<String> {
    let name = match &set.data {
        RecordData::Alias { dns_name, .. } => dns_name,
        RecordData::Values { values, .. } => values.first().filter(|_| set.kind == RecordKind::Cname)?,
    };
    elb::region_of(name).map(|_| normalize_name(name))
}
