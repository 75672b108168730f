//! Chooses the target of a failover. It must be healthy, have an agent that can act, not be a region that is being
//! left, and not share its fate with the active region.

use std::collections::BTreeMap;

use crate::health::loss::{LagSample, Onset, expected, onset, samples};
use crate::health::{self, Evidence, Observer, SILENCE_MAX};
use crate::manifest::RegionRole;
use crate::model::ids::RegionId;
use crate::model::text::words;
use crate::plan::PredictedLoss;
use crate::policy::progress::standby::targets;
use crate::state::health::{RegionVerdict, Verdict};
use crate::state::readiness::Obstacle;
use crate::state::{Fleet, Service};

/// The reasons why a region is unfit as the target.
pub(super) fn unfit(
    fleet: &Fleet,
    service: &Service,
    to: &RegionId,
    verdicts: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> Vec<String> {
    let mut against = Vec::new();
    if service.closing.get(to).is_some_and(|closing| !closing.again) {
        against.push("it was given up earlier, and is not proven closed yet".to_owned());
    }
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    if let Some(run) = current.filter(|run| run.still_rebuilds() == Some(to)) {
        against.push(format!("run {} is making it a standby, and its databases do not replicate yet", run.id));
    }
    against.extend(crate::policy::guard::writer::third_writer(service, &service.active, to));
    if service.manifest.share_fate(to, &service.active) {
        against.push(format!("it may be lost together with {} (`shares-fate-with`)", service.active));
    }
    match verdicts.get(to) {
        Some(verdict) if verdict.verdict == Verdict::Healthy => {}
        Some(verdict) => against.push(format!(
            "it is {}, and only a healthy region can take over{}",
            verdict.verdict.name(),
            verdict.missing.first().map(|missing| format!(": {missing}")).unwrap_or_default()
        )),
        None => against.push("no data about it: does the service have a check for this region?".to_owned()),
    }
    if agents(to, evidence) == 0 {
        against.push(without_agents(to, evidence));
    }
    let leaving = fleet.services.values().filter_map(|service| fleet.runs.get(service.current_run.as_ref()?));
    let mut leaving = leaving.filter(|run| run.plan.kind.moves() && run.plan.from == *to && !run.has_moved());
    if let Some(run) = leaving.next() {
        against.push(format!("run {} is moving the service out of it", run.id));
    }
    against
}

fn without_agents(region: &RegionId, evidence: &Evidence) -> String {
    let observers = evidence.observers.values().filter(|observer| observer.region == *region);
    let last_seen = observers.filter_map(|observer| observer.heard_at).max();
    match last_seen.map(|at| evidence.now.since(at)) {
        Some(silence) if silence < SILENCE_MAX => {
            "all of its connected agents are degraded: check their logs".to_owned()
        }
        Some(silence) => format!("none of its agents has answered for {}: start one, or check its log", words(silence)),
        None => "none of its agents has answered this leader: start one, or check its log".to_owned(),
    }
}

/// Agents of the region that can act now.
pub(super) fn agents(region: &RegionId, evidence: &Evidence) -> usize {
    let heard = evidence.observers.values().filter(|observer| observer.region == *region);
    let can_act = |observer: &&Observer| {
        observer.doubt.is_none() && observer.heard_at.is_some_and(|at| evidence.now.since(at) < SILENCE_MAX)
    };
    heard.filter(can_act).count()
}

/// Why a region could not take over, according to its last check. That may be minutes old, so it only decides which
/// region a new run tries first; each run checks again before it changes anything. A run in progress does not switch to
/// such a region.
pub(super) fn looked_unfit<'e>(service: &Service, to: &RegionId, evidence: &'e Evidence) -> Option<&'e Obstacle> {
    evidence.looks.get(&service.manifest.service)?.against(service, to)
}

/// The best of these regions: by fitness, then by the rank in the manifest, then by the expected loss.
pub(super) fn choose<'r>(
    fleet: &Fleet,
    service: &Service,
    onset: Onset,
    verdicts: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
    samples: &[LagSample],
    among: impl Iterator<Item = &'r RegionId>,
) -> Option<RegionId> {
    among
        .min_by_key(|region| {
            let loss: PredictedLoss = expected(&service.manifest, region, onset, samples);
            let total = loss.total();
            (
                unfit(fleet, service, region, verdicts, evidence).len(),
                looked_unfit(service, region, evidence).is_some(),
                service.manifest.rank(region),
                total.is_none(),
                total,
            )
        })
        .cloned()
}

/// The target to suggest from verdicts alone: preferably a healthy region that does not share its fate with the active
/// one, then by the rank in the manifest. `None` if every other region is down.
pub fn left_standing<'s>(service: &'s Service, verdicts: &BTreeMap<RegionId, RegionVerdict>) -> Option<&'s RegionId> {
    let verdict = |region: &RegionId| verdicts.get(region).map(|seen| seen.verdict);
    let standing = targets(service).filter(|region| verdict(region) != Some(Verdict::Down));
    standing.min_by_key(|region| {
        let is_healthy = verdict(region) == Some(Verdict::Healthy);
        let is_apart = !service.manifest.share_fate(region, &service.active);
        (!(is_healthy && is_apart), service.manifest.rank(region))
    })
}

/// The target of a manual failover that names no region. The error says why no region can be recommended.
pub fn recommended(fleet: &Fleet, service: &Service, evidence: &Evidence) -> Result<RegionId, String> {
    let verdicts = health::assess(service, evidence);
    let is_down = |region: &RegionId| verdicts.get(region).is_some_and(|seen| seen.verdict == Verdict::Down);
    let has_moved = service.manifest.regions.get(&service.active) != Some(&RegionRole::Primary);
    if has_moved && !is_down(&service.active) {
        let active = &service.active;
        return Err(format!(
            "it has already moved to {active}, and {active} is not down. To move it again, name a region with `--to`"
        ));
    }
    let active = verdicts.get(&service.active);
    let onset = active.map_or(Onset::now(evidence.now), |active| onset(service, active, evidence.now));
    let samples = samples(service, evidence, onset);
    let others: Vec<&RegionId> = targets(service).collect();
    let chosen = choose(fleet, service, onset, &verdicts, evidence, &samples, others.iter().copied());
    let chosen = chosen.ok_or_else(|| "the service has no other region".to_owned())?;
    let against = |region: &RegionId| {
        let mut against = unfit(fleet, service, region, &verdicts, evidence);
        against.extend(looked_unfit(service, region, evidence).map(|obstacle| obstacle.text.clone()));
        against
    };
    // A sole standby is chosen unless it is down. The plan then shows any obstacle.
    if (others.len() == 1 && !is_down(&chosen)) || against(&chosen).is_empty() {
        return Ok(chosen);
    }
    let reasons: Vec<String> =
        others.iter().map(|region| format!("{region}: {}", against(region).join("; "))).collect();
    Err(format!("no standby is ready to take over ({}). `--to REGION` moves it anyway", reasons.join(". ")))
}
