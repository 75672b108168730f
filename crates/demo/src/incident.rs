//! A whole incident: a region dies, people move its service, the region comes back. Clients write to both databases all the
//! time, wherever one accepts, and the double's own log of accepted writes says who the writer was at every instant.
//! The application knows only the writer's name, from the first write to the last.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_core::model::ids::ServiceId;
use mesh_runtime::clock::unix_now;
use meshctl::commands::Context;
use meshctl::failure::{CommandResult, Failure};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::profile;
use meshctl::render::text;
use serde::Serialize;
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::args::Scenario;
use crate::child::Programs;
use crate::configs::APPROVERS;
use crate::control::Request;
use crate::critical_path::union_ms;
use crate::deployment::{Deployment, ProgressLog};
use crate::double::{Activity, DoubleClient, WriteSpan};
use crate::failback::{self, FailbackReport};
use crate::host::Host;
use crate::lookup;
use crate::region_loss::until_healthy;
use crate::runner::{ScenarioReport, format_summary, run_scenario, warm_up};
use crate::shop::{self, NEW, OLD, SERVICE, WRITER_NAME};
use crate::writers::{WriterName, Writers};

const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
const MOVE_TIMEOUT: Duration = Duration::from_secs(240);
const FENCE_TIMEOUT: Duration = Duration::from_secs(60);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Clients try many times a second: a database that accepted nothing for this long counts as fenced.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// The warning in every view for a region whose writer is not verified as fenced.
const WARNING: &str = "may still accept writes";

/// Milliseconds, counted from the region's death unless they say otherwise. What was not observed is null.
#[derive(Clone, Debug, Default, Serialize)]
pub struct IncidentReport {
    pub scenario: &'static str,
    pub passed: bool,
    /// Until the mesh reported the region as down.
    pub down_ms: Option<u64>,
    /// Until the first message to the people on call.
    pub page_ms: Option<u64>,
    pub first_write_ms: Option<u64>,
    pub dns_moved_ms: Option<u64>,
    pub run_ended_ms: Option<u64>,
    /// From the region's return to the last write that its old database accepted.
    pub fenced_ms: Option<u64>,
    /// The provider's own time in that.
    pub provider_ms: Option<u64>,
    /// The longest time in which two databases accepted writes, before the region's return and after it.
    pub two_writers_before_ms: Option<u64>,
    pub two_writers_after_ms: Option<u64>,
    /// `status` warned while the old region was not verified as fenced, and stopped once it was.
    pub warned: Option<bool>,
    pub warning_ended: Option<bool>,
    /// The failback, once the old region was fenced.
    pub failback: FailbackReport,
    pub failures: Vec<String>,
}

pub async fn run(context: &Context) -> CommandResult {
    run_scenario(context, IncidentReport { scenario: Scenario::Incident.name(), ..IncidentReport::default() }, execute)
        .await
}

/// Unix milliseconds, as the double counts them, too.
fn now_ms() -> u64 {
    unix_now().as_millis()
}

