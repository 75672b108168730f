//! The state of the mesh, and of one service.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::Verdict;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::manifest::{RegionRole, WriterMode};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::RunState;
use mesh_core::state::{AuthorityState, Freeze, Service};
use mesh_proto::v1;
use mesh_view::status::cool_down_until;
pub use mesh_view::status::{View, members_json};

use crate::output::Paint;
use crate::render::table::Table;
use crate::render::{attention, home, rollout, text, why};
use mesh_view::readiness;

/// Renders the status as text.
pub trait Shown {
    fn render(&self, paint: Paint) -> String;
    /// What `watch` shows of each service and of the mesh, without values that change only because time passes.
    fn lines(&self) -> BTreeMap<String, String>;
}

impl Shown for View {
    fn render(&self, paint: Paint) -> String {
        let mut out = format!("mesh {}\n", paint.bold(&self.mesh));
        if self.stale {
            out.push_str(&format!(
                "{} from node {} alone, without a quorum: it may be out of date\n",
                paint.yellow("STALE:"),
                self.answered_by
            ));
        }
        let attention = attention::section(&self.attention, self.now, paint);
        if !attention.is_empty() {
            out = format!("{attention}{out}");
        }
        out.push_str(&format!("\n{}\n{}", paint.bold("Services"), service_table(self, paint)));
        out.push_str(&home::lines(&self.services));
        if self.signals_left_out > 0 {
            out.push_str(&format!(
                "  {} more signals are not counted here: `meshctl why-not SERVICE` counts all\n",
                self.signals_left_out
            ));
        }
        out.push_str(&format!("\n{}\n{}", paint.bold("Automatic failover"), automatic_failover(self, paint)));
        out.push_str(&format!("\n{}\n{}", paint.bold("Agents"), agent_table(self, paint)));
        out.push_str(&format!("\n{}\n{}", paint.bold("Coordinators"), coordinators(&self.membership, paint)));
        out
    }

    fn lines(&self) -> BTreeMap<String, String> {
        let mut lines = BTreeMap::new();
        let leader = match self.membership.leader {
            0 => "no coordinator leads".to_owned(),
            node => format!("node {node} leads in term {}", self.membership.term),
        };
        lines.insert("leader".to_owned(), leader);
        if let Some(freeze) = self.freeze.as_ref().filter(|freeze| freeze.until > self.now) {
            lines.insert("freeze".to_owned(), format!("every service is {}", frozen(freeze)));
        }
        for item in &self.attention {
            let commands: Vec<String> = item.remedies.iter().map(|remedy| format!("`{}`", remedy.command)).collect();
            // The remaining time of a limit is left out, because it changes constantly.
            let subject = format!("{} {}", item.service, item.subject);
            lines.insert(
                format!("attention {}", item.kind.name()) + &subject,
                format!("{}: {}", item.service, commands.join(", ")),
            );
        }
        for (id, service) in &self.services {
            if let Some(judged) = self.evaluations.get(id) {
                lines.insert(format!("{id} verdict"), why::headline(judged));
            }
            let run = service.current_run.as_ref().map_or_else(
                || format!("active in {}, no run in progress", service.active),
                |run| format!("active in {}, run {run} is in progress: meshctl watch {run}", service.active),
            );
            lines.insert(format!("{id} run"), format!("{id}: {run}"));
            if let Some(freeze) = service.freeze.as_ref().filter(|freeze| freeze.until > self.now) {
                lines.insert(format!("{id} freeze"), format!("{id}: {}", frozen(freeze)));
            }
        }
        lines
    }
}

