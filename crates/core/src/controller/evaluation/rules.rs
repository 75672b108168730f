//! The rules for an automatic failover. Those in the first half need only the replicated state, and are evaluated again
//! when a run is committed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{RuleResult, RuleState, order, target};
use crate::health::loss::Onset;
use crate::health::{self, Evidence};
use crate::manifest::{AutomaticMode, LossPolicy};
use crate::model::ids::RegionId;
use crate::model::text::{days, words};
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::planner;
use crate::policy::safety;
use crate::state::health::{Pattern, RegionVerdict, Verdict};
use crate::state::{Fleet, Service};

fn result(rule: &'static str, state: RuleState, text: impl Into<String>) -> RuleResult {
    RuleResult { rule, state, text: text.into() }
}

/// Evaluates the rules that need only the replicated state, at `now`.
pub(crate) fn replicated(fleet: &Fleet, service: &Service, now: Timestamp) -> Vec<RuleResult> {
    vec![
        armed(service),
        automatic(service, now),
        idle(fleet, service),
        freeze(fleet, service, now),
        window(service, now),
        cool_down(service, now),
        wave(fleet, service),
    ]
}

fn armed(service: &Service) -> RuleResult {
    let id = &service.manifest.service;
    if service.armed {
        return result("armed", RuleState::Held, format!("{id} is armed"));
    }
    let text = format!(
        "{id} is not armed, so the mesh only observes it: check `meshctl doctor {id}`, then run \
         `meshctl service enable {id}`"
    );
    result("armed", RuleState::Blocks, text)
}

fn automatic(service: &Service, now: Timestamp) -> RuleResult {
    if let (AutomaticMode::Fence, Some(within)) = (service.automatic_mode(now), service.lacks_drill(now))
        && service.manifest.policy.automatic == AutomaticMode::Full
    {
        let text = format!(
            "`policy.automatic: full`, but no drill has passed within {}: the mesh does what can be undone, then a \
             person runs `meshctl run approve`. `meshctl drill {}` makes the next failover automatic again",
            days(within),
            service.manifest.service
        );
        return result("automatic", RuleState::Held, text);
    }
    let mode = service.manifest.policy.automatic;
    let text = match mode {
        AutomaticMode::Off => {
            let text =
                "`policy.automatic: off`: a person starts every failover; `notify`, `fence` or `full` would change it";
            return result("automatic", RuleState::Blocks, text);
        }
        AutomaticMode::Notify => "`policy.automatic: notify`: people are notified, and nothing is done",
        AutomaticMode::Fence => {
            "`policy.automatic: fence`: the mesh does what can be undone, then a person runs `meshctl run approve`"
        }
        AutomaticMode::Full => "`policy.automatic: full`: the whole failover is carried out",
    };
    result("automatic", RuleState::Held, text)
}

fn idle(fleet: &Fleet, service: &Service) -> RuleResult {
    match service.current_run.as_ref().and_then(|run| fleet.runs.get(run)) {
        None => result("idle", RuleState::Held, "no run of the service is in progress"),
        Some(run) if service.gives_up_unasked(run) => {
            let text = format!("run {} {}, and a failover ends it", run.id, run.yields_what());
            result("idle", RuleState::Held, text)
        }
        Some(run) => {
            let text = format!(
                "run {} ({} to {}) is {}: `meshctl run watch {}`",
                run.id,
                run.plan.kind,
                run.plan.to,
                run.state.name(),
                run.id
            );
            result("idle", RuleState::Blocks, text)
        }
    }
}

fn freeze(fleet: &Fleet, service: &Service, now: Timestamp) -> RuleResult {
    let id = &service.manifest.service;
    let Some(freeze) = fleet.frozen(id, now) else { return result("freeze", RuleState::Held, "nothing is frozen") };
    let (what, whose) = match &service.freeze {
        Some(own) if own == freeze => (id.to_string(), format!(" {id}")),
        Some(_) | None => ("the whole mesh".to_owned(), String::new()),
    };
    let text = format!(
        "{what} is frozen for another {} by {}: {}. `meshctl unfreeze{whose}` ends it",
        words(freeze.until.since(now)),
        freeze.by,
        freeze.reason
    );
    result("freeze", RuleState::Blocks, text)
}

fn window(service: &Service, now: Timestamp) -> RuleResult {
    let windows = &service.manifest.policy.windows;
    if windows.is_empty() {
        return result("window", RuleState::Held, "the mesh may act at any time");
    }
    let listed = windows.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    if windows.iter().any(|window| window.contains(now)) {
        return result("window", RuleState::Held, format!("now is within {listed} (UTC)"));
    }
    let opens = windows.iter().filter_map(|window| window.next_opening(now)).min();
    let when = opens.map_or_else(|| "never".to_owned(), |at| format!("in {}", words(at.since(now))));
    result("window", RuleState::Blocks, format!("now is outside {listed} (UTC): the next window opens {when}"))
}

