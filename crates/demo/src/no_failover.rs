//! Network partitions that must not cause a failover. For each, the mesh reports its observations and the blocking
//! rule.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleState};
use mesh_core::health::{FailurePattern, HealthStatus, ObservedResult, RegionHealth};
use mesh_core::model::ids::{RegionId, ServiceId};
use meshctl::commands::Context;
use meshctl::failure::{CommandResult, Failure};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::profile;
use meshctl::render::why;
use serde::Serialize;

use crate::args::Scenario;
use crate::child::{Processes, Programs};
use crate::deployment::{Deployment, ProgressLog};
use crate::dialer::DialerRegistry;
use crate::network::Network;
use crate::region_loss::until_healthy;
use crate::runner::{ScenarioReport, format_summary, run_meshctl, run_scenario, warm_up};
use crate::shop::{self, ManifestOptions, NEW, OLD, SERVICE, WITNESS};
use crate::writers::Writers;

/// The manifest's `sustained`.
const SUSTAINED: Duration = Duration::from_secs(3);
const POLICY: &str = "policy:\n  automatic: full\n  sustained: 3s\n  cooldown: 10m\n";
/// A cut is observed for this multiple of the time that an outage must last before the mesh acts.
const SUSTAINED_TIMES: u32 = 3;
const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One way to break the network.
struct PartitionCase {
    name: &'static str,
    description: &'static str,
    /// Nothing gets from the first to the second.
    links: &'static [(&'static str, &'static str)],
    /// What the mesh should call it, where there is one right name.
    pattern: Option<FailurePattern>,
}

const CASES: [PartitionCase; 3] = [
    PartitionCase {
        name: "own-observers-only",
        description: "the primary's own agents cannot reach its application; all other agents can",
        links: &[(OLD, OLD)],
        pattern: Some(FailurePattern::LocalOnly),
    },
    PartitionCase {
        name: "observer-region-cut-off",
        description: "the agents of the witness region cannot reach the application in any region",
        links: &[(WITNESS, OLD), (WITNESS, NEW)],
        pattern: None,
    },
    PartitionCase {
        name: "asymmetric-link",
        description: "packets from the standby's region to the primary's are dropped; the other direction works",
        links: &[(NEW, OLD)],
        pattern: Some(FailurePattern::Asymmetric),
    },
];

#[derive(Clone, Debug, Serialize)]
pub struct PartitionResult {
    pub cut: &'static str,
    /// Of the primary's region.
    pub health: HealthStatus,
    pub pattern: FailurePattern,
    pub conclusion: String,
    /// The rules that blocked a failover, with their reasons.
    pub blocked_by: BTreeMap<String, String>,
    /// How often the broken links lost something.
    pub lost: u64,
    /// Writes that the primary took meanwhile.
    pub writes: usize,
}

#[derive(Clone, Debug, Serialize)]
pub struct NoFailoverReport {
    pub scenario: &'static str,
    pub passed: bool,
    pub cuts: Vec<PartitionResult>,
    /// Failovers that were started: none is right.
    pub failovers: Option<usize>,
    pub active: Option<String>,
    pub failures: Vec<String>,
}

pub async fn run(context: &Context) -> CommandResult {
    let report = NoFailoverReport {
        scenario: Scenario::PartitionNoFailover.name(),
        passed: false,
        cuts: Vec::new(),
        failovers: None,
        active: None,
        failures: Vec::new(),
    };
    run_scenario(context, report, execute).await
}