fn service_table(view: &View, paint: Paint) -> String {
    if view.services.is_empty() {
        return "  none; `meshctl apply FILE` adds one\n".to_owned();
    }
    let mut table = Table::new(&["service", "mode", "active", "standby", "run", "checks passing"]);
    for (id, service) in &view.services {
        let standby: Vec<&str> =
            service.manifest.regions.keys().filter(|region| **region != service.active).map(|r| r.as_str()).collect();
        table.row(vec![
            id.to_string(),
            mode(service).to_owned(),
            service.active.to_string(),
            standby.join(", "),
            run(view, id, service),
            health(&view.signals_of(id)),
        ]);
    }
    table.render("  ", paint.width)
}

/// The service's run, followed by its state unless it is running: `maip-g2 HELD`.
fn run(view: &View, id: &ServiceId, service: &Service) -> String {
    let Some(run) = &service.current_run else { return "-".to_owned() };
    match view.runs.get(id) {
        Some((RunState::Running, _)) | None => run.to_string(),
        Some((state, _)) => format!("{run} {}", state.name().to_uppercase()),
    }
}

/// Verdicts, freezes and cool-downs.
fn automatic_failover(view: &View, paint: Paint) -> String {
    let mut out = String::new();
    if let Some(freeze) = view.freeze.as_ref().filter(|freeze| freeze.until > view.now) {
        out.push_str(&format!("  {} every service, {}\n", paint.yellow("FROZEN:"), frozen(freeze)));
    }
    for (id, service) in &view.services {
        let mode = service.manifest.policy.automatic.name();
        out.push_str(&format!("  {}  automatic: {mode}\n", paint.bold(id.as_str())));
        match view.evaluations.get(id) {
            Some(judged) => {
                out.push_str(&verdicts(judged, paint));
                out.push_str(&way_out(service, judged));
            }
            None => out.push_str("    not judged yet: this coordinator is not the leader, or has just become it\n"),
        }
        if let Some(known) = readiness::of(service, view.readiness_checks.get(id)) {
            out.push_str(&format!("    {}\n", known.line(view.now)));
        }
        if let (Some(run), Some((_, waits))) = (&service.current_run, view.runs.get(id)) {
            for wait in waits {
                out.push_str(&format!("    {run} waits at {}: {}\n", wait.step, wait.sentence(run, view.now)));
            }
        }
        let notes = restraints(view, service).into_iter().chain(astray(service, &view.signals_of(id)));
        for note in notes.chain(view.aws_health(service, view.now)) {
            out.push_str(&format!("    {note}\n"));
        }
    }
    out
}

fn agent_table(view: &View, paint: Paint) -> String {
    if view.agents.is_empty() {
        return "  none has registered yet\n".to_owned();
    }
    let mut table = Table::new(&["agent", "region", "state", "heard", "steps", "version"]).spare(2);
    for agent in &view.agents {
        table.row(vec![
            agent.agent.clone(),
            agent.region.clone(),
            state(agent),
            heard(agent.last_heard_ms_ago),
            agent.open_intents.to_string(),
            agent.version.clone(),
        ]);
    }
    table.render("  ", paint.width)
}

fn frozen(freeze: &Freeze) -> String {
    format!("frozen until {} by {}: {}", text::time(freeze.until), text::person(&freeze.by), freeze.reason)
}

/// Where nothing is decided automatically, a person has to know the commands.
fn way_out(service: &Service, judged: &JudgementRecord) -> String {
    let (id, active) = (&service.manifest.service, &service.active);
    mesh_view::status::way_out(service, judged).map_or_else(String::new, |remedies| {
        let commands: String = remedies.iter().map(|remedy| format!("      {}\n", remedy.command)).collect();
        format!("    {active} is down, and {id} moves only if you start a failover:\n{commands}")
    })
}

fn verdicts(judged: &JudgementRecord, paint: Paint) -> String {
    let mut out: String = judged
        .regions
        .iter()
        .map(|(region, verdict)| format!("    {region}  {}\n", why::in_a_line(verdict, judged.at, paint)))
        .collect();
    match &judged.conclusion {
        Conclusion::Nothing { .. } => {}
        Conclusion::Blocked { text } => {
            out.push_str(&format!("    does not act: {text}  (meshctl why-not {})\n", judged.service));
        }
        Conclusion::Notify { to, text } => out.push_str(&format!("    a person should move it to {to}: {text}\n")),
        Conclusion::Act { to, .. } => out.push_str(&format!("    moves to {to}\n")),
    }
    out
}

