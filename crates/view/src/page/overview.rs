//! `/`: shows whether everything is all right. If not, it shows the problem, its start and the remedy. Then come the
//! runs in progress, and the regions.

use std::collections::BTreeMap;

use maud::{Markup, html};
use mesh_core::alerts::{Item, Kind, Remedy};
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{RegionVerdict, Verdict};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_proto::v1;

use super::act::Rights;
use super::{Freshness, age, clock, command, left_out, lists, map, person, run, service_link, words};
use crate::action::OperatorAction;
use crate::history::RunLine;
use crate::mark::{self, Mark};
use crate::status::{self, View};
use crate::text;

/// Services that are shown with their regions and observers. The others are names in their region.
const DETAILED_MAX: usize = 12;
/// Names in one region: a thousand of them are 50 kB.
const NAMES_MAX: usize = 1000;
/// A region with more names than this gets the whole width.
const NAMES_IN_A_COLUMN: usize = 60;
/// Maximum number of items that need a person and are shown in full.
const ITEMS_MAX: usize = 20;
/// Observers that see a check fail, of one service.
const OBSERVERS_MAX: usize = 6;
/// Longest reason of one observer.
const REASON_MAX: usize = 160;

/// The data that the page shows besides the status.
#[derive(Debug, Default)]
pub struct Activity {
    /// The runs in progress.
    pub going: Vec<run::RunView>,
    /// The newest runs.
    pub runs: Vec<RunLine>,
    pub rights: Rights,
}

pub type Marks<'v> = BTreeMap<&'v ServiceId, Mark>;

pub fn marks(view: &View) -> Marks<'_> {
    view.services.iter().map(|(id, service)| (id, mark::of_service(view, id, service))).collect()
}

/// The answer to "is everything all right?", also of `meshctl top`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub mark: Mark,
    pub said: String,
    pub notes: Vec<String>,
    /// Agents and coordinators that are not as they should be.
    unhealthy: usize,
}

pub fn overview(view: &View, known: &Freshness, activity: &Activity) -> Markup {
    let marks = marks(view);
    html! {
        (headline(view, *known == Freshness::Confirmed, &marks, activity.rights))
        // A wall screen shows the parts of the board side by side.
        div.board {
            (needs(view, activity.rights))
            @if !activity.going.is_empty() { div { @for going in &activity.going { (run::going(going, view.now, activity.rights)) } } }
            div { (map::map(view, &activity.going)) (detailed(view, &marks)) }
        }
        (regions(view, &marks))
        @if !activity.runs.is_empty() {
            section { h2 { "Latest runs" } (lists::runs_table(&activity.runs, view.now)) }
        }
    }
}

impl Headline {
    pub fn new(view: &View, is_confirmed: bool, marks: &Marks<'_>) -> Self {
        let of = |wanted: Mark| marks.iter().filter(|(_, mark)| **mark == wanted).map(|(id, _)| id.as_str()).collect();
        let (bad, busy): (Vec<&str>, Vec<&str>) = (of(Mark::Bad), of(Mark::Busy));
        let (watched, unknown): (Vec<&str>, Vec<&str>) = (of(Mark::Watch), of(Mark::Unknown));
        let gone = view.agents.iter().filter(|agent| !agent.connected).count();
        let silent = view.membership.members.iter().filter(|member| is_silent(member)).count();
        let differing = view.membership.members.iter().filter(|member| member.state_differs).count();
        let unhealthy = gone + silent + differing;
        let (mark, said) = match (bad.as_slice(), busy.as_slice()) {
            ([one], _) => (Mark::Bad, format!("{one} needs you")),
            ([_, _, ..], _) => (Mark::Bad, format!("{} services need you", bad.len())),
            _ if view.services.is_empty() => (Mark::Unknown, "No service is watched yet".to_owned()),
            // Without a quorum no run goes on, whatever this coordinator last heard.
            _ if !is_confirmed => (Mark::Unknown, "Not known whether all is well".to_owned()),
            ([], [one]) => (Mark::Busy, format!("The mesh is working on {one}")),
            ([], [_, _, ..]) => (Mark::Busy, format!("The mesh is working on {} services", busy.len())),
            ([], []) if !unknown.is_empty() => (Mark::Unknown, "Not known whether all is well".to_owned()),
            ([], []) if watched.is_empty() && unhealthy == 0 => (Mark::Good, "Everything is all right".to_owned()),
            ([], []) => (Mark::Watch, "No service needs you".to_owned()),
        };
        let count = |count: usize, one: &str, many: &str| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            count => Some(format!("{count} {many}")),
        };
        let notes = [
            count(marks.len(), "service", "services"),
            count(watched.len(), "has a region that is not healthy", "have a region that is not healthy"),
            count(unknown.len(), "is not judged", "are not judged"),
            count(gone, "agent is not connected", "agents are not connected"),
            count(silent, "coordinator does not answer", "coordinators do not answer"),
            count(differing, "coordinator holds a different state", "coordinators hold a different state"),
        ];
        Self { mark, said, notes: notes.into_iter().flatten().collect(), unhealthy }
    }
}

