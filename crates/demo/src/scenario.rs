//! The scenario: a real failover under real writes, checked from outside the mesh.

use std::path::Path;
use std::time::{Duration, Instant};

use mesh_core::model::ids::RunId;
use mesh_core::model::time::duration_millis;
use mesh_core::state::run::Run;
use meshctl::commands::Context;
use meshctl::failure::{CommandResult, Failure};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::profile;
use meshctl::render::text;

use crate::args::Scenario;
use crate::checklist::{ExternalState, checklist};
use crate::child::{Processes, Programs};
use crate::critical_path::provider_time_ms;
use crate::deployment::{Deployment, ProgressLog};
use crate::double::{Activity, DoubleClient};
use crate::failover_report::{FailoverReport, duplicate_effects, lost_writes};
use crate::lookup;
use crate::runner::{POLL_INTERVAL, ScenarioReport, format_summary, run_meshctl, run_scenario, warm_up};
use crate::shop::{NEW, OLD, SERVICE, app_port};
use crate::writers::{Writers, list};

const DOCTOR_TIMEOUT: Duration = Duration::from_secs(60);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long clients keep writing after the end, to detect a second writer.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(context: &Context, scenario: Scenario) -> CommandResult {
    match scenario {
        Scenario::Failover => run_scenario(context, FailoverReport::new(scenario.name()), execute).await,
        Scenario::Incident => crate::incident::run(context).await,
        Scenario::RegionLoss | Scenario::ControlPlaneLoss => crate::region_loss::run(context, scenario).await,
        Scenario::PartitionNoFailover => crate::no_failover::run(context).await,
    }
}

impl ScenarioReport for FailoverReport {
    fn fail(&mut self, reason: String) {
        self.failures.push(reason);
    }

    fn finalize(&mut self) -> bool {
        self.finalize_for(NEW);
        self.passed
    }

    fn report(&self) -> String {
        report(self)
    }
}

async fn execute(output: &Output, dir: &Path, programs: Programs, result: &mut FailoverReport) -> Result<(), Failure> {
    let progress = ProgressLog { output, started_at: Instant::now() };
    output.note(&format!("A mesh of three regions as real processes on this machine; files in {}", dir.display()));
    let launcher = programs.clone();
    let deployment = Deployment::start(dir, programs, || Processes::attached(&launcher), &progress).await?;
    result.up_ms = Some(duration_millis(progress.started_at.elapsed()));
    let double = DoubleClient::new(&deployment.ready.aws).map_err(Failure::failed)?;

    let databases =
        [OLD, NEW].map(|region| Some((region.to_owned(), deployment.world.database(&deployment.ready, region)?)));
    let databases: Vec<(String, String)> = databases.into_iter().flatten().collect();
    let writers = Writers::start(&databases);
    warm_up(&writers, OLD).await?;
    progress.log(&format!("clients write to both databases; {OLD} accepts, {NEW} is a read-only replica"));

    progress.log("$ meshctl doctor shop");
    run_meshctl(output, &deployment, &["doctor", SERVICE], DOCTOR_TIMEOUT).await?;
    let activities_before = double.activities().await.map_err(Failure::failed)?.len();
    progress.log(&format!("$ meshctl failover --to {NEW} --yes"));
    let command_at = writers.elapsed();
    let finished = run_meshctl(output, &deployment, &["failover", "--to", NEW, "--yes"], FAILOVER_TIMEOUT).await;
    let run = writers.elapsed().saturating_sub(command_at);
    match finished {
        Ok(()) => {
            result.run_ms = Some(duration_millis(run));
            progress.log(&format!("the command ended after {}", text::duration(run)));
        }
        Err(failure) => result.failures.push(failure.to_string()),
    }
    let deadline = Instant::now() + FIRST_WRITE_TIMEOUT;
    while writers.accepted_in(NEW) == 0 && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let accepted = writers.stop().await;
    result.check_writes(&accepted, OLD, NEW, command_at);

    let mut builder = ReportBuilder { result };
    builder.provider_time(double.activities().await, activities_before, last_run(&deployment).await);
    builder.effects(double.effects().await.map(|effects| duplicate_effects(&effects)));
    builder.notifications(&double, &deployment).await;
    builder.record_lost_writes(&databases, &accepted).await;
    builder.api(&deployment).await;
    builder.checklist(double.state().await);
    Ok(())
}

