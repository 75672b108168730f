//! Makes a plan from a manifest, a target and evidence. The same arguments always give the same plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::fence::deferred_fence_plan;
pub use self::fence::fence_steps;
use crate::health;
use crate::health::loss::{self, LagSample, Onset};
use crate::kinds::{FencePurpose, StepDraft, dns};
use crate::manifest::{Manifest, Severity, WriterMode};
use crate::model::ids::{RegionId, ServiceId, StepId};
use crate::plan::shift::Shares;
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, RetryPolicy, Reversibility, Step};
use crate::policy::progress::fence::needs_lease_expiry_proof;
use crate::state::Service;
use crate::state::alert::AlertKind;
use crate::state::run::run_id;

mod clients;
mod copies;
mod custom;
pub(crate) mod fence;
mod hooks;
mod hosts;
mod kinds;
mod migration;
mod pools;
mod reprotect;
mod shift;
mod switchover;
pub(crate) mod synchronous;
mod traffic;
pub mod validation;
mod workflows;
mod writers;

pub use custom::{custom_steps, find_misplaced_step, format_duration, plan_procedure};
pub use hosts::plan_host_checks;
pub use migration::{migration_error, plan_migration};
pub use reprotect::{plan_rejoin, plan_reprotect};
pub use shift::plan_shift;
pub use switchover::{LAG_MAX, advice, plan_switchover, rollback_timeout};
pub use traffic::{plan_traffic_repair, plan_traffic_setup};
pub use workflows::plan_workflow;
use writers::PromotionSteps;

/// Recent measurements, for the predicted loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossEvidence {
    /// The start of the outage, or the current time if there is none.
    pub onset: Onset,
    pub lag: Vec<LagSample>,
}

impl LossEvidence {
    /// The evidence about one service, as one leader knows it.
    pub fn from_health(service: &Service, evidence: &health::Evidence) -> Self {
        let region_health = health::assess(service, evidence);
        let active = region_health.get(&service.active);
        let onset = active.map_or(Onset::now(evidence.now), |active| loss::onset(service, active, evidence.now));
        Self { onset, lag: loss::samples(service, evidence, onset) }
    }
}

/// Why no plan can be made. Each message states what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("{service} has no region {region}: its regions are {known}")]
    UnknownRegion { service: ServiceId, region: RegionId, known: String },
    #[error("{service} is active in {region} already: nothing to do")]
    AlreadyActive { service: ServiceId, region: RegionId },
    #[error("{service} has no traffic record and no database: there is nothing to move")]
    NothingToMove { service: ServiceId },
    #[error("{service} has no database that needs a replica: there is nothing to reprotect")]
    NothingToReprotect { service: ServiceId },
    #[error("{service} has no procedure {name}: its procedures: {known}")]
    NoProcedure { service: ServiceId, name: String, known: String },
    #[error("the manifest of {service} has no `migration`: docs/guides/migration.md has an example")]
    NoMigration { service: ServiceId },
    #[error("{service} has no traffic record: there is nothing to set up")]
    NoTraffic { service: ServiceId },
    #[error("the services {services} depend on each other in a cycle: remove one `depends-on`")]
    DependencyCycle { services: String },
    #[error("the plan cannot be made: {reason}")]
    Invalid { reason: String },
}

/// Retries of mutating calls. The pauses grow beyond a second, because AWS limits some APIs to five requests a second
/// for each account.
const RETRY: RetryPolicy =
    RetryPolicy { attempts_max: 8, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(15) };
/// A notification is retried a few times, not for an hour.
const RETRY_NOTIFICATION: RetryPolicy =
    RetryPolicy { attempts_max: 5, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(10) };
/// The grant is a single commit, which takes far less time.
const GRANT_TIMEOUT: Duration = Duration::from_secs(60);

/// The forced move of one service to `to`.
pub fn plan_failover(service: &Service, to: &RegionId, evidence: &LossEvidence) -> Result<Plan, PlanError> {
    plan_partial_failover(service, to, evidence, &service.manifest)
}

/// The same for a service whose manifest is only a part of `whole`.
pub(crate) fn plan_partial_failover(
    service: &Service,
    to: &RegionId,
    evidence: &LossEvidence,
    full_manifest: &Manifest,
) -> Result<Plan, PlanError> {
    let service = &*service.with_effective_ttls();
    let mut steps = move_builder(service, to)?.fail_over()?;
    if service.is_protected_by(to) {
        synchronous::adapt_checks(&mut steps);
    }
    let manifest = &service.manifest;
    let mut warnings = warnings(manifest, &service.active, to, !full_manifest.traffic.is_empty());
    warnings.extend(shift::override_warning(service));
    warnings.extend(other_standbys(manifest, &service.active, to));
    warnings.extend(copies::warning(manifest, &service.active, to));
    if service.open_alert(AlertKind::SecondWriter).is_some_and(|alert| alert.to == *to) {
        warnings.push(format!(
            "a database in {to} was seen accepting writes: it may lack all later writes of {}",
            service.active
        ));
    }
    finish(service, PlanKind::Failover, to, steps, warnings, loss::expected(service, to, evidence.onset, &evidence.lag))
}

