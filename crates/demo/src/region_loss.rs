//! A region dies with everything in it: its application, its database, its control plane, its agents and its
//! coordinator, which leads. Nobody gives a command. Checked from outside.
//!
//! Scenario `control-plane-loss` is the same with us-east-1: the control plane of Route 53 dies with it. No record can
//! be changed, and the name must still follow.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use mesh_core::health::{HealthStatus, ObservedResult, RegionHealth};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::{Action, PredictedLoss, ResourceStep};
use mesh_core::state::run::Run;
use mesh_proto::v1::change_membership_request::Change;
use mesh_runtime::client::CallLimits;
use meshctl::commands::Context;
use meshctl::failure::{CommandResult, Failure};
use meshctl::mesh::Mesh;
use meshctl::output::{Output, TextStyle};
use meshctl::profile;
use meshctl::render::{text, why};
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::args::Scenario;
use crate::child::{Processes, Programs};
use crate::deployment::{Deployment, ProgressLog};
use crate::double::DoubleClient;
use crate::failover_report::{duplicate_effects, first_in, lost_writes, writers_max};
use crate::lookup;
use crate::runner::{POLL_INTERVAL, ScenarioReport, format_summary, run_meshctl, run_scenario, warm_up};
use crate::shop::{self, ManifestOptions, SERVICE, app_port};
use crate::writers::{AcceptedWrite, Writers, list};

/// The region that scenario `region-loss` loses: not us-east-1, where the control plane of Route 53 is, without which no record
/// can be changed.
pub const LOST: &str = "eu-west-1";
/// Node of the coordinator in it.
const LEADER: u64 = 1;
/// Until every observer sees every region as healthy.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(180);
const END_TIMEOUT: Duration = Duration::from_secs(300);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLE_TIME: Duration = Duration::from_secs(1);
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);
const DNS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The leader may be gone: ask the next one soon.
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(1), total: Duration::from_secs(3) };

/// A probe a second, three seconds of failure. Nobody can prove that a database in a lost region accepts no writes,
/// unless every writer there asks the lease endpoint, as these clients do: its yes is at most half a second old, and a
/// write that got no reply within two is given up.
pub const POLICY: &str = "fence:\n  - lease-endpoint: { reaction: 3s }\nlease: { length: 5s, margin: 2s }\npolicy:\n  \
                          automatic: full\n  sustained: 3s\n  cooldown: 10m\n";

/// The demo's world with its primary in another region, and us-east-1 beside the mesh.
pub fn world() -> String {
    let regions = |all: &[&str]| format!("\"regions\": [\"{}\"]", all.join("\", \""));
    let [_, new, witness] = shop::REGIONS;
    let moved = shop::WORLD.replace(shop::OLD, LOST).replace("use1", "euw1");
    moved.replace(&regions(&[LOST, new, witness]), &regions(&[LOST, new, witness, shop::OLD]))
}

#[derive(Clone, Debug, Serialize)]
pub struct RegionLossReport {
    pub scenario: &'static str,
    pub lost: &'static str,
    pub passed: bool,
    /// From the region's loss to the `down` status on which the mesh acted.
    pub detection_ms: Option<u64>,
    /// To the committed decision.
    pub decision_ms: Option<u64>,
    /// To the first write accepted in the other region.
    pub first_write_ms: Option<u64>,
    /// From the commit that changes what agents answer to health checks until the public DNS name was answered by the
    /// other region.
    pub dns_moved_ms: Option<u64>,
    /// Changes of Route 53 that were sent after the loss.
    pub record_changes: Option<usize>,
    /// To the end of the run.
    pub run_ms: Option<u64>,
    /// Regions that accepted writes at the same time.
    pub writers_max: Option<u32>,
    /// What the plan expected to be lost, as time.
    pub predicted_loss_ms: Option<u64>,
    /// From the first lost write to the last one accepted in the lost region.
    pub measured_loss_ms: Option<u64>,
    pub lost_writes: Option<usize>,
    pub accepted_before: usize,
    pub accepted_after: usize,
    pub duplicate_effects: Option<usize>,
    pub notifications: Option<usize>,
    pub api_region: Option<String>,
    pub run: Option<String>,
    pub failures: Vec<String>,
    #[serde(skip)]
    to: String,
}

