//! Regions that lost their write authority without proof, and may still accept writes.

use std::cmp::Reverse;

use super::{Item, Kind, Remedy};
use crate::model::ids::RegionId;
use crate::model::text::quoted;
use crate::model::time::Timestamp;
use crate::plan::Direction;
use crate::state::run::WorkState;
use crate::state::{Closing, Fleet, Service};

/// The newest first: it is the one that people are notified of.
pub(super) fn items(fleet: &Fleet, service: &Service, now: Timestamp) -> Vec<Item> {
    let mut regions: Vec<(&RegionId, &Closing)> = service.unclosed().collect();
    regions.sort_by_key(|(_, closing)| Reverse(closing.since));
    regions.into_iter().map(|(region, closing)| item(fleet, service, region, closing, now)).collect()
}

fn item(fleet: &Fleet, service: &Service, region: &RegionId, closing: &Closing, now: Timestamp) -> Item {
    let refused = refused(fleet, closing).map(|reason| format!(" The last attempt failed: {}.", quoted(reason)));
    Item {
        kind: Kind::Unclosed,
        service: service.manifest.service.clone(),
        subject: closing.run.to_string(),
        to: service.active.clone(),
        since: now,
        text: format!(
            "{region} may still accept writes (not proven closed since {}). The mesh closes it as soon as anything there \
             answers. Until then, keep clients away from it.{}",
            closing.since,
            refused.unwrap_or_default()
        ),
        remedies: vec![Remedy::new("See why it is not closed yet", format!("meshctl run watch {}", closing.run))],
    }
}

/// Why a step that closes the region has to be tried again.
fn refused<'a>(fleet: &'a Fleet, closing: &Closing) -> Option<&'a str> {
    let run = fleet.runs.get(&closing.run)?;
    run.plan.steps.iter().find_map(|step| match &run.work(&step.id, Direction::Forward)?.state {
        WorkState::Backoff { reason, .. } => Some(reason.as_str()),
        WorkState::Waiting
        | WorkState::Open
        | WorkState::Done
        | WorkState::Skipped { .. }
        | WorkState::Failed { .. } => None,
    })
}