/// A builder for a move to `to`, or the reason why the service cannot move there.
fn move_builder<'s>(service: &'s Service, to: &'s RegionId) -> Result<Builder<'s>, PlanError> {
    let manifest = &service.manifest;
    let from = &service.active;
    if !manifest.regions.contains_key(to) {
        let known: Vec<&str> = manifest.regions.keys().map(RegionId::as_str).collect();
        return Err(PlanError::UnknownRegion {
            service: manifest.service.clone(),
            region: to.clone(),
            known: known.join(", "),
        });
    }
    if to == from {
        return Err(PlanError::AlreadyActive { service: manifest.service.clone(), region: to.clone() });
    }
    if manifest.traffic.is_empty() && manifest.resources.is_empty() {
        return Err(PlanError::NothingToMove { service: manifest.service.clone() });
    }
    let target_is_new = !service.authority.contains_key(to) || service.rejoined.contains(to);
    Ok(Builder { manifest, from, to, target_is_new, steps: Vec::new() })
}

/// The steps of a failover that follow from the manifest, without user-defined steps.
fn built_in_steps(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Result<Vec<Step>, PlanError> {
    Builder { manifest, from, to, target_is_new: true, steps: Vec::new() }.fail_over()
}

/// The steps that fence `region` after a person has named another region as the writer. Its state is unknown, so a
/// replica is left unchanged. `None` if no step can fence it.
pub fn plan_fence(service: &Service, region: &RegionId) -> Option<Plan> {
    let manifest = &service.manifest;
    // A resource with one writer for all regions, such as Aurora, is handed over to the named region.
    let is_other = |other: &&RegionId| *other != region && manifest.regions.contains_key(*other);
    let target = [&service.active].into_iter().chain(manifest.regions.keys()).find(is_other)?;
    let failover = Plan {
        service: manifest.service.clone(),
        kind: PlanKind::Failover,
        from: region.clone(),
        to: target.clone(),
        manifest_version: service.version,
        generation: service.generation,
        steps: built_in_steps(manifest, region, target).ok()?,
        warnings: Vec::new(),
        loss: PredictedLoss::Nothing,
        shares: Shares::default(),
        procedure: None,
        workflow: None,
    };
    let mut plan = deferred_fence_plan(&failover);
    plan.steps.retain(|step| step.action.snapshot().is_none());
    plan.steps.iter_mut().for_each(|step| step.action.adapt_fence(FencePurpose::Standby));
    (!needs_lease_expiry_proof(&plan)).then_some(plan)
}

/// Whether the planner would make the same plan now. Loss and warnings are only informative and may differ.
pub fn is_reproducible(service: &Service, plan: &Plan) -> Result<bool, PlanError> {
    let expected = match plan.kind {
        PlanKind::Failover => plan_failover(service, &plan.to, &LossEvidence::default())?,
        PlanKind::Switchover => plan_switchover(service, &plan.to)?,
        PlanKind::TrafficSetup => plan_traffic_setup(service)?,
        PlanKind::TrafficRepair => plan_traffic_repair(service)?,
        PlanKind::Shift => plan_shift(service, &plan.shares)?,
        PlanKind::Rejoin => plan_rejoin(service, &plan.to)?,
        PlanKind::Reprotect => plan_reprotect(service, Some(&plan.to))?,
        PlanKind::Procedure if plan.is_migration() => plan_migration(service, &plan.to)?,
        PlanKind::Procedure => match &plan.workflow {
            Some(workflow) => plan_workflow(service, workflow, Some(&plan.to))?,
            None => plan_procedure(service, plan.procedure.as_deref().unwrap_or_default())?,
        },
        PlanKind::Fence | PlanKind::Replication => return Ok(false),
    };
    Ok(expected.steps == plan.steps
        && expected.from == plan.from
        && expected.to == plan.to
        && expected.shares == plan.shares)
}

/// Sorts services into waves, each later than all services that it depends on. Dependencies outside `services` are
/// ignored. A wave has at most `wave_max` services.
pub fn waves(services: &[&Service], wave_max: usize) -> Result<Vec<Vec<ServiceId>>, PlanError> {
    let mut remaining: BTreeMap<&ServiceId, &BTreeSet<ServiceId>> =
        services.iter().map(|service| (&service.manifest.service, &service.manifest.depends_on)).collect();
    let mut waves = Vec::new();
    while !remaining.is_empty() {
        let ready: Vec<ServiceId> = remaining
            .iter()
            .filter(|(_, needs)| !needs.iter().any(|need| remaining.contains_key(need)))
            .map(|(id, _)| (*id).clone())
            .take(wave_max.max(1))
            .collect();
        if ready.is_empty() {
            let cycle: Vec<&str> = remaining.keys().map(|id| id.as_str()).collect();
            return Err(PlanError::DependencyCycle { services: cycle.join(", ") });
        }
        for id in &ready {
            remaining.remove(id);
        }
        waves.push(ready);
    }
    Ok(waves)
}

struct Builder<'a> {
    manifest: &'a Manifest,
    from: &'a RegionId,
    to: &'a RegionId,
    /// The target never had write authority, so a standalone instance there was promoted by hand. In a region that had
    /// it, that instance is the old primary with the old data.
    target_is_new: bool,
    steps: Vec<Step>,
}

