//! MSK clusters of this region.

use aws_config::SdkConfig;
use mesh_core::survey::CLUSTERS_MAX;
use serde::Deserialize;
use serde_json::json;

use super::error::{Codes, ReadError};
use super::lists::Listed;
use super::plain::Plain;

pub(super) const CODES: Codes = Codes { denied: &["ForbiddenException", "UnauthorizedException"], ..Codes::NONE };

/// Maximum number of pages of clusters with the same name prefix. No real account has more in one region.
const PAGES_MAX: usize = 10;

#[derive(Clone, Debug)]
pub(crate) struct Kafka(Plain);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub arn: String,
    pub state: String,
}

/// ListClustersV2, as MSK answers it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    cluster_info_list: Vec<Shown>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Shown {
    cluster_arn: String,
    cluster_name: String,
    state: String,
}

impl Kafka {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Plain::new(config, "kafka"))
    }

    pub(crate) async fn names(&self) -> Result<Listed<String>, ReadError> {
        let found: Listed<Shown> =
            Listed::read(&self.0, "ListClustersV2", json!({}), "ClusterInfoList", CLUSTERS_MAX).await?;
        Ok(Listed { items: found.items.into_iter().map(|found| found.cluster_name).collect(), more: found.more })
    }

    pub(crate) async fn cluster(&self, name: &str) -> Result<Cluster, ReadError> {
        let operation = "kafka:ListClustersV2";
        let mut next = None;
        for _ in 0..PAGES_MAX {
            let input = json!({ "ClusterNameFilter": name, "NextToken": next });
            let page: Page = self.0.read_as("ListClustersV2", input).await?;
            // The filter is a prefix.
            if let Some(found) = page.cluster_info_list.into_iter().find(|found| found.cluster_name == name) {
                return Ok(Cluster { arn: found.cluster_arn, state: found.state });
            }
            next = page.next_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Err(ReadError::NotFound(format!("{operation}: there is no cluster {name}")));
            }
        }
        Err(ReadError::Unreadable(format!("{operation}: {PAGES_MAX} pages, and {name} is on none of them")))
    }
}
