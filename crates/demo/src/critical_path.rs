//! The provider's own time in a run, along its critical path: the chain of steps that its end waited for. For each
//! step, between the end of the previous step and its own end, only the time counts in which the provider was busy with
//! the step's resources. Provider work for steps off the path is not counted, so it cannot hide the mesh's own time.

use std::collections::BTreeSet;

use mesh_core::model::ids::StepId;
use mesh_core::plan::Step;
use mesh_core::state::run::Run;
use serde_json::Value;

use crate::double::Activity;

/// One step of the path, with the time in which nothing else held up the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathSegment<'r> {
    pub step: &'r Step,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// Milliseconds of provider's time in the run.
pub fn provider_time_ms(run: &Run, activities: &[Activity]) -> u64 {
    segments(run).iter().map(|segment| busy_ms(segment, run, activities)).sum()
}

/// The critical path, in its order.
pub fn segments(run: &Run) -> Vec<PathSegment<'_>> {
    let mut path = Vec::new();
    let mut last = latest(run, run.plan.steps.iter().map(|step| &step.id));
    while let Some((step, to_ms)) = last {
        // A step waits only for steps that stand before it in the plan, so that this ends.
        last = latest(run, step.after.iter());
        let from_ms = last.map_or(run.started_at.as_millis(), |(_, result)| result);
        path.push(PathSegment { step, from_ms, to_ms });
    }
    path.reverse();
    path
}

fn latest<'r>(run: &'r Run, steps: impl Iterator<Item = &'r StepId>) -> Option<(&'r Step, u64)> {
    let result = |id: &StepId| Some((run.plan.step(id)?, run.steps.get(id)?.forward.ended_at?.as_millis()));
    steps.filter_map(result).max_by_key(|(_, result)| *result)
}

fn busy_ms(segment: &PathSegment<'_>, run: &Run, activities: &[Activity]) -> u64 {
    let resources = names(segment.step, run);
    let spans = activities
        .iter()
        .filter(|activity| activity.resource.split('/').any(|part| resources.contains(part)))
        .map(|activity| {
            (activity.started_ms.max(segment.from_ms), activity.ended_ms.unwrap_or(u64::MAX).min(segment.to_ms))
        });
    union_ms(spans.collect())
}

/// Length of the union: work at the same time counts once.
pub fn union_ms(mut spans: Vec<(u64, u64)>) -> u64 {
    spans.retain(|(start, end)| start < end);
    spans.sort_unstable();
    let mut busy = 0u64;
    let mut covered = 0u64;
    for (start, end) in spans {
        busy = busy.saturating_add(end.saturating_sub(start.max(covered)));
        covered = covered.max(end);
    }
    busy
}

/// Whatever the action names: instances, zones, clusters, tables. Not regions, where everything is.
fn names(step: &Step, run: &Run) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    collect(&serde_json::to_value(&step.action).unwrap_or_default(), &mut names);
    for region in [&step.region, &run.plan.from, &run.plan.to] {
        names.remove(region.as_str());
    }
    names
}

