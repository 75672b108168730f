//! `/`: shows whether everything is all right. If not, it shows the problem, its start and the remedy. Then come the
//! runs in progress, and the regions.

use maud::{Markup, html};
use mesh_core::alerts::{Item, Kind, Remedy};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::time::Timestamp;

use super::act::Rights;
use super::{Freshness, age, clock, command, left_out, line, lists, map, run, service_link, words};
use crate::action::OperatorAction;
use crate::history::RunLine;
use crate::mark::Mark;
use crate::run::RunView;
use crate::status::{self, Headline, Marks, RegionView, ServiceView, View, marks};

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
    pub going: Vec<RunView>,
    /// The newest runs.
    pub runs: Vec<RunLine>,
    pub rights: Rights,
}

pub fn overview(view: &View, known: &Freshness, activity: &Activity) -> Markup {
    let marks = marks(view);
    html! {
        (headline(view, *known == Freshness::Confirmed, &marks, activity.rights))
        // A wall screen shows the parts of the board side by side.
        div.board {
            (needs(view, activity.rights))
            @if !activity.going.is_empty() { div { @for going in &activity.going { (run::going(going, view.now, activity.rights)) } } }
            div { (map::map(view, &activity.going)) (detailed(view)) }
        }
        (regions(view, &marks))
        @if !activity.runs.is_empty() {
            section { h2 { "Latest runs" } (lists::runs_table(&activity.runs, view.now)) }
        }
    }
}

fn headline(view: &View, is_confirmed: bool, marks: &Marks<'_>, rights: Rights) -> Markup {
    let Headline { mark, text, notes, unhealthy } = Headline::new(view, is_confirmed, marks);
    let is_quiet = !marks.values().any(|mark| *mark == Mark::Bad);
    html! {
        section class={ "headline " (mark.class()) } {
            h1 { (mark.sign()) (text) }
            p { (notes.join(". ")) "." }
            @if view.services.is_empty() { (command("Add one", "meshctl apply -f SERVICE.yaml")) }
            // Below, the services that need somebody have their own commands.
            @if unhealthy > 0 && is_confirmed && is_quiet {
                (command("See what is wrong with agents and coordinators", "meshctl doctor"))
            }
            @if let Some(freeze) = view.freeze_in_force(None) {
                p {
                    (Mark::Watch.sign()) b { "Every service" } " is " (line(&status::frozen(freeze), view.now))
                    ". The mesh changes nothing until then."
                }
                (command("End the freeze", "meshctl unfreeze"))
            }
            (rights.buttons([OperatorAction::freeze_or_unfreeze(view, None)]))
        }
    }
}

