//! EKS of this region: node groups, and how a cluster's own API is reached.

use aws_config::SdkConfig;
use mesh_core::execute::CallResult;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::{Codes, ReadError};
use super::plain::Plain;

/// `ResourceInUseException`: another change of the node group is under way.
pub(super) const CODES: Codes = Codes { not_now: &["ResourceInUseException"], ..Codes::NONE };

#[derive(Clone, Debug)]
pub(crate) struct Eks(Plain);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sizes {
    pub min: u32,
    pub max: u32,
    pub desired: u32,
}

/// What DescribeNodegroup shows of one node group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeGroup {
    pub status: String,
    pub sizes: Sizes,
    pub issues: Vec<Issue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Issue {
    pub code: String,
    pub message: String,
}

/// The URL of a cluster's Kubernetes API, and its certificate authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub url: String,
    /// PEM in base64, as DescribeCluster has it.
    pub authority: String,
}

/// The status of an accepted change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Update {
    Passing(String),
    Successful,
    Failed(String),
}

/// The answers, as EKS gives them.
mod answers {
    use serde::Deserialize;

    #[derive(Deserialize)]
    pub(super) struct Nodegroup {
        pub nodegroup: Group,
    }

    #[derive(Deserialize)]
    pub(super) struct Group {
        #[serde(default)]
        pub status: String,
        #[serde(rename = "scalingConfig")]
        pub sizes: Scaling,
        #[serde(default)]
        pub health: Health,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(super) struct Scaling {
        pub min_size: u32,
        pub max_size: u32,
        pub desired_size: u32,
    }

    #[derive(Default, Deserialize)]
    pub(super) struct Health {
        #[serde(default)]
        pub issues: Vec<super::Issue>,
    }

    #[derive(Deserialize)]
    pub(super) struct Updated {
        pub update: Update,
    }

    #[derive(Deserialize)]
    pub(super) struct Update {
        pub status: Option<String>,
        #[serde(default)]
        pub errors: Vec<Error>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(super) struct Error {
        pub error_code: Option<String>,
        #[serde(default)]
        pub error_message: String,
    }

    #[derive(Deserialize)]
    pub(super) struct Described {
        pub cluster: Cluster,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(super) struct Cluster {
        pub status: Option<String>,
        pub endpoint: Option<String>,
        pub certificate_authority: Option<Authority>,
    }

    #[derive(Deserialize)]
    pub(super) struct Authority {
        pub data: Option<String>,
    }
}

impl Eks {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Plain::new(config, "eks"))
    }

    pub(crate) async fn node_group(&self, cluster: &str, name: &str) -> Result<NodeGroup, ReadError> {
        let input = json!({ "clusterName": cluster, "nodegroupName": name });
        let answers::Nodegroup { nodegroup } = self.0.read_as("DescribeNodegroup", input).await?;
        let answers::Scaling { min_size, max_size, desired_size } = nodegroup.sizes;
        Ok(NodeGroup {
            status: nodegroup.status,
            sizes: Sizes { min: min_size, max: max_size, desired: desired_size },
            issues: nodegroup.health.issues,
        })
    }

    /// `token` makes the call idempotent: EKS applies the same call with the same token only once.
    pub(crate) async fn scale(&self, cluster: &str, name: &str, sizes: Sizes, token: &str) -> CallResult {
        let input = json!({
            "clusterName": cluster,
            "nodegroupName": name,
            "scalingConfig": { "minSize": sizes.min, "maxSize": sizes.max, "desiredSize": sizes.desired },
            "clientRequestToken": token,
        });
        match self.0.change("UpdateNodegroupConfig", input).await {
            Ok(answer) => {
                let id = answer.body.pointer("/update/id").and_then(|id| id.as_str()).unwrap_or("accepted");
                CallResult::Accepted { reference: id.to_owned() }
            }
            Err(result) => result,
        }
    }

    pub(crate) async fn update(&self, cluster: &str, name: &str, id: &str) -> Result<Update, ReadError> {
        let input = json!({ "name": cluster, "nodegroupName": name, "updateId": id });
        let answers::Updated { update } = self.0.read_as("DescribeUpdate", input).await?;
        let errors = update.errors.into_iter().map(|error| {
            let code = error.error_code.unwrap_or_else(|| "error".to_owned());
            format!("{code}: {}", error.error_message)
        });
        Ok(match update.status.as_deref() {
            Some("Successful") => Update::Successful,
            Some(status @ ("Failed" | "Cancelled")) => {
                Update::Failed(format!("{status}: {}", errors.collect::<Vec<_>>().join("; ")))
            }
            Some(status) => Update::Passing(status.to_owned()),
            None => Update::Passing("without a status".to_owned()),
        })
    }

    async fn cluster(&self, cluster: &str) -> Result<answers::Cluster, ReadError> {
        let answer: answers::Described = self.0.read_as("DescribeCluster", json!({ "name": cluster })).await?;
        Ok(answer.cluster)
    }

    pub(crate) async fn cluster_status(&self, cluster: &str) -> Result<String, ReadError> {
        let status = self.cluster(cluster).await?.status;
        status.ok_or_else(|| ReadError::Unreadable("eks:DescribeCluster: the answer names no status".to_owned()))
    }

    pub(crate) async fn endpoint(&self, cluster: &str) -> Result<Endpoint, ReadError> {
        let found = self.cluster(cluster).await?;
        let authority = found.certificate_authority.and_then(|authority| authority.data);
        found.endpoint.zip(authority).map(|(url, authority)| Endpoint { url, authority }).ok_or_else(|| {
            let status = found.status.as_deref().unwrap_or("not known");
            let text = format!("eks:DescribeCluster: {cluster} has no endpoint yet, its status is {status}");
            ReadError::Unreadable(text)
        })
    }
}
