//! The decision to act: replicated state, verdicts and evidence in; a judgement, rule by rule, and commands out.
//!
//! Every rule is evaluated every time, even while nothing is wrong, so that `why` can report what would block a
//! failover. A leader's decision is checked again when it is committed ([`crate::apply`]), as far as the replicated
//! state allows. Every blocking condition is either in that state and expires, or is evidence that a new leader gathers
//! itself. So a leader that fails together with the primary does not block the failover.

use std::collections::BTreeMap;

use crate::controller::drift;
use crate::health::loss::Onset;
use crate::health::{Evidence, loss};
use crate::manifest::AutomaticMode;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text;
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::policy::progress::standby;
use crate::policy::safety;
use crate::state::alert::{Episode, Kind};
use crate::state::health::{RegionVerdict, Verdict};
use crate::state::{Fleet, Service};

pub mod last_look;
pub mod next;
pub(crate) mod next_standby;
pub mod order;
pub(crate) mod rules;
mod target;
#[cfg(test)]
pub(crate) mod tests;

pub use crate::state::evaluation::record::{JudgementRecord, RuleRecord};
pub use crate::state::evaluation::{Conclusion, Judgement, RuleResult, RuleState};
pub use next::{commands, may_command, next};
pub use target::{left_standing, recommended};

