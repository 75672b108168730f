//! MSK clusters of this region.

use aws_config::SdkConfig;
use aws_sdk_kafka::{Client, types};
use mesh_core::diagnostics::CLUSTERS_MAX;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::lists::Listing;
use mesh_providers::aws::reply::required;

const ERROR_CODES: ErrorCodes =
    ErrorCodes { denied: &["ForbiddenException", "UnauthorizedException"], ..ErrorCodes::NONE };

const LIST: &str = "kafka:ListClustersV2";
/// Maximum number of clusters with the same name prefix. No real account has more in one region.
const SAME_PREFIX_MAX: usize = 1000;

#[derive(Clone, Debug)]
pub(crate) struct KafkaClient(Client);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub arn: String,
    pub state: String,
}

impl KafkaClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub(crate) async fn names(&self) -> Result<Listing<String>, ReadError> {
        self.list(None, CLUSTERS_MAX).await?.try_map(|cluster| required(cluster.cluster_name, LIST, "ClusterName"))
    }

    pub(crate) async fn cluster(&self, name: &str) -> Result<Cluster, ReadError> {
        let Listing { items, truncated } = self.list(Some(name), SAME_PREFIX_MAX).await?;
        match items.into_iter().find(|cluster| cluster.cluster_name() == Some(name)) {
            Some(cluster) => Ok(Cluster {
                arn: required(cluster.cluster_arn, LIST, "ClusterArn")?,
                state: required(cluster.state, LIST, "State")?.to_string(),
            }),
            None if truncated => Err(ReadError::Unreadable(format!("{LIST}: too many names begin with {name}"))),
            None => Err(ReadError::NotFound(format!("{LIST}: there is no cluster {name}"))),
        }
    }

    async fn list(&self, prefix: Option<&str>, max: usize) -> Result<Listing<types::Cluster>, ReadError> {
        Listing::read(max, |token| async move {
            let call = self.0.list_clusters_v2().set_cluster_name_filter(prefix.map(str::to_owned));
            let result = call.set_next_token(token).send().await;
            let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, LIST, &error))?;
            Ok((output.cluster_info_list, output.next_token))
        })
        .await
    }
}