/// The run that the command started.
async fn last_run(deployment: &Deployment) -> Result<Run, Failure> {
    let mesh = Mesh::open(&profile::load(Some(&deployment.layout.profile()))?)?;
    let newest = mesh.runs(None, 1).await?.into_iter().next();
    let id = newest.and_then(|line| RunId::new(line.run).ok()).ok_or_else(|| Failure::failed("no run is listed"))?;
    mesh.run(&id).await
}

/// Fills in what was observed; what could not be observed is a failure that reports why.
struct ReportBuilder<'a> {
    result: &'a mut FailoverReport,
}

impl ReportBuilder<'_> {
    fn observation<T>(&mut self, description: &str, observed: Result<T, String>) -> Option<T> {
        observed
            .map_err(|error| self.result.failures.push(format!("{description} could not be observed: {error}")))
            .ok()
    }

    fn provider_time(&mut self, activities: Result<Vec<Activity>, String>, before: usize, run: Result<Run, Failure>) {
        let run = self.observation("the run", run.map_err(|failure| failure.to_string()));
        if let Some((run, all)) = run.zip(self.observation("the provider's time", activities)) {
            self.result.provider_ms = Some(provider_time_ms(&run, all.get(before..).unwrap_or_default()));
        }
    }

    fn effects(&mut self, twice: Result<usize, String>) {
        self.result.duplicate_effects = self.observation("effects", twice);
    }

    async fn notifications(&mut self, double: &DoubleClient, deployment: &Deployment) {
        let observed = match deployment.world.queue() {
            Some(queue) => double.count_run_notifications(queue).await,
            None => Err("the double's world has no queue".to_owned()),
        };
        self.result.notifications = self.observation("notifications", observed);
    }

    async fn record_lost_writes(&mut self, databases: &[(String, String)], accepted: &[crate::writers::AcceptedWrite]) {
        let survivor = match databases.iter().find(|(region, _)| region == NEW) {
            Some((_, address)) => list(address).await,
            None => Err(format!("no database in {NEW}")),
        };
        let survivor = self.observation("the writes of the new database", survivor);
        self.result.lost_writes = survivor.map(|survivor| lost_writes(accepted, OLD, &survivor));
    }

    fn checklist(&mut self, state: Result<serde_json::Value, String>) {
        let Some(state) = self.observation("the state of the double", state) else { return };
        let api_region = self.result.api_region.clone();
        let outside = ExternalState {
            writers_max: self.result.writers_max,
            notifications: self.result.notifications,
            api_region: api_region.as_deref(),
        };
        self.result.checklist = checklist(&state, outside, OLD, NEW);
    }

    async fn api(&mut self, deployment: &Deployment) {
        let observed = match (deployment.world.public_name(), app_port(&deployment.ready)) {
            (Some(name), Some(port)) => lookup::health(&deployment.ready.dns, name, port).await,
            _ => Err("the double's world has no public DNS name".to_owned()),
        };
        if let Some(health) = self.observation("the public API", observed) {
            if !health.writable {
                self.result.failures.push(format!("the application in {} cannot write", health.region));
            }
            self.result.api_region = Some(health.region);
        }
    }
}

fn report(result: &FailoverReport) -> String {
    let ms = |value: Option<u64>| {
        value.map_or_else(|| "not observed".to_owned(), |ms| text::duration(Duration::from_millis(ms)))
    };
    let number = |value: Option<String>| value.unwrap_or_else(|| "not observed".to_owned());
    let mut out = format!(
        "\nMeasured from outside the mesh\n  mesh started in           {}\n  first write in {NEW}  {} after the \
         command\n  write downtime            {}\n  the command took          {}\n    provider time           \
         {}\n    mesh overhead           {}\n  writers at a time         {}\n  writes lost               {} of \
         {} accepted in {OLD}\n  effects applied twice     {}\n  on-call notifications     {}\n  the public API \
         answers    from {}\n",
        ms(result.up_ms),
        ms(result.first_write_ms),
        ms(result.outage_ms),
        ms(result.run_ms),
        ms(result.provider_ms),
        ms(result.overhead_ms),
        number(result.writers_max.map(|n| n.to_string())),
        number(result.lost_writes.map(|n| n.to_string())),
        result.accepted_before,
        number(result.duplicate_effects.map(|n| n.to_string())),
        number(result.notifications.map(|n| n.to_string())),
        result.api_region.as_deref().unwrap_or("nowhere"),
    );
    out.push_str("\nThe runbook's checklist\n");
    for item in &result.checklist {
        out.push_str(&format!("  [{}] {:<28} {}\n", if item.passed { "x" } else { " " }, item.step, item.evidence));
    }
    out.push_str(&format_summary(&result.failures));
    out
}