impl RegionLossReport {
    fn new(scenario: Scenario) -> Self {
        Self {
            scenario: scenario.name(),
            lost: if scenario == Scenario::ControlPlaneLoss { shop::OLD } else { LOST },
            passed: false,
            detection_ms: None,
            decision_ms: None,
            first_write_ms: None,
            dns_moved_ms: None,
            record_changes: None,
            run_ms: None,
            writers_max: None,
            predicted_loss_ms: None,
            measured_loss_ms: None,
            lost_writes: None,
            accepted_before: 0,
            accepted_after: 0,
            duplicate_effects: None,
            notifications: None,
            api_region: None,
            run: None,
            failures: Vec::new(),
            to: shop::NEW.to_owned(),
        }
    }

    /// Does the control plane of Route 53 die, too?
    fn is_without_route53(&self) -> bool {
        self.lost == shop::OLD
    }

    fn observation<T>(&mut self, description: &str, observation: Result<T, String>) -> Option<T> {
        observation.map_err(|error| self.failures.push(format!("{description} could not be observed: {error}"))).ok()
    }
}

pub async fn run(context: &Context, scenario: Scenario) -> CommandResult {
    run_scenario(context, RegionLossReport::new(scenario), execute).await
}

/// When a thing happened, by the clients' clock and by that of the mesh.
#[derive(Clone, Copy)]
struct EventTime {
    client_time: Duration,
    mesh_time: Timestamp,
}

async fn execute(
    output: &Output,
    dir: &Path,
    programs: Programs,
    report: &mut RegionLossReport,
) -> Result<(), Failure> {
    let progress = ProgressLog { output, started_at: Instant::now() };
    output.note(&format!("A mesh of three regions as real processes on this machine; files in {}", dir.display()));
    let (lost_region, health_routing) = (report.lost, report.is_without_route53());
    let mut deployment = start(dir, programs, &progress, health_routing).await?;
    let mesh = Mesh::open(&profile::load(Some(&deployment.layout.profile()))?)?;
    let double = DoubleClient::new(&deployment.ready.aws).map_err(Failure::failed)?;
    let databases: Vec<(String, String)> = deployment
        .world
        .database_regions()
        .into_iter()
        .filter_map(|region| Some((region.to_owned(), deployment.world.database(&deployment.ready, region)?)))
        .collect();
    let writers = Writers::start_with_leases(&databases, &deployment.leases);
    warm_up(&writers, lost_region).await?;
    progress
        .log(&format!("clients write to both databases; {lost_region} accepts, {} is a read-only replica", report.to));
    let service = ServiceId::new(SERVICE).map_err(|error| Failure::failed(error.to_string()))?;
    until_healthy(&mesh, &service).await?;
    transfer_leadership(&mesh).await?;
    progress.log(&format!(
        "the coordinator in {lost_region} is the leader; every observer reports every region as healthy"
    ));
    progress.log("$ meshctl status");
    run_meshctl(output, &deployment, &["status"], COMMAND_TIMEOUT).await?;

    let lost = EventTime { client_time: writers.elapsed(), mesh_time: mesh_runtime::clock::unix_now() };
    let changes_before = double.effects().await.map_err(Failure::failed)?.len();
    deployment.kill_region(&double, lost_region).await?;
    let gone = if health_routing { ", Route 53's control plane too" } else { "" };
    progress.log(&format!(
        "{lost_region} is gone: application, database, AWS{gone}, two agents and the leader. No operator \
         intervenes."
    ));
    let name = DnsWatcher::watch(&deployment, &report.to);
    let run = until_failover_starts(&mesh, &service, &progress).await?;
    report.run = Some(run.to_string());
    progress.log(&format!("$ meshctl run watch {run}"));
    let result = run_meshctl(output, &deployment, &["run", "watch", run.as_str()], END_TIMEOUT).await;
    if let Err(failure) = result {
        report.failures.push(failure.to_string());
    }
    let deadline = Instant::now() + FIRST_WRITE_TIMEOUT;
    while writers.accepted_in(&report.to) == 0 && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let accepted = writers.stop().await;
    progress.log(&format!("$ meshctl why {run}"));
    if let Err(failure) = run_meshctl(output, &deployment, &["why", run.as_str()], COMMAND_TIMEOUT).await {
        report.failures.push(failure.to_string());
    }
    let (run, _, _) = mesh.explain_run(&run).await?;
    if health_routing {
        let since = |at: Timestamp| routing_changed_at(&run).map(|changed_at| duration_millis(at.since(changed_at)));
        report.dns_moved_ms = name.moved_at().and_then(since);
        let effects = report.observation("effects", double.effects().await);
        report.record_changes = effects.map(|all| {
            all.iter().skip(changes_before).filter(|effect| effect.service == "route53" && effect.mutating).count()
        });
    }
    check(report, &deployment, &double, (&run, lost), (&accepted, &databases)).await;
    Ok(())
}

