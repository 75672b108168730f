//! `/services/ID`: verdicts, every rule, and who sees what.

use maud::{Markup, html};
use mesh_core::controller::evaluation::{JudgementRecord, RuleRecord, RuleState};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;

use super::act::Rights;
use super::{clock, command, left_out, lists, overview, person, run, run_link, words};
use crate::action::OperatorAction;
use crate::history::RunLine;
use crate::mark::{self, Mark};
use crate::readiness;
use crate::status::View;
use crate::text;

/// Observations of one service; `meshctl why-not` has all.
const SIGNALS_MAX: usize = 200;
const REASON_MAX: usize = 300;

/// `evaluation` is the leader's current judgement, with every rule; `None` without a quorum.
pub fn service(
    view: &View,
    id: &ServiceId,
    service: &Service,
    evaluation: Option<&JudgementRecord>,
    going: &[run::RunView],
    runs: &[RunLine],
    rights: Rights,
) -> Markup {
    let (mark, now) = (mark::of_service(view, id, service), view.now);
    let objectives = &service.manifest.objectives;
    html! {
        section class={ "headline " (mark.class()) } {
            h1 { (mark.sign()) (id) }
            @if !service.manifest.description.is_empty() { p { (service.manifest.description) } }
            p {
                "Active in " b { (service.active) } ". RTO " (text::duration(objectives.rto)) ", RPO "
                (text::duration(objectives.rpo)) ". Automatic failover: " (service.manifest.policy.automatic.name()) "."
                @if !service.armed { " Only observed: the mesh changes nothing for it." }
            }
            @if let Some(known) = readiness::of(service, view.readiness_checks.get(id)) { p { (standby(&known, now)) } }
            @if let Some(freeze) = service.freeze.as_ref().filter(|freeze| freeze.until > now) {
                p {
                    (Mark::Watch.sign()) "Frozen until " (clock(freeze.until, now)) " by " (person(&freeze.by)) ": "
                    (freeze.reason)
                }
                (command("End the freeze", &format!("meshctl unfreeze {id}")))
            }
            (rights.buttons([OperatorAction::freeze_or_unfreeze(view, Some(id))]))
        }
        @for item in view.attention_of(id) { (overview::need(&item, now, rights)) }
        @if let Some(move_it) = overview::move_it(view, id, service) { (move_it) }
        @for going in going { (run::going(going, now, rights)) }
        section {
            h2 { "Regions" }
            (overview::region_rows(service, evaluation.or(view.evaluations.get(id)), now))
            @for line in view.aws_health(service, now) { p { (Mark::Watch.sign()) (line) } }
        }
        @if let Some(evaluation) = evaluation { (rules(&evaluation.rules)) }
        (seen(id, &view.signals_of(id), now))
        @if !runs.is_empty() { section { h2 { "Runs" } (lists::runs_table(runs, now)) } }
        @for run in service.left_behind.iter().filter(|left| left.reconciled.is_none()) {
            p { (Mark::Watch.sign()) (text::left_behind(run)) ": see " (run_link(run.run.as_str())) }
        }
    }
}

fn standby(known: &readiness::Readiness, now: Timestamp) -> Markup {
    match known {
        readiness::Readiness::Protected { by, .. } => html! { (Mark::Good.sign()) (by) " could take over." },
        readiness::Readiness::Unprotected { since } => html! {
            (Mark::Bad.sign()) b { "NOT PROTECTED" } " since " (clock(*since, now)) ": no standby could take over."
        },
        readiness::Readiness::Unknown { because } => html! {
            (Mark::Unknown.sign()) "Not known whether a standby could take over: " (words(because)) "."
        },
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
    sorted.sort_by(|a, b| {
        (order(a), &a.region, &a.subject, &a.observer).cmp(&(order(b), &b.region, &b.subject, &b.observer))
    });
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
                            td { (reading(&signal.reading, now)) }
                        }
                    }
                }
                (left_out(sorted.len().saturating_sub(SIGNALS_MAX), &format!("meshctl why-not {id}")))
            }
        }
    }
}

fn reading(reading: &Reading, now: Timestamp) -> Markup {
    match reading {
        Reading::Passing { .. } => Mark::Good.word("passing"),
        Reading::Failing { reason, since } => html! {
            (Mark::Bad.word("FAILING")) " since " (clock(*since, now)) ": " (text::clip(reason, REASON_MAX))
        },
        Reading::ReplicaLag { lag } => html! { "replica lag " (text::duration(*lag)) },
        Reading::Items { from, there, here } => html! { (here) " items, " (there) " in " (from) },
        Reading::Fence { state, .. } => html! { (state.name()) },
        Reading::Drift { reason, .. } => html! { (Mark::Bad.word("DRIFT")) ": " (text::clip(reason, REASON_MAX)) },
        Reading::Unknown { reason } => html! { (Mark::Unknown.word("unknown")) ": " (text::clip(reason, REASON_MAX)) },
    }
}
