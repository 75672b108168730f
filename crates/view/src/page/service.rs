//! `/services/ID`: verdicts, every rule, and who sees what.

use maud::{Markup, html};
use mesh_core::controller::evaluation::{JudgementRecord, RuleRecord, RuleState};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;

use super::act::Rights;
use super::{command, left_out, line, lists, overview, run, run_link, words};
use crate::action::OperatorAction;
use crate::history::RunLine;
use crate::mark::Mark;
use crate::run::RunView;
use crate::status::{self, ServiceView, View};
use crate::text;

/// Observations of one service; `meshctl why` has all.
const SIGNALS_MAX: usize = 200;
const REASON_MAX: usize = 300;

/// `evaluation` is the leader's current judgement, with every rule; `None` without a quorum.
pub fn service(
    view: &View,
    id: &ServiceId,
    service: &Service,
    evaluation: Option<&JudgementRecord>,
    going: &[RunView],
    runs: &[RunLine],
    rights: Rights,
) -> Markup {
    let it = ServiceView::of(view, service);
    let (mark, now) = (it.mark(), view.now);
    html! {
        section class={ "headline " (mark.class()) } {
            h1 { (mark.sign()) (id) }
            @if !service.manifest.description.is_empty() { p { (service.manifest.description) } }
            p {
                "Active in " b { (service.active) } ". " (it.objectives())
                ". Automatic failover: " (service.manifest.policy.automatic.name()) "."
                @if !service.armed { " Only observed: the mesh changes nothing for it." }
            }
            @if let Some(readiness) = it.readiness() { p { (line(&readiness.line(now), now)) } }
            @if let Some(freeze) = it.freeze() {
                p { (Mark::Watch.sign()) (line(&status::frozen(freeze), now)) }
                (command("End the freeze", &format!("meshctl unfreeze {id}")))
            }
            (rights.buttons([OperatorAction::freeze_or_unfreeze(view, Some(id))]))
        }
        @for item in view.attention_of(id) { (overview::need(&item, now, rights)) }
        @if let Some(move_it) = overview::move_it(it) { (move_it) }
        @for going in going { (run::going(going, now, rights)) }
        section {
            h2 { "Regions" }
            (overview::region_rows(ServiceView { evaluation: evaluation.or(it.evaluation), ..it }))
            @for note in it.notes() { p { (Mark::Watch.sign()) (line(&note, now)) } }
        }
        @if let Some(evaluation) = evaluation { (rules(&evaluation.rules)) }
        (seen(id, &it.signals(), now))
        @if !runs.is_empty() { section { h2 { "Runs" } (lists::runs_table(runs, now)) } }
        @for run in service.unreconciled() {
            p { (Mark::Watch.sign()) (text::left_behind(run)) ": see " (run_link(run.run.as_str())) }
        }
    }
}

fn rules(rules: &[RuleRecord]) -> Markup {
    let state = |state: RuleState| match state {
        RuleState::Held => (Mark::Good, "holds"),
        RuleState::Blocks => (Mark::Bad, "blocks"),
        RuleState::Missing => (Mark::Unknown, "not known"),
        RuleState::NotApplicable => (Mark::Good, "does not apply"),
    };
    html! {
        section {
            h2 { "May the mesh move it?" }
            table {
                @for rule in rules {
                    @let (mark, word) = state(rule.state);
                    tr { th scope="row" { (rule.rule) } td { (mark.word(word)) } td { (words(&rule.text)) } }
                }
            }
        }
    }
}

/// Who observed what; failures first.
fn seen(id: &ServiceId, signals: &[&Signal], now: Timestamp) -> Markup {
    let mut sorted = signals.to_vec();
    let order = |signal: &Signal| match signal.reading {
        Reading::Failing { .. } | Reading::Drift { .. } => 0,
        Reading::Unknown { .. } => 1,
        Reading::Passing { .. } | Reading::ReplicaLag { .. } | Reading::Items { .. } | Reading::Fence { .. } => 2,
    };
    sorted.sort_by_key(|signal| order(signal));
    html! {
        section {
            h2 { "Who sees what" }
            @if sorted.is_empty() { p.quiet { "No agent has reported anything yet." } }
            @else {
                table {
                    thead { tr { th { "Region" } th { "Check" } th { "Observer" } th { "Sees" } } }
                    @for signal in sorted.iter().take(SIGNALS_MAX) {
                        tr {
                            th scope="row" { (signal.region) }
                            td { (signal.subject) }
                            td { (signal.observer) small { " in " (signal.observer_region) } }
                            td { (line(&status::reading(&signal.reading, now, REASON_MAX), now)) }
                        }
                    }
                }
                (left_out(sorted.len().saturating_sub(SIGNALS_MAX), &format!("meshctl why {id}")))
            }
        }
    }
}
