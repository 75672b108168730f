//! The state of the mesh, and of one service.

use std::collections::BTreeMap;

use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::Verdict;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::manifest::{RegionRole, WriterMode};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::RunState;
use mesh_core::state::{AuthorityState, Service};
use mesh_proto::v1;
use mesh_view::status::{self, ServiceView, frozen};
pub use mesh_view::status::{View, members_json};

use crate::output::Paint;
use crate::render::table::Table;
use crate::render::{attention, home, rollout, text, why};

/// Widest reason of one observer.
const REASON_LEN_MAX: usize = 80;

pub fn render(view: &View, paint: Paint) -> String {
    let mut out = format!("mesh {}\n", paint.bold(&view.mesh));
    if view.stale {
        out.push_str(&format!(
            "{} from node {} alone, without a quorum: it may be out of date\n",
            paint.yellow("STALE:"),
            view.answered_by
        ));
    }
    let attention = attention::section(&view.attention, view.now, paint);
    if !attention.is_empty() {
        out = format!("{attention}{out}");
    }
    out.push_str(&format!("\n{}\n{}", paint.bold("Services"), service_table(view, paint)));
    out.push_str(&home::lines(&view.services));
    if view.signals_left_out > 0 {
        out.push_str(&format!(
            "  {} more signals are not counted here: `meshctl why SERVICE` counts all\n",
            view.signals_left_out
        ));
    }
    out.push_str(&format!("\n{}\n{}", paint.bold("Automatic failover"), automatic_failover(view, paint)));
    out.push_str(&format!("\n{}\n{}", paint.bold("Agents"), agent_table(view, paint)));
    out.push_str(&format!("\n{}\n{}", paint.bold("Coordinators"), coordinators(&view.membership, paint)));
    out
}

/// What `watch` shows of each service and of the mesh, without values that change only because time passes.
pub fn lines(view: &View) -> BTreeMap<String, String> {
    let mut lines = BTreeMap::new();
    let leader = match view.membership.leader {
        0 => "no coordinator leads".to_owned(),
        node => format!("node {node} leads in term {}", view.membership.term),
    };
    lines.insert("leader".to_owned(), leader);
    if let Some(freeze) = view.freeze_in_force(None) {
        lines.insert("freeze".to_owned(), format!("every service is {}", frozen(freeze)));
    }
    for item in &view.attention {
        let commands: Vec<String> = item.remedies.iter().map(|remedy| format!("`{}`", remedy.command)).collect();
        // The remaining time of a limit is left out, because it changes constantly.
        let subject = format!("{} {}", item.service, item.subject);
        lines.insert(
            format!("attention {}", item.kind.name()) + &subject,
            format!("{}: {}", item.service, commands.join(", ")),
        );
    }
    for (id, service) in &view.services {
        if let Some(judged) = view.evaluations.get(id) {
            lines.insert(format!("{id} verdict"), why::headline(judged));
        }
        let run = service.current_run.as_ref().map_or_else(
            || format!("active in {}, no run in progress", service.active),
            |run| format!("active in {}, run {run} is in progress: meshctl run watch {run}", service.active),
        );
        lines.insert(format!("{id} run"), format!("{id}: {run}"));
        if let Some(freeze) = view.freeze_in_force(Some(id)) {
            lines.insert(format!("{id} freeze"), format!("{id}: {}", frozen(freeze)));
        }
    }
    lines
}

