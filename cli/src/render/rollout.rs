//! A rollout for people: what it will do, how far it is, and what it waits for.

use std::collections::BTreeMap;

use mesh_core::controller::rollout::{RolloutPhase, RolloutSpec};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::PlanKind;
use mesh_core::state::Service;

use crate::render::text;

/// Describes what starting the rollout would do.
pub fn describe_plan(service: &Service, spec: &RolloutSpec) -> String {
    let mut out = format!("{}: rollout {} to {}\n", service.manifest.service, spec.name, spec.to);
    for (nth, stage) in spec.steps.iter().enumerate() {
        out.push_str(&format!("  {}. {} %, for {}\n", nth + 1, stage.percent, text::duration(stage.soak)));
    }
    let join_checks = |checks: &[String]| if checks.is_empty() { "none".to_owned() } else { checks.join(", ") };
    out.push_str(&format!("  continues while these pass: {}\n", join_checks(&spec.gates)));
    out.push_str(&format!(
        "  rolls back to {} if one of these fails: {}\n",
        service.current_shares(),
        join_checks(&spec.rollback)
    ));
    if spec.gates.is_empty() && spec.rollback.is_empty() {
        out.push_str("  no check can stop it: name some under `gates` and `rollback`\n");
    }
    out.push_str(
        "  Each resolver sends all its clients to one destination until its answer expires: with few resolvers, 10 % \
         can mean none or all.\n",
    );
    out
}

pub fn soak_left(service: &Service, now: Timestamp) -> Option<u64> {
    let (rollout, spec) = service.active_rollout()?;
    rollout.soak_remaining(spec, now).map(duration_millis)
}

/// The last answer of each gate about the region that gets the traffic, as one of the agents has it.
pub fn gates(service: &Service, signals: &[&Signal]) -> BTreeMap<String, String> {
    let spec = service.rollout.as_ref().and_then(|rollout| service.manifest.rollout(&rollout.name));
    let Some(spec) = spec else { return BTreeMap::new() };
    let region = service.manifest.region_of(&spec.to);
    let gate_status = |name: &String| {
        let gate_signals = signals.iter().filter(|signal| signal.subject == *name && Some(&signal.region) == region);
        let message = gate_signals.max_by_key(|signal| signal.at).map(|signal| match &signal.reading {
            Reading::Passing { .. } => "passes".to_owned(),
            Reading::Failing { reason, .. } => format!("FAILS: {}", text::truncate(reason, 100)),
            Reading::Unknown { reason } => format!("unknown: {}", text::truncate(reason, 100)),
            Reading::ReplicaLag { .. } | Reading::Items { .. } | Reading::Fence { .. } | Reading::Drift { .. } => {
                "no answer to a health check".to_owned()
            }
        });
        (name.clone(), message.unwrap_or_else(|| "not checked yet".to_owned()))
    };
    spec.gates.iter().chain(&spec.rollback).map(gate_status).collect()
}

/// `kind`: what the service's run does, if one is in progress and its kind is known.
pub fn status(service: &Service, kind: Option<PlanKind>, signals: &[&Signal], now: Timestamp) -> String {
    let id = &service.manifest.service;
    let Some(rollout) = &service.rollout else {
        return format!("{id} has had no rollout. Its traffic goes to {}.\n", service.current_shares());
    };
    let mut out = format!("{id}: rollout {} by {}: {}\n", rollout.name, text::person(&rollout.by), line(service, now));
    if let Some(pause) = &rollout.paused {
        out.push_str(&format!("  PAUSED by {} since {}", text::person(&pause.by), text::time(pause.at)));
        out.push_str(&format!(": meshctl run resume {}\n", rollout.run));
    }
    if rollout.blocked {
        out.push_str(&format!("  BLOCKED: meshctl run retry {}\n", rollout.run));
    }
    if !rollout.note.is_empty() {
        out.push_str(&format!("  {}\n", rollout.note));
    }
    if let Some(run) = &service.current_run {
        let blocker = kind.filter(|kind| *kind != PlanKind::Shift && !kind.moves() && !rollout.phase.has_ended());
        out.push_str(&match blocker {
            None => format!("  run {run} changes its traffic: meshctl run watch {run}\n"),
            Some(kind) if rollout.phase == RolloutPhase::RollingBack => {
                format!("  WAITS for run {run} ({kind}): meshctl run abort {run} lets traffic go back now\n")
            }
            Some(kind) => format!("  the next step waits for run {run} ({kind}): meshctl run watch {run}\n"),
        });
    }
    for (name, message) in gates(service, signals) {
        out.push_str(&format!("  {name}  {message}\n"));
    }
    out.push_str(&format!("  traffic: {}\n", service.current_shares()));
    out
}

/// `step 2 of 3, 50 % to lambda, soaking: 26 h of 72 h left`
pub fn line(service: &Service, now: Timestamp) -> String {
    let Some(rollout) = &service.rollout else { return String::new() };
    let Some(spec) = service.manifest.rollout(&rollout.name) else { return rollout.phase.name().to_owned() };
    let stage = usize::try_from(rollout.stage).ok().and_then(|stage| spec.steps.get(stage));
    let Some(stage) = stage.filter(|_| !rollout.phase.has_ended()) else {
        return format!("{} at {}", rollout.phase.name(), text::time(rollout.since));
    };
    if rollout.phase == RolloutPhase::RollingBack {
        return format!("rolling back to {}", rollout.before);
    }
    let position = format!("step {} of {}, {} % to {}", rollout.stage + 1, spec.steps.len(), stage.percent, spec.to);
    match rollout.soak_remaining(spec, now) {
        Some(remaining) => format!(
            "{position}, {}: {} of {} left",
            rollout.phase.name(),
            text::duration(remaining),
            text::duration(stage.soak)
        ),
        None => format!("{position}, {}", rollout.phase.name()),
    }
}
