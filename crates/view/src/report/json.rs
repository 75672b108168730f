//! The report for programs: the run as everywhere, and what the other forms say in words. Durations are whole milliseconds.

use mesh_core::model::time::duration_millis;
use serde_json::{Value, json};

use super::{Objective, Report, outage, summary};
use crate::json as shapes;

pub fn json(report: &Report) -> Value {
    let compliance = |objective: Option<Objective>| objective.map(|it| it.compliance.name());
    let objectives = report.objectives.as_ref();
    let outage = outage(&report.run).map(|outage| {
        json!({
            "began": outage.began,
            "seen": outage.seen,
            "ended": outage.ended,
            "shown": outage.shown,
            "duration_ms": duration_millis(outage.lasted(report.until())),
            "rto_ms": objectives.map(|it| duration_millis(it.rto)),
            "rto": compliance(report.rto()),
        })
    });
    let standby = report.standby.as_ref().map(|standby| {
        let limit = objectives.and_then(|it| it.protected_again);
        json!({
            "since": standby.since,
            "again": standby.again,
            "lacked_ms": duration_millis(standby.lacked(report.at)),
            "protected_again_ms": limit.map(duration_millis),
            "protected_again": compliance(report.protected_again()),
        })
    });
    let mut value = shapes::run(&report.run);
    let more = json!({
        "mesh": report.mesh,
        "summary": summary(report),
        "made_at": report.at,
        "outage": outage,
        "standby": standby,
        "rpo_ms": objectives.map(|it| duration_millis(it.rpo)),
        "rpo": compliance(report.rpo()),
        "decisions": report.decisions(),
        "open": report.open,
        "warnings": report.warnings(),
        "left_behind": report.left_behind,
        "left_out": report.left_out,
        "audit_head": report.head,
    });
    if let (Some(value), Value::Object(more)) = (value.as_object_mut(), more) {
        value.extend(more);
    }
    value
}
