//! The report for programs: the run as everywhere, and what the other forms say in words. Durations are whole milliseconds.

use mesh_core::model::time::duration_millis;
use serde_json::{Value, json};

use crate::render::json as shapes;
use mesh_view::report::{self, Report};

pub fn render(report: &Report) -> Value {
    let objectives = report.objectives.as_ref();
    let outage = report::outage(&report.run).map(|outage| {
        json!({
            "began": outage.began,
            "seen": outage.seen,
            "ended": outage.ended,
            "shown": outage.shown,
            "duration_ms": duration_millis(outage.lasted(report.until())),
            "rto_ms": objectives.map(|it| duration_millis(it.rto)),
            "rto": objectives.map(|it| outage.against(it.rto, report.until()).name()),
        })
    });
    let standby = report.standby.as_ref().map(|standby| {
        let limit = objectives.and_then(|it| it.protected_again);
        json!({
            "since": standby.since,
            "again": standby.again,
            "lacked_ms": duration_millis(standby.lacked(report.at)),
            "protected_again_ms": limit.map(duration_millis),
            "protected_again": limit.map(|limit| standby.against(limit, report.at).name()),
        })
    });
    let mut value = shapes::run(&report.run);
    let more = json!({
        "mesh": report.mesh,
        "summary": report::summary(report),
        "made_at": report.at,
        "outage": outage,
        "standby": standby,
        "rpo_ms": objectives.map(|it| duration_millis(it.rpo)),
        "rpo": objectives.filter(|_| report.run.plan.kind.moves()).map(|it| report::loss_against(&report.run, it.rpo).name()),
        "decisions": report.decisions().iter().map(|decision| json!({
            "at": decision.at, "who": decision.who, "what": decision.what, "reason": decision.reason,
        })).collect::<Vec<_>>(),
        "open": report.open,
        "warnings": report.warnings(),
        "left_behind": report.left_behind,
        "left_out": report.left_out,
        "audit_head": report.head.as_ref().map(|head| json!({ "index": head.index, "hash": head.hash })),
    });
    if let (Some(value), Value::Object(more)) = (value.as_object_mut(), more) {
        value.extend(more);
    }
    value
}