async fn execute(
    output: &Output,
    dir: &Path,
    programs: Programs,
    report: &mut NoFailoverReport,
) -> Result<(), Failure> {
    let progress = ProgressLog { output, started_at: Instant::now() };
    output.note(&format!("A mesh of three regions as real processes on this machine; files in {}", dir.display()));
    let (deployment, network) = start(dir, programs, &progress).await?;
    let mesh = Mesh::open(&profile::load(Some(&deployment.layout.profile()))?)?;
    let service = ServiceId::new(SERVICE).map_err(|error| Failure::failed(error.to_string()))?;
    let databases: Vec<(String, String)> = deployment
        .world
        .database(&deployment.ready, OLD)
        .map(|address| (OLD.to_owned(), address))
        .into_iter()
        .collect();
    let writers = Writers::start(&databases);
    warm_up(&writers, OLD).await?;
    until_healthy(&mesh, &service).await?;
    progress.log(&format!(
        "clients write in {OLD}, every observer reports every region as healthy, and automatic failover is on"
    ));
    for cut in &CASES {
        let before = writers.accepted_in(OLD);
        progress.log(&format!("{}: {}", cut.name, cut.description));
        cut.links.iter().for_each(|(from, to)| network.cut(from, to));
        let evaluation = until_failure_sustained(&mesh, &service, &progress).await?;
        progress.log(&format!("$ meshctl why {SERVICE}"));
        run_meshctl(output, &deployment, &["why", SERVICE], COMMAND_TIMEOUT).await?;
        network.heal();
        let lost = network.take_lost();
        let writes = writers.accepted_in(OLD).saturating_sub(before);
        report.cuts.push(partition_result(cut, &evaluation, lost, writes)?);
        until_healthy(&mesh, &service).await?;
        progress.log("the network is repaired, and every observer reports every region as healthy");
    }
    writers.stop().await;
    let failover = mesh_core::plan::PlanKind::Failover.to_string();
    let runs = mesh.runs(Some(&service), 100).await?;
    report.failovers = Some(runs.iter().filter(|run| run.kind == failover).count());
    report.active = mesh.find_service(&service).await?.map(|service| service.active.to_string());
    Ok(())
}

async fn start(dir: &Path, programs: Programs, progress: &ProgressLog<'_>) -> Result<(Deployment, Network), Failure> {
    let launcher = programs.clone();
    let mut deployment =
        Deployment::start_empty(shop::WORLD, dir, programs, || Processes::attached(&launcher), progress).await?;
    let dialers = DialerRegistry::default();
    let network = Network::in_front_of(&deployment.ready.apps, &dialers, &deployment.world.processes()).await?;
    network.register_processes(&deployment.mesh);
    let manifest_options =
        ManifestOptions { probe_addresses: Some(network.addresses.clone()), policy: POLICY.to_owned() };
    deployment.register_service(progress, &manifest_options).await?;
    Ok((deployment, network))
}

/// Waits until an observer has reported the primary as failing, continuously, for much longer than `sustained`. This
/// uses our own clock, because a degraded observer reports a failure without a duration.
async fn until_failure_sustained(
    mesh: &Mesh,
    service: &ServiceId,
    progress: &ProgressLog<'_>,
) -> Result<EvaluationRecord, Failure> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    let (mut last_headline, mut failing_since) = (String::new(), None);
    while Instant::now() < deadline {
        let evaluation = mesh.evaluation(service, None).await?;
        let now = why::headline(&evaluation);
        if now != last_headline {
            progress.log(&now);
            last_headline = now;
        }
        if !primary(&evaluation)?.reports.iter().any(|view| matches!(view.result, ObservedResult::Failing { .. })) {
            failing_since = None;
        } else if failing_since.get_or_insert_with(Instant::now).elapsed() >= SUSTAINED * SUSTAINED_TIMES {
            return Ok(evaluation);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::failed(format!(
        "no observer detected the partition within {} s; last: {last_headline}",
        DETECTION_TIMEOUT.as_secs()
    )))
}

fn primary(evaluation: &EvaluationRecord) -> Result<&RegionHealth, Failure> {
    let old = RegionId::new(OLD).map_err(|error| Failure::failed(error.to_string()))?;
    evaluation
        .regions
        .get(&old)
        .ok_or_else(|| Failure::invalid_response(format!("the evaluation does not include {OLD}")))
}

fn partition_result(
    cut: &PartitionCase,
    evaluation: &EvaluationRecord,
    lost: u64,
    writes: usize,
) -> Result<PartitionResult, Failure> {
    let region = primary(evaluation)?;
    let blocking =
        evaluation.rules.iter().filter(|rule| matches!(rule.state, RuleState::Blocking | RuleState::Missing));
    Ok(PartitionResult {
        cut: cut.name,
        health: region.health,
        pattern: region.pattern,
        conclusion: match &evaluation.conclusion {
            Conclusion::NoAction { text } | Conclusion::Blocked { text } => text.clone(),
            Conclusion::Notify { to, text } => format!("a manual failover to {to} is recommended: {text}"),
            Conclusion::Failover { to, .. } => format!("the service fails over to {to}"),
        },
        blocked_by: blocking.map(|rule| (rule.rule.clone(), rule.text.clone())).collect(),
        lost,
        writes,
    })
}