async fn start(
    dir: &Path,
    programs: Programs,
    progress: &ProgressLog<'_>,
    health_routing: bool,
) -> Result<Deployment, Failure> {
    let launcher = programs.clone();
    let world = if health_routing { shop::WORLD.to_owned() } else { world() };
    let mut deployment =
        Deployment::start_empty(&world, dir, programs, || Processes::attached(&launcher), progress).await?;
    deployment.health_routing = health_routing;
    let manifest_options =
        ManifestOptions { probe_addresses: Some(deployment.ready.apps.clone()), policy: POLICY.to_owned() };
    deployment.register_service(progress, &manifest_options).await?;
    Ok(deployment)
}

/// When the commit was made that changes what agents answer to health checks.
fn routing_changed_at(run: &Run) -> Option<Timestamp> {
    let step =
        run.plan.steps.iter().find(|step| {
            matches!(step.action, Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingSwitch { .. })))
        })?;
    run.steps.get(&step.id)?.forward.started_at
}

/// The public DNS name as the zone's name server answers it, watched all the time.
struct DnsWatcher {
    moved: Arc<OnceLock<Timestamp>>,
    task: JoinHandle<()>,
}

impl DnsWatcher {
    /// Until it is answered by the application in `to`.
    fn watch(deployment: &Deployment, to: &str) -> Self {
        let moved = Arc::new(OnceLock::new());
        let noted = Arc::clone(&moved);
        let name = deployment.world.public_name().unwrap_or_default().to_owned();
        let (server, expected) =
            (deployment.ready.dns.clone(), deployment.ready.apps.get(to).cloned().unwrap_or_default());
        let task = tokio::spawn(async move {
            loop {
                let answer = lookup::resolve(&server, &name).await;
                if answer.is_ok_and(|ip| expected.rsplit_once(':').is_some_and(|(host, _)| host == ip.to_string())) {
                    let _ = noted.set(mesh_runtime::clock::unix_now());
                    return;
                }
                tokio::time::sleep(DNS_POLL_INTERVAL).await;
            }
        });
        Self { moved, task }
    }

    fn moved_at(&self) -> Option<Timestamp> {
        self.moved.get().copied()
    }
}

impl Drop for DnsWatcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits until the mesh has nothing to do, and knows it.
pub async fn until_healthy(mesh: &Mesh, service: &ServiceId) -> Result<(), Failure> {
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    loop {
        let evaluation = mesh.evaluation(service, None).await;
        let unhealthy = match &evaluation {
            Ok(evaluation) => {
                let unhealthy = evaluation.regions.iter().find(|(_, region)| !is_healthy(region));
                unhealthy.map(|(region, health)| {
                    why::health_line(health, evaluation.at, TextStyle::PLAIN) + " in " + region.as_str()
                })
            }
            Err(failure) => Some(failure.to_string()),
        };
        let Some(unhealthy) = unhealthy else { return Ok(()) };
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!("not every region is reported as healthy: {unhealthy}")));
        }
        tokio::time::sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// According to every observer, including degraded ones.
fn is_healthy(region: &RegionHealth) -> bool {
    region.health == HealthStatus::Healthy && region.reports.iter().all(|view| view.result == ObservedResult::Passing)
}

/// Transfers leadership to the region's coordinator. On a busy machine the transfer can be refused after a missed
/// heartbeat.
async fn transfer_leadership(mesh: &Mesh) -> Result<(), Failure> {
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    loop {
        match mesh.change_membership(Change::TransferLeader(LEADER), &[]).await {
            Ok(_) => return Ok(()),
            Err(failure) if Instant::now() >= deadline => return Err(failure),
            Err(_) => tokio::time::sleep(STATUS_POLL_INTERVAL).await,
        }
    }
}

