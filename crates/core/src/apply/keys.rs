//! Enrolled approval keys and the two-person rule (invariant TwoPerson).

use std::collections::BTreeSet;

use super::{ApplyResult, KEYS_MAX, StateChange, conflict, invalid, not_found, precondition, refuse};
use crate::auth;
use crate::model::ids::KeyId;
use crate::state::run::Approval;
use crate::state::spent::SPENT_MAX;
use crate::state::{ClusterState, EnrolledKey, Entity, Refusal, RefusalCode, Reply};

impl ClusterState {
    pub(super) fn enroll_key(
        &mut self,
        id: &KeyId,
        owner: &str,
        public_key: &[u8],
        approvals: &[Approval],
        by: &str,
    ) -> ApplyResult {
        if public_key.len() != 32 {
            return Err(invalid(format!("an Ed25519 public key has 32 bytes, this one {}", public_key.len())));
        }
        if owner.is_empty() {
            return Err(invalid("a key needs an owner"));
        }
        if let Some(existing) = self.keys.get(id) {
            if existing.public_key == public_key && existing.owner == owner {
                let text = format!("key {id} is enrolled already");
                return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
            }
            return Err(conflict(format!("key {id} is enrolled with another owner or public key")));
        }
        if let Some((other, _)) = self.keys.iter().find(|(_, key)| key.public_key == public_key) {
            return Err(conflict(format!("this public key is enrolled already, as {other}")));
        }
        if self.keys.len() >= KEYS_MAX {
            return Err(precondition(format!("a mesh keeps at most {KEYS_MAX} keys")));
        }
        let hex = hex::encode(public_key);
        self.consume_two_approvals(&auth::enroll_subject(id, owner, &hex), approvals)?;
        let key = EnrolledKey {
            owner: owner.to_owned(),
            public_key: public_key.to_vec(),
            enrolled_by: by.to_owned(),
            enrolled_at: self.now,
        };
        self.keys.insert(id.clone(), key);
        Ok(StateChange {
            reply: Reply::Ok,
            touched: vec![Entity::Key(id.clone())],
            text: format!("key {id} of {owner} enrolled"),
        })
    }

    pub(super) fn revoke_key(&mut self, id: &KeyId, approvals: &[Approval]) -> ApplyResult {
        if !self.keys.contains_key(id) {
            return Err(not_found(format!("no key {id}: `meshctl admin key list`")));
        }
        self.consume_two_approvals(&auth::revoke_subject(id), approvals)?;
        self.keys.remove(id);
        let mut touched = vec![Entity::Key(id.clone())];
        touched.extend(self.withdraw_loss_approvals(id));
        touched.extend(self.withdraw_promotion_approvals(id));
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("key {id} revoked") })
    }

    /// Removes a revoked key's approvals from all unfinished runs, since the key may have been stolen.
    fn withdraw_loss_approvals(&mut self, key: &KeyId) -> Vec<Entity> {
        let mut touched = Vec::new();
        for run in self.runs.values_mut().filter(|run| !run.state.is_terminal()) {
            let before = run.approvals.len();
            // They stay invalid if the key is enrolled again.
            self.spent.record(run.approvals.iter().filter(|approval| approval.key == *key));
            run.approvals.retain(|approval| approval.key != *key);
            if run.approvals.len() < before {
                touched.push(Entity::Run(run.id.clone()));
            }
        }
        touched
    }

    /// Withdraws the promotion approvals that the key signed, unless an approved step has already started.
    fn withdraw_promotion_approvals(&mut self, key: &KeyId) -> Vec<Entity> {
        let by_key = |run: &&mut crate::state::run::Run| {
            run.promotion_approval.as_ref().is_some_and(|existing| existing.keys.contains(key))
        };
        let mut blocked = Vec::new();
        for run in self.runs.values_mut().filter(|run| !run.state.is_terminal()).filter(by_key) {
            let approval = run.promotion_approval.take();
            let has_started = run.plan.steps.iter().filter(|step| run.awaits_promotion_approval(step)).any(|step| {
                run.steps
                    .get(&step.id)
                    .is_some_and(|work| work.forward.state != crate::state::run::ExecutionState::Waiting)
            });
            if has_started {
                run.promotion_approval = approval;
            } else {
                blocked.push(run.id.clone());
            }
        }
        blocked.iter().flat_map(|id| self.advance_run(id)).collect()
    }

    pub(super) fn record_membership(&mut self, text: &str, approvals: &[Approval]) -> ApplyResult {
        let subject = auth::membership_subject(text);
        self.consume_two_approvals(&subject, approvals)?;
        self.spent.last_membership = Some(subject);
        Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text: format!("membership: {text}") })
    }

    /// Like [`Self::check_two_approvals`], and uses the approvals up. Call it after all other checks of a command.
    pub(super) fn consume_two_approvals(&mut self, subject: &str, approvals: &[Approval]) -> Result<(), Refusal> {
        let counted = self.check_two_approvals(subject, approvals)?;
        self.spent.record(counted);
        Ok(())
    }

    /// Requires the signatures of two owners for `subject`, unless fewer than two owners are enrolled. Without that
    /// exception, a second owner could never be added. Returns the approvals that counted.
    pub(super) fn check_two_approvals<'a>(
        &self,
        subject: &str,
        approvals: &'a [Approval],
    ) -> Result<Vec<&'a Approval>, Refusal> {
        if !self.has_two_owners() {
            return Ok(Vec::new());
        }
        if self.spent.approvals.iter().filter(|spent| spent.expires_at > self.now).count() >= SPENT_MAX {
            return Err(precondition(format!(
                "{SPENT_MAX} approvals were used and have not expired: try again when the first has, within a day"
            )));
        }
        let counted: Vec<&Approval> = approvals.iter().filter(|approval| approval.subject == subject).collect();
        let owners = counted.iter().map(|approval| self.check_approval(approval));
        let owners: BTreeSet<String> = owners.collect::<Result<_, _>>()?;
        if owners.len() >= auth::APPROVALS_NEEDED {
            return Ok(counted);
        }
        Err(refuse(
            RefusalCode::NeedsApproval,
            format!(
                "{subject:?} needs approvals of {} people, and has {}: `meshctl admin key sign`",
                auth::APPROVALS_NEEDED,
                owners.len()
            ),
        ))
    }
}