/// Decides what to do about one service, based on its current verdicts. Pure.
pub fn judge(
    fleet: &Fleet,
    service: &ServiceId,
    verdicts: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> Judgement {
    judge_to(fleet, service, None, verdicts, evidence)
}

/// As [`judge`], for a given target.
pub fn judge_to(
    fleet: &Fleet,
    id: &ServiceId,
    to: Option<&RegionId>,
    verdicts: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> Judgement {
    let now = evidence.now;
    let judged = |rules, conclusion, next_look| Judgement {
        service: id.clone(),
        at: now,
        regions: verdicts.clone(),
        readings: fleet.services.get(id).map(|service| drift::readings(fleet, service, evidence)).unwrap_or_default(),
        rules,
        conclusion,
        next_look,
    };
    let Some(service) = fleet.services.get(id) else {
        let text = format!("no service {id}: see `meshctl status`");
        return judged(Vec::new(), Conclusion::Nothing { text }, None);
    };
    let case = Case::new(fleet, service, to, verdicts, evidence);
    let rules = case.rules();
    let conclusion = case.conclude(&rules);
    judged(rules, conclusion, case.next_look())
}

/// One service, the evidence about it, and its failover target.
struct Case<'a> {
    fleet: &'a Fleet,
    service: &'a Service,
    verdicts: &'a BTreeMap<RegionId, RegionVerdict>,
    evidence: &'a Evidence,
    active: Option<&'a RegionVerdict>,
    to: Option<RegionId>,
    onset: Onset,
    loss: PredictedLoss,
}

impl<'a> Case<'a> {
    fn new(
        fleet: &'a Fleet,
        service: &'a Service,
        to: Option<&RegionId>,
        verdicts: &'a BTreeMap<RegionId, RegionVerdict>,
        evidence: &'a Evidence,
    ) -> Self {
        let active = verdicts.get(&service.active);
        let onset = active.map_or(Onset::now(evidence.now), |active| loss::onset(service, active, evidence.now));
        let wanted = to.filter(|to| **to != service.active && service.manifest.regions.contains_key(*to)).cloned();
        let samples = loss::samples(service, evidence, onset);
        let others = standby::targets(service);
        let to = wanted.or_else(|| target::choose(fleet, service, onset, verdicts, evidence, &samples, others));
        let loss = match &to {
            Some(to) => loss::expected(&service.manifest, to, onset, &samples),
            None => PredictedLoss::Unknown,
        };
        Self { fleet, service, verdicts, evidence, active, to, onset, loss }
    }

    fn rules(&self) -> Vec<RuleResult> {
        let now = self.evidence.now;
        let mut rules = vec![
            rules::verdict(self.service, self.active, now),
            rules::quorum(self.service, self.active),
            rules::most_regions(self.verdicts),
        ];
        rules.extend(rules::replicated(self.fleet, self.service, now));
        rules.push(rules::fitness(self.fleet, self.service, self.to.as_ref(), self.verdicts, self.evidence));
        rules.push(rules::rpo(self.service, &self.loss, self.onset, now));
        rules.push(rules::dependencies(self.fleet, self.service, self.active, self.evidence));
        rules.extend(self.to.as_ref().map(|to| rules::plan(self.fleet, self.service, to)));
        if let Some(to) = &self.to {
            let safety =
                safety::evaluate(self.fleet, self.service, to, self.onset, self.verdicts, self.evidence).into_iter();
            rules.extend(safety.map(|record| RuleResult {
                rule: "safety",
                state: record.state,
                text: format!("{}: {}", record.rule, record.text),
            }));
        }
        rules
    }

    fn conclude(&self, rules: &[RuleResult]) -> Conclusion {
        let stops = |rule: &&RuleResult| matches!(rule.state, RuleState::Blocks | RuleState::Missing);
        let seen = ["verdict", "quorum", "most-regions"];
        if let Some(rule) = rules.iter().filter(|rule| seen.contains(&rule.rule)).find(stops) {
            let text = rule.text.clone();
            // A "down" verdict that cannot be trusted is reported as blocked, not as healthy.
            let down = self.active.is_some_and(|active| active.verdict == Verdict::Down);
            return if down { Conclusion::Blocked { text } } else { Conclusion::Nothing { text } };
        }
        let blocking: Vec<String> =
            rules.iter().filter(stops).map(|rule| format!("{}: {}", rule.rule, rule.text)).collect();
        let mode = self.service.automatic_mode(self.evidence.now);
        match &self.to {
            Some(to) if mode == AutomaticMode::Notify => self.notify(to, &blocking),
            Some(to) if blocking.is_empty() => Conclusion::Act { to: to.clone(), mode },
            Some(_) | None => Conclusion::Blocked { text: blocking.join(". ") },
        }
    }

    fn notify(&self, to: &RegionId, blocking: &[String]) -> Conclusion {
        let (service, now) = (self.service, self.evidence.now);
        let id = &service.manifest.service;
        if let Some(run) = self.fleet.moving(service) {
            return Conclusion::Nothing { text: format!("run {} of {id} is already in progress", run.id) };
        }
        let notified = service.episodes.get(&Kind::ShouldMove).filter(|episode| episode.lasts(now));
        if let Some(episode) = notified {
            let ago = text::words(now.since(episode.at));
            let text = format!("people were notified {ago} ago: {}. {}", episode.text, episode.telling());
            return Conclusion::Nothing { text };
        }
        let mut text = format!(
            "{} is down: `meshctl failover {id} --to {to}` would move {id}, and lose {}",
            service.active,
            self.loss.in_words()
        );
        if !blocking.is_empty() {
            text.push_str(&format!(". Blocked by: {}", blocking.join(". ")));
        }
        Conclusion::Notify { to: to.clone(), text }
    }

    fn next_look(&self) -> Option<Timestamp> {
        let (service, policy, now) = (self.service, &self.service.manifest.policy, self.evidence.now);
        let id = &service.manifest.service;
        let mut times: Vec<Timestamp> = policy.windows.iter().filter_map(|window| window.next_opening(now)).collect();
        times.extend(service.automatic_at.map(|at| at.plus(policy.cool_down)));
        times.extend(service.episodes.values().filter_map(Episode::over_at));
        times.extend(self.fleet.frozen(id, now).map(|freeze| freeze.until));
        times.extend(self.active.and_then(|active| active.since).map(|since| since.plus(policy.sustained)));
        times.into_iter().filter(|time| *time > now).min()
    }
}