/// The conditions that keep the service from moving.
fn restraints(view: &View, service: &Service) -> Vec<String> {
    let now = view.now;
    let mut notes: Vec<String> =
        service.freeze.as_ref().filter(|freeze| freeze.until > now).map(frozen).into_iter().collect();
    let id = &service.manifest.service;
    if let Some((rollout, _)) = service.rolling() {
        let paused = if rollout.paused.is_some() { ", PAUSED" } else { "" };
        let line = rollout::line(service, now);
        notes.push(format!("rollout {}: {line}{paused} (meshctl rollout status {id})", rollout.name));
    } else if !service.shares.is_empty() {
        // The command sends every client to the active region, and is refused during a run.
        let health = view.evaluations.get(id).and_then(|judged| judged.regions.get(&service.active));
        let fails = health.is_some_and(|health| matches!(health.verdict, Verdict::Down | Verdict::Suspect));
        let advice = match fails || service.current_run.is_some() {
            true => String::new(),
            false => format!(" (meshctl shift {id} {}=100 ends it)", service.active),
        };
        notes.push(format!("traffic is shifted: {}{advice}", service.shares));
    }
    for left in service.unreconciled() {
        notes.push(format!("writes that {} accepted may be missing: meshctl reconcile {}", left.region, left.run));
    }
    notes.extend(service.scheduled.as_ref().filter(|it| it.missed.is_none()).map(|scheduled| {
        format!(
            "switches over to {} at {}, scheduled by {} (`--at never` cancels it)",
            scheduled.to,
            text::minute(scheduled.at),
            text::person(&scheduled.by)
        )
    }));
    notes.extend(service.drill().map(|drill| {
        let stage = super::drill::stage(drill);
        format!("a drill is in progress: {stage} (meshctl drill {id} follows it, --end REASON ends it)")
    }));
    if service.unconfirmed {
        let because = match &service.newer {
            None => "restored from a backup".to_owned(),
            Some(newer) => {
                format!(
                    "agent {} has seen generation {}, this mesh knows {}",
                    newer.agent, newer.generation, newer.known
                )
            }
        };
        let until = match service.manifest.writer {
            WriterMode::Single if !service.manifest.fence.is_leased() => {
                "the mesh changes nothing until you name the region that writes"
            }
            WriterMode::Single => "no region may write until you name the one that does",
            WriterMode::Multi => "its names stay as they are until you name the region that serves",
        };
        notes.push(format!("{because}: {until} (meshctl arm {id})"));
    }
    let until = cool_down_until(service).filter(|until| *until > now);
    notes.extend(until.map(|until| {
        format!(
            "cool-down until {} after an automatic move (meshctl ack {} ends it)",
            text::time(until),
            service.manifest.service
        )
    }));
    notes
}

/// The names that point clients to the wrong region. They are not listed during a run, when that is temporary.
fn astray(service: &Service, signals: &[&Signal]) -> BTreeSet<String> {
    let is_due = |signal: &&&Signal| {
        let is_settled = service.armed && service.current_run.is_none();
        is_settled && signal.is_of_records() && signal.region == service.active
    };
    let lines = signals.iter().filter(is_due).filter_map(|signal| match &signal.reading {
        Reading::Drift { reason, .. } => Some(format!("{reason}: meshctl traffic repair {}", service.manifest.service)),
        Reading::Passing { .. }
        | Reading::Failing { .. }
        | Reading::ReplicaLag { .. }
        | Reading::Items { .. }
        | Reading::Fence { .. }
        | Reading::Unknown { .. } => None,
    });
    lines.collect()
}

