//! Load balancers that records point at. Route 53 refuses an alias to one that is gone, and a CNAME to it leads
//! nowhere: a failover would learn that after the promotion. AWS removes a load balancer's name with it, so a DNS query
//! shows whether it exists, and needs no permission.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::model::aws::elb;
use mesh_provider_api::records::normal_name;
use mesh_providers::dns::Resolver;

use super::zone::Target;

/// The load balancers of `sets` that are not known to exist.
pub(crate) async fn doubtful(resolver: &Resolver, sets: &[RecordSet]) -> BTreeMap<String, Target> {
    let names: BTreeSet<String> = sets.iter().filter_map(load_balancer).collect();
    let asked = join_all(names.into_iter().map(|name| async move {
        let found = match resolver.exists(&name).await {
            Ok(true) => None,
            Ok(false) => Some(Target::Gone),
            Err(trouble) => Some(Target::Unknown(trouble.into())),
        };
        (name, found)
    }));
    asked.await.into_iter().filter_map(|(name, found)| Some((name, found?))).collect()
}

/// The name of the load balancer that a set leads to, if it is one.
pub(super) fn load_balancer(set: &RecordSet) -> Option<String> {
    let name = match &set.data {
        RecordData::Alias { dns_name, .. } => dns_name,
        RecordData::Values { values, .. } => values.first().filter(|_| set.kind == RecordKind::Cname)?,
    };
    elb::region_of(name).map(|_| normal_name(name))
}