impl ScenarioReport for NoFailoverReport {
    fn fail(&mut self, reason: String) {
        self.failures.push(reason);
    }

    fn finalize(&mut self) -> bool {
        for cut in &CASES {
            let Some(result) = self.cuts.iter().find(|result| result.cut == cut.name) else {
                self.failures.push(format!("{} was not observed to its end", cut.name));
                continue;
            };
            let mut expect = |passes: bool, description: String| {
                if !passes {
                    self.failures.push(format!("{}: {description}", cut.name));
                }
            };
            expect(
                result.lost > 0,
                "no traffic was dropped on the broken links: the partition had no effect".to_owned(),
            );
            expect(result.health != HealthStatus::Down, format!("{OLD} was reported as down"));
            expect(!result.blocked_by.is_empty(), "no rule is reported as blocking the failover".to_owned());
            expect(result.writes > 0, "the primary accepted no writes".to_owned());
            if let Some(pattern) = cut.pattern {
                expect(
                    result.pattern == pattern,
                    format!("the failure was classified as {:?}, not {pattern:?}", result.pattern),
                );
            }
        }
        if self.failovers != Some(0) {
            self.failures.push(format!("failovers: {:?}, not 0", self.failovers));
        }
        if self.active.as_deref() != Some(OLD) {
            self.failures.push(format!("{SERVICE} is active in {}", self.active.as_deref().unwrap_or("no region")));
        }
        self.passed = self.failures.is_empty();
        self.passed
    }

    fn report(&self) -> String {
        let mut out = format!(
            "\nMeasured from outside the mesh\n  failovers         {}\n  active in         {}\n",
            self.failovers.map_or_else(|| "not observed".to_owned(), |n| n.to_string()),
            self.active.as_deref().unwrap_or("not observed"),
        );
        for result in &self.cuts {
            out.push_str(&format!(
                "\n  {}: {OLD} is {} ({}); {} writes meanwhile, {} drops on the broken links\n    {}\n",
                result.cut,
                result.health.name(),
                result.pattern.name(),
                result.writes,
                result.lost,
                result.conclusion,
            ));
            for (rule, text) in &result.blocked_by {
                out.push_str(&format!("    {rule}: {text}\n"));
            }
        }
        out.push_str(&format_summary(&self.failures));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passing_report() -> NoFailoverReport {
        let result = |cut: &PartitionCase| PartitionResult {
            cut: cut.name,
            health: HealthStatus::Suspect,
            pattern: cut.pattern.unwrap_or(FailurePattern::Asymmetric),
            conclusion: "no".to_owned(),
            blocked_by: BTreeMap::from([("health".to_owned(), "suspect".to_owned())]),
            lost: 3,
            writes: 100,
        };
        NoFailoverReport {
            scenario: "partition-no-failover",
            passed: false,
            cuts: CASES.iter().map(result).collect(),
            failovers: Some(0),
            active: Some(OLD.to_owned()),
            failures: Vec::new(),
        }
    }

    #[test]
    fn each_cut_must_be_hit_classified_and_explained_and_nothing_may_move() {
        assert!(passing_report().finalize());
        let mutations: [fn(&mut NoFailoverReport); 7] = [
            |bad| drop(bad.cuts.pop()),
            |bad| bad.cuts.iter_mut().take(1).for_each(|result| result.lost = 0),
            |bad| bad.cuts.iter_mut().take(1).for_each(|result| result.pattern = FailurePattern::Outage),
            |bad| bad.cuts.iter_mut().take(1).for_each(|result| result.health = HealthStatus::Down),
            |bad| bad.cuts.iter_mut().take(1).for_each(|result| result.blocked_by.clear()),
            |bad| bad.failovers = Some(1),
            |bad| bad.active = Some(NEW.to_owned()),
        ];
        for mutate in mutations {
            let mut bad = passing_report();
            mutate(&mut bad);
            assert!(!bad.finalize());
            assert_eq!(bad.failures.len(), 1, "{:?}", bad.failures);
        }
    }
}
