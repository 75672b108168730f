use serde_json::{Value, json};

use super::seconds;
use crate::eks::ClusterKey;
use crate::world::World;

/// One quota a namespace at most: what the control API has set.
pub fn quotas(world: &World, key: &ClusterKey, namespace: &str) -> Vec<Value> {
    let Some(cluster) = world.eks.clusters.get(key) else { return Vec::new() };
    let Some(quota) = cluster.quotas.get(namespace) else { return Vec::new() };
    let used = cluster.pods.iter().filter(|pod| pod.namespace == namespace).count();
    vec![json!({
        "metadata": {
            "name": "pods",
            "namespace": namespace,
            "uid": format!("quota-{namespace}"),
            "resourceVersion": "1",
            "creationTimestamp": seconds(cluster.created_ms),
        },
        "spec": { "hard": { quota.resource(): quota.hard() } },
        "status": { "hard": { quota.resource(): quota.hard() }, "used": { quota.resource(): quota.usage(used) } },
    })]
}