pub async fn execute(
    output: &Output,
    dir: &Path,
    programs: Programs,
    report: &mut IncidentReport,
) -> Result<(), Failure> {
    let progress = ProgressLog { output, started_at: Instant::now() };
    progress
        .log("Three regions start on this machine: a coordinator and two agents in each, and a test double of AWS.");
    let mut host = Host::start(&shop::incident().map_err(Failure::failed)?, dir, programs, &progress).await?;
    host.register_service(&progress).await?;
    let mesh = Mesh::open(&profile::load(Some(&host.deployment.layout.profile()))?)?;
    let service = ServiceId::new(SERVICE).map_err(|error| Failure::failed(error.to_string()))?;
    let databases = [OLD, NEW]
        .map(|region| Some((region.to_owned(), host.deployment.world.database(&host.deployment.ready, region)?)));
    let mut writers = Writers::start(&databases.into_iter().flatten().collect::<Vec<_>>());
    writers.start_application(writer_name(&host.deployment));
    warm_up(&writers, OLD).await?;
    until_application_writes(&writers, OLD).await?;
    until_healthy(&mesh, &service).await?;
    progress.log(&format!(
        "All regions are healthy. The service {SERVICE} runs in {OLD}. Its application writes to {WRITER_NAME}. \
         Other clients continuously try to write to both databases; the one in {NEW} is a read-only replica."
    ));

    let killed_at = now_ms();
    host.handle(Request::Kill { region: OLD.to_owned(), aws_only: false, refuse: false }).await?;
    let moved = tokio::spawn(until_name_points_to_new(host.deployment.ready.dns.clone(), names(&host.deployment)?));
    progress.log(&format!("{OLD} fails, with everything in it. (In your own demo: `mesh-demo kill {OLD}`.)"));
    let result = move_service(&host.deployment, &progress, killed_at, report).await;
    report.dns_moved_ms = join_with_timeout(moved).await.map(|at| at.saturating_sub(killed_at));
    let result = match result {
        Ok(()) => until_application_writes(&writers, NEW).await,
        Err(failure) => Err(failure),
    };
    if result.is_err() {
        report.check(&host, killed_at, now_ms()).await;
        return result;
    }

    let returned_at = now_ms();
    host.handle(Request::Revive { region: OLD.to_owned() }).await?;
    progress.log(&format!(
        "{OLD} comes back. Its database is still a primary: it accepts writes again, and so does the new one."
    ));
    let fenced = until_fenced(&host.double, returned_at).await;
    if fenced.is_ok() {
        progress
            .log(&format!("The mesh has fenced the old database automatically. There is one writer again, in {NEW}."));
        report.warning_ended = Some(until_warning(&host.deployment, false).await);
        if command(&host.deployment, "operator", &["run", "resolve"]).await.is_ok() {
            progress.log(
                "Lost writes, which only the old database has, are kept for review: `meshctl run resolve` lists \
                 them.",
            );
        }
    }
    report.check(&host, killed_at, returned_at).await;
    if let Err(failure) = fenced {
        report.fenced_ms = None;
        return Err(failure);
    }
    failback::execute(&host, &progress, writers, &mut report.failback).await
}

fn writer_name(deployment: &Deployment) -> WriterName {
    let database = |region: &str| {
        let address = deployment.world.database(&deployment.ready, region)?;
        Some((deployment.world.database_host(region)?, (region.to_owned(), address)))
    };
    let databases = [OLD, NEW].into_iter().filter_map(database).collect();
    WriterName { name_server: deployment.ready.dns.clone(), name: WRITER_NAME.to_owned(), databases }
}