fn headline(view: &View, is_confirmed: bool, marks: &Marks<'_>, rights: Rights) -> Markup {
    let Headline { mark, said, notes, unhealthy } = Headline::new(view, is_confirmed, marks);
    let is_quiet = !marks.values().any(|mark| *mark == Mark::Bad);
    html! {
        section class={ "headline " (mark.class()) } {
            h1 { (mark.sign()) (said) }
            p { (notes.join(". ")) "." }
            @if view.services.is_empty() { (command("Add one", "meshctl apply -f SERVICE.yaml")) }
            // Below, the services that need somebody have their own commands.
            @if unhealthy > 0 && is_confirmed && is_quiet {
                (command("See what is wrong with agents and coordinators", "meshctl doctor"))
            }
            @if let Some(freeze) = view.freeze.as_ref().filter(|freeze| freeze.until > view.now) {
                p {
                    (Mark::Watch.sign()) b { "Frozen" } " until " (clock(freeze.until, view.now)) " by "
                    (person(&freeze.by)) ": " (freeze.reason) ". The mesh changes nothing until then."
                }
                (command("End the freeze", "meshctl unfreeze"))
            }
            (rights.buttons([OperatorAction::freeze_or_unfreeze(view, None)]))
        }
    }
}

fn needs(view: &View, rights: Rights) -> Markup {
    let down: Vec<Markup> = view.services.iter().filter_map(|(id, service)| move_it(view, id, service)).collect();
    // Outages are listed before a standby that is not ready or a drill that is due.
    let (urgent, later): (Vec<&Item>, Vec<&Item>) = view.attention.iter().partition(|item| item.kind <= Kind::Down);
    let needed = |items: Vec<&Item>| items.into_iter().map(|item| need(item, view.now, rights)).collect::<Vec<_>>();
    let all = [needed(urgent), down, needed(later)].concat();
    if all.is_empty() {
        return html! {};
    }
    html! {
        section {
            h2 { "What to do" }
            @for one in all.iter().take(ITEMS_MAX) { (one) }
            (left_out(all.len().saturating_sub(ITEMS_MAX), "meshctl status"))
        }
    }
}

/// A service that is down and that nothing moves automatically, until the mesh has an item for it.
pub(super) fn move_it(view: &View, id: &ServiceId, service: &Service) -> Option<Markup> {
    let is_said = |item: &Item| item.service == *id && matches!(item.kind, Kind::Down | Kind::Outage);
    if view.attention.iter().any(is_said) {
        return None;
    }
    let evaluation = view.evaluations.get(id)?;
    let (remedies, now) = (status::way_out(service, evaluation)?, view.now);
    let since = evaluation.regions.get(&service.active).and_then(|seen| seen.since);
    Some(html! {
        article.need {
            h3 {
                (Mark::Bad.sign()) (service_link(id.as_str()))
                @if let Some(since) = since { small { " since " (clock(since, now)) " (" (age(since, now)) ")" } }
            }
            p { (service.active) " is down, and only a person moves " (id) "." }
            @for remedy in &remedies { (command(&remedy.does, &remedy.command)) }
        }
    })
}

