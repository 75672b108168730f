//! The fields of Kubernetes objects that the mesh reads, under the names of the
//! [API reference](https://kubernetes.io/docs/reference/kubernetes-api/). All other fields are ignored.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Kubernetes leaves out empty fields, or writes them as `null`. Both read as the type's default.
macro_rules! objects {
    ($($(#[$doc:meta])* struct $name:ident { $($field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(super) struct $name {
            $(#[serde(deserialize_with = "or_default")] pub $field: $type,)*
        }
    )*};
}

/// A kind of object that can be listed.
pub(super) trait Kind: for<'de> Deserialize<'de> {
    /// The path of its API group and version.
    const API: &str;
    const PLURAL: &str;

    fn path(namespace: &str) -> String {
        format!("{}/namespaces/{namespace}/{}", Self::API, Self::PLURAL)
    }
}

/// One page. An answer without `items` is not a list, and must not be read as an empty one.
#[derive(Debug, Deserialize)]
#[serde(bound = "K: Kind")]
pub(super) struct List<K> {
    #[serde(default, deserialize_with = "or_default")]
    pub metadata: ListMeta,
    #[serde(deserialize_with = "or_default")]
    pub items: Vec<K>,
}

/// Quantities such as `250m` or `1Gi`, by the name of the resource.
pub(super) type Quantities = BTreeMap<String, String>;

objects! {
    /// `continue` is empty on the last page.
    struct ListMeta {
        r#continue: String,
    }

    struct Metadata {
        name: String,
        namespace: String,
        resource_version: String,
        generation: i64,
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
        owner_references: Vec<Reference>,
        managed_fields: Vec<ManagedFields>,
    }

    struct Reference {
        kind: String,
        name: String,
    }

    struct ManagedFields {
        manager: String,
        fields_v1: Value,
    }

    struct Condition {
        r#type: String,
        status: String,
        reason: Option<String>,
        message: Option<String>,
    }

    struct Deployment {
        metadata: Metadata,
        spec: WorkloadSpec,
        status: DeploymentStatus,
    }

    struct StatefulSet {
        metadata: Metadata,
        spec: WorkloadSpec,
    }

    struct WorkloadSpec {
        replicas: Option<u32>,
        paused: bool,
        template: PodTemplate,
    }

    struct DeploymentStatus {
        observed_generation: i64,
        updated_replicas: u32,
        ready_replicas: u32,
        conditions: Vec<Condition>,
    }

    struct PodTemplate {
        spec: PodSpec,
    }

    struct PodSpec {
        containers: Vec<Container>,
        init_containers: Vec<Container>,
        overhead: Quantities,
    }

    struct Container {
        image: String,
        restart_policy: String,
        resources: Resources,
    }

    struct Resources {
        requests: Quantities,
        limits: Quantities,
    }

    struct Pod {
        metadata: Metadata,
        status: PodStatus,
    }

    struct PodStatus {
        conditions: Vec<Condition>,
        container_statuses: Vec<ContainerStatus>,
    }

    struct ContainerStatus {
        state: ContainerState,
    }

    struct ContainerState {
        waiting: Option<Waiting>,
    }

    struct Waiting {
        reason: Option<String>,
        message: Option<String>,
    }

    struct HorizontalPodAutoscaler {
        metadata: Metadata,
        spec: AutoscalerSpec,
    }

    struct AutoscalerSpec {
        scale_target_ref: Reference,
        min_replicas: Option<u32>,
        max_replicas: u32,
    }

    struct ResourceQuota {
        metadata: Metadata,
        spec: QuotaSpec,
        status: Option<QuotaStatus>,
    }

    struct QuotaSpec {
        scopes: Vec<String>,
        scope_selector: Option<Value>,
    }

    struct QuotaStatus {
        hard: Quantities,
        used: Quantities,
    }
}

impl Kind for Deployment {
    const API: &str = "/apis/apps/v1";
    const PLURAL: &str = "deployments";
}

impl Kind for StatefulSet {
    const API: &str = "/apis/apps/v1";
    const PLURAL: &str = "statefulsets";
}

impl Kind for Pod {
    const API: &str = "/api/v1";
    const PLURAL: &str = "pods";
}

impl Kind for HorizontalPodAutoscaler {
    const API: &str = "/apis/autoscaling/v2";
    const PLURAL: &str = "horizontalpodautoscalers";
}

impl Kind for ResourceQuota {
    const API: &str = "/api/v1";
    const PLURAL: &str = "resourcequotas";
}

impl WorkloadSpec {
    /// Kubernetes defaults to one.
    pub(super) fn replicas(&self) -> u32 {
        self.replicas.unwrap_or(1)
    }
}

fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_that_is_null_reads_like_one_that_is_left_out() {
        let deployment = json!({ "metadata": { "name": "api", "labels": null }, "spec": { "template": null } });
        let page = json!({ "metadata": { "continue": "next" }, "items": [deployment] });
        let page: List<Deployment> = serde_json::from_value(page).expect("a page");
        assert_eq!(page.metadata.r#continue, "next");
        let found: Vec<_> = page.items.iter().map(|one| (one.metadata.name.as_str(), one.spec.replicas())).collect();
        assert_eq!(found, [("api", 1)]);
    }

    #[test]
    fn only_an_answer_with_items_is_a_list() {
        let read = |answer| serde_json::from_value::<List<Pod>>(answer).map(|page| page.items.len()).ok();
        assert_eq!(read(json!({ "items": null })), Some(0));
        assert_eq!(read(json!({ "kind": "Status", "metadata": {}, "status": "Failure" })), None);
    }
}
