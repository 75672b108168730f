//! Could a standby take over now? The leader asks this every few minutes, so that people learn it before an outage.
//!
//! Agents of each region that a service could move to run the checks with which a failover would begin. One region that
//! could take over protects the service. What could not be checked is unknown: it neither protects nor alarms
//! (invariant UnknownIsNotEmpty). A single bad result raises no alarm either: [`Watch`] counts them. Only the beginning
//! and the end of "not protected" are committed, as episodes of [`crate::alerts::notification`], so a new leader keeps the time and
//! notifies nobody again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::controller::engine::first_change::changes;
use crate::health::loss::LagSample;
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::text::words;
use crate::model::time::Timestamp;
use crate::plan::{Plan, Step};
use crate::planner::PlanError;
use crate::state::Service;

mod again;
#[cfg(test)]
mod tests;
mod watch;

pub use crate::policy::progress::standby::targets;
pub use crate::state::readiness::{Cause, Fitness, Looks, Obstacle};
pub use again::{Again, again, overdue};
pub use watch::{LOOKS_NEEDED, Watch, due};

/// CloudWatch publishes the lag of a replica once a minute. A lag that is older than this says nothing about now.
const LAG_AGE_MAX: Duration = Duration::from_secs(900);

/// The result of one check of a failover's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    Well,
    Stops(String),
    /// The check was denied or throttled, or no agent could run it.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Protection {
    /// This region could take over.
    Protected { by: RegionId },
    /// No region could take over. `to` is the first region that `cause` and `text` describe.
    Unprotected { to: RegionId, cause: Cause, text: String },
    /// No region is known to be fit, and not all are known to be unfit.
    Unknown { text: String },
}

/// The read-only checks with which the plan begins, in the region that would take over.
pub fn looks(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(|step| step.after.is_empty() && step.region == plan.to && !changes(&step.action))
}

/// Whether `to` could take over, given these checks and the lag measured there. A known obstacle outweighs an unknown
/// result.
pub fn fitness(
    service: &Service,
    to: &RegionId,
    looked: Result<&[(&Step, Seen)], &PlanError>,
    lags: &[LagSample],
    now: Timestamp,
) -> Fitness {
    let looked = match looked {
        Ok(looked) => looked,
        Err(error) => return Fitness::Unfit(Obstacle { cause: Cause::Manifest, text: error.to_string() }),
    };
    let (mut obstacles, mut unknown) = (Vec::new(), Vec::new());
    if let Some(closing) = service.closing.get(to).filter(|closing| !closing.again) {
        let text = match service.unclosed().any(|(region, _)| region == to) {
            true => format!("{to} is not proven closed since {}, and may still accept writes", closing.since),
            false => format!("run {} has not finished in {to}", closing.run),
        };
        obstacles.push(Obstacle { cause: Cause::Unclosed, text });
    }
    for (step, seen) in looked {
        match seen {
            Seen::Well => {}
            Seen::Stops(reason) => {
                let text = format!("{}: {reason}", step.action.resource(&step.region));
                obstacles.push(Obstacle { cause: Cause::of_look(&step.action), text });
            }
            Seen::Unknown(reason) => unknown.push(format!("{}: {reason}", step.action.resource(&step.region))),
        }
    }
    let (behind, unmeasured) = lag(service, to, lags, now);
    obstacles.extend(behind);
    unknown.extend(unmeasured);
    match obstacles.into_iter().min_by_key(|obstacle| obstacle.cause) {
        Some(obstacle) => Fitness::Unfit(obstacle),
        None if unknown.is_empty() => Fitness::Fit,
        None => Fitness::Unknown(unknown.join("; ")),
    }
}

/// The copies that are too far behind, and those whose lag is unknown.
fn lag(service: &Service, to: &RegionId, lags: &[LagSample], now: Timestamp) -> (Vec<Obstacle>, Vec<String>) {
    let (mut behind, mut unmeasured) = (Vec::new(), Vec::new());
    let objective = service.manifest.objectives.rpo;
    for resource in service.manifest.resources.iter().filter(|resource| resource.kind.lag().is_some()) {
        // Where every copy accepts writes, no datapoint means that nothing was written.
        let must_be_known = resource.kind.is_promoted() && service.manifest.writer == WriterMode::Single;
        let name = &resource.name;
        let of_it = lags.iter().filter(|sample| *sample.resource == **name && sample.region == *to);
        match of_it.max_by_key(|sample| (sample.at, sample.lag)) {
            Some(sample) if must_be_known && now.since(sample.at) > LAG_AGE_MAX => {
                let ago = words(now.since(sample.at));
                unmeasured.push(format!("the lag of {name} in {to} was last measured {ago} ago"));
            }
            Some(sample) if now.since(sample.at) <= LAG_AGE_MAX && sample.lag > objective => {
                let text = format!(
                    "{name} in {to} is {} behind, and the objective is {} (`objectives.rpo`)",
                    words(sample.lag),
                    words(objective)
                );
                behind.push(Obstacle { cause: Cause::Lag, text });
            }
            Some(_) => {}
            None if must_be_known => unmeasured.push(format!("the lag of {name} in {to} was not measured yet")),
            None => {}
        }
    }
    (behind, unmeasured)
}

/// Has the service been unprotected for longer than its manifest allows?
pub fn is_overdue(service: &Service, since: Timestamp, now: Timestamp) -> bool {
    service.manifest.objectives.protected_again.is_some_and(|limit| now.since(since) >= limit)
}

/// Combines the fitness of all regions that the service could move to. `None` if it has no other region.
pub fn conclude(service: &Service, regions: BTreeMap<RegionId, Fitness>) -> Option<Protection> {
    let manifest = &service.manifest;
    let mut regions: Vec<(RegionId, Fitness)> = regions.into_iter().collect();
    regions.sort_by_key(|(region, _)| (manifest.share_fate(region, &service.active), manifest.rank(region)));
    let (mut obstacles, mut unknown) = (Vec::new(), Vec::new());
    for (region, fitness) in regions {
        match fitness {
            Fitness::Fit => return Some(Protection::Protected { by: region }),
            Fitness::Unfit(obstacle) => obstacles.push((region, obstacle)),
            Fitness::Unknown(text) => unknown.push(text),
        }
    }
    if !unknown.is_empty() {
        return Some(Protection::Unknown { text: unknown.join("; ") });
    }
    let text = obstacles.iter().map(|(_, obstacle)| obstacle.text.as_str()).collect::<Vec<_>>().join("; ");
    let (to, first) = obstacles.into_iter().next()?;
    Some(Protection::Unprotected { to, cause: first.cause, text })
}

impl Looks {
    /// Why `to` could not take over from the present active region. None: it could, or nobody knows.
    pub fn against(&self, service: &Service, to: &RegionId) -> Option<&Obstacle> {
        match self.regions.get(to).filter(|_| self.version == service.version && self.active == service.active)? {
            Fitness::Unfit(obstacle) => Some(obstacle),
            Fitness::Fit | Fitness::Unknown(_) => None,
        }
    }
}
