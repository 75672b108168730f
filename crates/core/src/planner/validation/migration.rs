//! Checks a migration, as far as that is possible before it begins.

use std::collections::BTreeSet;
use std::time::Duration;

use super::custom::{check_gates, check_steps, check_task, check_wait};
use super::{ITEMS_MAX, Problems};
use crate::manifest::migration::{Copied, Migration};
use crate::manifest::steps::{OnFailure, ProcedureStep, Side, Task};
use crate::manifest::{Manifest, WriterMode};
use crate::model::ids::StepId;
use crate::planner;

/// Two people must approve the removal of the old region.
const DECIDING_MIN: usize = 2;
/// Its steps are named after it, with a prefix.
const NAME_MAX: usize = 32;

pub(super) fn check_migration(manifest: &Manifest, found: &mut Problems) {
    let Some(migration) = &manifest.migration else { return };
    let before = found.0.len();
    let Migration { decided_by, prepare, build, data, test, ttl_ahead, watch, gates, keep_old, clean_up } = migration;
    found.unless(
        decided_by.is_empty() || decided_by.len() >= DECIDING_MIN,
        "migration.decided-by",
        "one person alone cannot decide to remove the old region",
        "name at least two, or leave it out",
    );
    let mut saved = BTreeSet::new();
    let lists: [(&str, &[ProcedureStep]); 4] =
        [("prepare", prepare), ("build", build), ("test", test), ("clean-up", clean_up)];
    for (phase, steps) in lists {
        check_steps(manifest, steps, &format!("migration.{phase}"), &mut saved, found);
    }
    check_data(manifest, data, found);
    for (key, lasting) in [("ttl-ahead", ttl_ahead), ("watch", watch), ("keep-old", keep_old)] {
        check_wait(*lasting, &format!("migration.{key}"), found);
    }
    check_gates(manifest, gates, "migration.gates", found);
    if let Some(reason) = planner::unplannable(manifest).filter(|_| found.0.len() == before) {
        found.add("migration", reason, "`meshctl migrate start SERVICE --dry-run --to REGION -v` shows its steps");
    }
}

fn check_data(manifest: &Manifest, data: &[Copied], found: &mut Problems) {
    let at = "migration.data";
    found.unless(data.len() <= ITEMS_MAX, at, format!("{} entries", data.len()), format!("at most {ITEMS_MAX}"));
    let closes = manifest.writer == WriterMode::Single
        && (manifest.fence.hooks().next().is_some() || manifest.databases().next().is_some());
    found.unless(
        data.is_empty() || closes,
        at,
        "its last part can be copied only while nobody writes, and no step of a switchover stops the writers",
        "say `writer: single`, and name under `fence` the `hook` that stops them",
    );
    let mut names = BTreeSet::new();
    for (i, of) in data.iter().enumerate() {
        let at = format!("{at}[{i}]");
        let short = of.name.len() <= NAME_MAX && StepId::new(of.name.as_str()).is_ok();
        found.unless(
            short && names.insert(of.name.as_str()),
            &format!("{at}.name"),
            format!("{:?} is not a valid name, or is listed twice", of.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_', each once",
        );
        let others = [("verify", &of.verify), ("back", &of.back)];
        let others = others.into_iter().filter_map(|(key, line)| Some((key, line.as_ref()?)));
        for (key, line) in std::iter::once(("copy", &of.copy)).chain(others) {
            // The problems of a command are reported under `run`.
            let mut own = Problems::default();
            check_task(manifest, &task(line, of.timeout), &at, &BTreeSet::new(), &mut own);
            for mut problem in own.0 {
                problem.path = problem.path.replace(&format!("{at}.run"), &format!("{at}.{key}"));
                found.0.push(problem);
            }
        }
    }
}

fn task(run: &str, timeout: Duration) -> Task {
    Task {
        region: Side::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout,
        on_failure: OnFailure::Hold,
    }
}
