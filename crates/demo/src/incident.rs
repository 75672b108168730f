//! A whole incident: a region dies, people move its service, the region comes back. Clients write to both databases all the
//! time, wherever one accepts, and the double's own log of accepted writes says who the writer was at every instant.
//! The application knows only the writer's name, from the first write to the last.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_core::model::ids::ServiceId;
use mesh_runtime::clock::unix_now;
use meshctl::commands::Context;
use meshctl::failure::{Failure, Outcome};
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
use crate::double::{Activity, Double, Span};
use crate::floor::union_ms;
use crate::host::Host;
use crate::lookup;
use crate::maip::{self, NEW, OLD, SERVICE, WRITER_NAME};
use crate::region_loss::until_well;
use crate::stage::{Judged, ending, stage, warm_up};
use crate::stand::{Stand, Story};
use crate::way_home::{self, Home};
use crate::writers::{WriterName, Writers};

const SEEN_WITHIN: Duration = Duration::from_secs(60);
const MOVED_WITHIN: Duration = Duration::from_secs(240);
const FENCED_WITHIN: Duration = Duration::from_secs(60);
const COMMAND_WITHIN: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Clients try many times a second: a database that accepted nothing for this long counts as closed.
const QUIET: Duration = Duration::from_secs(2);
/// What every view says of a region whose writer is not proven closed.
const WARNING: &str = "may still accept writes";

/// Milliseconds, counted from the region's death unless they say otherwise. What was not observed is null.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Incident {
    pub scenario: &'static str,
    pub held: bool,
    /// Until the mesh reported the region as down.
    pub down_ms: Option<u64>,
    /// Until the first message to the people on call.
    pub page_ms: Option<u64>,
    pub first_write_ms: Option<u64>,
    pub dns_moved_ms: Option<u64>,
    pub run_ended_ms: Option<u64>,
    /// From the region's return to the last write that its old database accepted.
    pub closed_ms: Option<u64>,
    /// The provider's own time in that.
    pub provider_ms: Option<u64>,
    /// The longest time in which two databases accepted writes, before the region's return and after it.
    pub two_writers_before_ms: Option<u64>,
    pub two_writers_after_ms: Option<u64>,
    /// `status` said so while the old region was not proven closed, and no longer once it was.
    pub warned: Option<bool>,
    pub warning_ended: Option<bool>,
    /// The way back, once the old region was fenced.
    pub home: Home,
    pub failures: Vec<String>,
}

pub async fn run(context: &Context) -> Outcome {
    stage(context, Incident { scenario: Scenario::Incident.name(), ..Incident::default() }, play).await
}

/// Unix milliseconds, as the double counts them, too.
fn now_ms() -> u64 {
    unix_now().as_millis()
}

