//! Freezes and acknowledgements, and the conditions that an automatic start must meet when it is committed, regardless
//! of what its leader saw.

use std::time::Duration;

use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::auth;
use crate::controller::evaluation::rules::replicated;
use crate::controller::evaluation::{RuleRecord, RuleState, order};
use crate::manifest::{AutomaticMode, LossPolicy};
use crate::model::ids::{Hash32, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::policy::safety;
use crate::state::run::{Approval, Cause};
use crate::state::{Entity, Fleet, Freeze, Refusal, RefusalCode, Reply, Service};

/// Longest freeze: one that is forgotten must not outlive its reason by much.
pub const FREEZE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// A judgement that takes longer than this to be committed is stale.
pub const JUDGEMENT_AGE_MAX: Duration = Duration::from_secs(30);
/// Longest reason of a freeze.
const REASON_MAX: usize = 1024;

impl Fleet {
    /// Describes the freeze, and the command that ends it.
    pub(crate) fn in_words(&self, service: &ServiceId, freeze: &Freeze) -> String {
        let own = self.services.get(service).and_then(|service| service.freeze.as_ref());
        let (what, end) = if own == Some(freeze) {
            (service.to_string(), format!("meshctl unfreeze {service}"))
        } else {
            (format!("the whole mesh, and so {service},"), "meshctl unfreeze".to_owned())
        };
        format!("{what} is frozen until {} by {}: {}. `{end}` ends it", freeze.until, freeze.by, freeze.reason)
    }

    pub(crate) fn freeze(&mut self, service: Option<&ServiceId>, until: Timestamp, by: &str, reason: &str) -> Outcome {
        let now = self.now;
        if until <= now {
            return Err(invalid("the end of the freeze is in the past"));
        }
        if until.since(now) > FREEZE_MAX {
            return Err(invalid("a freeze lasts at most 30 days: use a shorter time, and freeze again later"));
        }
        if reason.trim().is_empty() || reason.len() > REASON_MAX {
            return Err(invalid("give a reason of 1 to 1024 bytes, so that others know why"));
        }
        let freeze = Freeze { until, by: by.to_owned(), reason: reason.to_owned(), at: now };
        let text = format!("frozen until {until}: {reason}");
        match service {
            None => {
                self.freeze = Some(freeze);
                self.note_runs(None, &format!("the mesh is frozen by {by} until {until}: {reason}"));
            }
            Some(id) => {
                let known = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
                known.freeze = Some(freeze);
                self.note_runs(Some(id), &format!("frozen by {by} until {until}: {reason}"));
            }
        }
        Ok(Change { reply: Reply::Ok, touched: self.touched_by_freeze(service), text })
    }

    pub(super) fn unfreeze(&mut self, service: Option<&ServiceId>, by: &str) -> Outcome {
        let now = self.now;
        let freeze = match service {
            None => &mut self.freeze,
            Some(id) => &mut self.services.get_mut(id).ok_or_else(|| no_service(id))?.freeze,
        };
        let Some(frozen) = freeze.as_mut().filter(|freeze| freeze.until > now) else {
            let what = service.map_or_else(|| "the mesh".to_owned(), ToString::to_string);
            return Err(precondition(format!("{what} is not frozen")));
        };
        // The freeze is kept as one that ended now, so that its duration does not count against the timeouts of steps.
        frozen.until = now;
        self.note_runs(service, &format!("unfrozen by {by}"));
        Ok(Change { reply: Reply::Ok, touched: self.touched_by_freeze(service), text: format!("unfrozen by {by}") })
    }

    fn note_runs(&mut self, service: Option<&ServiceId>, text: &str) {
        let now = self.now;
        for id in self.current_runs(service) {
            if let Some(run) = self.runs.get_mut(&id) {
                super::runs::note(run, now, None, text.to_owned());
            }
        }
    }

    fn current_runs(&self, service: Option<&ServiceId>) -> Vec<RunId> {
        let meant = |id: &ServiceId| service.is_none_or(|service| service == id);
        let services = self.services.iter().filter(|(id, _)| meant(id));
        services
            .flat_map(|(_, known)| known.current_run.iter().chain(&known.procedure).chain(&known.workflows))
            .cloned()
            .collect()
    }

    fn touched_by_freeze(&self, service: Option<&ServiceId>) -> Vec<Entity> {
        let own = service.map_or(Entity::Mesh, |id| Entity::Service(id.clone()));
        self.current_runs(service).into_iter().map(Entity::Run).chain([own]).collect()
    }

    pub(super) fn acknowledge(&mut self, id: &ServiceId, by: &str) -> Outcome {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
        service.acknowledged_at = Some(now);
        let text = format!("{id}: acknowledged by {by}; the cool-down is over");
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn note_loss(&mut self, id: &RunId, loss: &PredictedLoss) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        if !crate::controller::evaluation::next::loss_decides(run, now) {
            return Err(conflict(format!("run {id} asks nobody to accept a loss")));
        }
        if !loss.exceeds(&run.loss) {
            return Err(conflict(format!("run {id} already expects at least this loss: {}", run.loss.in_words())));
        }
        let text = format!("expected loss now: {}; before: {}", loss.in_words(), run.loss.in_words());
        run.loss = loss.clone();
        super::runs::note(run, now, None, text.clone());
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text })
    }

    /// Checks the conditions for every start, and the additional ones for an automatic start. The replicated state is
    /// checked again, since the leader may have missed a change; the leader's evidence is not.
    pub(super) fn check_start(&self, service: &Service, plan: &Plan, cause: &Cause) -> Result<(), Refusal> {
        let id = &service.manifest.service;
        let frozen = self.frozen(id, self.now).map(|freeze| self.in_words(id, freeze));
        let judgement = match (cause, frozen) {
            (Cause::DespiteFreeze { reason }, _) if reason.trim().is_empty() || reason.len() > REASON_MAX => {
                return Err(invalid("give a reason of 1 to 1024 bytes, so that others know why"));
            }
            (Cause::Asked | Cause::DespiteFreeze { .. }, None) | (Cause::DespiteFreeze { .. }, Some(_)) => {
                return Ok(());
            }
            (Cause::Asked, Some(frozen)) => {
                return Err(precondition(format!("{frozen}; `--override-freeze REASON` starts it anyway")));
            }
            (Cause::Automatic { .. }, Some(frozen)) => return Err(precondition(frozen)),
            (Cause::Automatic { judgement }, None) => judgement,
        };
        if plan.kind != PlanKind::Failover || judgement.service != *id {
            return Err(invalid("only a failover of the judged service can start automatically"));
        }
        let mode = service.automatic_mode(self.now);
        if cause.mode() != Some(mode) || !matches!(mode, AutomaticMode::Fence | AutomaticMode::Full) {
            return Err(conflict(format!(
                "`policy.automatic` of {id} has changed since the decision: {}",
                mode.name()
            )));
        }
        if self.now.since(judgement.at) > JUDGEMENT_AGE_MAX {
            return Err(conflict(format!("the judgement of {id} is too old: it was made at {}", judgement.at)));
        }
        let blocking = replicated(self, service, self.now).into_iter().find(|rule| rule.state == RuleState::Blocks);
        if let Some(rule) = blocking {
            return Err(precondition(format!("{}: {}", rule.rule, rule.text)));
        }
        if let Some((other, run)) = order::dependency_moving(self, service, &plan.from) {
            return Err(precondition(format!("order: {other}, on which {id} depends, has not moved: run {run}")));
        }
        let objective = service.manifest.objectives.rpo;
        let lossy = plan.loss != PredictedLoss::Nothing && !plan.loss.within(objective);
        if lossy && mode == AutomaticMode::Full && service.manifest.policy.loss == LossPolicy::Block {
            return Err(precondition(format!("rpo: expected loss: {}", plan.loss.in_words())));
        }
        Ok(())
    }

    /// The safety rules, and the names of those that two people set aside for this plan.
    pub(super) fn check_safety(
        &self,
        service: &Service,
        plan: &Plan,
        plan_hash: Hash32,
        evaluated: &[RuleRecord],
        approvals: &[Approval],
    ) -> Result<Vec<String>, Refusal> {
        let mut set_aside = Vec::new();
        if !plan.kind.moves() {
            return Ok(set_aside);
        }
        let contradicted = safety::contradicted(self, service, plan);
        for rule in safety::rules_of(self, service) {
            let broken = if rule.rule.is_about_data() {
                match evaluated.iter().find(|known| known.rule == rule.name) {
                    Some(known) if matches!(known.state, RuleState::Held | RuleState::NotApplicable) => None,
                    Some(known) => Some(known.text.clone()),
                    None => Some("it was not evaluated".to_owned()),
                }
            } else {
                contradicted.iter().find(|(known, _)| known.name == rule.name).map(|(_, why)| why.clone())
            };
            let subject = auth::override_subject(&rule.name, &service.manifest.service, &plan_hash);
            let overridden = self.owners(&subject, approvals)? >= auth::APPROVALS_NEEDED;
            match broken {
                Some(why) if !overridden => {
                    let message = format!(
                        "safety rule {} (`{}`) does not hold: {why}. Two people can set it aside for this plan alone: \
                         `meshctl admin key sign --subject {subject:?}`",
                        rule.name, rule.rule
                    );
                    return Err(super::refuse(RefusalCode::NeedsApproval, message));
                }
                Some(_) | None if overridden => set_aside.push(rule.name.clone()),
                Some(_) | None => {}
            }
        }
        Ok(set_aside)
    }

    /// The number of different people who have signed `subject`.
    fn owners(&self, subject: &str, approvals: &[Approval]) -> Result<usize, Refusal> {
        let mut owners = std::collections::BTreeSet::new();
        for approval in approvals.iter().filter(|approval| approval.subject == subject) {
            owners.insert(self.check_approval(approval)?);
        }
        Ok(owners.len())
    }
}

/// How many people must approve a run of mode `fence`: two if the loss may exceed the objective.
pub(super) fn people_to_proceed(service: &Service, loss: &PredictedLoss) -> usize {
    let accepted = service.manifest.policy.loss == LossPolicy::Accept;
    if *loss == PredictedLoss::Nothing || accepted || loss.within(service.manifest.objectives.rpo) {
        auth::APPROVALS_TO_PROCEED
    } else {
        auth::APPROVALS_NEEDED
    }
}

fn no_service(id: &ServiceId) -> Refusal {
    not_found(format!("no service {id}: see `meshctl status`"))
}