fn collect(value: &Value, names: &mut BTreeSet<String>) {
    match value {
        Value::String(text) => {
            names.insert(text.clone());
        }
        Value::Array(values) => values.iter().for_each(|value| collect(value, names)),
        Value::Object(fields) => fields.values().for_each(|value| collect(value, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use mesh_core::kinds::rds::RdsStep;
    use mesh_core::model::ids::{Generation, Hash32, RegionId};
    use mesh_core::model::time::Timestamp;
    use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, ResourceStep, RetryPolicy, Reversibility};
    use mesh_core::state::run::{ExecutionState, RunCause, RunState, StepExecution, StepRun};

    use super::*;

    fn region(name: &str) -> RegionId {
        RegionId::new(name).expect("a region")
    }

    fn step(id: &str, instance: &str, after: &[&str]) -> Step {
        Step {
            id: id.parse().expect("a name"),
            title: String::new(),
            region: region("us-west-2"),
            action: Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: instance.to_owned() })),
            after: after.iter().map(|id| id.parse().expect("a name")).collect(),
            timeout: Duration::from_secs(60),
            retry: RetryPolicy { attempts_max: 1, backoff_min: Duration::ZERO, backoff_max: Duration::ZERO },
            reversibility: Reversibility::NothingToUndo,
            undo: None,
        }
    }

    /// Started at 1000; each step with the time of its end.
    fn run(steps: &[(Step, u64)]) -> Run {
        let done = |result: u64| StepRun {
            forward: StepExecution {
                state: ExecutionState::Done,
                started_at: None,
                ended_at: Some(Timestamp::from_millis(result)),
                intents: Vec::new(),
                stall: None,
                retried_at: None,
                soak: Default::default(),
                gates: None,
                runs: Vec::new(),
            },
            undo: None,
        };
        Run {
            id: "shop-g1".parse().expect("a name"),
            plan: Plan {
                service: "shop".parse().expect("a name"),
                kind: PlanKind::Failover,
                from: region("us-east-1"),
                to: region("us-west-2"),
                manifest_version: 1,
                generation: Generation(1),
                steps: steps.iter().map(|(step, _)| step.clone()).collect(),
                warnings: Vec::new(),
                loss: PredictedLoss::Nothing,
                shares: Default::default(),
                procedure: None,
                workflow: None,
            },
            plan_hash: Hash32::default(),
            requested_by: String::new(),
            started_at: Timestamp::from_millis(1000),
            state: RunState::Done,
            paused: None,
            rollback: None,
            approvals: Vec::new(),
            steps: steps.iter().map(|(step, result)| (step.id.clone(), done(*result))).collect::<BTreeMap<_, _>>(),
            timeline: Vec::new(),
            events_omitted: 0,
            ended_at: None,
            cause: RunCause::Manual,
            loss: PredictedLoss::Nothing,
            measured_loss: None,
            promotion_approval: None,
            overrides: BTreeSet::new(),
            former_targets: Default::default(),
        }
    }

    fn activity(resource: &str, started_ms: u64, ended_ms: Option<u64>) -> Activity {
        Activity { resource: resource.to_owned(), operation: "o".to_owned(), started_ms, ended_ms }
    }

    #[test]
    fn the_path_goes_back_from_the_last_end_to_what_it_waited_for_last() {
        let run = run(&[
            (step("look", "a", &[]), 1100),
            (step("database", "a", &["look"]), 3000),
            (step("nodes", "n", &["look"]), 2500),
            (step("notify", "t", &["database", "nodes"]), 3200),
        ]);
        let segments: Vec<_> = segments(&run)
            .iter()
            .map(|segment| (segment.step.id.to_string(), segment.from_ms, segment.to_ms))
            .collect();
        let expected = [("look", 1000, 1100), ("database", 1100, 3000), ("notify", 3000, 3200)];
        assert_eq!(segments, expected.map(|(id, from, to)| (id.to_owned(), from, to)));
    }

    #[test]
    fn work_off_the_critical_path_does_not_hide_a_gap_in_it() {
        let run = run(&[
            (step("database", "db", &[]), 2000),
            (step("nodes", "group", &[]), 1900),
            (step("traffic", "zone", &["database", "nodes"]), 3000),
        ]);
        let activities = [
            activity("us-west-2/db", 1100, Some(1600)),
            activity("us-west-2/group", 1000, Some(1900)),
            activity("zone/C1", 2200, Some(2900)),
        ];
        assert_eq!(provider_time_ms(&run, &activities), 500 + 700);
    }

    #[test]
    fn work_at_the_same_time_counts_once_and_work_outside_of_the_step_not_at_all() {
        let run = run(&[(step("one", "db", &[]), 2000), (step("two", "db", &["one"]), 3000)]);
        let activities = [
            activity("us-west-2/db", 500, Some(1200)),
            activity("us-west-2/db", 1100, Some(1300)),
            activity("us-west-2/db", 1900, Some(2100)),
            activity("us-west-2/db", 2900, None),
            activity("us-west-2/other", 1000, Some(3000)),
        ];
        assert_eq!(provider_time_ms(&run, &activities), 300 + 100 + 100 + 100);
        assert_eq!(provider_time_ms(&run, &[]), 0);
    }

    #[test]
    fn a_run_in_which_nothing_ended_has_no_path() {
        assert_eq!(segments(&run(&[])), Vec::new());
    }
}
