//! TwoPerson: data loss, overrides, keys and membership need the signatures of two people, each by a key that was enrolled
//! for its owner, over exactly this, and not expired.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::ids::{KeyId, RunId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, PredictedLoss};
use mesh_core::state::run::{Approval, ExecutionState, Run};
use mesh_core::state::{AuthorityState, ClusterState, Command};

use crate::event::Log;
use crate::people::{PEOPLE, actions};
use crate::world::World;

#[derive(Default)]
pub struct Keyring {
    /// Owners of the keys that are enrolled.
    keys: BTreeMap<KeyId, String>,
    approvals: BTreeMap<RunId, Vec<Approval>>,
    released: BTreeSet<RunId>,
    loss_approved: BTreeSet<RunId>,
}

impl Keyring {
    pub fn from_log(log: &Log) -> Self {
        let mut keyring = Self::default();
        for entry in log.iter() {
            if let Some(Command::EnrollKey { key, owner, .. }) = &entry.command {
                keyring.keys.insert(key.clone(), owner.clone());
            }
        }
        keyring
    }

    /// The keys are those of a backup. What people have signed they have signed.
    pub fn reset(&mut self, restored: &ClusterState) {
        self.keys = restored.keys.iter().map(|(id, key)| (id.clone(), key.owner.clone())).collect();
    }

    /// Who really signed, if it counts at this time.
    fn signer(&self, approval: &Approval, at: Timestamp) -> Option<&'static str> {
        let person = PEOPLE.get(actions::signer(approval))?;
        let owns_key = person.keys.contains(&approval.key.as_str());
        let enrolled = self.keys.contains_key(&approval.key);
        (owns_key && enrolled && actions::covers(approval) && approval.expires_at > at).then_some(person.name)
    }

    fn people(&self, approvals: &[Approval], at: Timestamp, counts: impl Fn(&str) -> bool) -> usize {
        let counted = approvals.iter().filter(|approval| counts(&approval.subject));
        counted.filter_map(|approval| self.signer(approval, at)).collect::<BTreeSet<_>>().len()
    }

    fn owners(&self) -> usize {
        self.keys.values().collect::<BTreeSet<_>>().len()
    }
}

impl World {
    /// After the command was accepted.
    pub fn check_two_person(&mut self, command: &Command, at: Timestamp) {
        match command {
            Command::EnrollKey { key, owner, public_key, approvals, .. } => {
                let hex: String = public_key.iter().map(|byte| format!("{byte:02x}")).collect();
                let is_enrolled = self.checker.keyring.keys.contains_key(key);
                if !is_enrolled {
                    self.require_two_signers(approvals, &format!("enroll-key {key} {owner} {hex}"), at);
                }
                self.checker.keyring.keys.insert(key.clone(), owner.clone());
            }
            Command::RevokeKey { key, approvals, .. } => {
                self.require_two_signers(approvals, &format!("revoke-key {key}"), at);
                self.checker.keyring.keys.remove(key);
            }
            Command::RecordMembership { text, approvals, .. } => {
                self.require_two_signers(approvals, &format!("membership {text}"), at);
            }
            Command::StartRun { plan_hash, approvals, plan, .. } => {
                let run = self.checker.cluster.runs.values().find(|run| run.plan_hash == *plan_hash);
                for rule in run.map(|run| run.overrides.clone()).unwrap_or_default() {
                    self.record_coverage("a safety rule was overridden");
                    self.require_two_signers(
                        approvals,
                        &format!("override-rule {rule} {} {plan_hash}", plan.service),
                        at,
                    );
                }
            }
            Command::Approve { run, approval, .. } => {
                if self.checker.keyring.signer(approval, at).is_none() {
                    let text =
                        format!("{} of {run} was taken from {}, who did not sign it", approval.subject, approval.key);
                    self.record_violation("TwoPerson", text);
                }
                self.checker.keyring.approvals.entry(run.clone()).or_default().push(approval.clone());
                self.check_skipped(run, at);
            }
            _ => {}
        }
        self.check_loss_approvals(at);
    }