pub async fn play(output: &Output, dir: &Path, programs: Programs, seen: &mut Incident) -> Result<(), Failure> {
    let story = Story { output, began: Instant::now() };
    story.tell("Three regions start on this machine: a coordinator and two agents in each, and a stand-in for AWS.");
    let mut host = Host::raise(&maip::incident().map_err(Failure::failed)?, dir, programs, &story).await?;
    host.adopt(&story).await?;
    let mesh = Mesh::open(&profile::load(Some(&host.stand.layout.profile()))?)?;
    let service = ServiceId::new(SERVICE).map_err(|error| Failure::failed(error.to_string()))?;
    let databases =
        [OLD, NEW].map(|region| Some((region.to_owned(), host.stand.world.database(&host.stand.ready, region)?)));
    let mut writers = Writers::start(&databases.into_iter().flatten().collect::<Vec<_>>());
    writers.start_application(writer_name(&host.stand));
    warm_up(&writers, OLD).await?;
    until_application_writes(&writers, OLD).await?;
    until_well(&mesh, &service).await?;
    story.tell(&format!(
        "All is well. The service {SERVICE} runs in {OLD}. Its application writes to {WRITER_NAME}. Other clients try to write \
         to both databases, all the time; the one in {NEW} is a read-only copy."
    ));

    let killed = now_ms();
    host.carry_out(Request::Kill { region: OLD.to_owned(), aws_only: false, refuse: false }).await?;
    let moved = tokio::spawn(until_name_points_to_new(host.stand.ready.dns.clone(), names(&host.stand)?));
    story.tell(&format!("{OLD} dies, with everything in it. (In a demo of yours: `mesh-demo kill {OLD}`.)"));
    let acted = move_service(&host.stand, &story, killed, seen).await;
    seen.dns_moved_ms = finished(moved).await.map(|at| at.saturating_sub(killed));
    let acted = match acted {
        Ok(()) => until_application_writes(&writers, NEW).await,
        Err(failure) => Err(failure),
    };
    if acted.is_err() {
        seen.judge(&host, killed, now_ms()).await;
        return acted;
    }

    let returned = now_ms();
    host.carry_out(Request::Revive { region: OLD.to_owned() }).await?;
    story.tell(&format!(
        "{OLD} comes back. Its database does not know that it was replaced: it accepts writes again, and so does the new one."
    ));
    let fenced = until_fenced(&host.double, returned).await;
    if fenced.is_ok() {
        story.tell(&format!("The mesh has fenced the old database. Nobody had to ask. One writer again, in {NEW}."));
        seen.warning_ended = Some(until_warning(&host.stand, false).await);
        if command(&host.stand, "operator", &["run", "resolve"]).await.is_ok() {
            story.tell("What only the old database has is kept for people to look at: `meshctl run resolve` lists it.");
        }
    }
    seen.judge(&host, killed, returned).await;
    if let Err(failure) = fenced {
        seen.closed_ms = None;
        return Err(failure);
    }
    way_home::play(&host, &story, writers, &mut seen.home).await
}

fn writer_name(stand: &Stand) -> WriterName {
    let database = |region: &str| {
        let address = stand.world.database(&stand.ready, region)?;
        Some((stand.world.database_host(region)?, (region.to_owned(), address)))
    };
    let databases = [OLD, NEW].into_iter().filter_map(database).collect();
    WriterName { name_server: stand.ready.dns.clone(), name: WRITER_NAME.to_owned(), databases }
}

/// Returns once `region` has accepted the application's newest write.
pub(crate) async fn until_application_writes(writers: &Writers, region: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + SEEN_WITHIN;
    while writers.application_regions().last().is_none_or(|last| last != region) {
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!("the application cannot write to {region} via {WRITER_NAME}")));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// The public name and the address of the new region's application.
fn names(stand: &Stand) -> Result<(String, IpAddr), Failure> {
    let address = stand.ready.apps.get(NEW).and_then(|app| app.rsplit_once(':')?.0.parse().ok());
    let name = stand.world.public_name().map(str::to_owned);
    name.zip(address).ok_or_else(|| Failure::failed("the double's world has no public name"))
}

async fn until_name_points_to_new(server: String, (name, address): (String, IpAddr)) -> u64 {
    while lookup::resolve(&server, &name).await != Ok(address) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    now_ms()
}

/// What it found, if it has.
async fn finished(task: JoinHandle<u64>) -> Option<u64> {
    tokio::time::timeout(QUIET, task).await.ok()?.ok()
}

/// Returns once the old region's database has accepted nothing for a while, though clients try.
async fn until_fenced(double: &Double, returned: u64) -> Result<(), Failure> {
    let deadline = Instant::now() + FENCED_WITHIN;
    let quiet = u64::try_from(QUIET.as_millis()).unwrap_or(u64::MAX);
    while Instant::now() < deadline {
        let spans = double.writing().await.map_err(Failure::failed)?;
        let last = last_write(&spans, OLD).unwrap_or_default().max(returned);
        if now_ms().saturating_sub(last) > quiet {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let seconds = FENCED_WITHIN.as_secs();
    Err(Failure::failed(format!("both databases still accept writes {seconds} s after the return of {OLD}")))
}

fn last_write(spans: &[Span], region: &str) -> Option<u64> {
    spans.iter().filter(|span| span.region == region).map(|span| span.to_ms).max()
}

fn text_of<'v>(answer: &'v Value, field: &str) -> Option<&'v str> {
    answer.get(field)?.as_str()
}