impl Builder<'_> {
    fn fail_over(mut self) -> Result<Vec<Step>, PlanError> {
        let preflight = self.preflight()?;
        let PromotionSteps { writable, mut followups } = self.move_writer(&preflight, BTreeSet::new())?;
        followups.extend(self.fail_pools_over(&writable)?);
        self.move_writer_names(if writable.is_empty() { &preflight } else { &writable })?;
        let mut ready = self.prepare_target(&preflight)?;
        ready.extend(writable);
        ready.extend(self.move_single_region_resources(&ready)?);
        self.route_and_verify(&ready, followups)?;
        Ok(self.steps)
    }

    /// The checks before any change. They ensure that nothing is fenced for a target that cannot serve, and commit the
    /// previous state before it is changed.
    fn preflight(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let mut preflight = self.preflight_writers()?;
        preflight.extend(self.preflight_resources()?);
        if self.has_grant() {
            let (manifest, to) = (self.manifest, self.to);
            let checks = manifest.throttles().filter_map(|throttle| throttle.preflight(to));
            preflight.extend(self.add_steps(checks, to, &BTreeSet::new(), manifest.policy.gate_timeout)?);
        }
        preflight.extend(self.preflight_dns()?);
        Ok(preflight)
    }

    /// Whether a move fences the old region and grants write authority to the target.
    fn has_grant(&self) -> bool {
        let manifest = self.manifest;
        manifest.writer == WriterMode::Single && (manifest.fence.is_leased() || manifest.promoted().next().is_some())
    }

    /// Fence the old region, grant, promote, admit. The grant also waits for `before_grant`.
    fn move_writer(
        &mut self,
        preflight: &BTreeSet<StepId>,
        before_grant: BTreeSet<StepId>,
    ) -> Result<PromotionSteps, PlanError> {
        if !self.has_grant() {
            return Ok(PromotionSteps::default());
        }
        let leased = self.manifest.fence.is_leased();
        let mut fenced = self.fence_writers(preflight)?;
        let hooks: Vec<String> = self.manifest.fence.hooks().map(str::to_owned).collect();
        for hook in hooks.iter().filter(|_| leased) {
            fenced.insert(self.fence_by_hook(hook, preflight)?);
        }
        fenced.extend(self.fence_resources(preflight)?);
        let (manifest, policy) = (self.manifest, &self.manifest.policy);
        let throttles = manifest.throttles().filter_map(|throttle| throttle.stop_requests(self.from));
        let mut stopped = self.add_steps(throttles, self.from, preflight, policy.fence_timeout)?;
        stopped.extend(self.stop_resources(preflight)?);
        // If no step fences the region, the grant waits for the checks as well, not only for the throttle.
        if fenced.is_empty() {
            fenced.clone_from(preflight);
        }
        fenced.extend(stopped);
        fenced.extend(before_grant);
        let grant = self.push(
            StepId::new("grant").map_err(invalid)?,
            format!("give {} write authority", self.to),
            self.to.clone(),
            Action::Grant,
            fenced,
            self.grant_timeout(),
            RETRY,
            None,
        );
        let PromotionSteps { mut writable, followups } = self.promote_writers(&grant)?;
        writable.extend(self.promote_resources(&grant)?);
        let mut promoted = writable.clone();
        promoted.insert(grant.clone());
        for hook in hooks.iter().filter(|_| leased) {
            writable.insert(self.unfence_by_hook(hook, &promoted)?);
        }
        writable.extend(self.add_steps(
            manifest.throttles().filter_map(|throttle| throttle.admit_requests(self.to)),
            self.to,
            &promoted,
            policy.promote_timeout,
        )?);
        writable.extend(self.unfence_resources(&promoted)?);
        if writable.is_empty() {
            writable.insert(grant);
        }
        Ok(PromotionSteps { writable, followups })
    }

    /// The grant's timeout. With leases, the grant waits for the proof that the old region is fenced: up to two leases
    /// (the last one, and the promises that extend it) plus the dead-man fence.
    fn grant_timeout(&self) -> Duration {
        let fencing = &self.manifest.fence;
        if !fencing.is_leased() {
            return GRANT_TIMEOUT;
        }
        GRANT_TIMEOUT + fencing.terms().expiry_wait() * 2 + fencing.dead_man_reaction().unwrap_or_default() * 2
    }

    /// Traffic, then the proof that clients are served, then the notification.
    fn route_and_verify(&mut self, ready: &BTreeSet<StepId>, followups: BTreeSet<StepId>) -> Result<(), PlanError> {
        let mut served = self.move_traffic(ready)?;
        // Shared names wait until the region is ready. Without shared names, the verifications wait for that
        // themselves.
        if self.manifest.shared_names().next().is_none() {
            served.extend(ready.iter().cloned());
        }
        self.verify_and_notify(&served, followups)
    }

    /// `served`: after these steps clients can be in the new region. The notification waits for `rest`, too.
    fn verify_and_notify(&mut self, served: &BTreeSet<StepId>, followups: BTreeSet<StepId>) -> Result<(), PlanError> {
        self.await_client_drain(served)?;
        let mut before_notification = self.verify(served)?;
        before_notification.extend(followups);
        self.notify(&before_notification)
    }

    fn verify(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let mut verified = after.clone();
        for verification in &self.manifest.verify {
            let fill = |text: &str| text.replace("{region}", self.to.as_str());
            let action = Action::HttpVerify {
                url: fill(&verification.url),
                expect_status: verification.expect_status,
                body_contains: verification.body_contains.as_deref().map(fill),
                consecutive: verification.consecutive,
            };
            let draft = StepDraft::new(format!("verify {} in {}", fill(&verification.url), self.to), action);
            let timeout = self.manifest.policy.verify_timeout;
            verified.insert(self.add_step(&verification.name, draft, self.to, after.clone(), timeout)?);
        }
        Ok(verified)
    }

    fn notify(&mut self, after: &BTreeSet<StepId>) -> Result<(), PlanError> {
        for notification in &self.manifest.notifications {
            // Other receivers are notified outside of the run.
            let Some(topics) = notification.topics().filter(|_| notification.severity == Severity::Info) else {
                continue;
            };
            let topic_arn = topics.get(self.to).cloned().ok_or_else(|| PlanError::Invalid {
                reason: format!("notification {} has no topic in {}", notification.name, self.to),
            })?;
            let service = &self.manifest.service;
            let action = Action::SnsNotify {
                topic_arn,
                subject: format!("{service} now runs in {}", self.to),
                message: format!("{service} was moved from {} to {}. {}", self.from, self.to, self.move_summary()),
                possible_repeat: false,
            };
            self.push(
                step_id(action.name(), &notification.name)?,
                format!("notify {}", notification.name),
                self.to.clone(),
                action,
                after.clone(),
                self.manifest.policy.notification_timeout,
                RETRY_NOTIFICATION,
                None,
            );
        }
        Ok(())
    }

    /// The text of the notification. It claims that traffic has moved only if the service has DNS names.
    fn move_summary(&self) -> String {
        let writes = self.manifest.writer == WriterMode::Single;
        match (writes, self.manifest.traffic.is_empty()) {
            (true, false) => format!("Its database and its traffic are in {} now.", self.to),
            (false, false) => format!("Its traffic goes to {} now.", self.to),
            (true, true) => format!("Its database writes in {} now. No DNS name was changed.", self.to),
            (false, true) => "No DNS name was changed.".to_owned(),
        }
    }

    /// Adds the step of a kind. `name` is that of its resource in the manifest.
    fn add_step(
        &mut self,
        name: &str,
        draft: StepDraft<impl Into<Action>>,
        region: &RegionId,
        after: BTreeSet<StepId>,
        timeout: Duration,
    ) -> Result<StepId, PlanError> {
        let (action, undo): (Action, _) = (draft.action.into(), draft.undo.map(Into::into));
        let id = step_id(action.name(), name)?;
        Ok(self.push(id, draft.title, region.clone(), action, after, timeout, RETRY, undo))
    }

    /// Adds steps that run in parallel.
    fn add_steps<'n>(
        &mut self,
        drafts: impl IntoIterator<Item = (&'n str, StepDraft)>,
        region: &RegionId,
        after: &BTreeSet<StepId>,
        timeout: Duration,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        drafts.into_iter().map(|(name, draft)| self.add_step(name, draft, region, after.clone(), timeout)).collect()
    }

    #[expect(clippy::too_many_arguments, reason = "one argument for each column of a step")]
    fn push(
        &mut self,
        id: StepId,
        title: String,
        region: RegionId,
        action: Action,
        after: BTreeSet<StepId>,
        timeout: Duration,
        retry: RetryPolicy,
        undo: Option<Action>,
    ) -> StepId {
        let reversibility = match &undo {
            Some(_) => Reversibility::Reversible,
            None if action.role().is_one_way() => Reversibility::OneWay,
            None => Reversibility::NothingToUndo,
        };
        self.steps.push(Step { id: id.clone(), title, region, action, after, timeout, retry, reversibility, undo });
        id
    }
}

