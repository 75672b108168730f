//! Names in zones that agents update on the zone's own server: does it take this agent's updates, and what does it answer?

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::TrafficRecord;
use mesh_providers::survey::{Scene, bounded};

use super::{Fault, Zones};
use crate::dns::provider::diagnose::{judge, present};

/// Each region's agents need a key and a way to the server: any of them may have to move the name.
pub(super) async fn look(
    zones: &Zones,
    scene: &Scene<'_>,
    traffic: &TrafficRecord,
    examination: &Examination,
) -> Vec<Finding> {
    let subject = format!("{} dns {}", scene.region, traffic.record);

    let seen = match bounded(&subject, zones.survey(traffic)).await {
        Ok(Ok(seen)) => seen,
        Ok(Err(Fault::Refused(reason))) => {
            return vec![Finding::problem(
                subject,
                &reason.message,
                reason.hint_or("correct the agent's configuration"),
            )];
        }
        Ok(Err(Fault::Silent(reason))) => {
            let remedy = "check that the server runs, and open its TCP port 53 for the agents";
            return vec![Finding::unknown(subject, reason, remedy)];
        }
        Err(finding) => return vec![finding],
    };
    let mut findings = vec![Finding::ok(subject, format!("zone {} takes updates from here", traffic.zone_id))];
    if examination.names {
        let subject = format!("dns {}", traffic.record);
        findings.push(present(
            &subject,
            traffic,
            &examination.active,
            examination.manifest.service.as_str(),
            &seen.listing,
        ));
        findings.extend(judge(&subject, traffic, examination, &seen));
    }
    findings
}
