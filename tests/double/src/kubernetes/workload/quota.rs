//! A namespace's quota, of pods or of what they request: what it does not admit is not made, and the deployment reports
//! it.

use super::{Deployment, reconcile_pods, touch};
use crate::eks::{Cluster, ClusterKey};
use crate::world::World;

/// What each pod of this world requests.
pub const CPU_MILLI_EACH: usize = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    Pods(usize),
    /// `requests.cpu`, in thousandths.
    CpuMilli(usize),
}

impl Quota {
    /// Its name in `hard` and `used`.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Pods(_) => "pods",
            Self::CpuMilli(_) => "requests.cpu",
        }
    }

    pub fn hard(self) -> String {
        match self {
            Self::Pods(pods) => pods.to_string(),
            Self::CpuMilli(milli) => format!("{milli}m"),
        }
    }

    /// What so many pods take of it.
    pub fn usage(self, pods: usize) -> String {
        match self {
            Self::Pods(_) => pods.to_string(),
            Self::CpuMilli(_) => format!("{}m", pods * CPU_MILLI_EACH),
        }
    }

    fn pods_max(self) -> usize {
        match self {
            Self::Pods(pods) => pods,
            Self::CpuMilli(milli) => milli / CPU_MILLI_EACH,
        }
    }
}

/// Up to how many pods the deployment may have now, of those that it wants.
pub fn admit(
    world: &mut World,
    key: &ClusterKey,
    namespace: &str,
    name: &str,
    current: usize,
    desired: usize,
) -> usize {
    let Some(cluster) = world.eks.clusters.get_mut(key) else { return desired };
    let used = cluster.pods.iter().filter(|pod| pod.namespace == namespace).count();
    let quota = cluster.quotas.get(namespace).copied();
    let capacity = quota.map_or(usize::MAX, |quota| quota.pods_max().saturating_sub(used));
    let allowed = desired.min(current.saturating_add(capacity));
    let failure = quota.filter(|_| allowed < desired).map(|quota| {
        let (resource, each) = (quota.resource(), quota.usage(1));
        let (used, hard) = (quota.usage(used + allowed.saturating_sub(current)), quota.hard());
        format!(
            "pods \"{name}-\" is forbidden: exceeded quota: pods, requested: {resource}={each}, used: {resource}={used}, \
             limited: {resource}={hard}"
        )
    });
    if let Some(deployment) = deployment(cluster, namespace, name) {
        let before = std::mem::replace(&mut deployment.failure, failure.clone());
        if before != failure {
            touch(cluster, namespace, name);
        }
    }
    allowed
}

fn deployment<'a>(cluster: &'a mut Cluster, namespace: &str, name: &str) -> Option<&'a mut Deployment> {
    cluster.namespaces.get_mut(namespace)?.get_mut(name)
}

/// Those that were refused pods ask again.
pub fn retry(world: &mut World, key: &ClusterKey, namespace: &str) {
    let deployments = world.eks.clusters.get(key).and_then(|cluster| cluster.namespaces.get(namespace));
    let refused: Vec<String> = deployments
        .into_iter()
        .flatten()
        .filter(|(_, deployment)| deployment.failure.is_some())
        .map(|(name, _)| name.clone())
        .collect();
    for name in refused {
        reconcile_pods(world, key, namespace, &name);
    }
}

/// What the control API does.
pub fn set(world: &mut World, key: &ClusterKey, namespace: &str, quota: Option<Quota>) -> Result<(), String> {
    let unknown = || format!("no namespace {key}/{namespace}");
    let cluster = world.eks.clusters.get_mut(key).ok_or_else(unknown)?;
    if !cluster.namespaces.contains_key(namespace) {
        return Err(unknown());
    }
    match quota {
        Some(quota) => cluster.quotas.insert(namespace.to_owned(), quota),
        None => cluster.quotas.remove(namespace),
    };
    retry(world, key, namespace);
    super::scheduler::schedule(world, key);
    Ok(())
}