/// The problem, when it began, and the commands that help.
pub(super) fn need(item: &Item, now: Timestamp, rights: Rights) -> Markup {
    html! {
        article.need {
            h3 {
                (Mark::Bad.sign()) (service_link(item.service.as_str()))
                small { " since " (clock(item.since, now)) " (" (age(item.since, now)) ")" }
            }
            p { (words(&item.text)) }
            (rights.buttons(item.remedies.iter().filter_map(approval)))
            @for remedy in &item.remedies { (command(&remedy.does, &remedy.command)) }
        }
    }
}

/// The approval that a remedy asks for. Skipping a step is left to `meshctl`.
fn approval(remedy: &Remedy) -> Option<OperatorAction> {
    match remedy.command.split(' ').collect::<Vec<_>>().as_slice() {
        ["meshctl", "approve", run] => Some(OperatorAction::Approve(run.parse().ok()?, None)),
        ["meshctl", "approve", run, "--step", step] => {
            Some(OperatorAction::Approve(run.parse().ok()?, Some(step.parse().ok()?)))
        }
        _ => None,
    }
}

/// All services if they are few, else those that are not well.
fn detailed(view: &View, marks: &BTreeMap<&ServiceId, Mark>) -> Markup {
    let all = marks.len() <= DETAILED_MAX;
    let mut shown: Vec<(&ServiceId, Mark)> = marks.iter().map(|(id, mark)| (*id, *mark)).collect();
    shown.retain(|(_, mark)| all || *mark < Mark::Unknown);
    shown.sort_by_key(|(id, mark)| (*mark, *id));
    if shown.is_empty() {
        return html! {};
    }
    let beyond = shown.len().saturating_sub(DETAILED_MAX);
    html! {
        section {
            h2 { @if all { "Services" } @else { "Services that are not all right" } }
            div.cards {
                @for (id, mark) in shown.iter().take(DETAILED_MAX) {
                    @if let Some(service) = view.services.get(*id) { (card(view, id, service, *mark)) }
                }
            }
            (left_out(beyond, "meshctl status"))
        }
    }
}

fn card(view: &View, id: &ServiceId, service: &Service, mark: Mark) -> Markup {
    let evaluation = view.evaluations.get(id);
    html! {
        article class=[(mark < Mark::Unknown).then_some("wide")] {
            h3 { (mark.sign()) (service_link(id.as_str())) @if !service.armed { small { " only observed" } } }
            (region_rows(service, evaluation, view.now))
            // While a run moves the service, nobody asks why no other one starts.
            @if let Some(evaluation) = evaluation.filter(|_| service.current_run.is_none()) { (concluded(evaluation)) }
            (failing(&view.signals_of(id), view.now))
        }
    }
}

/// A line for each region: its verdict, and how many see it.
pub(super) fn region_rows(service: &Service, evaluation: Option<&JudgementRecord>, now: Timestamp) -> Markup {
    html! {
        table.regions {
            @for region in service.manifest.regions.keys() {
                @let seen = evaluation.and_then(|evaluation| evaluation.regions.get(region));
                tr {
                    th scope="row" { (region) }
                    td { @if *region == service.active { b { "active" } } @else { "standby" } }
                    td {
                        @match seen {
                            Some(seen) => (verdict(seen, now)),
                            None => (Mark::Unknown.word("not judged")),
                        }
                    }
                }
            }
        }
    }
}

fn verdict(seen: &RegionVerdict, now: Timestamp) -> Markup {
    let (mark, word) = mark::of_verdict(seen.verdict);
    let quorum = seen.quorum;
    html! {
        (mark.word(word))
        @if seen.verdict != Verdict::Healthy {
            @if let Some(since) = seen.since { " since " (clock(since, now)) }
            small {
                " " (quorum.failing) " of " (quorum.fresh) " observers outside see it fail; " (quorum.needed)
                " are needed for “down”"
            }
        }
    }
}

fn concluded(evaluation: &JudgementRecord) -> Markup {
    match &evaluation.conclusion {
        Conclusion::Nothing { .. } => html! {},
        Conclusion::Blocked { text } => html! { p { b { "The mesh does not act: " } (words(text)) } },
        Conclusion::Notify { to, text } => html! { p { b { "A person should move it to " (to) ": " } (words(text)) } },
        Conclusion::Act { to, .. } => html! { p { b { "The mesh moves it to " (to) "." } } },
    }
}