fn service_table(view: &View, paint: Paint) -> String {
    if view.services.is_empty() {
        return "  none; `meshctl apply FILE` adds one\n".to_owned();
    }
    let mut table = Table::new(&["service", "mode", "active", "standby", "run", "checks passing"]);
    for (id, service) in &view.services {
        let standby: Vec<&str> = ServiceView::of(view, service).standbys().map(|region| region.as_str()).collect();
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
    if let Some(freeze) = view.freeze_in_force(None) {
        out.push_str(&format!("  {} every service, {}\n", paint.yellow("FROZEN:"), frozen(freeze)));
    }
    for it @ ServiceView { id, service, .. } in view.service_views() {
        out.push_str(&format!(
            "  {}  automatic: {}\n",
            paint.bold(id.as_str()),
            service.manifest.policy.automatic.name()
        ));
        let mut lines = match it.evaluation {
            Some(found) => evaluation(found, paint),
            None => vec!["not judged yet: this coordinator is not the leader, or has just become it".to_owned()],
        };
        if let Some((problem, remedies)) = it.manual_failover() {
            lines.push(problem + ":");
            lines.extend(remedies.iter().map(|remedy| format!("  {}", remedy.command)));
        }
        lines.extend(it.readiness().map(|readiness| readiness.line(view.now).to_string()));
        if let (Some(run), Some((_, waits))) = (&service.current_run, view.runs.get(id)) {
            lines.extend(waits.iter().map(|it| format!("{run} waits at {}: {}", it.step, it.sentence(run, view.now))));
        }
        out.extend(lines.into_iter().chain(notes(it)).map(|line| format!("    {line}\n")));
    }
    out
}

fn evaluation(evaluation: &JudgementRecord, paint: Paint) -> Vec<String> {
    let JudgementRecord { service, at, regions, conclusion, .. } = evaluation;
    let is_blocked = matches!(conclusion, Conclusion::Blocked { .. });
    let hint = if is_blocked { format!("  (meshctl why {service})") } else { String::new() };
    let regions = regions.iter().map(|(region, health)| format!("{region}  {}", why::in_a_line(health, *at, paint)));
    regions.chain(status::conclusion(conclusion).map(|line| format!("{line}{hint}"))).collect()
}

fn notes(it: ServiceView<'_>) -> Vec<String> {
    let freeze = it.freeze().map(|freeze| frozen(freeze).to_string());
    freeze
        .into_iter()
        .chain(restraints(it.view, it.service))
        .chain(it.notes().iter().map(ToString::to_string))
        .collect()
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

/// The conditions that keep the service from moving.
fn restraints(view: &View, service: &Service) -> Vec<String> {
    let now = view.now;
    let mut notes = Vec::new();
    let id = &service.manifest.service;
    if let Some((rollout, _)) = service.rolling() {
        let paused = if rollout.paused.is_some() { ", PAUSED" } else { "" };
        let line = rollout::line(service, now);
        notes.push(format!("rollout {}: {line}{paused} (meshctl status {id} --rollout)", rollout.name));
    } else if !service.shares.is_empty() {
        // The command sends every client to the active region, and is refused during a run.
        let health = view.evaluations.get(id).and_then(|judged| judged.regions.get(&service.active));
        let fails = health.is_some_and(|health| matches!(health.verdict, Verdict::Down | Verdict::Suspect));
        let advice = match fails || service.current_run.is_some() {
            true => String::new(),
            false => format!(" (meshctl traffic shift {id} {}=100 ends it)", service.active),
        };
        notes.push(format!("traffic is shifted: {}{advice}", service.shares));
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
        let abort = format!("meshctl run abort {} --reason TEXT", drill.run);
        format!("a drill is in progress: {stage} (meshctl drill {id} follows it, {abort} ends it)")
    }));
    notes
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
    let (id, it) = (&manifest.service, ServiceView::of(view, service));
    let mut out = attention::section(&view.attention_of(id), now, paint);
    out.push_str(&format!("{}  {}\n", paint.bold(id.as_str()), manifest.description));
    let mut line = |name: &str, value: String| out.push_str(&format!("  {name:<12} {value}\n"));
    line("active", service.active.to_string());
    line("writer", writer(service).to_owned());
    let arm = if service.armed { String::new() } else { format!("  (meshctl service enable {})", manifest.service) };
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
    line("objectives", it.objectives());
    line(
        "run",
        service.current_run.as_ref().map_or_else(
            || "none".to_owned(),
            |run| {
                let held = matches!(view.runs.get(id), Some((RunState::Held { .. }, _)));
                format!("{run}{}  (meshctl run watch {run})", if held { " HELD" } else { "" })
            },
        ),
    );
    if let Some(run) = &service.procedure {
        line("procedure", format!("{run}  (meshctl run watch {run})"));
    }
    out.push_str(&format!("\nRegions\n{}", regions(service, paint)));
    for note in notes(it) {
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
    out.push_str(&format!("\nSeen by the agents\n{}", signal_table(&it.signals(), now, paint)));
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
    let mut table = Table::new(&["region", "subject", "observer", "sees", "when"]);
    for signal in signals {
        table.row(vec![
            signal.region.to_string(),
            signal.subject.clone(),
            signal.observer.to_string(),
            status::reading(&signal.reading, now, REASON_LEN_MAX).to_string(),
            format!("{} ago", text::duration(now.since(signal.at))),
        ]);
    }
    table.render("  ", paint.width)
}
