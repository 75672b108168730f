//! Renders drills: the plan of a new one, its progress, and the results of earlier ones.

use mesh_core::controller::drill::{Drill, DrillStage, drill_soak_time, format_days};
use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Service, has_databases};

use crate::output::TextStyle;
use crate::render::table::Table;
use crate::render::text;

/// Describes what the drill does after the plan that was just shown.
pub fn describe_plan(service: &Service, to: &RegionId) -> String {
    let (id, source) = (&service.manifest.service, &service.active);
    let soak = text::duration(drill_soak_time(&service.manifest));
    let retained = match service.manifest.databases().any(|database| !database.rebuilds_in_place) {
        true => " Instances that are replaced are kept under another name, and cost money until you delete them.",
        false => "",
    };
    let runs = match has_databases(service) {
        true => format!(
            "After that {source} gets new replicas, {id} switches back to {source} without asking again, and {to} gets new \
             replicas as before. While a replica is created, no other region can take over.{retained}"
        ),
        false => format!("After that {id} switches back to {source} without asking again."),
    };
    format!("{runs} Before it switches back, its checks must pass in {to} for {soak}: the TTL and `drills.duration`.")
}

pub fn stage(drill: &Drill) -> String {
    let Drill { source, target, .. } = drill;
    match drill.stage {
        DrillStage::Preflight => format!("agents check whether a failover to {target} could run"),
        DrillStage::Switchover => format!("switching over to {target}"),
        DrillStage::ReprotectSource => format!("rebuilding the databases of {source} as replicas of {target}"),
        DrillStage::Soak => {
            format!("it stays in {target} until its checks have passed there for the TTL and `drills.duration`")
        }
        DrillStage::Failback => format!("failing back to {source}"),
        DrillStage::ReprotectTarget => format!("rebuilding the databases of {target} as replicas of {source}"),
    }
}

/// The message when a command attaches to a running drill, which may differ from the one that was requested.
pub fn already_running(id: &ServiceId, drill: &Drill) -> String {
    format!("a drill of {id} is already running, so no other one starts: {}", stage(drill))
}

/// The run that continues although its drill has ended.
pub fn remaining_run(service: &Service) -> Option<&RunId> {
    let run = service.drills.last()?.runs.last()?;
    service.current_run.as_ref().filter(|current| *current == run)
}

/// The message for a person who has just ended the drill. `is_undone`: its run is rolling back.
pub fn ended_early(service: &Service, is_undone: bool) -> String {
    let (id, active) = (&service.manifest.service, &service.active);
    let Some((run, drill)) = remaining_run(service).zip(service.drills.last()) else {
        return format!("the drill of {id} is over: {id} stays in {active}");
    };
    if is_undone {
        return format!("the drill of {id} has ended, and its run {run} is rolling back: see `meshctl run show {run}`");
    }
    let undo = format!("meshctl run abort {run} --reason \"the drill is over\"");
    format!(
        "the drill of {id} has ended, but its run {run} continues: {}. To roll back its reversible steps:\n  \
         {undo}",
        stage(drill)
    )
}

pub fn result(id: &ServiceId, drill: &Drill) -> String {
    let Some(end) = &drill.ended else { return format!("{id}: {}", stage(drill)) };
    let took = text::duration(end.at.since(drill.started_at));
    let reason = if end.reason.is_empty() { String::new() } else { format!(": {}", end.reason) };
    let failback_hint = match end.failback_pending {
        true => format!("\n{id} is in {}: `meshctl status {id}` shows how to fail back", drill.target),
        false => String::new(),
    };
    format!("{id}: the drill {} after {took}{reason}{failback_hint}", end.result.name())
}

/// The newest first, and below the table why some did not pass, or what they could not confirm.
pub fn table(drills: &[(&ServiceId, &Drill)], now: Timestamp, style: TextStyle) -> String {
    if drills.is_empty() {
        return "no drills yet: `meshctl drill SERVICE --preflight` changes nothing".to_owned();
    }
    let mut table = Table::new(&["service", "kind", "to", "result", "age", "started", "by"]).optional_columns(2);
    let mut reasons = Vec::new();
    for (id, drill) in drills {
        let result = drill.ended.as_ref().map_or("running", |end| end.result.name());
        table.row(vec![
            id.to_string(),
            drill.kind.name().to_owned(),
            drill.target.to_string(),
            result.to_owned(),
            format_days(now.since(drill.ended.as_ref().map_or(drill.started_at, |end| end.at))),
            text::minute(drill.started_at),
            text::person(&drill.by),
        ]);
        if let Some(end) = drill.ended.as_ref().filter(|end| !end.reason.is_empty()) {
            reasons.push(format!("\n{id}, {}: {}\n", text::minute(drill.started_at), end.reason));
        }
    }
    table.render("", style.width) + &reasons.concat()
}
