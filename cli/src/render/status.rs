//! The state of the mesh, and of one service.

use std::collections::BTreeMap;

use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord};
use mesh_core::health::HealthStatus;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::manifest::{RegionRole, WriterMode};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::RunState;
use mesh_core::state::{AuthorityState, Service};
use mesh_proto::v1;
use mesh_view::status::{self, ServiceView, frozen};
pub use mesh_view::status::{MeshStatus, members_json};

use crate::output::TextStyle;
use crate::render::table::Table;
use crate::render::{alerts, failback, rollout, text, why};

/// Widest reason of one observer.
const REASON_LEN_MAX: usize = 80;

pub fn render(view: &MeshStatus, style: TextStyle) -> String {
    let mut out = format!("mesh {}\n", style.bold(&view.mesh));
    if view.stale {
        out.push_str(&format!(
            "{} from node {} alone, without a quorum: it may be out of date\n",
            style.yellow("STALE:"),
            view.answered_by
        ));
    }
    let alert_conditions = alerts::section(&view.alert_conditions, view.now, style);
    if !alert_conditions.is_empty() {
        out = format!("{alert_conditions}{out}");
    }
    out.push_str(&format!("\n{}\n{}", style.bold("Services"), service_table(view, style)));
    out.push_str(&failback::lines(&view.services));
    if view.signals_omitted > 0 {
        out.push_str(&format!(
            "  {} more signals are not counted here: `meshctl why SERVICE` counts all\n",
            view.signals_omitted
        ));
    }
    out.push_str(&format!("\n{}\n{}", style.bold("Automatic failover"), automatic_failover(view, style)));
    out.push_str(&format!("\n{}\n{}", style.bold("Agents"), agent_table(view, style)));
    out.push_str(&format!("\n{}\n{}", style.bold("Coordinators"), coordinators(&view.membership, style)));
    out
}

/// What `watch` shows of each service and of the mesh, without values that change only because time passes.
pub fn lines(view: &MeshStatus) -> BTreeMap<String, String> {
    let mut lines = BTreeMap::new();
    let leader = match view.membership.leader {
        0 => "no coordinator leads".to_owned(),
        node => format!("node {node} leads in term {}", view.membership.term),
    };
    lines.insert("leader".to_owned(), leader);
    if let Some(freeze) = view.active_freeze(None) {
        lines.insert("freeze".to_owned(), format!("every service is {}", frozen(freeze)));
    }
    for condition in &view.alert_conditions {
        let commands: Vec<String> =
            condition.remediations.iter().map(|remediation| format!("`{}`", remediation.command)).collect();
        // The remaining time of a limit is left out, because it changes constantly.
        let subject = format!("{} {}", condition.service, condition.subject);
        lines.insert(
            format!("alert {}", condition.kind.name()) + &subject,
            format!("{}: {}", condition.service, commands.join(", ")),
        );
    }
    for (id, service) in &view.services {
        if let Some(evaluation) = view.evaluations.get(id) {
            lines.insert(format!("{id} health"), why::headline(evaluation));
        }
        let run = service.current_run.as_ref().map_or_else(
            || format!("active in {}, no run in progress", service.active),
            |run| format!("active in {}, run {run} is in progress: meshctl run watch {run}", service.active),
        );
        lines.insert(format!("{id} run"), format!("{id}: {run}"));
        if let Some(freeze) = view.active_freeze(Some(id)) {
            lines.insert(format!("{id} freeze"), format!("{id}: {}", frozen(freeze)));
        }
    }
    lines
}

fn service_table(view: &MeshStatus, style: TextStyle) -> String {
    if view.services.is_empty() {
        return "  none; `meshctl apply FILE` adds one\n".to_owned();
    }
    let mut table = Table::new(&["service", "mode", "active", "standby", "run", "checks passing"]);
    for (id, service) in &view.services {
        let standby: Vec<&str> = ServiceView::new(view, service).standbys().map(|region| region.as_str()).collect();
        table.row(vec![
            id.to_string(),
            mode(service).to_owned(),
            service.active.to_string(),
            standby.join(", "),
            run(view, id, service),
            health(&view.signals_for(id)),
        ]);
    }
    table.render("  ", style.width)
}

/// The service's run, followed by its state unless it is running: `shop-g2 BLOCKED`.
fn run(view: &MeshStatus, id: &ServiceId, service: &Service) -> String {
    let Some(run) = &service.current_run else { return "-".to_owned() };
    match view.runs.get(id) {
        Some((RunState::Running, _)) | None => run.to_string(),
        Some((state, _)) => format!("{run} {}", state.name().to_uppercase()),
    }
}

