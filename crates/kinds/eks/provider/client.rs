//! EKS of this region: node groups, and how a cluster's own API is reached.

use aws_config::SdkConfig;
use aws_sdk_eks::Client;
use aws_sdk_eks::types::{self, NodegroupScalingConfig};
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ErrorCodes, ReadError, call_failure};
use mesh_providers::aws::reply::{count, required, signed};
use serde::{Deserialize, Serialize};

/// `ResourceInUseException`: another change of the node group is under way.
pub(crate) const ERROR_CODES: ErrorCodes = ErrorCodes { transient: &["ResourceInUseException"], ..ErrorCodes::NONE };

const DESCRIBE_CLUSTER: &str = "eks:DescribeCluster";

#[derive(Clone, Debug)]
pub(crate) struct EksClient(Client);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScalingConfig {
    pub min: u32,
    pub max: u32,
    pub desired: u32,
}

/// What DescribeNodegroup shows of one node group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeGroup {
    pub status: String,
    pub sizes: ScalingConfig,
    pub issues: Vec<HealthIssue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthIssue {
    pub code: String,
    pub message: String,
}

/// The URL of a cluster's Kubernetes API, and its certificate authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub url: String,
    /// PEM in base64, as DescribeCluster has it.
    pub certificate_authority: String,
}

/// The status of an accepted change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpdateStatus {
    InProgress(String),
    Successful,
    Failed(String),
}

impl EksClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub(crate) async fn node_group(&self, cluster: &str, name: &str) -> Result<NodeGroup, ReadError> {
        let operation = "eks:DescribeNodegroup";
        let result = self.0.describe_nodegroup().cluster_name(cluster).nodegroup_name(name).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let group = required(output.nodegroup(), operation, "nodegroup")?;
        let sizes = required(group.scaling_config(), operation, "scalingConfig")?;
        let issue = |issue: &types::Issue| HealthIssue {
            code: issue.code().map(ToString::to_string).unwrap_or_default(),
            message: issue.message().unwrap_or_default().to_owned(),
        };
        Ok(NodeGroup {
            status: required(group.status(), operation, "status")?.to_string(),
            sizes: ScalingConfig {
                min: count(sizes.min_size(), operation, "minSize")?,
                max: count(sizes.max_size(), operation, "maxSize")?,
                desired: count(sizes.desired_size(), operation, "desiredSize")?,
            },
            issues: group.health().into_iter().flat_map(|health| health.issues()).map(issue).collect(),
        })
    }

    /// `token` makes the call idempotent: EKS applies the same call with the same token only once.
    pub(crate) async fn scale(&self, cluster: &str, name: &str, sizes: ScalingConfig, token: &str) -> CallResult {
        let sizes = NodegroupScalingConfig::builder()
            .min_size(signed(sizes.min))
            .max_size(signed(sizes.max))
            .desired_size(signed(sizes.desired))
            .build();
        let call = self.0.update_nodegroup_config().cluster_name(cluster).nodegroup_name(name);
        match call.scaling_config(sizes).client_request_token(token).send().await {
            Ok(output) => {
                let id = output.update().and_then(|update| update.id()).unwrap_or("accepted");
                CallResult::Accepted { reference: id.to_owned() }
            }
            Err(error) => call_failure(&ERROR_CODES, "eks:UpdateNodegroupConfig", &error),
        }
    }

    pub(crate) async fn update(&self, cluster: &str, name: &str, id: &str) -> Result<UpdateStatus, ReadError> {
        let operation = "eks:DescribeUpdate";
        let result = self.0.describe_update().name(cluster).nodegroup_name(name).update_id(id).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let update = required(output.update(), operation, "update")?;
        let errors = update.errors().iter().map(|error| {
            let code = error.error_code().map_or("error", |code| code.as_str());
            format!("{code}: {}", error.error_message().unwrap_or_default())
        });
        Ok(match update.status().map(|status| status.as_str()) {
            Some("Successful") => UpdateStatus::Successful,
            Some(status @ ("Failed" | "Cancelled")) => {
                UpdateStatus::Failed(format!("{status}: {}", errors.collect::<Vec<_>>().join("; ")))
            }
            Some(status) => UpdateStatus::InProgress(status.to_owned()),
            None => UpdateStatus::InProgress("without a status".to_owned()),
        })
    }

    async fn cluster(&self, cluster: &str) -> Result<types::Cluster, ReadError> {
        let result = self.0.describe_cluster().name(cluster).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, DESCRIBE_CLUSTER, &error))?;
        required(output.cluster, DESCRIBE_CLUSTER, "cluster")
    }

    pub(crate) async fn cluster_status(&self, cluster: &str) -> Result<String, ReadError> {
        Ok(required(self.cluster(cluster).await?.status, DESCRIBE_CLUSTER, "status")?.to_string())
    }

    pub(crate) async fn endpoint(&self, cluster: &str) -> Result<Endpoint, ReadError> {
        let description = self.cluster(cluster).await?;
        let certificate_authority =
            description.certificate_authority.and_then(|certificate_authority| certificate_authority.data);
        description
            .endpoint
            .zip(certificate_authority)
            .map(|(url, certificate_authority)| Endpoint { url, certificate_authority })
            .ok_or_else(|| {
                let status = description.status.as_ref().map_or("not known", |status| status.as_str());
                ReadError::Unreadable(format!(
                    "{DESCRIBE_CLUSTER}: {cluster} has no endpoint yet, its status is {status}"
                ))
            })
    }
}
