//! The report as JSON: the run, and the facts of the text formats. Durations are whole milliseconds.

use mesh_core::model::time::duration_millis;
use serde_json::{Value, json};

use super::{Objective, RunReport, outage, summary};
use crate::json as shapes;

pub fn json(report: &RunReport) -> Value {
    let compliance = |objective: Option<Objective>| objective.map(|target| target.compliance.name());
    let objectives = report.objectives.as_ref();
    let outage = outage(&report.run).map(|outage| {
        json!({
            "began": outage.started_at,
            "seen": outage.start_observed,
            "ended": outage.ended_at,
            "shown": outage.end_verified,
            "duration_ms": duration_millis(outage.duration(report.end_time())),
            "rto_ms": objectives.map(|target| duration_millis(target.rto)),
            "rto": compliance(report.rto()),
        })
    });
    let standby = report.standby.as_ref().map(|standby| {
        let limit = objectives.and_then(|target| target.max_time_without_standby);
        json!({
            "since": standby.since,
            "again": standby.restored_at,
            "lacked_ms": duration_millis(standby.duration(report.at)),
            "max_time_without_standby_ms": limit.map(duration_millis),
            "max_time_without_standby": compliance(report.max_time_without_standby()),
        })
    });
    let mut value = shapes::run(&report.run);
    let extra = json!({
        "mesh": report.mesh,
        "summary": summary(report),
        "made_at": report.at,
        "outage": outage,
        "standby": standby,
        "rpo_ms": objectives.map(|target| duration_millis(target.rpo)),
        "rpo": compliance(report.rpo()),
        "decisions": report.decisions(),
        "open": report.open_alerts,
        "warnings": report.warnings(),
        "lost_writes": report.lost_writes,
        "left_out": report.omitted,
        "audit_head": report.audit_head,
    });
    if let (Some(value), Value::Object(extra)) = (value.as_object_mut(), extra) {
        value.extend(extra);
    }
    value
}
