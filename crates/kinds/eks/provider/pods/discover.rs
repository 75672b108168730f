//! Lists every deployment of a cluster, for discovery.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use kube::api::ListParams;
use mesh_core::diagnostics::{DEPLOYMENTS_MAX, NAMESPACES_MAX};
use mesh_providers::aws::error::ReadError;

use super::api::KubernetesClient;
use super::objects::replicas;

/// Only one page of this size is read; a cluster with more deployments is drafted by hand.
const LISTED_MAX: u32 = 500;

impl KubernetesClient {
    /// Replicas by name, by namespace, and whether that is all; `kube-*` namespaces are Kubernetes' own and left out.
    pub(crate) async fn all_deployments(
        &self,
        cluster: &str,
    ) -> Result<(BTreeMap<String, BTreeMap<String, u32>>, bool), ReadError> {
        let operation = format!("kubernetes: list deployments of {cluster}");
        let page = self.page::<Deployment>(cluster, None, &ListParams::default().limit(LISTED_MAX), &operation).await?;
        let mut is_complete = page.metadata.continue_.is_none_or(|token| token.is_empty());
        let mut namespaces: BTreeMap<String, BTreeMap<String, u32>> = BTreeMap::new();
        for deployment in page.items {
            let (namespace, name) = (deployment.namespace().unwrap_or_default(), deployment.name_any());
            if namespace.starts_with("kube-") {
                continue;
            }
            if namespaces.len() >= NAMESPACES_MAX && !namespaces.contains_key(&namespace) {
                is_complete = false;
                continue;
            }
            let deployments = namespaces.entry(namespace).or_default();
            if deployments.len() < DEPLOYMENTS_MAX {
                deployments.insert(name, replicas(&deployment));
            } else {
                is_complete = false;
            }
        }
        Ok((namespaces, is_complete))
    }
}