    fn require_two_signers(&mut self, approvals: &[Approval], subject: &str, at: Timestamp) {
        if self.checker.keyring.owners() < 2 {
            return;
        }
        self.record_coverage("two people decided");
        let people = self.checker.keyring.people(approvals, at, |signed_subject| signed_subject == subject);
        if people < 2 {
            self.record_violation("TwoPerson", format!("{people} people signed {subject:?}"));
        }
    }

    fn check_skipped(&mut self, id: &RunId, at: Timestamp) {
        let Some(run) = self.checker.cluster.runs.get(id) else { return };
        let is_manual_skip = |reason: &str| reason.starts_with("skipped with the approval of");
        let skipped = run.steps.iter().filter(|(_, step)| {
            matches!(&step.forward.state, ExecutionState::Skipped { reason } if is_manual_skip(reason))
                && step.forward.ended_at == Some(at)
        });
        let steps: Vec<String> = skipped.map(|(step, _)| format!("skip-step {id} {step} {}", run.plan_hash)).collect();
        let approvals = self.checker.keyring.approvals.get(id).cloned().unwrap_or_default();
        for subject in steps {
            self.require_two_signers(&approvals, &subject, at);
        }
    }

    /// Checks the approvals of a region that counts as fenced by approval, and of a run of mode `fence` that continues.
    fn check_loss_approvals(&mut self, at: Timestamp) {
        let mut problems = Vec::new();
        let (cluster, keyring) = (&self.checker.cluster, &self.checker.keyring);
        let (mut released, mut loss_approved) = (Vec::new(), Vec::new());
        for service in cluster.services.values() {
            for authority in service.authority.values() {
                if let AuthorityState::AssumedFenced { run, .. } = &authority.state
                    && !keyring.loss_approved.contains(run)
                    // One person declares after a restore which region writes, and the mesh fences the others.
                    && let Some(run) = cluster.runs.get(run).filter(|run| run.plan.kind != PlanKind::Fence)
                {
                    loss_approved.push(run.id.clone());
                    if self.count_approvers(run, "accept-loss", at) < 2 {
                        problems.push(format!("{} counts as fenced with too few data-loss approvals", run.plan.from));
                    }
                }
            }
            let run = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
            if let Some(run) = run.filter(|run| run.promotion_approval.is_some() && !keyring.released.contains(&run.id))
            {
                released.push(run.id.clone());
                if self.count_approvers(run, "proceed", at) < 1 && self.count_approvers(run, "accept-loss", at) < 2 {
                    problems.push(format!("{} continues without an approval", run.id));
                }
            }
        }
        for run in released {
            self.record_coverage("people let a run go on");
            self.checker.keyring.released.insert(run);
        }
        for run in loss_approved {
            self.record_coverage("people accepted a loss");
            self.checker.keyring.loss_approved.insert(run);
        }
        problems.into_iter().for_each(|text| self.record_violation("TwoPerson", text));
    }

    /// People who signed this for this run, this plan, and at least this loss.
    fn count_approvers(&self, run: &Run, verb: &str, at: Timestamp) -> usize {
        let Some(approvals) = self.checker.keyring.approvals.get(&run.id) else { return 0 };
        let prefix = format!("{verb} {} {} ", run.id, run.plan_hash);
        let expected = match &run.loss {
            PredictedLoss::Nothing => Some(0),
            PredictedLoss::Lag { lag, age, .. } => Some((*lag + *age).as_millis()),
            PredictedLoss::Unknown => None,
        };
        let covered = |bound: &str| match (bound, expected) {
            ("unknown", _) | ("nothing", Some(0)) => true,
            (bound, Some(expected)) => {
                let limit = bound.strip_prefix("at-most-").and_then(|limit| limit.strip_suffix("ms"));
                limit.and_then(|limit| limit.parse::<u128>().ok()).is_some_and(|limit| expected <= limit)
            }
            (_, None) => false,
        };
        self.checker
            .keyring
            .people(approvals, at, |signed_subject| signed_subject.strip_prefix(&prefix).is_some_and(covered))
    }
}