fn needs(view: &View, rights: Rights) -> Markup {
    let down: Vec<Markup> = view.service_views().filter_map(move_it).collect();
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
pub(super) fn move_it(it: ServiceView<'_>) -> Option<Markup> {
    let ServiceView { view, id, service, .. } = it;
    let is_said = |item: &Item| item.service == *id && matches!(item.kind, Kind::Down | Kind::Outage);
    if view.attention.iter().any(is_said) {
        return None;
    }
    let ((problem, remedies), now) = (it.manual_failover()?, view.now);
    let since = it.health(&service.active).and_then(|health| health.since);
    Some(html! {
        article.need {
            h3 {
                (Mark::Bad.sign()) (service_link(id.as_str()))
                @if let Some(since) = since { small { " since " (clock(since, now)) " (" (age(since, now)) ")" } }
            }
            p { (problem) "." }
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
        ["meshctl", "run", "approve", run] => Some(OperatorAction::Approve(run.parse().ok()?, None)),
        ["meshctl", "run", "approve", run, "--step", step] => {
            Some(OperatorAction::Approve(run.parse().ok()?, Some(step.parse().ok()?)))
        }
        _ => None,
    }
}

/// All services if they are few, else those that are not well.
fn detailed(view: &View) -> Markup {
    let all = view.services.len() <= DETAILED_MAX;
    let shown = view.service_views().map(|it| (it, it.mark()));
    let mut shown: Vec<_> = shown.filter(|(_, mark)| all || *mark < Mark::Unknown).collect();
    shown.sort_by_key(|(_, mark)| *mark);
    if shown.is_empty() {
        return html! {};
    }
    let beyond = shown.len().saturating_sub(DETAILED_MAX);
    html! {
        section {
            h2 { @if all { "Services" } @else { "Services that are not all right" } }
            div.cards { @for (it, mark) in shown.iter().take(DETAILED_MAX) { (card(*it, *mark)) } }
            (left_out(beyond, "meshctl status"))
        }
    }
}

fn card(it: ServiceView<'_>, mark: Mark) -> Markup {
    let ServiceView { view, id, service, evaluation } = it;
    // While a run moves the service, nobody asks why no other one starts.
    let conclusion =
        evaluation.filter(|_| service.current_run.is_none()).and_then(|it| status::conclusion(&it.conclusion));
    html! {
        article class=[(mark < Mark::Unknown).then_some("wide")] {
            h3 { (mark.sign()) (service_link(id.as_str())) @if !service.armed { small { " only observed" } } }
            (region_rows(it))
            @if let Some(conclusion) = conclusion { p { b { "Automatic failover: " } (line(&conclusion, view.now)) } }
            (failing(&view.signals_of(id), view.now))
        }
    }
}

/// A line for each region: its verdict, and how many see it.
pub(super) fn region_rows(it: ServiceView<'_>) -> Markup {
    let (service, now) = (it.service, it.view.now);
    html! {
        table.regions {
            @for region in service.manifest.regions.keys() {
                tr {
                    th scope="row" { (region) }
                    td { @if *region == service.active { b { "active" } } @else { "standby" } }
                    td {
                        @match it.health(region) {
                            Some(health) => (line(&status::health(health, now), now)),
                            None => (Mark::Unknown.word("not judged")),
                        }
                    }
                }
            }
        }
    }
}

/// Who sees a check fail.
fn failing(signals: &[&Signal], now: Timestamp) -> Markup {
    let seen: Vec<_> = signals.iter().filter(|signal| matches!(signal.reading, Reading::Failing { .. })).collect();
    if seen.is_empty() {
        return html! {};
    }
    html! {
        details {
            summary { (seen.len()) @if seen.len() == 1 { " observation fails" } @else { " observations fail" } }
            ul.seen {
                @for signal in seen.iter().take(OBSERVERS_MAX) {
                    li {
                        b { (signal.observer) } " sees " (signal.subject) " of " (signal.region) " "
                        (line(&status::reading(&signal.reading, now, REASON_MAX), now))
                    }
                }
                @if seen.len() > OBSERVERS_MAX { li { "and " (seen.len() - OBSERVERS_MAX) " more" } }
            }
        }
    }
}

/// Every region with its agents, its coordinators, and the services that are active there.
fn regions(view: &View, marks: &Marks<'_>) -> Markup {
    html! {
        section {
            h2 { "Regions" }
            div.cards { @for (name, region) in RegionView::all(view) { (region_card(name, &region, marks)) } }
        }
    }
}

fn region_card(name: &str, region: &RegionView<'_>, marks: &Marks<'_>) -> Markup {
    let mut services: Vec<_> = region.active.iter().filter_map(|id| marks.get_key_value(id)).collect();
    services.sort_by_key(|(_, mark)| **mark);
    let agents = if region.agents_missing == 0 { Mark::Good } else { Mark::Watch };
    let connected = region.agents - region.agents_missing;
    html! {
        article class=[(services.len() > NAMES_IN_A_COLUMN).then_some("wide")] {
            h3 { (name) }
            p {
                @if region.agents > 0 { (agents.word(&format!("{connected} of {} agents connected", region.agents))) }
                @else { (Mark::Watch.word("no agent")) }
                @for coordinator in &region.coordinators { ", " (coordinator) }
            }
            @if services.is_empty() { p.quiet { "No service is active here." } }
            @else {
                ul.names {
                    @for (id, mark) in services.iter().take(NAMES_MAX) {
                        li { @if **mark != Mark::Good { (mark.sign()) } (service_link(id)) }
                    }
                }
                (left_out(services.len().saturating_sub(NAMES_MAX), "meshctl status"))
            }
            @if region.standing_by > 0 {
                p.quiet { "Standby for " (region.standing_by) @if region.standing_by == 1 { " service" } @else { " services" } "." }
            }
        }
    }
}