/// Waits for an automatic run, and prints the leader's evaluation meanwhile.
async fn until_failover_starts(mesh: &Mesh, service: &ServiceId, progress: &ProgressLog<'_>) -> Result<RunId, Failure> {
    let mesh = mesh.with_limits(CALL_LIMITS);
    let deadline = Instant::now() + START_TIMEOUT;
    let mut last_headline = String::new();
    while Instant::now() < deadline {
        if let Ok(runs) = mesh.runs(Some(service), 1).await
            && let Some(newest) =
                runs.into_iter().find(|run| run.kind == mesh_core::plan::PlanKind::Failover.to_string())
        {
            progress.log(&format!("the mesh has started a failover: run {} to {}", newest.run, newest.to));
            return RunId::new(newest.run).map_err(Failure::invalid_response);
        }
        if let Ok(evaluation) = mesh.evaluation(service, None).await {
            let now = why::headline(&evaluation);
            if now != last_headline {
                progress.log(&now);
                last_headline = now;
            }
        }
        tokio::time::sleep(STATUS_POLL_INTERVAL).await;
    }
    Err(Failure::failed(format!("the mesh did not act within {} s; last: {last_headline}", START_TIMEOUT.as_secs())))
}

async fn check(
    report: &mut RegionLossReport,
    deployment: &Deployment,
    double: &DoubleClient,
    (run, lost): (&Run, EventTime),
    (accepted, databases): (&[AcceptedWrite], &[(String, String)]),
) {
    let since = |at: Timestamp| duration_millis(at.since(lost.mesh_time));
    report.detection_ms = why::cause(run).map(|evaluation| since(evaluation.at));
    report.decision_ms = Some(since(run.started_at));
    report.run_ms = run.ended_at.map(since);
    let first = first_in(accepted, &report.to);
    report.first_write_ms = first.map(|at| duration_millis(at.saturating_sub(lost.client_time)));
    report.writers_max = writers_max(accepted, report.lost, &report.to);
    report.accepted_before = accepted.iter().filter(|write| write.region == report.lost).count();
    report.accepted_after = accepted.iter().filter(|write| write.region == report.to).count();
    report.predicted_loss_ms = match &run.loss {
        PredictedLoss::Lag { lag, age, .. } => Some(duration_millis(lag.saturating_add(*age))),
        PredictedLoss::Nothing => Some(0),
        PredictedLoss::Unknown => None,
    };
    let survivor = match databases.iter().find(|(region, _)| *region == report.to) {
        Some((_, address)) => list(address).await,
        None => Err(format!("no database in {}", report.to)),
    };
    if let Some(survivor) = report.observation("the writes of the new database", survivor) {
        report.lost_writes = Some(lost_writes(accepted, report.lost, &survivor));
        let old = || accepted.iter().filter(|write| write.region == report.lost);
        let first_lost = old().filter(|write| !survivor.contains(&write.id)).map(|write| write.at).min();
        let last = old().map(|write| write.at).max().unwrap_or_default();
        report.measured_loss_ms = Some(first_lost.map_or(0, |first| duration_millis(last.saturating_sub(first))));
    }
    report.duplicate_effects =
        report.observation("effects", double.effects().await.map(|effects| duplicate_effects(&effects)));
    let notifications = match deployment.world.queue() {
        Some(queue) => double.count_run_notifications(queue).await,
        None => Err("the double's world has no queue".to_owned()),
    };
    report.notifications = report.observation("notifications", notifications);
    let api = match (deployment.world.public_name(), app_port(&deployment.ready)) {
        (Some(name), Some(port)) => lookup::health(&deployment.ready.dns, name, port).await,
        _ => Err("the double's world has no public DNS name".to_owned()),
    };
    report.api_region = report.observation("the public API", api).map(|health| health.region);
}

impl ScenarioReport for RegionLossReport {
    fn fail(&mut self, reason: String) {
        self.failures.push(reason);
    }

