//! While this node leads: exports each ended run as a trace, if spans are exported. The agents' spans are already
//! children of its steps (`mesh_runtime::telemetry::runs`).

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;

use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::run::{ExecutionState, Run, RunState, StepExecution};
use mesh_runtime::telemetry::runs::{self, FinishedSpan, SpanKey};
use opentelemetry::KeyValue;

use crate::node::Node;

/// Runs until it is dropped. Runs that ended before this node became leader were exported by the previous leader.
pub async fn run(node: Arc<Node>, leader_since: Timestamp) {
    if !runs::are_exported() {
        return pending().await;
    }
    let mut applied = node.replica.applied();
    let mut exported: BTreeSet<RunId> = BTreeSet::new();
    loop {
        applied.mark_unchanged();
        let ended: Vec<Run> = node.replica.with_cluster(|cluster| {
            exported.retain(|id| cluster.runs.contains_key(id));
            let ended = cluster.runs.values().filter(|run| run.ended_at.is_some_and(|at| at >= leader_since));
            ended.filter(|run| run.state.is_terminal() && !exported.contains(&run.id)).cloned().collect()
        });
        for run in ended {
            run_spans(&run).into_iter().for_each(runs::export);
            exported.insert(run.id);
        }
        if applied.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// The spans of a run, of its steps and of each attempt at a step.
fn run_spans(run: &Run) -> Vec<FinishedSpan<'_>> {
    let ended_at = run.ended_at.unwrap_or(run.started_at);
    let text = |key: &'static str, value: String| KeyValue::new(key, value);
    let run_span = FinishedSpan {
        key: SpanKey::Run(&run.id),
        parent: None,
        name: format!("{} {}", run.plan.label(), run.id),
        started_at: run.started_at,
        ended_at,
        attributes: vec![
            text("mesh.service", run.plan.service.to_string()),
            text("mesh.from", run.plan.from.to_string()),
            text("mesh.to", run.plan.to.to_string()),
            text("mesh.state", run.state.name().to_owned()),
        ],
        error: match &run.state {
            RunState::Refused { reason } => Some(reason.clone()),
            RunState::Running
            | RunState::RollingBack
            | RunState::Blocked { .. }
            | RunState::Done
            | RunState::Compensated => None,
        },
    };
    let works = run.plan.steps.iter().flat_map(|step| {
        let work = |direction| Some((step, direction, run.work(&step.id, direction)?));
        [work(Direction::Forward), work(Direction::Undo)].into_iter().flatten()
    });
    let steps =
        works.flat_map(|(step, direction, work)| step_spans(run, &step.id, &step.title, direction, work, ended_at));
    std::iter::once(run_span).chain(steps).collect()
}

/// The spans of one step; a step that never began has no span. Attempts to undo it are children of the run's span.
fn step_spans<'r>(
    run: &'r Run,
    step: &'r mesh_core::model::ids::StepId,
    title: &str,
    direction: Direction,
    work: &'r StepExecution,
    ended: Timestamp,
) -> Vec<FinishedSpan<'r>> {
    let first = work.intents.first().map(|intent| intent.opened_at);
    let Some(started_at) = work.started_at.or(first) else { return Vec::new() };
    let key = SpanKey::Step(&run.id, step);
    let parent = match direction {
        Direction::Forward => key.clone(),
        Direction::Undo => SpanKey::Run(&run.id),
    };
    let step_span = (direction == Direction::Forward).then(|| FinishedSpan {
        key,
        parent: Some(SpanKey::Run(&run.id)),
        name: step.to_string(),
        started_at,
        ended_at: work.ended_at.unwrap_or(ended),
        attributes: vec![KeyValue::new("mesh.title", title.to_owned())],
        error: match &work.state {
            ExecutionState::Failed { reason } => Some(reason.clone()),
            ExecutionState::Waiting
            | ExecutionState::Open
            | ExecutionState::Backoff { .. }
            | ExecutionState::Done
            | ExecutionState::Skipped { .. } => None,
        },
    });
    let attempts = work.intents.iter().map(|intent| FinishedSpan {
        key: SpanKey::Intent(&run.id, intent.seq),
        parent: Some(parent.clone()),
        name: match direction {
            Direction::Forward => intent.agent.to_string(),
            Direction::Undo => format!("undo {step}: {}", intent.agent),
        },
        started_at: intent.opened_at,
        ended_at: intent.finished_at.unwrap_or(ended),
        attributes: intent.outcome.iter().map(|outcome| KeyValue::new("mesh.result", outcome.detail.clone())).collect(),
        error: None,
    });
    step_span.into_iter().chain(attempts).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use mesh_core::model::ids::{Generation, Hash32, IntentSeq};
    use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, RetryPolicy, Reversibility, Step};
    use mesh_core::state::run::{Intent, RunCause};

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_millis(seconds * 1_000)
    }

    fn finished_run() -> Run {
        let region = |name: &str| name.parse().expect("a region");
        let step = |id: &str| Step {
            id: id.parse().expect("a name"),
            title: format!("do {id}"),
            region: region("us-west-2"),
            action: Action::Grant,
            after: BTreeSet::new(),
            timeout: Duration::from_secs(60),
            retry: RetryPolicy { attempts_max: 1, backoff_min: Duration::ZERO, backoff_max: Duration::ZERO },
            reversibility: Reversibility::NothingToUndo,
            undo: None,
        };
        let plan = Plan {
            service: "shop".parse().expect("a name"),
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
        let id: RunId = "shop-g7".parse().expect("a name");
        let mut run = Run::new(id, &plan, Hash32([0; 32]), "ann", &RunCause::Manual, at(10));
        let work = run.steps.values_mut().next_back().map(|step| &mut step.forward).expect("a step");
        (work.started_at, work.ended_at, work.state) = (Some(at(11)), Some(at(14)), ExecutionState::Done);
        work.intents.push(Intent {
            seq: IntentSeq(5),
            key: "shop-g7/one".to_owned(),
            generation: Generation(7),
            agent: "usw2-a".parse().expect("a name"),
            opened_at: at(11),
            finished_at: Some(at(14)),
            outcome: None,
        });
        (run.state, run.ended_at) = (RunState::Done, Some(at(15)));
        run
    }

    #[test]
    fn a_run_is_a_trace_of_its_steps_and_attempts() {
        let run = finished_run();
        let spans = run_spans(&run);
        let actual: BTreeMap<&str, (u64, u64)> = spans
            .iter()
            .map(|span| (span.name.as_str(), (span.started_at.as_millis() / 1_000, span.ended_at.as_millis() / 1_000)))
            .collect();
        let expected = BTreeMap::from([("failover shop-g7", (10, 15)), ("one", (11, 14)), ("usw2-a", (11, 14))]);
        assert_eq!(actual, expected, "a step that never began has no span");
        let step = spans.iter().find(|span| span.name == "one").map(|span| span.key.clone());
        assert_eq!(spans.iter().find(|span| span.name == "usw2-a").and_then(|span| span.parent.clone()), step);
    }
}