/// Health, freezes and cooldowns.
fn automatic_failover(view: &MeshStatus, style: TextStyle) -> String {
    let mut out = String::new();
    if let Some(freeze) = view.active_freeze(None) {
        out.push_str(&format!("  {} every service, {}\n", style.yellow("FROZEN:"), frozen(freeze)));
    }
    for service_view @ ServiceView { id, service, .. } in view.service_views() {
        out.push_str(&format!(
            "  {}  automatic: {}\n",
            style.bold(id.as_str()),
            service.manifest.policy.automatic.name()
        ));
        let mut lines = match service_view.evaluation {
            Some(record) => evaluation(record, style),
            None => vec!["not evaluated yet: this coordinator is not the leader, or was just elected".to_owned()],
        };
        if let Some((problem, remediations)) = service_view.manual_failover() {
            lines.push(problem + ":");
            lines.extend(remediations.iter().map(|remediation| format!("  {}", remediation.command)));
        }
        lines.extend(service_view.readiness().map(|readiness| readiness.line(view.now).to_string()));
        if let (Some(run), Some((_, waits))) = (&service.current_run, view.runs.get(id)) {
            lines.extend(
                waits.iter().map(|wait| format!("{run} waits at {}: {}", wait.step, wait.describe(run, view.now))),
            );
        }
        out.extend(lines.into_iter().chain(notes(service_view)).map(|line| format!("    {line}\n")));
    }
    out
}

fn evaluation(evaluation: &EvaluationRecord, style: TextStyle) -> Vec<String> {
    let EvaluationRecord { service, at, regions, conclusion, .. } = evaluation;
    let is_blocked = matches!(conclusion, Conclusion::Blocked { .. });
    let hint = if is_blocked { format!("  (meshctl why {service})") } else { String::new() };
    let regions = regions.iter().map(|(region, health)| format!("{region}  {}", why::health_line(health, *at, style)));
    regions.chain(status::conclusion(conclusion).map(|line| format!("{line}{hint}"))).collect()
}

fn notes(service_view: ServiceView<'_>) -> Vec<String> {
    let freeze = service_view.freeze().map(|freeze| frozen(freeze).to_string());
    freeze
        .into_iter()
        .chain(constraints(service_view.view, service_view.service))
        .chain(service_view.notes().iter().map(ToString::to_string))
        .collect()
}

fn agent_table(view: &MeshStatus, style: TextStyle) -> String {
    if view.agents.is_empty() {
        return "  none has registered yet\n".to_owned();
    }
    let mut table = Table::new(&["agent", "region", "state", "last seen", "steps", "version"]).optional_columns(2);
    for agent in &view.agents {
        table.row(vec![
            agent.agent.clone(),
            agent.region.clone(),
            state(agent),
            format_last_seen(agent.last_seen_ms_ago),
            agent.open_intents.to_string(),
            agent.version.clone(),
        ]);
    }
    table.render("  ", style.width)
}

/// The conditions that keep the service from moving.
fn constraints(view: &MeshStatus, service: &Service) -> Vec<String> {
    let now = view.now;
    let mut notes = Vec::new();
    let id = &service.manifest.service;
    if service.manifest.is_synchronous() {
        notes.push(format!(
            "synchronous standby: {}",
            service.synchronous_standby.as_ref().map_or("NONE", |region| region.as_str())
        ));
    }
    if let Some((rollout, _)) = service.active_rollout() {
        let paused = if rollout.paused.is_some() { ", PAUSED" } else { "" };
        let line = rollout::line(service, now);
        notes.push(format!("rollout {}: {line}{paused} (meshctl status {id} --rollout)", rollout.name));
    } else if !service.shares.is_empty() {
        // The command sends every client to the active region, and is refused during a run.
        let health = view.evaluations.get(id).and_then(|evaluation| evaluation.regions.get(&service.active));
        let fails = health.is_some_and(|health| matches!(health.health, HealthStatus::Down | HealthStatus::Suspect));
        let advice = match fails || service.current_run.is_some() {
            true => String::new(),
            false => format!(" (meshctl traffic shift {id} {}=100 ends it)", service.active),
        };
        notes.push(format!("traffic is shifted: {}{advice}", service.shares));
    }
    notes.extend(service.scheduled.as_ref().filter(|schedule| schedule.missed.is_none()).map(|scheduled| {
        format!(
            "switches over to {} at {}, scheduled by {} (`--at never` cancels it)",
            scheduled.to,
            text::minute(scheduled.at),
            text::person(&scheduled.by)
        )
    }));
    notes.extend(service.drill().map(|drill| {
        let stage = super::drill::stage(drill);
        let abort = format!("meshctl run abort {} --reason TEXT", drill.run);
        format!("a drill is in progress: {stage} (meshctl drill {id} follows it, {abort} ends it)")
    }));
    notes
}