fn heard(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |ms| format!("{} ago", text::duration(std::time::Duration::from_millis(ms))))
}

fn writer(service: &Service) -> &'static str {
    match service.manifest.writer {
        WriterMode::Single => "single",
        WriterMode::Multi => "multi",
    }
}

/// `us-east-1 4/4, us-west-2 3/4`: how many of the observers' views pass.
fn health(signals: &[&Signal]) -> String {
    let mut regions: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for signal in signals.iter().filter(|signal| !signal.is_of_records()) {
        let passing = match signal.reading {
            Reading::Passing { .. } => 1,
            Reading::Failing { .. } => 0,
            Reading::ReplicaLag { .. }
            | Reading::Items { .. }
            | Reading::Fence { .. }
            | Reading::Drift { .. }
            | Reading::Unknown { .. } => continue,
        };
        let entry = regions.entry(signal.region.as_str()).or_default();
        *entry = (entry.0 + passing, entry.1 + 1);
    }
    if regions.is_empty() {
        return "not observed".to_owned();
    }
    let parts: Vec<String> =
        regions.iter().map(|(region, (passing, all))| format!("{region} {passing}/{all}")).collect();
    parts.join(", ")
}

fn state(agent: &v1::AgentStatus) -> String {
    match (agent.connected, &agent.via) {
        (false, _) => "NOT CONNECTED".to_owned(),
        (true, None) => "connected".to_owned(),
        (true, Some(via)) => format!("via {via}"),
    }
}

pub fn coordinators(membership: &v1::Membership, paint: Paint) -> String {
    let mut table = Table::new(&["node", "address", "region", "role", "log", "heard"]);
    for member in &membership.members {
        let role = match (member.id == membership.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        table.row(vec![
            member.id.to_string(),
            member.address.clone(),
            member.region.clone(),
            role.to_owned(),
            member.matched_index.map_or_else(|| "-".to_owned(), |index| index.to_string()),
            heard(member.last_heard_ms_ago),
        ]);
    }
    let leader = if membership.leader == 0 { "NO LEADER: nothing changes until a majority agrees\n" } else { "" };
    let differing = membership.members.iter().filter(|member| member.state_differs).map(|member| {
        let what = match member.state_unclear {
            false => "the majority: it adopts their state when it restarts",
            true => "the leader, and no majority agrees: start the coordinators that are down (`meshctl doctor`)",
        };
        format!("  node {} HAS A DIFFERENT STATE than {what}\n", member.id)
    });
    let table = table.render("  ", paint.width);
    format!("{table}  {leader}term {}\n{}", membership.term, differing.collect::<String>())
}

pub fn service(view: &View, service: &Service, paint: Paint) -> String {
    let (manifest, now) = (&service.manifest, view.now);
    let id = &manifest.service;
    let mut out = attention::section(&view.attention_of(id), now, paint);
    out.push_str(&format!("{}  {}\n", paint.bold(id.as_str()), manifest.description));
    let mut line = |name: &str, value: String| out.push_str(&format!("  {name:<12} {value}\n"));
    line("active", service.active.to_string());
    line("writer", writer(service).to_owned());
    let arm = if service.armed { String::new() } else { format!("  (meshctl arm {})", manifest.service) };
    line("mode", format!("{}{arm}", mode(service)));
    line(
        "manifest",
        format!(
            "version {} by {} at {}",
            service.version,
            text::person(&service.applied_by),
            text::time(service.applied_at)
        ),
    );
    line("generation", service.generation.to_string());
    line(
        "objectives",
        format!("RTO {}, RPO {}", text::duration(manifest.objectives.rto), text::duration(manifest.objectives.rpo)),
    );
    line(
        "run",
        service.current_run.as_ref().map_or_else(
            || "none".to_owned(),
            |run| {
                let held = matches!(view.runs.get(id), Some((RunState::Held { .. }, _)));
                format!("{run}{}  (meshctl watch {run})", if held { " HELD" } else { "" })
            },
        ),
    );
    if let Some(run) = &service.procedure {
        line("procedure", format!("{run}  (meshctl watch {run})"));
    }
    out.push_str(&format!("\nRegions\n{}", regions(service, paint)));
    let notes = restraints(view, service).into_iter().chain(astray(service, &view.signals_of(id)));
    for note in notes.chain(view.aws_health(service, now)) {
        out.push_str(&format!("\n{} {note}\n", paint.yellow("note:")));
    }
    for episode in text::episodes(&service.episodes) {
        out.push_str(&format!("\n{} {episode}\n", paint.yellow("notified:")));
    }
    for call in service.open_calls.iter().filter(|call| call.until > now) {
        out.push_str(&format!(
            "\n{} a call of generation {} to {} may still arrive until {}\n",
            paint.yellow("note:"),
            call.generation,
            call.resource,
            text::time(call.until)
        ));
    }
    out.push_str(&format!("\nSeen by the agents\n{}", signal_table(&view.signals_of(id), now, paint)));
    out
}

/// Whether the service is armed or only observed.
const fn mode(service: &Service) -> &'static str {
    if service.armed { "armed" } else { "observing" }
}

