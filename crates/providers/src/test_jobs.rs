//! Jobs for tests of the rules.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::kinds::eks::{self, Eks, EksCluster, Nodes};
use mesh_core::kinds::{Act, Deed};
use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{Job, Observation};
use mesh_core::plan::{Action, Direction, Retry};

pub(crate) fn here() -> RegionId {
    RegionId::new("us-west-2").expect("a name")
}

/// Of a move to [`here`].
pub(crate) fn deed<R, D>(resource: R, does: D) -> Deed<R, D> {
    Deed::new(resource, does, &RegionId::new("us-east-1").expect("a name"), &here())
}

pub(crate) fn of_cluster(does: eks::Does) -> Action {
    let cluster = EksCluster {
        cluster: "maip".to_owned(),
        node_group: Some("nodes".to_owned()),
        nodes: Some(Nodes { min: 4, max: 20, desired: 8 }),
        namespace: "maip-services".to_owned(),
        replicas: 4,
        deployments: BTreeMap::new(),
    };
    Action::Kind { act: Act::Eks(deed(Eks { clusters: [(here(), cluster)].into() }, does)) }
}

pub(crate) fn job(step: &str, action: Action) -> Job {
    Job {
        service: ServiceId::new("maip").expect("a name"),
        run: RunId::new("maip-g7").expect("a name"),
        step: StepId::new(step).expect("a name"),
        direction: Direction::Forward,
        token: "7.12".parse().expect("a token"),
        key: format!("maip-g7/{step}"),
        region: here(),
        action,
        time_left: Duration::from_secs(60),
        retry: Retry {
            attempts_max: 3,
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(100),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

/// Do the coordinators learn from it that the database has no primary?
pub(crate) fn shows_standalone(observation: &Observation) -> bool {
    matches!(observation, Observation::WritesAlone { .. })
        || matches!(observation, Observation::Satisfied { read_back } if mesh_core::model::step_output::Findings::read(read_back).standalone)
}

pub(crate) fn kind(observation: &Observation) -> &'static str {
    match observation {
        Observation::Satisfied { .. } => "satisfied",
        Observation::Ready { .. } => "ready",
        Observation::Pending { .. } => "pending",
        Observation::Blocked { .. } | Observation::Denied { .. } | Observation::WritesAlone { .. } => "blocked",
        Observation::Superseded { .. } => "superseded",
        Observation::Ambiguous { .. } => "ambiguous",
        Observation::Unreadable { .. } => "unreadable",
    }
}
