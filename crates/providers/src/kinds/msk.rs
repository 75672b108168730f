//! MSK clusters: is the one of this region active?

use mesh_core::diagnostics::Thing;
use mesh_core::kinds::Deed;
use mesh_core::kinds::msk::{Does, Msk};
use mesh_core::model::aws::states::{State, of_msk_cluster};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, Observation};
use serde_json::json;

use super::{Aws, AwsResource, Provided, blocked, pending, satisfied, unnamed};
use crate::aws::error::ReadError;
use crate::aws::kafka::{Cluster, Kafka};
use crate::aws::lists::Listed;

impl Provided for Msk {
    async fn observe(aws: &Aws, _: &Job, deed: &Deed<Self, Does>, _: Option<&str>) -> Result<Observation, ReadError> {
        let name = deed.resource.clusters.get(&deed.to).ok_or_else(|| unnamed("cluster", &deed.to))?;
        Ok(decide(name, &Kafka::new(&aws.config).cluster(name).await?))
    }

    async fn discover(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
        let Listed { items, more } = Kafka::new(&aws.config).names().await?;
        let thing =
            |name: String| Thing { keys: Self { clusters: [(aws.region.clone(), name.clone())].into() }.write(), name };
        Ok(Listed { items: items.into_iter().map(thing).collect(), more })
    }

    fn status(&self, region: &RegionId) -> Option<AwsResource> {
        Some(AwsResource::Msk { cluster: self.clusters.get(region)?.clone() })
    }
}

fn decide(name: &str, found: &Cluster) -> Observation {
    match of_msk_cluster(&found.state) {
        Some(State::Serving) => satisfied(&json!({ "arn": found.arn, "state": found.state })),
        Some(State::Passing) | None => pending(format!("the cluster is {}", found.state)),
        Some(State::Stuck) => blocked(format!("cluster {name} is {}, and will not recover automatically", found.state)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_serves_will_do_and_one_that_failed_will_not() {
        for (state, expected) in [
            ("ACTIVE", "satisfied"),
            ("HEALING", "satisfied"),
            ("CREATING", "pending"),
            ("REBOOTING_BROKER", "satisfied"),
            ("A_STATE_OF_NEXT_YEAR", "pending"),
            ("FAILED", "blocked"),
            ("DELETING", "blocked"),
        ] {
            let seen = decide("maip", &Cluster { arn: "arn".to_owned(), state: state.to_owned() });
            assert_eq!(crate::test_jobs::kind(&seen), expected, "{state}");
        }
    }
}
