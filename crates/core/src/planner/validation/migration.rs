//! Checks a migration, as far as that is possible before it begins.

use std::collections::BTreeSet;
use std::time::Duration;

use super::custom::{check_gates, check_steps, check_task, check_wait};
use super::{ITEMS_MAX, Problems};
use crate::manifest::migration::{DataCopy, Migration};
use crate::manifest::steps::{OnFailure, ProcedureStep, Task, TaskRegion};
use crate::manifest::{Manifest, WriterMode};
use crate::model::ids::StepId;
use crate::planner;

/// Two people must approve the removal of the old region.
const APPROVERS_MIN: usize = 2;
/// Its steps are named after it, with a prefix.
const NAME_MAX: usize = 32;

pub(super) fn check_migration(manifest: &Manifest, problems: &mut Problems) {
    let Some(migration) = &manifest.migration else { return };
    let before = problems.0.len();
    let Migration { approvers, prepare, build, data, test, ttl_lead_time, watch, gates, retain_source, cleanup } =
        migration;
    problems.require(
        approvers.is_empty() || approvers.len() >= APPROVERS_MIN,
        "migration.approvers",
        "one person alone cannot decide to remove the old region",
        "name at least two, or leave it out",
    );
    let mut saved = BTreeSet::new();
    let lists: [(&str, &[ProcedureStep]); 4] =
        [("prepare", prepare), ("build", build), ("test", test), ("cleanup", cleanup)];
    for (phase, steps) in lists {
        check_steps(manifest, steps, &format!("migration.{phase}"), &mut saved, problems);
    }
    check_data(manifest, data, problems);
    for (key, duration) in [("ttl-lead-time", ttl_lead_time), ("watch", watch), ("retain-source", retain_source)] {
        check_wait(*duration, &format!("migration.{key}"), problems);
    }
    check_gates(manifest, gates, "migration.gates", problems);
    if let Some(reason) = planner::migration_error(manifest).filter(|_| problems.0.len() == before) {
        problems.add("migration", reason, "`meshctl migrate start SERVICE --dry-run --to REGION -v` shows its steps");
    }
}

fn check_data(manifest: &Manifest, data: &[DataCopy], problems: &mut Problems) {
    let at = "migration.data";
    problems.require(data.len() <= ITEMS_MAX, at, format!("{} entries", data.len()), format!("at most {ITEMS_MAX}"));
    let has_fence_step = manifest.writer == WriterMode::Single
        && (manifest.fence.hooks().next().is_some() || manifest.databases().next().is_some());
    problems.require(
        data.is_empty() || has_fence_step,
        at,
        "its last part can be copied only while nobody writes, and no step of a switchover stops the writers",
        "set `writer: single`, and name under `fence` the `hook` that stops them",
    );
    let mut names = BTreeSet::new();
    for (i, copy) in data.iter().enumerate() {
        let at = format!("{at}[{i}]");
        let is_valid = copy.name.len() <= NAME_MAX && StepId::new(copy.name.as_str()).is_ok();
        problems.require(
            is_valid && names.insert(copy.name.as_str()),
            &format!("{at}.name"),
            format!("{:?} is not a valid name, or is listed twice", copy.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_', each once",
        );
        let others = [("verify", &copy.verify), ("reverse-copy", &copy.reverse_copy)];
        let others = others.into_iter().filter_map(|(key, line)| Some((key, line.as_ref()?)));
        for (key, line) in std::iter::once(("copy", &copy.copy)).chain(others) {
            // The problems of a command are reported under `run`.
            let mut task_problems = Problems::default();
            check_task(manifest, &task(line, copy.timeout), &at, &BTreeSet::new(), &mut task_problems);
            for mut problem in task_problems.0 {
                problem.path = problem.path.replace(&format!("{at}.run"), &format!("{at}.{key}"));
                problems.0.push(problem);
            }
        }
    }
}

fn task(run: &str, timeout: Duration) -> Task {
    Task {
        region: TaskRegion::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout,
        on_failure: OnFailure::Block,
    }
}
