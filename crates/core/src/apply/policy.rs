//! Freezes and acknowledgements, and the conditions that an automatic start must meet when it is committed, regardless
//! of what its leader saw.

use std::time::Duration;

use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::auth;
use crate::controller::evaluation::rules::replicated;
use crate::controller::evaluation::{RuleRecord, RuleState, order};
use crate::manifest::{AutomaticMode, LossPolicy};
use crate::model::ids::{Hash32, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::policy::safety;
use crate::state::run::{Approval, RunCause};
use crate::state::{ClusterState, Entity, Freeze, Refusal, RefusalCode, Reply, Service};

/// Longest freeze: one that is forgotten must not outlive its reason by much.
pub const FREEZE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// An evaluation that takes longer than this to be committed is stale.
pub const EVALUATION_AGE_MAX: Duration = Duration::from_secs(30);
/// Longest reason of a freeze.
const REASON_MAX: usize = 1024;

impl ClusterState {
    /// Describes the freeze, and the command that ends it.
    pub(crate) fn describe_freeze(&self, service: &ServiceId, freeze: &Freeze) -> String {
        let own = self.services.get(service).and_then(|service| service.freeze.as_ref());
        let (scope, end) = if own == Some(freeze) {
            (service.to_string(), format!("meshctl unfreeze {service}"))
        } else {
            (format!("the whole mesh, and so {service},"), "meshctl unfreeze".to_owned())
        };
        format!("{scope} is frozen until {} by {}: {}. `{end}` ends it", freeze.until, freeze.by, freeze.reason)
    }

    pub(crate) fn freeze(
        &mut self,
        service: Option<&ServiceId>,
        until: Timestamp,
        by: &str,
        reason: &str,
    ) -> ApplyResult {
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
                self.log_to_runs(None, &format!("the mesh is frozen by {by} until {until}: {reason}"));
            }
            Some(id) => {
                let existing = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
                existing.freeze = Some(freeze);
                self.log_to_runs(Some(id), &format!("frozen by {by} until {until}: {reason}"));
            }
        }
        Ok(StateChange { reply: Reply::Ok, touched: self.touched_by_freeze(service), text })
    }

    pub(super) fn unfreeze(&mut self, service: Option<&ServiceId>, by: &str) -> ApplyResult {
        let now = self.now;
        let freeze = match service {
            None => &mut self.freeze,
            Some(id) => &mut self.services.get_mut(id).ok_or_else(|| no_service(id))?.freeze,
        };
        let Some(frozen) = freeze.as_mut().filter(|freeze| freeze.until > now) else {
            let scope = service.map_or_else(|| "the mesh".to_owned(), ToString::to_string);
            return Err(precondition(format!("{scope} is not frozen")));
        };
        // The freeze is kept as one that ended now, so that its duration does not count against the timeouts of steps.
        frozen.until = now;
        self.log_to_runs(service, &format!("unfrozen by {by}"));
        Ok(StateChange {
            reply: Reply::Ok,
            touched: self.touched_by_freeze(service),
            text: format!("unfrozen by {by}"),
        })
    }

    fn log_to_runs(&mut self, service: Option<&ServiceId>, text: &str) {
        let now = self.now;
        for id in self.current_runs(service) {
            if let Some(run) = self.runs.get_mut(&id) {
                super::runs::log_event(run, now, None, text.to_owned());
            }
        }
    }

    fn current_runs(&self, service: Option<&ServiceId>) -> Vec<RunId> {
        let is_selected = |id: &ServiceId| service.is_none_or(|service| service == id);
        let services = self.services.iter().filter(|(id, _)| is_selected(id));
        services
            .flat_map(|(_, existing)| existing.current_run.iter().chain(&existing.procedure).chain(&existing.workflows))
            .cloned()
            .collect()
    }

    fn touched_by_freeze(&self, service: Option<&ServiceId>) -> Vec<Entity> {
        let own = service.map_or(Entity::Mesh, |id| Entity::Service(id.clone()));
        self.current_runs(service).into_iter().map(Entity::Run).chain([own]).collect()
    }

    pub(super) fn acknowledge(&mut self, id: &ServiceId, by: &str) -> ApplyResult {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
        service.acknowledged_at = Some(now);
        let text = format!("{id}: acknowledged by {by}; the cooldown is over");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn record_loss(&mut self, id: &RunId, loss: &PredictedLoss) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        if !crate::controller::evaluation::next::is_loss_relevant(run, now) {
            return Err(conflict(format!("run {id} needs no data-loss approval")));
        }
        if !loss.exceeds(&run.loss) {
            return Err(conflict(format!("run {id} already expects at least this loss: {}", run.loss.describe())));
        }
        let text = format!("expected loss now: {}; before: {}", loss.describe(), run.loss.describe());
        run.loss = loss.clone();
        super::runs::log_event(run, now, None, text.clone());
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text })
    }

    /// Checks the conditions for every start, and the additional ones for an automatic start. The replicated state is
    /// checked again, since the leader may have missed a change; the leader's evidence is not.
    pub(super) fn check_start(&self, service: &Service, plan: &Plan, cause: &RunCause) -> Result<(), Refusal> {
        let id = &service.manifest.service;
        let frozen = self.active_freeze(id, self.now).map(|freeze| self.describe_freeze(id, freeze));
        let evaluation = match (cause, frozen) {
            (RunCause::OverrideFreeze { reason }, _) if reason.trim().is_empty() || reason.len() > REASON_MAX => {
                return Err(invalid("give a reason of 1 to 1024 bytes, so that others know why"));
            }
            (RunCause::Manual | RunCause::OverrideFreeze { .. }, None) | (RunCause::OverrideFreeze { .. }, Some(_)) => {
                return Ok(());
            }
            (RunCause::Manual, Some(frozen)) => {
                return Err(precondition(format!("{frozen}; `--override-freeze REASON` starts it anyway")));
            }
            (RunCause::Automatic { .. }, Some(frozen)) => return Err(precondition(frozen)),
            (RunCause::Automatic { evaluation }, None) => evaluation,
        };
        if plan.kind != PlanKind::Failover || evaluation.service != *id {
            return Err(invalid("only a failover of the evaluated service can start automatically"));
        }
        let mode = service.automatic_mode(self.now);
        if cause.mode() != Some(mode) || !matches!(mode, AutomaticMode::Fence | AutomaticMode::Full) {
            return Err(conflict(format!(
                "`policy.automatic` of {id} has changed since the decision: {}",
                mode.name()
            )));
        }
        if self.now.since(evaluation.at) > EVALUATION_AGE_MAX {
            return Err(conflict(format!("the evaluation of {id} is too old: it was made at {}", evaluation.at)));
        }
        let blocking = replicated(self, service, self.now).into_iter().find(|rule| rule.state == RuleState::Blocking);
        if let Some(rule) = blocking {
            return Err(precondition(format!("{}: {}", rule.rule, rule.text)));
        }
        if let Some((other, run)) = order::dependency_moving(self, service, &plan.from) {
            return Err(precondition(format!("order: {other}, on which {id} depends, has not moved: run {run}")));
        }
        let objective = service.manifest.objectives.rpo;
        let lossy = plan.loss != PredictedLoss::Nothing && !plan.loss.is_within(objective);
        if lossy && mode == AutomaticMode::Full && service.manifest.policy.loss == LossPolicy::Block {
            return Err(precondition(format!("rpo: expected loss: {}", plan.loss.describe())));
        }
        Ok(())
    }

    /// The safety rules, and the names of those that two people overrode for this plan.
    pub(super) fn check_safety(
        &self,
        service: &Service,
        plan: &Plan,
        plan_hash: Hash32,
        evaluated: &[RuleRecord],
        approvals: &[Approval],
    ) -> Result<Vec<String>, Refusal> {
        let mut overrides = Vec::new();
        if !plan.kind.moves() {
            return Ok(overrides);
        }
        let conflicts = safety::conflicting_rules(self, service, plan);
        for rule in safety::rules_of(self, service) {
            let violation = if rule.rule.needs_measurements() {
                match evaluated.iter().find(|existing| existing.rule == rule.name) {
                    Some(existing) if matches!(existing.state, RuleState::Passed | RuleState::NotApplicable) => None,
                    Some(existing) => Some(existing.text.clone()),
                    None => Some("it was not evaluated".to_owned()),
                }
            } else {
                conflicts.iter().find(|(existing, _)| existing.name == rule.name).map(|(_, reason)| reason.clone())
            };
            let subject = auth::override_subject(&rule.name, &service.manifest.service, &plan_hash);
            let overridden = self.count_signers(&subject, approvals)? >= auth::APPROVALS_NEEDED;
            match violation {
                Some(reason) if !overridden => {
                    let message = format!(
                        "safety rule {} (`{}`) does not pass: {reason}. Two people can override it for this plan \
                         alone: `meshctl admin key sign --subject {subject:?}`",
                        rule.name, rule.rule
                    );
                    return Err(super::refuse(RefusalCode::NeedsApproval, message));
                }
                Some(_) | None if overridden => overrides.push(rule.name.clone()),
                Some(_) | None => {}
            }
        }
        Ok(overrides)
    }

    /// The number of different people who have signed `subject`.
    fn count_signers(&self, subject: &str, approvals: &[Approval]) -> Result<usize, Refusal> {
        let mut owners = std::collections::BTreeSet::new();
        for approval in approvals.iter().filter(|approval| approval.subject == subject) {
            owners.insert(self.check_approval(approval)?);
        }
        Ok(owners.len())
    }
}

/// How many people must approve a run of mode `fence`: two if the loss may exceed the objective.
pub(super) fn approvals_required(service: &Service, loss: &PredictedLoss) -> usize {
    let accepted = service.manifest.policy.loss == LossPolicy::Accept;
    if *loss == PredictedLoss::Nothing || accepted || loss.is_within(service.manifest.objectives.rpo) {
        auth::APPROVALS_TO_PROCEED
    } else {
        auth::APPROVALS_NEEDED
    }
}

fn no_service(id: &ServiceId) -> Refusal {
    not_found(format!("no service {id}: see `meshctl status`"))
}