fn cool_down(service: &Service, now: Timestamp) -> RuleResult {
    let (id, period) = (&service.manifest.service, service.manifest.policy.cool_down);
    let Some(last) = service.automatic_at else {
        return result("cool-down", RuleState::Held, "it has not been moved automatically yet");
    };
    if service.acknowledged_at.is_some_and(|at| at >= last) {
        return result("cool-down", RuleState::Held, "a person has acknowledged the last automatic move");
    }
    let since = now.since(last);
    if since >= period {
        let text = format!(
            "the last automatic move began {} ago, and the cool-down of {} is over",
            words(since),
            words(period)
        );
        return result("cool-down", RuleState::Held, text);
    }
    let text = format!(
        "an automatic move began {} ago, and the cool-down of {} has {} left. Check what happened, then run `meshctl \
         service reset-cooldown {id}`",
        words(since),
        words(period),
        words(period.saturating_sub(since))
    );
    result("cool-down", RuleState::Blocks, text)
}

fn wave(fleet: &Fleet, service: &Service) -> RuleResult {
    match order::full(fleet, &service.active) {
        Some(text) => result("wave", RuleState::Blocks, text),
        None => {
            let text =
                format!("{} of {} slots in the wave are in use", order::moving(fleet).len(), crate::state::WAVE_SIZE);
            result("wave", RuleState::Held, text)
        }
    }
}

// ---- rules that need evidence ----

pub(super) fn verdict(service: &Service, active: Option<&RegionVerdict>, now: Timestamp) -> RuleResult {
    let region = &service.active;
    let Some(verdict) = active else {
        let text = format!("no data about {region}: it needs a critical check, and agents that run it");
        return result("verdict", RuleState::Missing, text);
    };
    let since = verdict.since.map(|since| format!(" for {}", words(now.since(since)))).unwrap_or_default();
    let wanted = words(service.manifest.policy.sustained);
    let missing = match verdict.missing.as_slice() {
        [] => String::new(),
        several => format!("; for `down` it also needs: {}", several.join("; ")),
    };
    let pattern = verdict.pattern.name();
    match verdict.verdict {
        Verdict::Down => result("verdict", RuleState::Held, format!("{region} is down{since}; {wanted} are needed")),
        Verdict::Healthy => result("verdict", RuleState::Blocks, format!("{region} is healthy ({pattern})")),
        Verdict::Suspect => {
            let text = format!("{region} is suspect{since} ({pattern}), which is not down{missing}");
            result("verdict", RuleState::Blocks, text)
        }
        Verdict::Unknown => {
            let text = format!("{region} is unknown ({pattern}), and unknown is never down{missing}");
            result("verdict", RuleState::Missing, text)
        }
    }
}

pub(super) fn quorum(service: &Service, active: Option<&RegionVerdict>) -> RuleResult {
    let Some(verdict) = active else { return result("quorum", RuleState::Missing, "nobody observes it") };
    let quorum = &verdict.quorum;
    let needed = format!("{} in {} other regions are needed", quorum.needed, quorum.regions_needed);
    if verdict.verdict == Verdict::Down {
        let text = format!(
            "{} of {} fresh observers in {} regions see {} fail; {needed}",
            quorum.failing, quorum.fresh, quorum.regions_failing, service.active
        );
        let enough = quorum.failing >= quorum.needed && quorum.regions_failing >= quorum.regions_needed;
        return result("quorum", if enough { RuleState::Held } else { RuleState::Missing }, text);
    }
    let text = format!("{} observers of {} are fresh; {needed}", quorum.fresh, service.active);
    if quorum.fresh >= quorum.needed {
        result("quorum", RuleState::Held, text)
    } else {
        result("quorum", RuleState::Missing, format!("{text}: start agents in the other regions"))
    }
}

pub(super) fn most_regions(verdicts: &BTreeMap<RegionId, RegionVerdict>) -> RuleResult {
    let lost = verdicts.iter().find(|(_, verdict)| verdict.pattern == Pattern::MostRegionsDown);
    match lost {
        Some((region, _)) => {
            let text = format!(
                "most regions look dead, {region} too. Probably the observers are cut off, so the mesh does nothing \
                 until that ends"
            );
            result("most-regions", RuleState::Blocks, text)
        }
        None => result("most-regions", RuleState::Held, "most regions answer"),
    }
}