fn format_last_seen(ms: Option<u64>) -> String {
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
    for signal in signals.iter().filter(|signal| !signal.is_dns_check()) {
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
        regions.iter().map(|(region, (passing, total))| format!("{region} {passing}/{total}")).collect();
    parts.join(", ")
}

fn state(agent: &v1::AgentStatus) -> String {
    match (agent.connected, &agent.via) {
        (false, _) => "NOT CONNECTED".to_owned(),
        (true, None) => "connected".to_owned(),
        (true, Some(via)) => format!("via {via}"),
    }
}

pub fn coordinators(membership: &v1::Membership, style: TextStyle) -> String {
    let mut table = Table::new(&["node", "address", "region", "role", "log", "last seen"]);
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
            format_last_seen(member.last_seen_ms_ago),
        ]);
    }
    let leader = if membership.leader == 0 { "NO LEADER: nothing changes until a majority agrees\n" } else { "" };
    let diverged = membership.members.iter().filter(|member| member.state_diverged).map(|member| {
        let description = match member.state_unclear {
            false => "the majority: it adopts their state when it restarts",
            true => "the leader, and no majority agrees: start the coordinators that are down (`meshctl doctor`)",
        };
        format!("  node {} HAS A DIFFERENT STATE than {description}\n", member.id)
    });
    let table = table.render("  ", style.width);
    format!("{table}  {leader}term {}\n{}", membership.term, diverged.collect::<String>())
}

pub fn service(view: &MeshStatus, service: &Service, style: TextStyle) -> String {
    let (manifest, now) = (&service.manifest, view.now);
    let (id, service_view) = (&manifest.service, ServiceView::new(view, service));
    let mut out = alerts::section(&view.alert_conditions_for(id), now, style);
    out.push_str(&format!("{}  {}\n", style.bold(id.as_str()), manifest.description));
    let mut line = |name: &str, value: String| out.push_str(&format!("  {name:<12} {value}\n"));
    line("active", service.active.to_string());
    line("writer", writer(service).to_owned());
    let enable_hint =
        if service.enabled { String::new() } else { format!("  (meshctl service enable {})", manifest.service) };
    line("mode", format!("{}{enable_hint}", mode(service)));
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
    line("objectives", service_view.objectives());
    line(
        "run",
        service.current_run.as_ref().map_or_else(
            || "none".to_owned(),
            |run| {
                let blocked = matches!(view.runs.get(id), Some((RunState::Blocked { .. }, _)));
                format!("{run}{}  (meshctl run watch {run})", if blocked { " BLOCKED" } else { "" })
            },
        ),
    );
    if let Some(run) = &service.procedure {
        line("procedure", format!("{run}  (meshctl run watch {run})"));
    }
    out.push_str(&format!("\nRegions\n{}", regions(service, style)));
    for note in notes(service_view) {
        out.push_str(&format!("\n{} {note}\n", style.yellow("note:")));
    }
    for alert in text::alerts(&service.alerts) {
        out.push_str(&format!("\n{} {alert}\n", style.yellow("notified:")));
    }
    for call in service.open_calls.iter().filter(|call| call.until > now) {
        out.push_str(&format!(
            "\n{} a call of generation {} to {} may still arrive until {}\n",
            style.yellow("note:"),
            call.generation,
            call.resource,
            text::time(call.until)
        ));
    }
    out.push_str(&format!("\nSignals\n{}", signal_table(&service_view.signals(), now, style)));
    out
}

/// Whether the service is enabled or disabled.
const fn mode(service: &Service) -> &'static str {
    if service.enabled { "enabled" } else { "disabled" }
}

fn regions(service: &Service, style: TextStyle) -> String {
    let mut table = Table::new(&["region", "role", "serves", "may write"]);
    let shares = &service.shares;
    for (region, role) in &service.manifest.regions {
        let role = match role {
            RegionRole::Primary => "primary",
            RegionRole::Standby => "standby",
        };
        let authority = service.authority.get(region).map(|authority| match &authority.state {
            AuthorityState::Granted => format!("yes, generation {}", authority.generation),
            AuthorityState::Fenced { run } => format!("no, fenced by {run}"),
            AuthorityState::Revoking { next_generation } => {
                format!("expiring, generation {next_generation} is pending")
            }
            AuthorityState::Proven { run, proof } => format!("no, fenced in {run}: {proof}"),
            AuthorityState::AssumedFenced { run, .. } => {
                format!("NOT PROVEN fenced: accepted by two people in {run}")
            }
        });
        let serves = match (shares.is_empty(), *region == service.active) {
            (true, true) => "yes".to_owned(),
            (true, false) => "no".to_owned(),
            (false, _) => shares.percent_in(&service.manifest, region),
        };
        table.row(vec![region.to_string(), role.to_owned(), serves, authority.unwrap_or_else(|| "-".to_owned())]);
    }
    table.render("  ", style.width)
}

fn signal_table(signals: &[&Signal], now: Timestamp, style: TextStyle) -> String {
    if signals.is_empty() {
        return "  nothing yet\n".to_owned();
    }
    let mut table = Table::new(&["region", "subject", "observer", "result", "when"]);
    for signal in signals {
        table.row(vec![
            signal.region.to_string(),
            signal.subject.clone(),
            signal.observer.to_string(),
            status::reading(signal, now, REASON_LEN_MAX).to_string(),
            format!("{} ago", text::duration(now.since(signal.at))),
        ]);
    }
    table.render("  ", style.width)
}
