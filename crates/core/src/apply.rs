//! The one way in which the replicated state changes.

use std::collections::BTreeSet;

use self::runs::Measured;
use crate::model::ids::{RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::audit::AuditNote;
use crate::state::{Applied, Command, Entity, Fleet, Refusal, RefusalCode, Reply};

mod alerts;
mod aws_events;
mod certificate;
mod drift;
mod erasure;
mod exclusive;
mod guarded;
mod identities;
mod journals;
mod keys;
pub(crate) mod leases;
mod level;
mod lost_writes;
mod manifests;
mod notices;
mod orders;
mod other_runs;
mod policy;
mod procedures;
mod protection;
mod release;
mod removal;
mod replicas;
mod restored;
mod returns;
mod runs;
mod shifts;
mod steps;
mod target;
#[cfg(test)]
mod tests;
mod ttls;
mod unheard;
mod workflows;
mod yields;

pub use aws_events::report_of_aws_event;
pub use certificate::certificate_due;
pub use erasure::ERASED_AT_ONCE;
pub use identities::{DENIED_MAX, coordinators_due};
pub use policy::{FREEZE_MAX, JUDGEMENT_AGE_MAX};
pub use replicas::replicas_due;
pub use restored::{GENERATION_MARGIN, INTENT_MARGIN};
pub use returns::begun_by;
pub use steps::{CALL_LIFETIME, writers};

/// Most services, agents and keys that one mesh keeps: bounds on memory and on snapshots.
pub const SERVICES_MAX: usize = 1_000;
pub const AGENTS_MAX: usize = 10_000;
pub const KEYS_MAX: usize = 100;
/// How many ended runs of one service stay in the state. When the next run starts, the oldest move to the store's
/// history, so the size of the state depends on the number of services and not on their age.
pub const ENDED_RUNS_KEPT: usize = 3;

/// The changes made by an accepted command.
pub(crate) struct Change {
    pub(crate) reply: Reply,
    pub(crate) touched: Vec<Entity>,
    pub(crate) text: String,
}

pub(crate) type Outcome = Result<Change, Refusal>;

impl Fleet {
    /// Applies one committed command stamped `at`. Equal states and commands give equal results on every replica.
    pub fn apply(&mut self, at: Timestamp, command: &Command) -> Applied {
        self.now = self.now.max(at);
        let outcome = self.change(command);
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
            touched.extend(self.follow_other_runs(&service));
            touched.extend(self.summarize_workflows(&service));
        }
        let concerned = match matches!(command, Command::Freeze { service: None, .. }) && !refused {
            true => self.services.keys().cloned().collect(),
            false => self.services_of(&touched),
        };
        for service in concerned {
            touched.extend(self.end_blocked_fences(&service));
        }
        for service in self.services_of(&touched) {
            if self.follow_episodes(&service) {
                touched.push(Entity::Service(service));
            }
        }
        touched.push(Entity::Mesh);
        touched.sort();
        touched.dedup();
        let run = run.or_else(|| if let Reply::RunStarted { run, .. } = &reply { Some(run.clone()) } else { None });
        let service =
            service.or_else(|| run.as_ref().and_then(|run| self.runs.get(run)).map(|run| run.plan.service.clone()));
        let note = AuditNote { actor, kind: kind.to_owned(), service, run, text, refused };
        Applied { reply, touched, note, retired }
    }

    fn services_of(&self, touched: &[Entity]) -> BTreeSet<ServiceId> {
        let service = |entity: &Entity| match entity {
            Entity::Service(id) => Some(id.clone()),
            Entity::Run(id) => self.runs.get(id).map(|run| run.plan.service.clone()),
            Entity::Mesh | Entity::Agent(_) | Entity::Key(_) | Entity::Denied(_) | Entity::AwsEvent(_) => None,
        };
        touched.iter().filter_map(service).collect()
    }

    fn change(&mut self, command: &Command) -> Outcome {
        match command {
            Command::NameMesh { mesh } => self.name_mesh(mesh),
            Command::ApplyManifest { manifest, source, by, expected_version } => {
                self.apply_manifest(manifest, source, by, *expected_version)
            }
            Command::SetArmed { service, armed, writer, by: _ } => self.set_armed(service, *armed, writer.as_ref()),
            Command::RemoveService { service, by: _ } => self.remove_service(service),
            Command::RegisterAgent { agent, region } => self.register_agent(agent, region),
            Command::RetireAgent { agent, by } => self.retire_agent(agent, by),
            Command::NoteNewer { service, agent, generation } => self.note_newer(service, agent, *generation),
            Command::NoteUnheard { service, agents } => self.note_unheard(service, agents),
            Command::AcceptWriter { service, writer, approvals, by: _ } => {
                self.accept_writer(service, writer, approvals)
            }
            Command::EndOthers { service, wanted } => self.end_others(service, *wanted),
            Command::ConfirmWriter { service, closed, closing } => self.confirm_writer(service, closed, closing),
            Command::BindJournal { agent, journal } => self.bind_journal(agent, *journal),
            Command::ForgetJournal { agent, by: _ } => self.forget_journal(agent),
            Command::DenyIdentity { holder, reason, by } => self.deny_identity(holder, reason, by),
            Command::NoteCoordinator { id, name } => self.note_coordinator(*id, name),
            Command::RetireCoordinator { id, by } => self.retire_coordinator(*id, by),
            Command::StartRun { plan, plan_hash, by, cause, loss, safety, approvals, parent } => {
                self.check_parent(parent.as_ref(), plan)?;
                let measured = Measured { loss: loss.as_ref().unwrap_or(&plan.loss), safety };
                self.start_run(plan, *plan_hash, by, cause, measured, approvals)
            }
            Command::ChangeTarget { run, plan, plan_hash, safety, reason } => {
                self.change_target(run, plan, *plan_hash, safety, reason)
            }
            Command::OpenIntent { run, step, direction, agent } => self.open_intent(run, step, *direction, agent),
            Command::CloseIntent { run, step, direction, seq, outcome } => {
                self.close_intent(run, step, *direction, *seq, outcome)
            }
            Command::NoteStall { run, step, direction, seq, stall } => {
                self.note_stall(run, step, *direction, *seq, stall.as_ref())
            }
            Command::FailStep { run, step, direction, reason } => self.fail_step(run, step, *direction, reason),
            Command::Grant { run, step } => self.grant(run, step),
            Command::FinishWait { run, step } => self.finish_wait(run, step),
            Command::Recheck { run, step, direction } => self.recheck(run, step, *direction),
            Command::Revoke { run } => self.revoke(run),
            Command::ProveClosed { run, region, proof } => self.prove_closed(run, region, proof),
            Command::SetAskList { service, members } => self.set_ask_list(service, members),
            Command::RetireAskLists { service, version } => self.retire_ask_lists(service, *version),
            Command::NoteAddress { agent, address } => self.note_address(agent, address.as_deref()),
            Command::Pause { run, by } => self.pause(run, by),
            Command::Resume { run, by } => self.resume(run, by),
            Command::Abort { run, by, reason } => self.abort(run, by, reason),
            Command::Retry { run, by } => self.retry(run, by),
            Command::Approve { run, approval, by } => self.approve(run, approval, by),
            Command::EnrollKey { key, owner, public_key, approvals, by } => {
                self.enroll_key(key, owner, public_key, approvals, by)
            }
            Command::RevokeKey { key, approvals, by: _ } => self.revoke_key(key, approvals),
            Command::NoteMembership { text, approvals, by: _ } => self.note_membership(text, approvals),
            Command::Erase { records, runs, approvals, by: _ } => self.erase(records, runs, approvals),
            Command::Freeze { service, until, by, reason } => self.freeze(service.as_ref(), *until, by, reason),
            Command::Unfreeze { service, by } => self.unfreeze(service.as_ref(), by),
            Command::Acknowledge { service, by } => self.acknowledge(service, by),
            Command::SetTtls { service, short } => self.set_ttls(service, *short),
            Command::NoteOverdueDrill { service } => self.note_overdue_drill(service),
            Command::RecordGates { run, step, result, detail } => self.record_gates(run, step, *result, detail),
            Command::RaiseAlert { service, kind, subjects, to, text } => {
                self.raise_alert(service, *kind, subjects, to, text)
            }
            Command::NoteAutomatic { service, to, text } => self.note_automatic(service, to, text),
            Command::NoteDrift { service, kind, region, phase, text } => {
                self.note_drift(service, *kind, region, *phase, text)
            }
            Command::FenceAgain { service, region, generation, steps } => {
                self.fence_again(service, region, *generation, steps)
            }
            Command::NoteUnprotected { service, to, since, cause, text } => {
                self.note_unprotected(service, to, *since, *cause, text)
            }
            Command::EndEpisode { service, kind } => self.end_episode(service, *kind),
            Command::NoteReplicas { differing, unclear } => self.note_replicas(differing, *unclear),
            Command::NoteCertificate { until, programs } => self.note_certificate(*until, programs),
            Command::NoteAwsEvent { id, region, facts, sent_by, asks } => {
                self.note_aws_event(id, region, facts, sent_by.as_ref(), asks)
            }
            Command::AskNotice { service, kind, event, step, at, topic, agent } => {
                self.ask_notice(service, (*kind, event.as_deref(), step), *at, topic, agent)
            }
            Command::TestNotices { service, by } => self.test_notices(service, by),
            Command::AcknowledgeNotices { service, by } => self.acknowledge_notices(service, by),
            Command::CloseNotice { service, seq, outcome } => self.close_notice(service, *seq, outcome),
            Command::Reconcile { run, note, by } => self.reconcile(run, note, by),
            Command::NoteLoss { run, loss } => self.note_loss(run, loss),
            Command::RaiseLevel { level } => self.raise_level(*level),
            Command::Restored { backup, made_at, lost_at, by: _ } => self.restored(*backup, *made_at, *lost_at),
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
        Command::SetArmed { service, armed, by, .. } => {
            (by.clone(), if *armed { "arm" } else { "disarm" }, Some(service.clone()), None)
        }
        Command::RemoveService { service, by } => (by.clone(), "remove-service", Some(service.clone()), None),
        Command::RegisterAgent { .. } => (mesh(), "register-agent", None, None),
        Command::RetireAgent { by, .. } => (by.clone(), "retire-agent", None, None),
        Command::NoteNewer { service, .. } => (mesh(), "note-newer", Some(service.clone()), None),
        Command::NoteUnheard { service, .. } => (mesh(), "note-unheard", Some(service.clone()), None),
        Command::AcceptWriter { service, by, .. } => (by.clone(), "accept-writer", Some(service.clone()), None),
        Command::EndOthers { service, .. } => (mesh(), "end-others", Some(service.clone()), None),
        Command::ConfirmWriter { service, .. } => (mesh(), "confirm-writer", Some(service.clone()), None),
        Command::BindJournal { .. } => (mesh(), "bind-journal", None, None),
        Command::ForgetJournal { by, .. } => (by.clone(), "forget-journal", None, None),
        Command::DenyIdentity { by, .. } => (by.clone(), "deny-identity", None, None),
        Command::NoteCoordinator { .. } => (mesh(), "note-coordinator", None, None),
        Command::RetireCoordinator { by, .. } => (by.clone(), "retire-coordinator", None, None),
        Command::StartRun { plan, by, .. } => (by.clone(), "start-run", Some(plan.service.clone()), None),
        Command::ChangeTarget { run, .. } => (mesh(), "change-target", None, Some(run.clone())),
        Command::OpenIntent { run, .. } => (mesh(), "open-intent", None, Some(run.clone())),
        Command::CloseIntent { run, .. } => (mesh(), "close-intent", None, Some(run.clone())),
        Command::NoteStall { run, .. } => (mesh(), "note-stall", None, Some(run.clone())),
        Command::FailStep { run, .. } => (mesh(), "fail-step", None, Some(run.clone())),
        Command::Grant { run, .. } => (mesh(), "grant", None, Some(run.clone())),
        Command::FinishWait { run, .. } => (mesh(), "finish-wait", None, Some(run.clone())),
        Command::Recheck { run, .. } => (mesh(), "recheck", None, Some(run.clone())),
        Command::Revoke { run } => (mesh(), "revoke", None, Some(run.clone())),
        Command::ProveClosed { run, .. } => (mesh(), "prove-closed", None, Some(run.clone())),
        Command::SetAskList { service, .. } => (mesh(), "set-ask-list", Some(service.clone()), None),
        Command::RetireAskLists { service, .. } => (mesh(), "retire-ask-lists", Some(service.clone()), None),
        Command::NoteAddress { .. } => (mesh(), "note-address", None, None),
        Command::Pause { run, by } => (by.clone(), "pause", None, Some(run.clone())),
        Command::Resume { run, by } => (by.clone(), "resume", None, Some(run.clone())),
        Command::Abort { run, by, .. } => (by.clone(), "abort", None, Some(run.clone())),
        Command::Retry { run, by } => (by.clone(), "retry", None, Some(run.clone())),
        Command::Approve { run, by, .. } => (by.clone(), "approve", None, Some(run.clone())),
        Command::EnrollKey { by, .. } => (by.clone(), "enroll-key", None, None),
        Command::RevokeKey { by, .. } => (by.clone(), "revoke-key", None, None),
        Command::NoteMembership { by, .. } => (by.clone(), "membership", None, None),
        Command::Erase { by, .. } => (by.clone(), "erase", None, None),
        Command::Freeze { service, by, .. } => (by.clone(), "freeze", service.clone(), None),
        Command::Unfreeze { service, by } => (by.clone(), "unfreeze", service.clone(), None),
        Command::Acknowledge { service, by } => (by.clone(), "acknowledge", Some(service.clone()), None),
        Command::SetTtls { service, .. } => (mesh(), "set-ttls", Some(service.clone()), None),
        Command::NoteOverdueDrill { service } => (mesh(), "note-overdue-drill", Some(service.clone()), None),
        Command::RecordGates { run, .. } => (mesh(), "record-gates", None, Some(run.clone())),
        Command::RaiseAlert { service, .. } => (mesh(), "raise-alert", Some(service.clone()), None),
        Command::NoteAutomatic { service, .. } => (mesh(), "note-automatic", Some(service.clone()), None),
        Command::NoteUnprotected { service, .. } => (mesh(), "note-unprotected", Some(service.clone()), None),
        Command::NoteDrift { service, .. } => (mesh(), "note-drift", Some(service.clone()), None),
        Command::FenceAgain { service, .. } => (mesh(), "fence-again", Some(service.clone()), None),
        Command::EndEpisode { service, .. } => (mesh(), "end-episode", Some(service.clone()), None),
        Command::NoteReplicas { .. } => (mesh(), "note-replicas", None, None),
        Command::NoteCertificate { .. } => (mesh(), "note-certificate", None, None),
        Command::NoteAwsEvent { .. } => (mesh(), "note-aws-event", None, None),
        Command::AskNotice { service, .. } => (mesh(), "ask-notice", Some(service.clone()), None),
        Command::TestNotices { service, by } => (by.clone(), "test-notices", Some(service.clone()), None),
        Command::AcknowledgeNotices { service, by } => (by.clone(), "acknowledge-notices", Some(service.clone()), None),
        Command::CloseNotice { service, .. } => (mesh(), "close-notice", Some(service.clone()), None),
        Command::Reconcile { run, by, .. } => (by.clone(), "reconcile", None, Some(run.clone())),
        Command::NoteLoss { run, .. } => (mesh(), "note-loss", None, Some(run.clone())),
        Command::RaiseLevel { .. } => (mesh(), "raise-level", None, None),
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
