//! `simulate replay`: a recording through a changed policy, and each decision that differs.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use mesh_core::alerts::AlertKind;
use mesh_core::alerts::notification::{Alert, Alerts};
use mesh_core::controller::evaluation::{self, Conclusion, EvaluationRecord};
use mesh_core::health::{self, Evidence, HealthStatus};
use mesh_core::manifest::Manifest;

use super::{Context, manifest};
use crate::args::replay::ReplayArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::recording::{EvidenceBuilder, FORMAT, LINE_BYTES_MAX, RecordedState, Sample};
use crate::render::replay as render;
use crate::replay::ReplayResult;

pub fn replay(context: &Context, args: &ReplayArgs) -> CommandResult {
    let changed = args.file.as_deref().map(manifest::load).transpose()?.map(|(manifest, _)| manifest);
    let file = File::open(&args.recording).map_err(|error| Failure::file(&args.recording, "read", &error))?;
    let result = run(BufReader::new(file), &args.recording, changed.as_ref())?;
    context.output.emit(&render::json(&result), || render::text(&result, context.output.style))?;
    Ok(Exit::Ok)
}

fn run(mut lines: impl BufRead, path: &Path, changed: Option<&Manifest>) -> Result<ReplayResult, Failure> {
    let (mut result, mut evidence_builder, mut state): (_, _, Option<RecordedState>) =
        (ReplayResult::default(), EvidenceBuilder::default(), None);
    let (mut line_number, mut alerts) = (0, PolicyAlerts::default());
    while let Some(mut sample) = read_sample(&mut lines, path, &mut line_number)? {
        if let Some(update) = sample.state.take() {
            alerts.initialize(state.as_ref(), &update);
            state = Some(update);
        }
        let Some(current) = &state else {
            return Err(Failure::refused(format!("{}: its first line has no state", path.display())));
        };
        let new = changed.unwrap_or(&current.manifest);
        if new.service != current.manifest.service {
            let text = format!(
                "{} is a recording of {}, but the manifest is for {}",
                path.display(),
                current.manifest.service,
                new.service
            );
            return Err(Failure::refused(text));
        }
        if result.samples == 0 {
            result.from = sample.at;
        }
        if let Some(run) = &current.run {
            let text = format!("run {run} began in the recording: it affects all later observations");
            result.end_reason = Some(text);
            break;
        }
        let evidence = evidence_builder.evidence(&sample);
        track_unrecorded_checks(&mut result, new, &evidence);
        let old = evaluate_policy(current, &current.manifest, &evidence, &mut alerts.recorded);
        let new = evaluate_policy(current, new, &evidence, &mut alerts.changed);
        result.record(&sample, old, new);
        if result.changed_failover_at.is_some() && result.recorded_failover_at.is_some() {
            result.end_reason = Some("both policies have acted: what comes after was not recorded".to_owned());
            break;
        }
    }
    if result.samples == 0 {
        return Err(Failure::refused(format!("{} has no sample before a run", path.display())));
    }
    Ok(result)
}

/// The notifications that each policy has sent so far, one per outage.
#[derive(Default)]
struct PolicyAlerts {
    recorded: Alerts,
    changed: Alerts,
}

impl PolicyAlerts {
    /// Notifications from before the recording began count for both policies.
    fn initialize(&mut self, before: Option<&RecordedState>, update: &RecordedState) {
        if before.is_none() {
            *self = Self { recorded: update.alerts.clone(), changed: update.alerts.clone() };
        }
    }
}

fn evaluate_policy(
    state: &RecordedState,
    manifest: &Manifest,
    evidence: &Evidence,
    alerts: &mut Alerts,
) -> EvaluationRecord {
    let cluster = state.to_cluster_state(manifest, alerts.clone());
    let region_health = cluster.services.get(&manifest.service).map(|service| health::assess(service, evidence));
    let region_health = region_health.unwrap_or_default();
    let record = EvaluationRecord::from(&evaluation::evaluate(&cluster, &manifest.service, &region_health, evidence));
    let is_healthy = region_health.get(&state.active).is_some_and(|active| active.health == HealthStatus::Healthy);
    if let Some(alert) =
        alerts.get_mut(&AlertKind::FailoverRecommended).filter(|alert| is_healthy && alert.resolved_at.is_none())
    {
        alert.resolved_at = Some(evidence.now);
    }
    if let Conclusion::Notify { to, text } = &record.conclusion {
        alerts.insert(
            AlertKind::FailoverRecommended,
            Alert::new(AlertKind::FailoverRecommended, evidence.now, "", to, text, manifest),
        );
    }
    record
}

fn track_unrecorded_checks(result: &mut ReplayResult, manifest: &Manifest, evidence: &Evidence) {
    let observations = evidence.for_service(&manifest.service);
    let unrecorded = manifest
        .checks
        .iter()
        .filter(|check| observations.iter().all(|observation| observation.signal.subject != check.name));
    let unrecorded: Vec<String> = unrecorded.map(|check| check.name.clone()).collect();
    if result.samples == 0 {
        result.unrecorded_checks = unrecorded;
    } else {
        result.unrecorded_checks.retain(|check| unrecorded.contains(check));
    }
}

fn read_sample(lines: &mut impl BufRead, path: &Path, line_number: &mut usize) -> Result<Option<Sample>, Failure> {
    let mut line = String::new();
    *line_number += 1;
    let read = lines.take(LINE_BYTES_MAX as u64).read_line(&mut line);
    if read.map_err(|error| Failure::file(path, "read", &error))? == 0 {
        return Ok(None);
    }
    let invalid = |reason: String| Failure::refused(format!("{}, line {line_number}: {reason}", path.display()));
    let sample: Sample = serde_json::from_str(&line).map_err(|error| {
        invalid(format!("not a valid line of a recording: {error}")).hint("`meshctl simulate record` writes recordings")
    })?;
    if sample.format != FORMAT {
        return Err(invalid(format!("its format is {:?}, not {FORMAT:?}", sample.format)));
    }
    Ok(Some(sample))
}
