//! Jobs for the unit tests of the kinds.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::kinds::eks::{self, Eks, EksCluster, NodeScaling};
use mesh_core::kinds::rds::{Rds, RdsInstance};
use mesh_core::kinds::{ResourceSpec, ResourceStep, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::plan::job::ResourceObservation;

pub use mesh_providers::test_jobs::{job, kind, local_region};

/// Parameters of a move to the local region.
pub fn params<R, D>(resource: R, step: D) -> StepParams<R, D> {
    StepParams::new(resource, step, &RegionId::new("us-east-1").expect("a name"), &local_region())
}

pub fn eks_action(step: eks::EksStep) -> Action {
    let cluster = EksCluster {
        cluster: "shop".to_owned(),
        node_group: Some("nodes".to_owned()),
        nodes: Some(NodeScaling { min: 4, max: 20, desired: 8 }),
        namespace: "shop-services".to_owned(),
        replicas: 4,
        deployments: BTreeMap::new(),
    };
    Action::Resource(ResourceStep::Eks(params(Eks { clusters: [(local_region(), cluster)].into() }, step)))
}

/// Whether the observation reports that the database replicates from no primary.
pub fn reports_standalone(observation: &ResourceObservation) -> bool {
    matches!(observation, ResourceObservation::Standalone { .. })
        || matches!(observation, ResourceObservation::Satisfied { read_back } if mesh_core::model::step_output::StepOutput::parse(read_back).standalone)
}

/// An RDS instance that has this name in both regions.
pub fn database(name: &str) -> ResourceSpec {
    let instance = RdsInstance {
        instance: name.to_owned(),
        security_groups: BTreeSet::new(),
        fence_security_group: "sg-closed".to_owned(),
        placement: Default::default(),
    };
    let instances =
        [(RegionId::new("us-east-1").expect("a name"), instance.clone()), (local_region(), instance)].into();
    ResourceSpec::Rds(Rds { instances, backup_retention_days: 7 })
}
