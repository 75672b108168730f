//! The lines that a command prints when its run has ended.

use mesh_core::kinds::dns::{RecordStep, RoutingMechanism};
use mesh_core::plan::{PlanKind, Step};
use mesh_core::state::run::{Run, RunState};

use crate::render::{plan, text};

/// For each name of a shift: how many answers of the zone's name servers led to each target.
fn dns_answer_counts(run: &Run) -> Vec<String> {
    let describe_step = |step: &Step| {
        let RecordStep { record, routing, .. } = step.action.record_routed_by(RoutingMechanism::ZoneUpdate)?;
        let outcome = run.steps.get(&step.id)?.forward.intents.last()?.outcome.as_ref()?;
        let read_back: serde_json::Value = serde_json::from_str(&outcome.read_back).ok()?;
        let counts: Vec<(&String, u64)> = read_back
            .get("answered")?
            .as_object()?
            .iter()
            .filter_map(|(id, count)| Some((id, count.as_u64()?)))
            .collect();
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        let parts: Vec<String> = counts.iter().map(|(id, count)| format!("{id} {count}")).collect();
        let unanswered = counts.iter().filter(|(_, count)| *count == 0 && total > 0);
        let unanswered = unanswered.map(|(id, _)| {
            format!(". {} sees {id} unhealthy, or its weight is very small", routing.provider().display_name())
        });
        Some(format!("\n  {record}: of {total} answers, {}{}", parts.join(", "), unanswered.collect::<String>()))
    };
    if run.plan.kind == PlanKind::Shift {
        run.plan.steps.iter().filter_map(describe_step).collect()
    } else {
        Vec::new()
    }
}

/// After a move that promoted a database, the old region cannot take over until it replicates from the new writer.
fn reprotect_hint(run: &Run) -> Option<String> {
    let moved = run.plan.kind.moves() && (run.state == RunState::Done || run.has_moved());
    let promoted = run.plan.steps.iter().any(|step| step.action.is_promotion());
    let (service, source) = (&run.plan.service, &run.plan.from);
    (moved && promoted).then(|| {
        format!(
            "\n  next: `meshctl service reprotect {service}` makes {source} a standby again, once it is \
             reachable and fenced"
        )
    })
}

/// One line, where the whole report is, and what is left to do.
pub fn summary(run: &Run) -> String {
    let took = mesh_view::run::duration(run).map(|took| format!(" in {}", text::duration(took))).unwrap_or_default();
    let (state, clients) = match run.has_moved() {
        true => ("moved", format!("\n  clients are still draining: `meshctl run watch {}` shows them", run.id)),
        false => (run.state.name(), String::new()),
    };
    format!(
        "{}: {} {} {state}{took}   (meshctl run show {}){}{clients}{}",
        run.plan.service,
        run.plan.label(),
        plan::route(&run.plan),
        run.id,
        dns_answer_counts(run).concat(),
        reprotect_hint(run).unwrap_or_default()
    )
}
