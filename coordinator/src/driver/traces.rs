//! While this node leads: exports each ended run as a trace, if spans are exported. The agents' spans are already
//! children of its steps (`mesh_runtime::telemetry::runs`).

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;

use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::run::{Run, RunState, Work, WorkState};
use mesh_runtime::telemetry::runs::{self, Past, Place};
use opentelemetry::KeyValue;

use crate::node::Node;

/// Runs until it is dropped. Runs that ended before this node became leader were exported by the previous leader.
pub async fn run(node: Arc<Node>, led_since: Timestamp) {
    if !runs::are_exported() {
        return pending().await;
    }
    let mut applied = node.replica.applied();
    let mut sent: BTreeSet<RunId> = BTreeSet::new();
    loop {
        applied.mark_unchanged();
        let ended: Vec<Run> = node.replica.with_fleet(|fleet| {
            sent.retain(|id| fleet.runs.contains_key(id));
            let ended = fleet.runs.values().filter(|run| run.ended_at.is_some_and(|at| at >= led_since));
            ended.filter(|run| run.state.is_terminal() && !sent.contains(&run.id)).cloned().collect()
        });
        for run in ended {
            past(&run).into_iter().for_each(runs::export);
            sent.insert(run.id);
        }
        if applied.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// The spans of a run, of its steps and of each attempt at a step.
fn past(run: &Run) -> Vec<Past<'_>> {
    let ended = run.ended_at.unwrap_or(run.started_at);
    let text = |key: &'static str, value: String| KeyValue::new(key, value);
    let whole = Past {
        place: Place::Run(&run.id),
        below: None,
        name: format!("{} {}", run.plan.what(), run.id),
        began: run.started_at,
        ended,
        attributes: vec![
            text("mesh.service", run.plan.service.to_string()),
            text("mesh.from", run.plan.from.to_string()),
            text("mesh.to", run.plan.to.to_string()),
            text("mesh.state", run.state.name().to_owned()),
        ],
        failed: match &run.state {
            RunState::Refused { reason } => Some(reason.clone()),
            RunState::Running
            | RunState::Unwinding
            | RunState::Held { .. }
            | RunState::Done
            | RunState::Compensated => None,
        },
    };
    let works = run.plan.steps.iter().flat_map(|step| {
        let work = |direction| Some((step, direction, run.work(&step.id, direction)?));
        [work(Direction::Forward), work(Direction::Undo)].into_iter().flatten()
    });
    let steps = works.flat_map(|(step, direction, work)| of_step(run, &step.id, &step.title, direction, work, ended));
    std::iter::once(whole).chain(steps).collect()
}

/// The spans of one step; a step that never began has no span. Attempts to undo it are children of the run's span.
fn of_step<'r>(
    run: &'r Run,
    step: &'r mesh_core::model::ids::StepId,
    title: &str,
    direction: Direction,
    work: &'r Work,
    ended: Timestamp,
) -> Vec<Past<'r>> {
    let first = work.intents.first().map(|intent| intent.opened_at);
    let Some(began) = work.started_at.or(first) else { return Vec::new() };
    let place = Place::Step(&run.id, step);
    let above = match direction {
        Direction::Forward => place.clone(),
        Direction::Undo => Place::Run(&run.id),
    };
    let whole = (direction == Direction::Forward).then(|| Past {
        place,
        below: Some(Place::Run(&run.id)),
        name: step.to_string(),
        began,
        ended: work.ended_at.unwrap_or(ended),
        attributes: vec![KeyValue::new("mesh.title", title.to_owned())],
        failed: match &work.state {
            WorkState::Failed { reason } => Some(reason.clone()),
            WorkState::Waiting
            | WorkState::Open
            | WorkState::Backoff { .. }
            | WorkState::Done
            | WorkState::Skipped { .. } => None,
        },
    });
    let attempts = work.intents.iter().map(|intent| Past {
        place: Place::Intent(&run.id, intent.seq),
        below: Some(above.clone()),
        name: match direction {
            Direction::Forward => intent.agent.to_string(),
            Direction::Undo => format!("undo {step}: {}", intent.agent),
        },
        began: intent.opened_at,
        ended: intent.closed_at.unwrap_or(ended),
        attributes: intent.outcome.iter().map(|outcome| KeyValue::new("mesh.result", outcome.detail.clone())).collect(),
        failed: None,
    });
    whole.into_iter().chain(attempts).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use mesh_core::model::ids::{Generation, Hash32, IntentSeq};
    use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, Retry, Reversibility, Step};
    use mesh_core::state::run::{Cause, Intent};

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_millis(seconds * 1_000)
    }

    fn ended() -> Run {
        let region = |name: &str| name.parse().expect("a region");
        let step = |id: &str| Step {
            id: id.parse().expect("a name"),
            title: format!("do {id}"),
            region: region("us-west-2"),
            action: Action::Grant,
            after: BTreeSet::new(),
            timeout: Duration::from_secs(60),
            retry: Retry { attempts_max: 1, backoff_min: Duration::ZERO, backoff_max: Duration::ZERO },
            reversibility: Reversibility::NothingToUndo,
            undo: None,
        };
        let plan = Plan {
            service: "maip".parse().expect("a name"),
            kind: PlanKind::Failover,
            from: region("us-east-1"),
            to: region("us-west-2"),
            manifest_version: 1,
            generation: Generation(7),
            steps: vec![step("one"), step("never")],
            warnings: Vec::new(),
            loss: PredictedLoss::Nothing,
            shares: Default::default(),
            procedure: None,
            workflow: None,
        };
        let id: RunId = "maip-g7".parse().expect("a name");
        let mut run = Run::new(id, &plan, Hash32([0; 32]), "ann", &Cause::Asked, at(10));
        let work = run.steps.values_mut().next_back().map(|step| &mut step.forward).expect("a step");
        (work.started_at, work.ended_at, work.state) = (Some(at(11)), Some(at(14)), WorkState::Done);
        work.intents.push(Intent {
            seq: IntentSeq(5),
            key: "maip-g7/one".to_owned(),
            generation: Generation(7),
            agent: "usw2-a".parse().expect("a name"),
            opened_at: at(11),
            closed_at: Some(at(14)),
            outcome: None,
        });
        (run.state, run.ended_at) = (RunState::Done, Some(at(15)));
        run
    }

    #[test]
    fn a_run_is_a_trace_of_its_steps_and_attempts() {
        let run = ended();
        let spans = past(&run);
        let shown: BTreeMap<&str, (u64, u64)> = spans
            .iter()
            .map(|span| (span.name.as_str(), (span.began.as_millis() / 1_000, span.ended.as_millis() / 1_000)))
            .collect();
        let expected = BTreeMap::from([("failover maip-g7", (10, 15)), ("one", (11, 14)), ("usw2-a", (11, 14))]);
        assert_eq!(shown, expected, "a step that never began has no span");
        let step = spans.iter().find(|span| span.name == "one").map(|span| span.place.clone());
        assert_eq!(spans.iter().find(|span| span.name == "usw2-a").and_then(|span| span.below.clone()), step);
    }
}