pub(super) fn fitness(
    fleet: &Fleet,
    service: &Service,
    to: Option<&RegionId>,
    verdicts: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> RuleResult {
    let Some(to) = to else {
        return result("target", RuleState::Blocks, "the service has no other region");
    };
    let against = target::unfit(fleet, service, to, verdicts, evidence);
    if let Some(obstacle) = target::looked_unfit(service, to, evidence).filter(|_| against.is_empty()) {
        let text = format!(
            "{to} is healthy, but the last check found that it cannot take over: {}. The run checks again before it \
             changes anything",
            obstacle.text
        );
        return result("target", RuleState::Held, text);
    }
    if against.is_empty() {
        let text = format!(
            "{to} is healthy, and {} of its agents are connected. The first steps of the run check its capacity before \
             anything is changed",
            target::agents(to, evidence)
        );
        return result("target", RuleState::Held, text);
    }
    result("target", RuleState::Blocks, format!("{to} cannot take over: {}", against.join("; ")))
}

/// Invariant RpoGate.
pub(super) fn rpo(service: &Service, loss: &PredictedLoss, onset: Onset, now: Timestamp) -> RuleResult {
    if *loss == PredictedLoss::Nothing {
        return result("rpo", RuleState::NotApplicable, "no database is promoted");
    }
    let policy = &service.manifest.policy;
    let objective = service.manifest.objectives.rpo;
    let counted = loss.total().map(|_| format!(", counted to {} ago", words(now.since(onset.at)))).unwrap_or_default();
    let text = format!("expected loss: {}{counted}; the objective is {}", loss.in_words(), words(objective));
    if loss.within(objective) {
        return result("rpo", RuleState::Held, text);
    }
    match (service.automatic_mode(now), policy.loss) {
        (_, LossPolicy::Accept) => result("rpo", RuleState::Held, format!("{text}. `policy.loss: accept` accepts it")),
        (AutomaticMode::Fence, LossPolicy::Block) => {
            result("rpo", RuleState::Held, format!("{text}. Two people must approve the promotion"))
        }
        (AutomaticMode::Off | AutomaticMode::Notify | AutomaticMode::Full, LossPolicy::Block) => {
            let state = if loss.total().is_none() { RuleState::Missing } else { RuleState::Blocks };
            let id = &service.manifest.service;
            let text = format!(
                "{text}. A person may accept it with `meshctl failover {id} --to REGION`; `policy.loss: accept` would do so always"
            );
            result("rpo", state, text)
        }
    }
}

/// The service's dependencies must leave a lost region first. One may stay only if its own checks show that it still
/// works there.
pub(super) fn dependencies(
    fleet: &Fleet,
    service: &Service,
    active: Option<&RegionVerdict>,
    evidence: &Evidence,
) -> RuleResult {
    let (id, from) = (&service.manifest.service, &service.active);
    if let Some((other, run)) = order::dependency_moving(fleet, service, from) {
        let text = format!("{other}, on which it depends, is still moving out of {from}: run {run}");
        return result("order", RuleState::Blocks, text);
    }
    let dependencies = order::dependencies_in(fleet, service, from);
    if dependencies.contains(id) {
        let text = format!("{id} depends on itself via other services: remove one `depends-on` from the cycle");
        return result("order", RuleState::Blocks, text);
    }
    for other in &dependencies {
        let Some(known) = fleet.services.get(other) else { continue };
        if let Some((state, problem)) = may_have_failed(known, from, active, evidence) {
            return result("order", state, format!("{other}, on which it depends, {problem}: `meshctl why {other}`"));
        }
    }
    if service.manifest.depends_on.is_empty() {
        return result("order", RuleState::Held, "it depends on no other service");
    }
    result("order", RuleState::Held, format!("every service on which it depends has left {from}, or is healthy there"))
}

/// Why `dependency` is not known to work in `region`, where the service that depends on it has the verdict `dependent`.
fn may_have_failed(
    dependency: &Service,
    region: &RegionId,
    dependent: Option<&RegionVerdict>,
    evidence: &Evidence,
) -> Option<(RuleState, String)> {
    let verdict = health::assess(dependency, evidence).get(region).map_or(Verdict::Unknown, |health| health.verdict);
    let checks = health::decisive(&dependency.manifest, region);
    let slowest = checks.into_iter().map(health::failure_reported_within).max().unwrap_or_default();
    let onset = dependent.and_then(|health| health.since);
    let left = onset.map_or(Duration::ZERO, |onset| onset.plus(slowest).since(evidence.now));
    Some(match verdict {
        Verdict::Down | Verdict::Suspect => {
            (RuleState::Blocks, format!("is {} in {region} too and has not moved", verdict.name()))
        }
        Verdict::Healthy | Verdict::Unknown if health::is_new(dependency, evidence.now) => {
            (RuleState::Blocks, "has new checks, and not all of them have an answer yet".to_owned())
        }
        Verdict::Unknown => (RuleState::Missing, format!("has not moved, and its health in {region} is unknown")),
        Verdict::Healthy if left.is_zero() => return None,
        Verdict::Healthy => (
            RuleState::Missing,
            format!("has not moved, and its checks need up to {} more to detect an outage", words(left)),
        ),
    })
}

/// Checks that the failover can be planned, in an order that the safety rules allow.
pub(super) fn plan(fleet: &Fleet, service: &Service, to: &RegionId) -> RuleResult {
    let plan = match planner::plan_failover(service, to, &planner::Evidence::default()) {
        Ok(plan) => plan,
        Err(error) => return result("plan", RuleState::Blocks, error.to_string()),
    };
    match safety::contradicted(fleet, service, &plan).first() {
        Some((rule, why)) => {
            let text = format!("safety rule {} (`{}`) cannot be met: {why}", rule.name, rule.rule);
            result("plan", RuleState::Blocks, text)
        }
        None => result("plan", RuleState::Held, format!("{} steps", plan.steps.len())),
    }
}