/// Returns once `region` has accepted the application's newest write.
pub(crate) async fn until_application_writes(writers: &Writers, region: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    while writers.application_regions().last().is_none_or(|last| last != region) {
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!("the application cannot write to {region} via {WRITER_NAME}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The public DNS name and the address of the new region's application.
fn names(deployment: &Deployment) -> Result<(String, IpAddr), Failure> {
    let address = deployment.ready.apps.get(NEW).and_then(|app| app.rsplit_once(':')?.0.parse().ok());
    let name = deployment.world.public_name().map(str::to_owned);
    name.zip(address).ok_or_else(|| Failure::failed("the double's world has no public DNS name"))
}

async fn until_name_points_to_new(server: String, (name, address): (String, IpAddr)) -> u64 {
    while lookup::resolve(&server, &name).await != Ok(address) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    now_ms()
}

/// What it found, if it has.
async fn join_with_timeout(task: JoinHandle<u64>) -> Option<u64> {
    tokio::time::timeout(QUIET_PERIOD, task).await.ok()?.ok()
}

/// Returns once the old region's database has accepted nothing for a while, though clients try.
async fn until_fenced(double: &DoubleClient, returned_at: u64) -> Result<(), Failure> {
    let deadline = Instant::now() + FENCE_TIMEOUT;
    let quiet = u64::try_from(QUIET_PERIOD.as_millis()).unwrap_or(u64::MAX);
    while Instant::now() < deadline {
        let spans = double.write_spans().await.map_err(Failure::failed)?;
        let last = last_write(&spans, OLD).unwrap_or_default().max(returned_at);
        if now_ms().saturating_sub(last) > quiet {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let seconds = FENCE_TIMEOUT.as_secs();
    Err(Failure::failed(format!("both databases still accept writes {seconds} s after the return of {OLD}")))
}

fn last_write(spans: &[WriteSpan], region: &str) -> Option<u64> {
    spans.iter().filter(|span| span.region == region).map(|span| span.to_ms).max()
}

fn text_of<'v>(response: &'v Value, field: &str) -> Option<&'v str> {
    response.get(field)?.as_str()
}

/// From the region's death to the end of the failover: what people see and type.
async fn move_service(
    deployment: &Deployment,
    progress: &ProgressLog<'_>,
    killed_at: u64,
    report: &mut IncidentReport,
) -> Result<(), Failure> {
    let evaluation = |evaluation: &Value| {
        evaluation.pointer(&format!("/regions/{OLD}/health")).is_some_and(|health| health == "down")
    };
    until(deployment, &["why", SERVICE], DETECTION_TIMEOUT, evaluation).await?;
    report.down_ms = Some(now_ms().saturating_sub(killed_at));
    let after = text::duration(Duration::from_millis(now_ms().saturating_sub(killed_at)));
    progress.log(&format!("After {after} the mesh reports {OLD} as down."));

    progress.log(&format!("$ meshctl failover --to {NEW}"));
    let args = ["failover", "--to", NEW, "--yes", "--no-wait"];
    let started = command_json(deployment, "operator", &args).await?;
    let run = started.pointer("/runs/0").and_then(Value::as_str).map(str::to_owned);
    let run = run.ok_or_else(|| Failure::failed("`meshctl failover` started no run"))?;
    progress.log(&format!(
        "The old database is unreachable, so the mesh cannot verify that it has stopped accepting writes. \
             Two people must approve the possible data loss before {NEW} takes over."
    ));
    let deadline = Instant::now() + MOVE_TIMEOUT;
    let mut signed = false;
    loop {
        let now = command_json(deployment, "operator", &["run", "show", &run]).await.unwrap_or_default();
        match text_of(&now, "state") {
            Some("done") => break,
            // An approval lapses where more is expected to be lost than was signed: then both sign again.
            Some("blocked") => {
                for person in APPROVERS {
                    let key = deployment.layout.key(person).display().to_string();
                    // One that came too late, or is not needed any more, is refused.
                    let _ = command_json(deployment, person, &["run", "approve", &run, "--key", &key, "--yes"]).await;
                }
                if !std::mem::replace(&mut signed, true) {
                    progress.log(&format!("Two people approve: {}, each with their own key.", APPROVERS.join(" and ")));
                }
            }
            Some(_) | None => {}
        }
        if Instant::now() >= deadline {
            let reason = text_of(&now, "reason").or(text_of(&now, "state")).unwrap_or("its state is unknown");
            return Err(Failure::failed(format!("{run} did not end within {} s: {reason}", MOVE_TIMEOUT.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    report.run_ended_ms = Some(now_ms().saturating_sub(killed_at));
    progress.log(&format!("Done: {SERVICE} runs in {NEW}, and its public DNS name and {WRITER_NAME} point there."));
    report.warned = Some(until_warning(deployment, true).await);
    Ok(())
}

/// Waits until `status` warns of a second writer, or no longer does; returns false if that never happened.
async fn until_warning(deployment: &Deployment, expected: bool) -> bool {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    while Instant::now() < deadline {
        let output = command(deployment, "operator", &["status"]).await;
        if output.is_ok_and(|output| output.contains(WARNING) == expected) {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

async fn until(
    deployment: &Deployment,
    args: &[&str],
    time_limit: Duration,
    condition: impl Fn(&Value) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + time_limit;
    let mut last = Value::Null;
    while Instant::now() < deadline {
        match command_json(deployment, "operator", args).await {
            Ok(value) if condition(&value) => return Ok(()),
            Ok(value) => last = value,
            Err(failure) => last = Value::String(failure.to_string()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let seconds = time_limit.as_secs();
    Err(Failure::failed(format!(
        "`meshctl {}` did not show the expected state within {seconds} s: {last}",
        args.join(" ")
    )))
}

/// The JSON that a command prints.
async fn command_json(deployment: &Deployment, person: &str, args: &[&str]) -> Result<Value, Failure> {
    let output = command(deployment, person, &[&["--json"], args].concat()).await?;
    serde_json::from_str(&output).map_err(Failure::invalid_response)
}

async fn command(deployment: &Deployment, person: &str, args: &[&str]) -> Result<String, Failure> {
    command_within(deployment, person, args, COMMAND_TIMEOUT).await
}

/// The real command; what it prints is part of an error only.
pub(crate) async fn command_within(
    deployment: &Deployment,
    person: &str,
    args: &[&str],
    time_limit: Duration,
) -> Result<String, Failure> {
    let mut command = deployment.programs.meshctl(&deployment.layout.profile_of(person));
    command.args(args).env("NO_COLOR", "1");
    let command_line = format!("meshctl {}", args.join(" "));
    let result = tokio::time::timeout(time_limit, command.output()).await;
    let result = result.map_err(|_| Failure::failed(format!("`{command_line}` timed out")))?;
    let result = result.map_err(|error| Failure::failed(format!("`{command_line}`: {error}")))?;
    if result.status.success() {
        return Ok(String::from_utf8_lossy(&result.stdout).into_owned());
    }
    let details = String::from_utf8_lossy(&result.stderr).lines().map(str::to_owned).collect();
    Err(Failure::failed(format!("`{command_line}` exited with {}", result.status)).details(details))
}

impl IncidentReport {
    async fn check(&mut self, host: &Host, killed_at: u64, returned_at: u64) {
        let pages = match host.deployment.world.queue() {
            Some(queue) => host.double.messages(queue).await,
            None => Err("the double's world has no queue".to_owned()),
        };
        if let Some(pages) = self.observation("pages", pages) {
            let since = pages.iter().filter(|page| page.at_ms >= killed_at).map(|page| page.at_ms - killed_at);
            self.page_ms = since.min();
        }
        let observation = (host.double.write_spans().await, host.double.activities().await);
        if let (Some(spans), Some(activities)) =
            (self.observation("writes", observation.0), self.observation("the provider's time", observation.1))
        {
            self.check_writes(&spans, &activities, killed_at, returned_at);
        }
    }

    fn observation<T>(&mut self, description: &str, observation: Result<T, String>) -> Option<T> {
        observation.map_err(|error| self.failures.push(format!("{description} could not be observed: {error}"))).ok()
    }

    fn check_writes(&mut self, spans: &[WriteSpan], activities: &[Activity], killed_at: u64, returned_at: u64) {
        let first = spans.iter().filter(|span| span.region == NEW).map(|span| span.from_ms).min();
        self.first_write_ms = first.map(|first| first.saturating_sub(killed_at));
        let fenced = last_write(spans, OLD).unwrap_or_default().max(returned_at);
        self.fenced_ms = Some(fenced - returned_at);
        let old = activities.iter().filter(|activity| activity.resource.starts_with(&format!("{OLD}/")));
        let busy = old.map(|entry| (entry.started_ms.max(returned_at), entry.ended_ms.unwrap_or(u64::MAX).min(fenced)));
        self.provider_ms = Some(union_ms(busy.collect()));
        self.two_writers_before_ms = Some(two_writers_ms(spans, (0, returned_at)));
        self.two_writers_after_ms = Some(two_writers_ms(spans, (returned_at, u64::MAX)));
    }
}

/// The longest time, within a window, from one region's write to another's during which both accepted writes. A single write
/// within the time of the other region's is a millisecond.
pub(crate) fn two_writers_ms(spans: &[WriteSpan], (from, to): (u64, u64)) -> u64 {
    let both = spans.iter().filter(|span| span.region == OLD).flat_map(|old| {
        let new = spans.iter().filter(|span| span.region == NEW);
        new.map(|new| (old.from_ms.max(new.from_ms).max(from), old.to_ms.min(new.to_ms).min(to)))
    });
    both.filter(|(start, end)| start <= end).map(|(start, end)| end - start + 1).max().unwrap_or(0)
}

impl ScenarioReport for IncidentReport {
    fn fail(&mut self, reason: String) {
        self.failures.push(reason);
    }

    fn finalize(&mut self) -> bool {
        let mut expect = |passes: bool, description: &str| {
            if !passes {
                self.failures.push(description.to_owned());
            }
        };
        expect(self.down_ms.is_some(), "the mesh did not report the dead region as down");
        expect(self.page_ms.is_some(), "nobody was paged");
        expect(self.first_write_ms.is_some(), "the new region accepted no write");
        expect(self.dns_moved_ms.is_some(), "the public DNS name does not point to the new region");
        expect(self.two_writers_before_ms == Some(0), "two databases accepted writes before the region came back");
        expect(self.warned == Some(true), "`meshctl status` did not warn that the old region may still accept writes");
        expect(
            self.warning_ended == Some(true),
            "`meshctl status` still warns about the old region, or it was never fenced",
        );
        self.failures.extend(self.failback.failures());
        self.passed = self.failures.is_empty();
        self.passed
    }

    fn report(&self) -> String {
        let ms = |value: Option<u64>| {
            value.map_or_else(|| "not observed".to_owned(), |ms| text::duration(Duration::from_millis(ms)))
        };
        let two = |value: Option<u64>| if value == Some(0) { "never".to_owned() } else { ms(value) };
        let row = |label: &str, value: String| format!("    {label:<27}{value}\n");
        let fenced = format!("{} (of which RDS took {})", ms(self.fenced_ms), ms(self.provider_ms));
        let mut out = format!("\nMeasured from outside the mesh\n\n  after the loss of {OLD}\n");
        for (label, value) in [
            ("reported as down".to_owned(), ms(self.down_ms)),
            ("on-call paged".to_owned(), ms(self.page_ms)),
            (format!("first write in {NEW}"), ms(self.first_write_ms)),
            ("public DNS name moved".to_owned(), ms(self.dns_moved_ms)),
            ("two writers".to_owned(), two(self.two_writers_before_ms)),
        ] {
            out.push_str(&row(&label, value));
        }
        out.push_str("\n  after its return\n");
        out.push_str(&row("old database fenced", fenced));
        out.push_str(&row("two writers", two(self.two_writers_after_ms)));
        out.push_str("\n  during the failback\n");
        out.push_str(&row("write downtime", ms(self.failback.pause_ms)));
        out.push_str(&row("two writers", two(self.failback.two_writers_ms)));
        let missing =
            self.failback.missing_writes.map_or_else(|| "not observed".to_owned(), |missing| missing.to_string());
        out.push_str(&row("acknowledged writes lost", missing));
        out.push_str(&format!("\n  the application, via {WRITER_NAME}\n"));
        out.push_str(&row("wrote in", self.failback.application_regions.join(", ")));
        out.push_str(&format_summary(&self.failures));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(region: &str, from_ms: u64, to_ms: u64) -> WriteSpan {
        WriteSpan { region: region.to_owned(), from_ms, to_ms, writes: 2 }
    }

    #[test]
    fn two_writers_are_two_regions_whose_writes_interleave() {
        let all = (0, u64::MAX);
        let one_after_the_other = [span(OLD, 100, 200), span(NEW, 201, 900)];
        assert_eq!(two_writers_ms(&one_after_the_other, all), 0);
        let back = [span(OLD, 100, 200), span(NEW, 300, 900), span(OLD, 600, 649), span(OLD, 800, 800)];
        assert_eq!(two_writers_ms(&back, all), 50);
        assert_eq!((two_writers_ms(&back, (0, 599)), two_writers_ms(&back, (700, 900))), (0, 1));
    }

    #[test]
    fn the_time_until_the_old_writer_is_fenced_counts_from_its_return_with_the_part_of_the_provider() {
        let activity = |resource: &str, started_ms, ended_ms| Activity {
            resource: resource.to_owned(),
            operation: "o".to_owned(),
            started_ms,
            ended_ms,
        };
        let spans = [span(OLD, 100, 1_000), span(NEW, 4_000, 9_000), span(OLD, 7_100, 8_500)];
        let activities = [
            activity("us-east-1/db", 7_600, Some(8_000)),
            activity("us-east-1/db", 8_400, None),
            activity("us-west-2/db", 7_000, Some(9_000)),
        ];
        let mut report = IncidentReport::default();
        report.check_writes(&spans, &activities, 1_000, 7_000);
        assert_eq!(
            (report.first_write_ms, report.fenced_ms, report.provider_ms),
            (Some(3_000), Some(1_500), Some(500))
        );
        assert_eq!((report.two_writers_before_ms, report.two_writers_after_ms), (Some(0), Some(1_401)));
    }

    #[test]
    fn an_incident_passes_only_if_everything_was_observed_and_right() {
        let good = IncidentReport {
            down_ms: Some(1),
            page_ms: Some(1),
            first_write_ms: Some(1),
            dns_moved_ms: Some(1),
            two_writers_before_ms: Some(0),
            warned: Some(true),
            warning_ended: Some(true),
            failback: FailbackReport {
                first_write_ms: Some(1),
                two_writers_ms: Some(0),
                missing_writes: Some(0),
                application_regions: [OLD, NEW, OLD].map(str::to_owned).into(),
                ..FailbackReport::default()
            },
            ..IncidentReport::default()
        };
        assert!(good.clone().finalize());
        let mutations: [fn(&mut IncidentReport); 7] = [
            |bad| bad.failback.application_regions.truncate(2),
            |bad| bad.failback.missing_writes = Some(1),
            |bad| bad.page_ms = None,
            |bad| bad.first_write_ms = None,
            |bad| bad.two_writers_before_ms = Some(1),
            |bad| bad.warned = Some(false),
            |bad| bad.warning_ended = None,
        ];
        for mutate in mutations {
            let mut bad = good.clone();
            mutate(&mut bad);
            assert!(!bad.finalize());
            assert_eq!(bad.failures.len(), 1, "{:?}", bad.failures);
        }
    }
}