fn regions(service: &Service, paint: Paint) -> String {
    let mut table = Table::new(&["region", "role", "serves", "may write"]);
    let shares = &service.shares;
    for (region, role) in &service.manifest.regions {
        let role = match role {
            RegionRole::Primary => "primary",
            RegionRole::Standby => "standby",
        };
        let authority = service.authority.get(region).map(|authority| match &authority.state {
            AuthorityState::Granted => format!("yes, generation {}", authority.generation),
            AuthorityState::Closed { run } => format!("no, closed by {run}"),
            AuthorityState::Ending { wanted } => format!("ending, generation {wanted} is wanted"),
            AuthorityState::Proven { run, proof } => format!("no, closed in {run}: {proof}"),
            AuthorityState::ClosedByConsent { run, .. } => {
                format!("NOT PROVEN closed: accepted by two people in {run}")
            }
        });
        let serves = match (shares.is_empty(), *region == service.active) {
            (true, true) => "yes".to_owned(),
            (true, false) => "no".to_owned(),
            (false, _) => shares.percent_in(&service.manifest, region),
        };
        table.row(vec![region.to_string(), role.to_owned(), serves, authority.unwrap_or_else(|| "-".to_owned())]);
    }
    table.render("  ", paint.width)
}

fn signal_table(signals: &[&Signal], now: Timestamp, paint: Paint) -> String {
    if signals.is_empty() {
        return "  nothing yet\n".to_owned();
    }
    let mut sorted: Vec<&&Signal> = signals.iter().collect();
    sorted.sort_by_key(|signal| (signal.region.clone(), signal.subject.clone(), signal.observer.clone()));
    let mut table = Table::new(&["region", "subject", "observer", "sees", "when"]);
    for signal in sorted {
        let sees = match &signal.reading {
            Reading::Passing { latency } => format!("passing, {}", text::duration(*latency)),
            Reading::Failing { reason, since } => {
                format!("FAILING for {}: {}", text::duration(now.since(*since)), text::clip(reason, 80))
            }
            Reading::ReplicaLag { lag } => format!("lag {}", text::duration(*lag)),
            Reading::Items { from, there, here } => format!("{here} items, {there} in {from}"),
            Reading::Fence { state, .. } => state.name().to_owned(),
            Reading::Drift { reason, .. } => format!("DRIFT: {}", text::clip(reason, 80)),
            Reading::Unknown { reason } => format!("unknown: {}", text::clip(reason, 80)),
        };
        table.row(vec![
            signal.region.to_string(),
            signal.subject.clone(),
            signal.observer.to_string(),
            sees,
            format!("{} ago", text::duration(now.since(signal.at))),
        ]);
    }
    table.render("  ", paint.width)
}