fn finish(
    service: &Service,
    kind: PlanKind,
    to: &RegionId,
    mut steps: Vec<Step>,
    mut warnings: Vec<String>,
    loss: PredictedLoss,
) -> Result<Plan, PlanError> {
    if kind.moves() {
        custom::insert(&service.manifest, &service.active, to, &mut steps)?;
        append_report_command(service, &mut steps)?;
    }
    if kind == PlanKind::Switchover {
        custom::append_drains(&service.manifest, &service.active, to, &mut steps)?;
    }
    if kind.moves() {
        warnings.extend(service.manifest.writers(&service.active, to).flatten().filter_map(|it| it.loss_warning()));
    }
    if kind.moves() && service.manifest.is_synchronous() {
        warnings.push(format!("{to} commits without a standby until `meshctl service reprotect` has given it one"));
    }
    shift::undo_to_shares(service, &mut steps)?;
    let plan = Plan {
        service: service.manifest.service.clone(),
        kind,
        from: service.active.clone(),
        to: to.clone(),
        manifest_version: service.version,
        generation: service.generation.next(),
        steps,
        warnings,
        loss,
        shares: Shares::default(),
        procedure: None,
        workflow: None,
    };
    plan.check().map_err(invalid)?;
    Ok(plan)
}

/// Adds the command that shows the report to the last notification of a move.
fn append_report_command(service: &Service, steps: &mut [Step]) -> Result<(), PlanError> {
    let run = run_id(&service.manifest.service, service.generation.next()).map_err(invalid)?;
    for step in steps {
        if let Action::SnsNotify { message, .. } = &mut step.action {
            message.push_str(&format!("\nWhat was done, and what was lost:\n  meshctl run show {run}"));
        }
    }
    Ok(())
}

