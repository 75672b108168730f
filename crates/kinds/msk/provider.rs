//! MSK clusters: is the one of this region active?

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{Examination, Finding, Thing};
use mesh_core::kinds::msk::{Msk, Step};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::aws::states::{State, of_msk_cluster};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, Observation};
use mesh_provider_api::probe::ResourceQuestion;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::kind::{Context, Kind, blocked, pending, satisfied, unnamed};
use mesh_providers::probe::aws_status;
use mesh_providers::survey::{Discovery, Scene, preflight};
use mesh_providers::trouble::Trouble;
use serde_json::json;

use client::{Cluster, Kafka};

pub(crate) mod client;

pub(crate) struct MskProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl Kind for MskProvider {
    type Resource = Msk;
    type Step = StepParams<Msk, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<Msk, Step>,
        _: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let name = params.resource.clusters.get(&params.to).ok_or_else(|| unnamed("cluster", &params.to))?;
        Ok(decide(name, &Kafka::new(&self.aws.config).cluster(name).await?))
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, Msk::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Msk::KEY, things(&self.aws)).await;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceQuestion,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let read = async {
            let name = resource.clusters.get(region).ok_or_else(|| unnamed("cluster", region))?;
            let found = Kafka::new(&self.aws.probe_config(region)).cluster(name).await?;
            let text = format!("the cluster is {}", found.state);
            Ok(match of_msk_cluster(&found.state) {
                Some(State::Serving) => Ok(()),
                Some(State::Passing | State::Stuck) => Err(Trouble::Target(text)),
                None => Err(Trouble::own(format!("{text}, and this agent does not know that state"))),
            })
        };
        aws_status::probe(region, timeout, read).await
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let Listed { items, more } = Kafka::new(&aws.config).names().await?;
    let thing =
        |name: String| Thing { keys: Msk { clusters: [(aws.region.clone(), name.clone())].into() }.write(), name };
    Ok(Listed { items: items.into_iter().map(thing).collect(), more })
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
            assert_eq!(crate::tests::test_jobs::kind(&seen), expected, "{state}");
        }
    }
}
