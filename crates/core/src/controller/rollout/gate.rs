//! What the agents' answers to a check say about the next stage of a rollout: it passes, it fails, or nobody knows.

use super::RolloutSpec;
use crate::health::{Evidence, SETTLE, Standing, Vote};
use crate::manifest::Check;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::health::Sees;
use crate::state::soak::GateResult;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passes,
    Fails(String),
    Unknown(String),
}

impl Verdict {
    pub const fn result(&self) -> GateResult {
        match self {
            Self::Passes => GateResult::Passing,
            Self::Fails(_) => GateResult::Failing,
            Self::Unknown(_) => GateResult::Unknown,
        }
    }
}

/// From when this leader evaluates gates.
pub fn observed_since(evidence: &Evidence) -> Timestamp {
    evidence.led_since.plus(SETTLE)
}

/// All of them have to pass.
pub fn ask_all(service: &Service, spec: &RolloutSpec, checks: &[String], evidence: &Evidence) -> Verdict {
    ask_about(service, service.manifest.region_of(&spec.to), checks, evidence)
}

/// All of them have to pass in this region.
pub fn ask_about(service: &Service, region: Option<&RegionId>, checks: &[String], evidence: &Evidence) -> Verdict {
    let verdicts: Vec<Verdict> = checks.iter().map(|name| ask(service, region, name, evidence)).collect();
    let fails = verdicts.iter().find(|verdict| matches!(verdict, Verdict::Fails(_)));
    let unknown = || verdicts.iter().find(|verdict| matches!(verdict, Verdict::Unknown(_)));
    fails.or_else(unknown).cloned().unwrap_or(Verdict::Passes)
}

/// Whether any of the checks fails. An unknown result causes no rollback.
pub fn ask_any(service: &Service, spec: &RolloutSpec, checks: &[String], evidence: &Evidence) -> Verdict {
    let region = service.manifest.region_of(&spec.to);
    let mut verdicts = checks.iter().map(|name| ask(service, region, name, evidence));
    verdicts.find(|verdict| matches!(verdict, Verdict::Fails(_))).unwrap_or(Verdict::Passes)
}

/// The result of one check on the region that gets the traffic, by the majority of the observers that have a result.
fn ask(service: &Service, region: Option<&RegionId>, name: &str, evidence: &Evidence) -> Verdict {
    let check = service.manifest.checks.iter().find(|check| check.name == name);
    let Some((check, region)) = check.zip(region) else {
        return Verdict::Unknown(format!("{name}: the manifest has no such check"));
    };
    let seen = seen(service, check, region, evidence);
    let failing = seen.iter().filter(|sees| matches!(sees, Sees::Failing { .. })).count();
    let passing = seen.iter().filter(|sees| matches!(sees, Sees::Passing)).count();
    let why = |wanted: fn(&Sees) -> bool| {
        let reason = seen.iter().find(|sees| wanted(sees)).map(super::reason_of).unwrap_or_default();
        format!("{name}: {reason}")
    };
    match (failing, passing) {
        (0, 0) if seen.is_empty() => Verdict::Unknown(format!("{name}: no agent has reported a result recently")),
        (0, 0) => Verdict::Unknown(why(|sees| matches!(sees, Sees::Unknown { .. }))),
        (failing, passing) if failing > passing => Verdict::Fails(why(|sees| matches!(sees, Sees::Failing { .. }))),
        (0, _) => Verdict::Passes,
        (failing, passing) => {
            Verdict::Unknown(format!("{name}: it fails for {failing} of {} agents", failing + passing))
        }
    }
}

/// The agents' current results, without those of agents that doubt themselves. An observe-only check still works as a
/// gate.
fn seen(service: &Service, check: &Check, region: &RegionId, evidence: &Evidence) -> Vec<Sees> {
    let sights = evidence.of_service(&service.manifest.service).iter();
    let about = sights.filter(|sight| sight.signal.subject == check.name && sight.signal.region == *region);
    let votes = about.filter_map(|sight| {
        let observer = evidence.observers.get(&sight.signal.observer).filter(|observer| observer.doubt.is_none())?;
        Vote::from_sight(sight, Some(observer), check, region, service, evidence)
    });
    let known =
        votes.filter(|vote| matches!(vote.standing, Standing::Votes | Standing::ObserveOnly | Standing::NoOpinion));
    known.map(|vote| vote.view().sees).collect()
}