/// The warning that names the standbys with which the run continues if `to` fails.
fn other_standbys(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Option<String> {
    let is_another = |region: &&RegionId| *region != from && *region != to && !manifest.share_fate(region, from);
    let mut others: Vec<&RegionId> = manifest.regions.keys().filter(is_another).collect();
    others.sort_by_key(|region| manifest.rank(region));
    let names: Vec<&str> = others.into_iter().map(RegionId::as_str).collect();
    (!names.is_empty()).then(|| {
        format!(
            "if {to} fails before it has write authority, the run continues with another standby: {}",
            names.join(", then ")
        )
    })
}

/// `has_traffic`: the service has DNS names, even if this plan leaves them out.
fn warnings(manifest: &Manifest, from: &RegionId, to: &RegionId, has_traffic: bool) -> Vec<String> {
    let mut warnings: Vec<String> =
        dns::providers(&manifest.traffic).filter_map(|provider| provider.warning(from)).collect();
    if !has_traffic {
        warnings.push(format!(
            "the manifest has no `traffic`, so no DNS name is changed: clients continue to use {from} unless something \
             else leads them to {to}"
        ));
    }
    warnings.extend(clients::warnings(manifest));
    warnings.extend(custom::warnings(manifest, from));
    warnings.extend(manifest.throttles().filter_map(|throttle| throttle.best_effort_warning(from)));
    warnings.extend(manifest.resources.iter().filter_map(|resource| kinds::warning(resource, to)));
    warnings
}

/// `<action>-<name of the resource>`.
fn step_id(action: &str, name: &str) -> Result<StepId, PlanError> {
    StepId::new(format!("{action}-{name}")).map_err(invalid)
}

fn invalid(reason: impl ToString) -> PlanError {
    PlanError::Invalid { reason: reason.to_string() }
}
