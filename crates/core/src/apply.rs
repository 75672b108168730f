//! The one way in which the replicated state changes.

use std::collections::BTreeSet;

use self::runs::StartMeasurements;
use crate::model::ids::{RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::audit::AuditSummary;
use crate::state::{AppliedCommand, ClusterState, Command, Entity, Refusal, RefusalCode, Reply};

mod alerts;
mod aws_events;
mod certificate;
mod child_runs;
mod cluster_version;
mod deferred_fence;
mod drift;
mod erasure;
mod exclusive;
mod guarded;
mod identities;
mod journals;
mod keys;
pub(crate) mod leases;
mod lost_writes;
mod manifests;
mod missing_reports;
mod notifications;
mod pending_undo;
mod policy;
mod pools;
mod preemption;
mod procedures;
mod promotion_approval;
mod readiness;
mod removal;
mod replicas;
mod restore;
mod run_control;
mod runs;
mod shifts;
mod steps;
mod synchronous;
mod target;
#[cfg(test)]
mod tests;
mod ttls;
mod workflows;

pub use aws_events::aws_event_command;
pub use certificate::certificate_due;
pub use deferred_fence::parent_failover;
pub use erasure::ERASE_BATCH_MAX;
pub use identities::{DENIED_MAX, coordinators_due};
pub use policy::{EVALUATION_AGE_MAX, FREEZE_MAX};
pub use replicas::divergence_due;
pub use restore::{GENERATION_MARGIN, INTENT_MARGIN};
pub use steps::{CALL_LIFETIME, writers};

/// Most services, agents and keys that one mesh keeps: bounds on memory and on snapshots.
pub const SERVICES_MAX: usize = 1_000;
pub const AGENTS_MAX: usize = 10_000;
pub const KEYS_MAX: usize = 100;
/// How many ended runs of one service stay in the state. When the next run starts, the oldest move to the store's
/// history, so the size of the state depends on the number of services and not on their age.
pub const ENDED_RUNS_KEPT: usize = 3;

/// The changes made by an accepted command.
pub(crate) struct StateChange {
    pub(crate) reply: Reply,
    pub(crate) touched: Vec<Entity>,
    pub(crate) text: String,
}

pub(crate) type ApplyResult = Result<StateChange, Refusal>;

impl ClusterState {
    /// Applies one committed command stamped `at`. Equal states and commands give equal results on every replica.
    pub fn apply(&mut self, at: Timestamp, command: &Command) -> AppliedCommand {
        self.now = self.now.max(at);
        let outcome = self.dispatch(command);
        let (actor, kind, service, run) = describe(command);
        if outcome.is_ok() {
            self.spent.forget_expired(self.now);
        }
        let (reply, mut touched, text, refused) = match outcome {
            Ok(change) => (change.reply, change.touched, change.text, false),
            Err(refusal) => {
                let text = refusal.message.clone();
                (Reply::Refused(refusal), Vec::new(), text, true)
            }
        };
        let retired = match &reply {
            Reply::RunStarted { run, existing: false } => self.retire_runs(run),
            Reply::Ok => {
                if let Command::RemoveService { service, .. } = command {
                    self.retire_all_runs(service)
                } else {
                    Vec::new()
                }
            }
            Reply::RunStarted { .. }
            | Reply::ManifestApplied { .. }
            | Reply::IntentOpened { .. }
            | Reply::Refused(_) => Vec::new(),
        };
        touched.extend(retired.iter().map(|run| Entity::Run(run.id.clone())));
        for service in self.services_of(&touched) {
            touched.extend(self.sync_child_runs(&service));
            touched.extend(self.summarize_workflows(&service));
        }
        let affected = match matches!(command, Command::Freeze { service: None, .. }) && !refused {
            true => self.services.keys().cloned().collect(),
            false => self.services_of(&touched),
        };
        for service in affected {
            touched.extend(self.end_blocked_fences(&service));
        }
        for service in self.services_of(&touched) {
            if self.sync_alerts(&service) {
                touched.push(Entity::Service(service));
            }
        }
        touched.push(Entity::Mesh);
        touched.sort();
        touched.dedup();
        let run = run.or_else(|| if let Reply::RunStarted { run, .. } = &reply { Some(run.clone()) } else { None });
        let service =
            service.or_else(|| run.as_ref().and_then(|run| self.runs.get(run)).map(|run| run.plan.service.clone()));
        let summary = AuditSummary { actor, kind: kind.to_owned(), service, run, text, refused };
        AppliedCommand { reply, touched, summary, retired }
    }

    fn services_of(&self, touched: &[Entity]) -> BTreeSet<ServiceId> {
        let service = |entity: &Entity| match entity {
            Entity::Service(id) => Some(id.clone()),
            Entity::Run(id) => self.runs.get(id).map(|run| run.plan.service.clone()),
            Entity::Mesh | Entity::Agent(_) | Entity::Key(_) | Entity::Denied(_) | Entity::AwsEvent(_) => None,
        };
        touched.iter().filter_map(service).collect()
    }

    fn dispatch(&mut self, command: &Command) -> ApplyResult {
        match command {
            Command::NameMesh { mesh } => self.name_mesh(mesh),
            Command::ApplyManifest { manifest, source, by, expected_version } => {
                self.apply_manifest(manifest, source, by, *expected_version)
            }
            Command::SetEnabled { service, enabled, writer, by: _ } => {
                self.set_enabled(service, *enabled, writer.as_ref())
            }
            Command::RemoveService { service, by: _ } => self.remove_service(service),
            Command::RegisterAgent { agent, region } => self.register_agent(agent, region),
            Command::RetireAgent { agent, by } => self.retire_agent(agent, by),
            Command::RecordNewerGeneration { service, agent, generation } => {
                self.record_newer_generation(service, agent, *generation)
            }
            Command::RecordMissingReports { service, agents } => self.record_missing_reports(service, agents),
            Command::AcceptWriter { service, writer, approvals, by: _ } => {
                self.accept_writer(service, writer, approvals)
            }
            Command::RevokeOthers { service, next_generation } => self.revoke_others(service, *next_generation),
            Command::ConfirmWriter { service, fence_proofs, fence_plans } => {
                self.confirm_writer(service, fence_proofs, fence_plans)
            }
            Command::BindJournal { agent, journal } => self.bind_journal(agent, *journal),
            Command::ForgetJournal { agent, by: _ } => self.forget_journal(agent),
            Command::DenyIdentity { principal, reason, by } => self.deny_identity(principal, reason, by),
            Command::RecordCoordinator { id, name } => self.record_coordinator(*id, name),
            Command::RetireCoordinator { id, by } => self.retire_coordinator(*id, by),
            Command::StartRun { plan, plan_hash, by, cause, loss, safety, approvals, parent } => {
                self.check_parent(parent.as_ref(), plan)?;
                let measurements = StartMeasurements { loss: loss.as_ref().unwrap_or(&plan.loss), safety };
                self.start_run(plan, *plan_hash, by, cause, measurements, approvals)
            }
            Command::ChangeTarget { run, plan, plan_hash, safety, reason } => {
                self.change_target(run, plan, *plan_hash, safety, reason)
            }
            Command::OpenIntent { run, step, direction, agent } => self.open_intent(run, step, *direction, agent),
            Command::FinishIntent { run, step, direction, seq, outcome } => {
                self.finish_intent(run, step, *direction, *seq, outcome)
            }
            Command::RecordStall { run, step, direction, seq, stall } => {
                self.record_stall(run, step, *direction, *seq, stall.as_ref())
            }
            Command::FailStep { run, step, direction, reason } => self.fail_step(run, step, *direction, reason),
            Command::Grant { run, step } => self.grant(run, step),
            Command::FinishWait { run, step } => self.finish_wait(run, step),
            Command::Recheck { run, step, direction } => self.recheck(run, step, *direction),
            Command::Revoke { run } => self.revoke(run),
            Command::ProveFenced { run, region, proof } => self.prove_fenced(run, region, proof),
            Command::SetLeasePeers { service, members } => self.set_lease_peers(service, members),
            Command::RetireLeasePeers { service, version } => self.retire_lease_peers(service, *version),
            Command::RecordAddress { agent, address } => self.record_address(agent, address.as_deref()),
            Command::Pause { run, by } => self.pause(run, by),
            Command::Resume { run, by } => self.resume(run, by),
            Command::Abort { run, by, reason } => self.abort(run, by, reason),
            Command::Retry { run, by } => self.retry(run, by),
            Command::Approve { run, approval, by } => self.approve(run, approval, by),
            Command::EnrollKey { key, owner, public_key, approvals, by } => {
                self.enroll_key(key, owner, public_key, approvals, by)
            }
            Command::RevokeKey { key, approvals, by: _ } => self.revoke_key(key, approvals),
            Command::RecordMembership { text, approvals, by: _ } => self.record_membership(text, approvals),
            Command::Erase { records, runs, approvals, by: _ } => self.erase(records, runs, approvals),
            Command::Freeze { service, until, by, reason } => self.freeze(service.as_ref(), *until, by, reason),
            Command::Unfreeze { service, by } => self.unfreeze(service.as_ref(), by),
            Command::Acknowledge { service, by } => self.acknowledge(service, by),
            Command::SetTtls { service, short } => self.set_ttls(service, *short),
            Command::RecordOverdueDrill { service } => self.record_overdue_drill(service),
            Command::RecordGates { run, step, result, detail } => self.record_gates(run, step, *result, detail),
            Command::RaiseAlert { service, kind, subjects, to, text } => {
                self.raise_alert(service, *kind, subjects, to, text)
            }
            Command::RecordFailoverNeeded { service, to, text } => self.record_failover_needed(service, to, text),
            Command::RecordDrift { service, kind, region, phase, text } => {
                self.record_drift(service, *kind, region, *phase, text)
            }
            Command::Refence { service, region, generation, steps } => {
                self.refence(service, region, *generation, steps)
            }
            Command::RecordNotReady { service, to, since, cause, text } => {
                self.record_not_ready(service, to, *since, *cause, text)
            }
            Command::ResolveAlert { service, kind } => self.resolve_alert(service, *kind),
            Command::RecordDivergence { diverged, no_majority } => self.record_divergence(diverged, *no_majority),
            Command::RecordCertificateExpiry { until, components } => {
                self.record_certificate_expiry(*until, components)
            }
            Command::RecordAwsEvent { id, region, details, sent_by, assignments } => {
                self.record_aws_event(id, region, details, sent_by.as_ref(), assignments)
            }
            Command::AssignNotification { service, kind, event, step, at, topic, agent } => {
                self.assign_notification(service, (*kind, event.as_deref(), step), *at, topic, agent)
            }
            Command::TestNotifications { service, by } => self.test_notifications(service, by),
            Command::AcknowledgeNotifications { service, by } => self.acknowledge_notifications(service, by),
            Command::FinishNotification { service, seq, outcome } => self.finish_notification(service, *seq, outcome),
            Command::ResolveLostWrites { run, note, by } => self.resolve_lost_writes(run, note, by),
            Command::RecordLoss { run, loss } => self.record_loss(run, loss),
            Command::RaiseClusterVersion { cluster_version } => self.raise_cluster_version(*cluster_version),
            Command::Restored { backup, made_at, lost_at, by: _ } => self.restore(*backup, *made_at, *lost_at),
        }
    }
}

/// The command's requester, name, service and run, for the audit.
fn describe(command: &Command) -> (String, &'static str, Option<ServiceId>, Option<RunId>) {
    let mesh = || "mesh".to_owned();
    match command {
        Command::NameMesh { .. } => (mesh(), "name-mesh", None, None),
        Command::ApplyManifest { manifest, by, .. } => {
            (by.clone(), "apply-manifest", Some(manifest.service.clone()), None)
        }
        Command::SetEnabled { service, enabled, by, .. } => {
            (by.clone(), if *enabled { "enable" } else { "disable" }, Some(service.clone()), None)
        }
        Command::RemoveService { service, by } => (by.clone(), "remove-service", Some(service.clone()), None),
        Command::RegisterAgent { .. } => (mesh(), "register-agent", None, None),
        Command::RetireAgent { by, .. } => (by.clone(), "retire-agent", None, None),
        Command::RecordNewerGeneration { service, .. } => {
            (mesh(), "record-newer-generation", Some(service.clone()), None)
        }
        Command::RecordMissingReports { service, .. } => {
            (mesh(), "record-missing-reports", Some(service.clone()), None)
        }
        Command::AcceptWriter { service, by, .. } => (by.clone(), "accept-writer", Some(service.clone()), None),
        Command::RevokeOthers { service, .. } => (mesh(), "revoke-others", Some(service.clone()), None),
        Command::ConfirmWriter { service, .. } => (mesh(), "confirm-writer", Some(service.clone()), None),
        Command::BindJournal { .. } => (mesh(), "bind-journal", None, None),
        Command::ForgetJournal { by, .. } => (by.clone(), "forget-journal", None, None),
        Command::DenyIdentity { by, .. } => (by.clone(), "deny-identity", None, None),
        Command::RecordCoordinator { .. } => (mesh(), "record-coordinator", None, None),
        Command::RetireCoordinator { by, .. } => (by.clone(), "retire-coordinator", None, None),
        Command::StartRun { plan, by, .. } => (by.clone(), "start-run", Some(plan.service.clone()), None),
        Command::ChangeTarget { run, .. } => (mesh(), "change-target", None, Some(run.clone())),
        Command::OpenIntent { run, .. } => (mesh(), "open-intent", None, Some(run.clone())),
        Command::FinishIntent { run, .. } => (mesh(), "finish-intent", None, Some(run.clone())),
        Command::RecordStall { run, .. } => (mesh(), "record-stall", None, Some(run.clone())),
        Command::FailStep { run, .. } => (mesh(), "fail-step", None, Some(run.clone())),
        Command::Grant { run, .. } => (mesh(), "grant", None, Some(run.clone())),
        Command::FinishWait { run, .. } => (mesh(), "finish-wait", None, Some(run.clone())),
        Command::Recheck { run, .. } => (mesh(), "recheck", None, Some(run.clone())),
        Command::Revoke { run } => (mesh(), "revoke", None, Some(run.clone())),
        Command::ProveFenced { run, .. } => (mesh(), "prove-fenced", None, Some(run.clone())),
        Command::SetLeasePeers { service, .. } => (mesh(), "set-lease-peers", Some(service.clone()), None),
        Command::RetireLeasePeers { service, .. } => (mesh(), "retire-lease-peers", Some(service.clone()), None),
        Command::RecordAddress { .. } => (mesh(), "record-address", None, None),
        Command::Pause { run, by } => (by.clone(), "pause", None, Some(run.clone())),
        Command::Resume { run, by } => (by.clone(), "resume", None, Some(run.clone())),
        Command::Abort { run, by, .. } => (by.clone(), "abort", None, Some(run.clone())),
        Command::Retry { run, by } => (by.clone(), "retry", None, Some(run.clone())),
        Command::Approve { run, by, .. } => (by.clone(), "approve", None, Some(run.clone())),
        Command::EnrollKey { by, .. } => (by.clone(), "enroll-key", None, None),
        Command::RevokeKey { by, .. } => (by.clone(), "revoke-key", None, None),
        Command::RecordMembership { by, .. } => (by.clone(), "membership", None, None),
        Command::Erase { by, .. } => (by.clone(), "erase", None, None),
        Command::Freeze { service, by, .. } => (by.clone(), "freeze", service.clone(), None),
        Command::Unfreeze { service, by } => (by.clone(), "unfreeze", service.clone(), None),
        Command::Acknowledge { service, by } => (by.clone(), "acknowledge", Some(service.clone()), None),
        Command::SetTtls { service, .. } => (mesh(), "set-ttls", Some(service.clone()), None),
        Command::RecordOverdueDrill { service } => (mesh(), "record-overdue-drill", Some(service.clone()), None),
        Command::RecordGates { run, .. } => (mesh(), "record-gates", None, Some(run.clone())),
        Command::RaiseAlert { service, .. } => (mesh(), "raise-alert", Some(service.clone()), None),
        Command::RecordFailoverNeeded { service, .. } => {
            (mesh(), "record-failover-needed", Some(service.clone()), None)
        }
        Command::RecordNotReady { service, .. } => (mesh(), "record-not-ready", Some(service.clone()), None),
        Command::RecordDrift { service, .. } => (mesh(), "record-drift", Some(service.clone()), None),
        Command::Refence { service, .. } => (mesh(), "refence", Some(service.clone()), None),
        Command::ResolveAlert { service, .. } => (mesh(), "resolve-alert", Some(service.clone()), None),
        Command::RecordDivergence { .. } => (mesh(), "record-divergence", None, None),
        Command::RecordCertificateExpiry { .. } => (mesh(), "record-certificate-expiry", None, None),
        Command::RecordAwsEvent { .. } => (mesh(), "record-aws-event", None, None),
        Command::AssignNotification { service, .. } => (mesh(), "assign-notification", Some(service.clone()), None),
        Command::TestNotifications { service, by } => (by.clone(), "test-notifications", Some(service.clone()), None),
        Command::AcknowledgeNotifications { service, by } => {
            (by.clone(), "acknowledge-notifications", Some(service.clone()), None)
        }
        Command::FinishNotification { service, .. } => (mesh(), "finish-notification", Some(service.clone()), None),
        Command::ResolveLostWrites { run, by, .. } => (by.clone(), "resolve-lost-writes", None, Some(run.clone())),
        Command::RecordLoss { run, .. } => (mesh(), "record-loss", None, Some(run.clone())),
        Command::RaiseClusterVersion { .. } => (mesh(), "raise-cluster-version", None, None),
        Command::Restored { by, .. } => (by.clone(), "restored", None, None),
    }
}

fn refuse(code: RefusalCode, message: impl Into<String>) -> Refusal {
    Refusal { code, message: message.into() }
}

fn invalid(message: impl Into<String>) -> Refusal {
    refuse(RefusalCode::Invalid, message)
}

fn not_found(message: impl Into<String>) -> Refusal {
    refuse(RefusalCode::NotFound, message)
}

pub(crate) fn conflict(message: impl Into<String>) -> Refusal {
    refuse(RefusalCode::Conflict, message)
}

fn precondition(message: impl Into<String>) -> Refusal {
    refuse(RefusalCode::Precondition, message)
}