    fn finalize(&mut self) -> bool {
        let mut failures = Vec::new();
        let mut expect = |passes: bool, description: &str| {
            if !passes {
                failures.push(description.to_owned());
            }
        };
        expect(self.accepted_before > 0, "no client write was accepted before the loss");
        expect(self.detection_ms.is_some(), "the run was not started automatically");
        expect(self.first_write_ms.is_some(), "no client write was accepted in the other region");
        expect(self.run_ms.is_some(), "the run has not ended");
        expect(self.writers_max == Some(1), "writers_max is not 1");
        expect(self.duplicate_effects == Some(0), "effects_twice is not 0");
        // That a run began, and that it is done.
        expect(self.notifications == Some(2), "notifications is not 2");
        expect(
            self.api_region.as_deref() == Some(self.to.as_str()),
            "the public DNS name does not resolve to the other region",
        );
        if self.is_without_route53() {
            expect(self.dns_moved_ms.is_some(), "the public DNS name did not follow the health checks");
            expect(
                self.record_changes == Some(0),
                "record_changes is not 0: the failover used Route 53's control plane",
            );
        }
        let time_limit =
            self.measured_loss_ms.zip(self.predicted_loss_ms).is_some_and(|(lost, predicted)| lost <= predicted);
        expect(time_limit, "the data loss exceeded the plan's estimate, or the plan had none");
        self.failures.extend(failures);
        self.passed = self.failures.is_empty();
        self.passed
    }

    fn report(&self) -> String {
        let ms = |value: Option<u64>| {
            value.map_or_else(|| "not observed".to_owned(), |ms| text::duration(Duration::from_millis(ms)))
        };
        let number = |value: Option<usize>| value.map_or_else(|| "not observed".to_owned(), |n| n.to_string());
        let mut out = format!(
            "\nMeasured from outside the mesh, since the loss of {}\n  reported as down         {}\n  committed \
             decision       {}\n  first write in {}  {}\n  run finished             {}\n  writers at a \
             time        {}\n  data loss, estimated     the last {} at most\n  data loss, measured      the last \
             {}: {} of {} writes accepted in {}\n  effects applied twice    {}\n  on-call notifications    {}\n  \
             the public API answers   from {}\n",
            self.lost,
            ms(self.detection_ms),
            ms(self.decision_ms),
            self.to,
            ms(self.first_write_ms),
            ms(self.run_ms),
            self.writers_max.map_or_else(|| "not observed".to_owned(), |n| n.to_string()),
            ms(self.predicted_loss_ms),
            ms(self.measured_loss_ms),
            number(self.lost_writes),
            self.accepted_before,
            self.lost,
            number(self.duplicate_effects),
            number(self.notifications),
            self.api_region.as_deref().unwrap_or("nowhere"),
        );
        if self.is_without_route53() {
            out.push_str(&format!(
                "  DNS name moved           {} after the agents changed their health check responses (polled \
                 every second here, every 10 s on AWS)\n  Route 53 changes         {}, since its control plane \
                 was gone\n",
                ms(self.dns_moved_ms),
                number(self.record_changes),
            ));
        }
        out.push_str(&format_summary(&self.failures));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lost_region_is_the_primary_s_and_not_where_the_control_plane_of_route_53_is() {
        let world = shop::World::parse(&world()).expect("a world");
        assert_eq!(world.regions(), [LOST, shop::NEW, shop::WITNESS]);
        assert!(super::world().contains(shop::OLD), "the control plane's region is there");
        assert_eq!(world.agent_keys(LOST).count(), shop::AGENTS_PER_REGION);
    }

    #[test]
    fn more_loss_than_predicted_fails_the_scenario() {
        let mut report = RegionLossReport {
            accepted_before: 1,
            detection_ms: Some(1),
            first_write_ms: Some(1),
            ..RegionLossReport::new(Scenario::RegionLoss)
        };
        (report.run_ms, report.writers_max, report.duplicate_effects) = (Some(1), Some(1), Some(0));
        (report.notifications, report.api_region) = (Some(2), Some(shop::NEW.to_owned()));
        (report.predicted_loss_ms, report.measured_loss_ms) = (Some(300), Some(300));
        assert!(report.finalize(), "{:?}", report.failures);
        let mut unpredicted = RegionLossReport { predicted_loss_ms: None, ..report.clone() };
        report.measured_loss_ms = Some(301);
        for bad in [&mut report, &mut unpredicted] {
            assert!(!bad.finalize());
            assert_eq!(bad.failures.len(), 1, "{:?}", bad.failures);
        }
    }
}
