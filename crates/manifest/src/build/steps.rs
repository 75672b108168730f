use mesh_core::manifest::migration::{Copied, KEEP_OLD_DEFAULT, Migration, TTL_AHEAD_DEFAULT, WATCH_DEFAULT};
use mesh_core::manifest::steps::{
    CustomStep, Does, OnFailure, Place, Procedure, ProcedureStep, Question, Side, Soak, Task,
};

use super::{Fields, Value};

pub(super) fn step(fields: Fields<'_>) -> Option<CustomStep> {
    let place = match (fields.text("before"), fields.text("after")) {
        (Some(anchor), _) => Place::Before(anchor),
        (None, anchor) => Place::After(anchor?),
    };
    Some(CustomStep { name: fields.text("name")?, place, task: task(fields)? })
}

pub(super) fn procedures(given: &Value) -> Option<Vec<Procedure>> {
    let Value::Regions(procedures) = given else { return None };
    let procedure = |(name, value): (&String, &Value)| {
        let fields = value.record()?;
        Some(Procedure {
            name: name.clone(),
            description: fields.text("description").unwrap_or_default(),
            steps: steps_of(fields, "steps")?,
        })
    };
    procedures.iter().map(procedure).collect()
}

/// Empty if the key is absent.
fn steps_of(fields: Fields<'_>, key: &str) -> Option<Vec<ProcedureStep>> {
    let Some(given) = fields.0.get(key) else { return Some(Vec::new()) };
    given.list()?.iter().map(|step| procedure_step(step.record()?)).collect()
}

/// Builds the readable parts. The reader has reported the others.
pub(super) fn migration(fields: Fields<'_>) -> Migration {
    let steps = |key| steps_of(fields, key).unwrap_or_default();
    let data = fields.0.get("data").and_then(Value::list).unwrap_or_default();
    Migration {
        decided_by: fields.texts("decided-by").unwrap_or_default().into_iter().collect(),
        prepare: steps("prepare"),
        build: steps("build"),
        data: data.iter().filter_map(|of| of.record().and_then(copied)).collect(),
        test: steps("test"),
        ttl_ahead: fields.duration("ttl-ahead").unwrap_or(TTL_AHEAD_DEFAULT),
        watch: fields.duration("watch").unwrap_or(WATCH_DEFAULT),
        gates: fields.texts("gates").unwrap_or_default(),
        keep_old: fields.duration("keep-old").unwrap_or(KEEP_OLD_DEFAULT),
        clean_up: steps("clean-up"),
    }
}

fn copied(fields: Fields<'_>) -> Option<Copied> {
    Some(Copied {
        name: fields.text("name")?,
        copy: fields.text("copy")?,
        verify: fields.text("verify"),
        back: fields.text("back"),
        timeout: fields.duration("timeout")?,
    })
}

fn procedure_step(fields: Fields<'_>) -> Option<ProcedureStep> {
    let does = match (fields.duration("wait"), fields.text("approve")) {
        (Some(lasting), _) => Does::Wait(Soak { lasting, gates: fields.texts("gates").unwrap_or_default() }),
        (None, Some(text)) => Does::Approve(Question {
            text,
            by: fields.texts("by").unwrap_or_default().into_iter().collect(),
            people: fields.integer("people")?,
        }),
        (None, None) => Does::Task(task(fields)?),
    };
    Some(ProcedureStep { name: fields.text("name")?, does })
}

fn task(fields: Fields<'_>) -> Option<Task> {
    Some(Task {
        region: Side::parse(&fields.text("region")?)?,
        run: fields.text("run"),
        check: fields.text("check"),
        expect: fields.text("expect"),
        undo: fields.text("undo"),
        repeatable: fields.boolean("repeatable")?,
        save: fields.text("save"),
        timeout: fields.duration("timeout")?,
        on_failure: if fields.word("on-failure")? == "continue" { OnFailure::Continue } else { OnFailure::Hold },
    })
}