/// From the region's death to the end of the failover: what people see and type.
async fn move_service(stand: &Stand, story: &Story<'_>, killed: u64, seen: &mut Incident) -> Result<(), Failure> {
    let judged =
        |judged: &Value| judged.pointer(&format!("/regions/{OLD}/verdict")).is_some_and(|verdict| verdict == "down");
    until(stand, &["why", SERVICE], SEEN_WITHIN, judged).await?;
    seen.down_ms = Some(now_ms().saturating_sub(killed));
    let after = text::duration(Duration::from_millis(now_ms().saturating_sub(killed)));
    story.tell(&format!("After {after} the mesh reports {OLD} as down."));

    story.tell(&format!("$ meshctl failover --to {NEW}"));
    let args = ["failover", "--to", NEW, "--yes", "--no-wait"];
    let started = ask(stand, "operator", &args).await?;
    let run = started.pointer("/runs/0").and_then(Value::as_str).map(str::to_owned);
    let run = run.ok_or_else(|| Failure::failed("`meshctl failover` started no run"))?;
    story.tell(&format!(
            "Nobody can ask the dead database whether it has stopped accepting writes. So two people have to accept that its \
             last writes may be lost, before {NEW} takes over."
        ));
    let deadline = Instant::now() + MOVED_WITHIN;
    let mut signed = false;
    loop {
        let now = ask(stand, "operator", &["run", "show", &run]).await.unwrap_or_default();
        match text_of(&now, "state") {
            Some("done") => break,
            // An approval lapses where more is expected to be lost than was signed: then both sign again.
            Some("held") => {
                for person in APPROVERS {
                    let key = stand.layout.key(person).display().to_string();
                    // One that came too late, or is not needed any more, is refused.
                    let _ = ask(stand, person, &["run", "approve", &run, "--key", &key, "--yes"]).await;
                }
                if !std::mem::replace(&mut signed, true) {
                    story.tell(&format!("Two people sign: {}, each with their own key.", APPROVERS.join(" and ")));
                }
            }
            Some(_) | None => {}
        }
        if Instant::now() >= deadline {
            let reason = text_of(&now, "reason").or(text_of(&now, "state")).unwrap_or("its state is unknown");
            return Err(Failure::failed(format!("{run} did not end within {} s: {reason}", MOVED_WITHIN.as_secs())));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    seen.run_ended_ms = Some(now_ms().saturating_sub(killed));
    story.tell(&format!("Done: {SERVICE} runs in {NEW}, and its public name and {WRITER_NAME} point there."));
    seen.warned = Some(until_warning(stand, true).await);
    Ok(())
}

/// Waits until `status` warns of a second writer, or no longer does; returns false if that never happened.
async fn until_warning(stand: &Stand, wanted: bool) -> bool {
    let deadline = Instant::now() + SEEN_WITHIN / 6;
    while Instant::now() < deadline {
        let said = command(stand, "operator", &["status"]).await;
        if said.is_ok_and(|said| said.contains(WARNING) == wanted) {
            return true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    false
}

async fn until(
    stand: &Stand,
    args: &[&str],
    within: Duration,
    reached: impl Fn(&Value) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + within;
    let mut last = Value::Null;
    while Instant::now() < deadline {
        match ask(stand, "operator", args).await {
            Ok(value) if reached(&value) => return Ok(()),
            Ok(value) => last = value,
            Err(failure) => last = Value::String(failure.to_string()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let seconds = within.as_secs();
    Err(Failure::failed(format!(
        "`meshctl {}` did not show the expected state within {seconds} s: {last}",
        args.join(" ")
    )))
}

/// The JSON that a command prints.
async fn ask(stand: &Stand, person: &str, args: &[&str]) -> Result<Value, Failure> {
    let said = command(stand, person, &[&["--json"], args].concat()).await?;
    serde_json::from_str(&said).map_err(Failure::answer)
}

async fn command(stand: &Stand, person: &str, args: &[&str]) -> Result<String, Failure> {
    command_within(stand, person, args, COMMAND_WITHIN).await
}

/// The real command; what it prints is part of an error only.
pub(crate) async fn command_within(
    stand: &Stand,
    person: &str,
    args: &[&str],
    within: Duration,
) -> Result<String, Failure> {
    let mut command = stand.programs.meshctl(&stand.layout.profile_of(person));
    command.args(args).env("NO_COLOR", "1");
    let shown = format!("meshctl {}", args.join(" "));
    let ended = tokio::time::timeout(within, command.output()).await;
    let ended = ended.map_err(|_| Failure::failed(format!("`{shown}` did not end")))?;
    let ended = ended.map_err(|error| Failure::failed(format!("`{shown}`: {error}")))?;
    if ended.status.success() {
        return Ok(String::from_utf8_lossy(&ended.stdout).into_owned());
    }
    let details = String::from_utf8_lossy(&ended.stderr).lines().map(str::to_owned).collect();
    Err(Failure::failed(format!("`{shown}` ended with {}", ended.status)).details(details))
}

impl Incident {
    async fn judge(&mut self, host: &Host, killed: u64, returned: u64) {
        let pages = match host.stand.world.queue() {
            Some(queue) => host.double.messages(queue).await,
            None => Err("the double's world has no queue".to_owned()),
        };
        if let Some(pages) = self.seen("pages", pages) {
            let since = pages.iter().filter(|page| page.at_ms >= killed).map(|page| page.at_ms - killed);
            self.page_ms = since.min();
        }
        let seen = (host.double.writing().await, host.double.activities().await);
        if let (Some(spans), Some(activities)) = (self.seen("writes", seen.0), self.seen("the provider's time", seen.1))
        {
            self.judge_writes(&spans, &activities, killed, returned);
        }
    }

    fn seen<T>(&mut self, what: &str, seen: Result<T, String>) -> Option<T> {
        seen.map_err(|error| self.failures.push(format!("{what} could not be observed: {error}"))).ok()
    }

    fn judge_writes(&mut self, spans: &[Span], activities: &[Activity], killed: u64, returned: u64) {
        let first = spans.iter().filter(|span| span.region == NEW).map(|span| span.from_ms).min();
        self.first_write_ms = first.map(|first| first.saturating_sub(killed));
        let closed = last_write(spans, OLD).unwrap_or_default().max(returned);
        self.closed_ms = Some(closed - returned);
        let old = activities.iter().filter(|activity| activity.resource.starts_with(&format!("{OLD}/")));
        let busy = old.map(|one| (one.started_ms.max(returned), one.ended_ms.unwrap_or(u64::MAX).min(closed)));
        self.provider_ms = Some(union_ms(busy.collect()));
        self.two_writers_before_ms = Some(two_writers_ms(spans, (0, returned)));
        self.two_writers_after_ms = Some(two_writers_ms(spans, (returned, u64::MAX)));
    }
}

/// The longest time, within a window, from one region's write to another's during which both accepted writes. A single write
/// within the time of the other region's is a millisecond.
pub(crate) fn two_writers_ms(spans: &[Span], (from, to): (u64, u64)) -> u64 {
    let both = spans.iter().filter(|span| span.region == OLD).flat_map(|old| {
        let new = spans.iter().filter(|span| span.region == NEW);
        new.map(|new| (old.from_ms.max(new.from_ms).max(from), old.to_ms.min(new.to_ms).min(to)))
    });
    both.filter(|(start, end)| start <= end).map(|(start, end)| end - start + 1).max().unwrap_or(0)
}

impl Judged for Incident {
    fn fail(&mut self, why: String) {
        self.failures.push(why);
    }

    fn conclude(&mut self) -> bool {
        let mut expect = |holds: bool, what: &str| {
            if !holds {
                self.failures.push(what.to_owned());
            }
        };
        expect(self.down_ms.is_some(), "the mesh did not report the dead region as down");
        expect(self.page_ms.is_some(), "nobody was paged");
        expect(self.first_write_ms.is_some(), "the new region accepted no write");
        expect(self.dns_moved_ms.is_some(), "the public name does not point to the new region");
        expect(self.two_writers_before_ms == Some(0), "two databases accepted writes before the region came back");
        expect(self.warned == Some(true), "`meshctl status` did not warn that the old region may still accept writes");
        expect(
            self.warning_ended == Some(true),
            "`meshctl status` still warns of the old region, or it was never closed",
        );
        self.failures.extend(self.home.failures());
        self.held = self.failures.is_empty();
        self.held
    }

    fn report(&self) -> String {
        let ms = |value: Option<u64>| {
            value.map_or_else(|| "not observed".to_owned(), |ms| text::duration(Duration::from_millis(ms)))
        };
        let two = |value: Option<u64>| if value == Some(0) { "never".to_owned() } else { ms(value) };
        let row = |label: &str, value: String| format!("    {label:<27}{value}\n");
        let closed = format!("{} (RDS: {})", ms(self.closed_ms), ms(self.provider_ms));
        let mut out = format!("\nWhat clients and an outside judge saw\n\n  after the death of {OLD}\n");
        for (label, value) in [
            ("reported as down".to_owned(), ms(self.down_ms)),
            ("people on call notified".to_owned(), ms(self.page_ms)),
            (format!("first write in {NEW}"), ms(self.first_write_ms)),
            ("public name moved".to_owned(), ms(self.dns_moved_ms)),
            ("two writers".to_owned(), two(self.two_writers_before_ms)),
        ] {
            out.push_str(&row(&label, value));
        }
        out.push_str("\n  after its return\n");
        out.push_str(&row("old database closed", closed));
        out.push_str(&row("two writers", two(self.two_writers_after_ms)));
        out.push_str("\n  on the way home\n");
        out.push_str(&row("nobody could write for", ms(self.home.pause_ms)));
        out.push_str(&row("two writers", two(self.home.two_writers_ms)));
        let missing = self.home.missing_writes.map_or_else(|| "not observed".to_owned(), |missing| missing.to_string());
        out.push_str(&row("acknowledged writes lost", missing));
        out.push_str(&format!("\n  the application, via {WRITER_NAME}\n"));
        out.push_str(&row("wrote in", self.home.application_regions.join(", ")));
        out.push_str(&ending(&self.failures));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(region: &str, from_ms: u64, to_ms: u64) -> Span {
        Span { region: region.to_owned(), from_ms, to_ms, writes: 2 }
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
    fn the_time_until_the_old_writer_is_closed_counts_from_its_return_with_the_part_of_the_provider() {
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
        let mut seen = Incident::default();
        seen.judge_writes(&spans, &activities, 1_000, 7_000);
        assert_eq!((seen.first_write_ms, seen.closed_ms, seen.provider_ms), (Some(3_000), Some(1_500), Some(500)));
        assert_eq!((seen.two_writers_before_ms, seen.two_writers_after_ms), (Some(0), Some(1_401)));
    }

    #[test]
    fn an_incident_holds_only_if_everything_was_observed_and_right() {
        let good = Incident {
            down_ms: Some(1),
            page_ms: Some(1),
            first_write_ms: Some(1),
            dns_moved_ms: Some(1),
            two_writers_before_ms: Some(0),
            warned: Some(true),
            warning_ended: Some(true),
            home: Home {
                first_write_ms: Some(1),
                two_writers_ms: Some(0),
                missing_writes: Some(0),
                application_regions: [OLD, NEW, OLD].map(str::to_owned).into(),
                ..Home::default()
            },
            ..Incident::default()
        };
        assert!(good.clone().conclude());
        let spoilt: [fn(&mut Incident); 7] = [
            |bad| bad.home.application_regions.truncate(2),
            |bad| bad.home.missing_writes = Some(1),
            |bad| bad.page_ms = None,
            |bad| bad.first_write_ms = None,
            |bad| bad.two_writers_before_ms = Some(1),
            |bad| bad.warned = Some(false),
            |bad| bad.warning_ended = None,
        ];
        for spoil in spoilt {
            let mut bad = good.clone();
            spoil(&mut bad);
            assert!(!bad.conclude());
            assert_eq!(bad.failures.len(), 1, "{:?}", bad.failures);
        }
    }
}
