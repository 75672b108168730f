//! A service that no region may write until a person designates the writer.

use super::{AlertCondition, AlertKind, Remediation};
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::state::{NewerGeneration, Service};

pub(super) fn condition(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    let leased = service.manifest.fence.is_leased();
    if !service.unconfirmed {
        return missing_reports(service, now);
    }
    if !leased && service.newer_generation.is_none() {
        return None;
    }
    let id = &service.manifest.service;
    let designate = |region: &RegionId| {
        Remediation::new(format!("If it is {region}"), format!("meshctl service enable {id} --writer {region}"))
    };
    let reason = reason(service.newer_generation.as_ref());
    let hint = match service.manifest.writer {
        WriterMode::Single => "Find out which region's database accepts writes now.",
        WriterMode::Multi => "Find out which region its clients are routed to now.",
    };
    let (text, remediations) = if service.is_writer_designated() {
        let writer = &service.active;
        let text = format!(
            "{writer} was designated as the writer of {id}. It may write when every old lease of the other \
             regions has ended: one to two minutes, if all agents answer. Retire agents that are gone \
             permanently with `meshctl admin cluster retire-agent`."
        );
        let check_status = Remediation::new("See which agents do not answer", "meshctl status");
        (text, vec![check_status])
    } else {
        let text = match leased {
            true => format!("No region may write {id}: {reason}. {hint}"),
            false => format!("The mesh changes nothing for {id}: {reason}. {hint}"),
        };
        (text, service.manifest.regions.keys().map(designate).collect())
    };
    Some(AlertCondition {
        kind: AlertKind::WriterUnconfirmed,
        service: id.clone(),
        subject: service.newer_generation.as_ref().map(|newer| newer.generation.to_string()).unwrap_or_default(),
        to: service.active.clone(),
        since: now,
        text,
        remediations,
    })
}

fn missing_reports(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    let missing = service.missing_reports.as_ref().filter(|missing| !missing.ruled_out)?;
    let (id, active) = (&service.manifest.service, &service.active);
    Some(AlertCondition {
        kind: AlertKind::WriterUnconfirmed,
        service: id.clone(),
        subject: "unheard".to_owned(),
        to: active.clone(),
        since: now,
        text: format!(
            "{active} may not write {id}: {}. This ends when they reach the coordinators.",
            missing.describe()
        ),
        remediations: vec![Remediation::new(
            "If nobody has moved it",
            format!("meshctl service enable {id} --writer {active}"),
        )],
    })
}

fn reason(newer: Option<&NewerGeneration>) -> String {
    match newer {
        None => "the mesh was restored from a backup, and the service may have moved since".to_owned(),
        Some(NewerGeneration { agent, generation, local_generation }) => format!(
            "agent {agent} has seen generation {generation} of it, but the newest that this mesh knows is {local_generation}. \
             Somebody else has changed the service: two people with an emergency plan, the mesh from before a \
             restore, or another mesh with the same agents"
        ),
    }
}
