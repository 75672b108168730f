//! One double, and the providers of an agent in us-west-2, the region that takes over.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::kinds::eks::{self, Eks, EksCluster, NodeScaling};
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, Direction, RetryPolicy};
use mesh_double::{RunningDouble, WorldFile};
use mesh_provider_api::Provider;
use mesh_provider_api::config::{AwsConfig, ProvidersConfig};
use serde_json::Value;

use crate::Providers;

pub const CLUSTER: &str = "shop-prod-dr-eks-cluster";
pub const NODE_GROUP: &str = "shop-prod-dr-nodegroup";
pub const NAMESPACE: &str = "shop-services";
const POLLS_MAX: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Harness {
    pub double: RunningDouble,
    pub providers: Arc<Providers>,
}

impl Harness {
    pub async fn start(change: impl FnOnce(&mut WorldFile)) -> Self {
        let mut file: WorldFile = serde_json::from_str(include_str!("../../../../tests/double/worlds/shop.json"))
            .expect("the shipped world is well formed");
        file.settings.nodegroup_update_ms = 60;
        file.settings.node_ready_ms = 120;
        file.settings.pod_ready_ms = 40;
        file.settings.ecs_task_ms = 60;
        file.settings.metric_period_ms = 50;
        file.settings.lost_reply_ms = 20;
        change(&mut file);
        let double = RunningDouble::start(&file, IpAddr::V4(Ipv4Addr::LOCALHOST)).await.expect("the double starts");
        let providers = providers(&double, ("AKIAMESHUSW2A", "secret-of-usw2-a")).await;
        Self { double, providers }
    }

    /// Observes and calls until the step is satisfied. Returns the read-back and the results of all calls.
    pub async fn execute(&self, job: &Job) -> (Value, Vec<CallResult>) {
        let mut calls: Vec<CallResult> = Vec::new();
        let mut last = None;
        for _ in 0..POLLS_MAX {
            let accepted = calls.iter().rev().find_map(|result| match result {
                CallResult::Accepted { reference } => Some(reference.clone()),
                _ => None,
            });
            match self.providers.observe(job, accepted.as_deref()).await {
                ResourceObservation::Satisfied { read_back } => {
                    return (serde_json::from_str(&read_back).expect("JSON"), calls);
                }
                ResourceObservation::Ready { before } => calls.push(self.providers.call(job, &before).await),
                other => last = Some(other),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("never satisfied: {last:?}, sent {calls:?}");
    }

    pub async fn observe(&self, job: &Job) -> ResourceObservation {
        self.providers.observe(job, None).await
    }

    pub async fn call_params(&self, job: &Job) -> String {
        match self.observe(job).await {
            ResourceObservation::Ready { before } => before,
            other => panic!("it cannot be called: {other:?}"),
        }
    }

    /// Polls until the observation matches.
    pub async fn observe_until(
        &self,
        job: &Job,
        predicate: impl Fn(&ResourceObservation) -> bool,
    ) -> ResourceObservation {
        for _ in 0..POLLS_MAX {
            let observation = self.observe(job).await;
            if predicate(&observation) {
                return observation;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("never seen; last: {:?}", self.observe(job).await);
    }

    /// Polls until a dry run of the check passes with a warning that contains `fragment`.
    pub async fn until_dry_run_warns(&self, check: &Job, fragment: &str) {
        let mut dry_run = check.clone();
        dry_run.token.intent = Job::DRY_RUN_INTENT;
        self.observe_until(&dry_run, |observation| {
            let ResourceObservation::Satisfied { read_back } = observation else { return false };
            serde_json::from_str::<Value>(read_back).expect("JSON")["warnings"].to_string().contains(fragment)
        })
        .await;
    }

    pub fn fault(&self, fault: Value) -> u64 {
        let body = serde_json::from_value(fault).expect("a fault");
        self.double.double.faults(|faults| faults.add(body)).expect("it is taken")
    }

    pub fn fired(&self, fault: u64) -> u64 {
        let all = self.double.double.faults(|faults| serde_json::to_value(faults.all()).expect("JSON"));
        let entry = all.as_array().expect("a list").iter().find(|entry| entry["id"] == fault).cloned();
        entry.and_then(|entry| entry["fired"].as_u64()).expect("it is known")
    }

    /// How often `operation` was applied.
    pub fn applied(&self, operation: &str) -> Vec<Value> {
        let all = self.double.double.log(|log| serde_json::to_value(log.all()).expect("JSON"));
        let all = all.as_array().expect("a list").iter();
        all.filter(|effect| effect["operation"] == operation && effect["outcome"] == "applied").cloned().collect()
    }
}

pub async fn providers(double: &RunningDouble, key: (&str, &str)) -> Arc<Providers> {
    Providers::new(config(double, key)).await.expect("the configuration is right")
}

pub fn config(double: &RunningDouble, (id, secret): (&str, &str)) -> ProvidersConfig {
    let aws = AwsConfig {
        endpoint_url: Some(double.addresses.aws.clone()),
        access_key_id: Some(id.to_owned()),
        secret_access_key: Some(secret.to_owned()),
        call_timeout: Duration::from_secs(4),
        route53_role_arn: None,
        cloudwatch_period_s: 1,
    };
    ProvidersConfig {
        region: region("us-west-2"),
        aws,
        nameservers: Vec::new(),
        route53_nameservers: Vec::new(),
        credentials_dir: None,
        postgresql: Default::default(),
        hooks: Default::default(),
        serves_health_checks: true,
        programs: Default::default(),
        supervisor: None,
        zones: Default::default(),
        name_servers: Default::default(),
    }
}

pub fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

pub fn step(name: &str) -> StepId {
    StepId::new(name).expect("a name")
}

/// Parameters of a move to the harness's region. `baseline_step`: the check that recorded the previous state.
pub fn params<R, D>(resource: R, step: D, baseline_step: Option<&str>) -> StepParams<R, D> {
    StepParams {
        baseline_step: baseline_step.map(self::step),
        ..StepParams::new(resource, step, &region("us-east-1"), &region("us-west-2"))
    }
}

pub fn cluster() -> EksCluster {
    EksCluster {
        cluster: CLUSTER.to_owned(),
        node_group: Some(NODE_GROUP.to_owned()),
        nodes: Some(NodeScaling { min: 4, max: 20, desired: 8 }),
        namespace: NAMESPACE.to_owned(),
        replicas: 4,
        deployments: BTreeMap::new(),
    }
}

pub fn eks_action(cluster: EksCluster, step: eks::EksStep, baseline_step: Option<&str>) -> Action {
    Action::Resource(ResourceStep::Eks(params(
        Eks { clusters: [(region("us-west-2"), cluster)].into() },
        step,
        baseline_step,
    )))
}

pub fn job(step_name: &str, token: &str, action: Action) -> Job {
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: step(step_name),
        direction: Direction::Forward,
        token: token.parse().expect("a token"),
        key: format!("shop-g7/{step_name}"),
        region: region("us-west-2"),
        action,
        time_left: Duration::from_secs(60),
        retry: RetryPolicy {
            attempts_max: 8,
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(100),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

/// The undo job of `forward`, with the run's recorded evidence.
pub fn undo(forward: &Job, action: Action, evidence: &[(&str, &Value)]) -> Job {
    let evidence = evidence.iter().map(|(name, read_back)| (step(name), read_back.to_string())).collect();
    Job {
        direction: Direction::Undo,
        token: "8.1".parse().expect("a token"),
        key: format!("{}/undo", forward.key),
        action,
        evidence,
        ..forward.clone()
    }
}