/// Who sees a check fail.
fn failing(signals: &[&Signal], now: Timestamp) -> Markup {
    let seen = signals.iter().filter_map(|signal| match &signal.reading {
        Reading::Failing { reason, since } => Some((signal, reason, since)),
        Reading::Passing { .. }
        | Reading::ReplicaLag { .. }
        | Reading::Items { .. }
        | Reading::Fence { .. }
        | Reading::Drift { .. }
        | Reading::Unknown { .. } => None,
    });
    let seen: Vec<_> = seen.collect();
    if seen.is_empty() {
        return html! {};
    }
    html! {
        details {
            summary { (seen.len()) @if seen.len() == 1 { " observation fails" } @else { " observations fail" } }
            ul.seen {
                @for (signal, reason, since) in seen.iter().take(OBSERVERS_MAX) {
                    li {
                        b { (signal.observer) } " sees " (signal.subject) " of " (signal.region) " fail since "
                        (clock(**since, now)) ": " (text::clip(reason, REASON_MAX))
                    }
                }
                @if seen.len() > OBSERVERS_MAX { li { "and " (seen.len() - OBSERVERS_MAX) " more" } }
            }
        }
    }
}

/// A coordinator that lives has answered a heartbeat within this time.
const HEARD_WITHIN_MS: u64 = 5_000;

/// Whether a member has missed its heartbeats. Only the leader has this information.
fn is_silent(member: &v1::Member) -> bool {
    member.last_heard_ms_ago.is_some_and(|ms| ms > HEARD_WITHIN_MS)
}

#[derive(Default)]
struct RegionSummary<'a> {
    services: Vec<(&'a ServiceId, Mark)>,
    standing_by: usize,
    agents: usize,
    connected: usize,
    coordinators: Vec<&'static str>,
}

/// Every region with its agents, its coordinators, and the services that are active there.
fn regions(view: &View, marks: &BTreeMap<&ServiceId, Mark>) -> Markup {
    let mut places: BTreeMap<&str, RegionSummary<'_>> = BTreeMap::new();
    for (id, service) in &view.services {
        let mark = marks.get(id).copied().unwrap_or(Mark::Unknown);
        places.entry(service.active.as_str()).or_default().services.push((id, mark));
        for region in service.manifest.regions.keys().filter(|region| **region != service.active) {
            places.entry(region.as_str()).or_default().standing_by += 1;
        }
    }
    for agent in &view.agents {
        let place = places.entry(&agent.region).or_default();
        place.agents += 1;
        place.connected += usize::from(agent.connected);
    }
    for member in &view.membership.members {
        let said = match (member.id == view.membership.leader, is_silent(member)) {
            (true, _) => "coordinator (leads)",
            (false, true) => "its coordinator does not answer",
            (false, false) => "coordinator",
        };
        places.entry(&member.region).or_default().coordinators.push(said);
    }
    html! {
        section {
            h2 { "Regions" }
            div.cards { @for (region, place) in &mut places { (place_card(region, place)) } }
        }
    }
}

fn place_card(region: &str, place: &mut RegionSummary<'_>) -> Markup {
    place.services.sort_by_key(|(id, mark)| (*mark, *id));
    let agents = if place.connected == place.agents { Mark::Good } else { Mark::Watch };
    html! {
        article class=[(place.services.len() > NAMES_IN_A_COLUMN).then_some("wide")] {
            h3 { (region) }
            p {
                @if place.agents > 0 { (agents.word(&format!("{} of {} agents connected", place.connected, place.agents))) }
                @else { (Mark::Watch.word("no agent")) }
                @for coordinator in &place.coordinators { ", " (coordinator) }
            }
            @if place.services.is_empty() { p.quiet { "No service is active here." } }
            @else {
                ul.names {
                    @for (id, mark) in place.services.iter().take(NAMES_MAX) {
                        li { @if *mark != Mark::Good { (mark.sign()) } (service_link(id.as_str())) }
                    }
                }
                (left_out(place.services.len().saturating_sub(NAMES_MAX), "meshctl status"))
            }
            @if place.standing_by > 0 {
                p.quiet { "Standby for " (place.standing_by) @if place.standing_by == 1 { " service" } @else { " services" } "." }
            }
        }
    }
}
