//! Approvals and the keys that give them. Signatures are verified here, by the leader; the core counts them.

use mesh_core::auth::{
    APPROVAL_VALID_MAX, APPROVALS_NEEDED, ApprovalKind, Identity, SIGNER_SKEW_MAX, enroll_subject, loss_subject,
    proceed_subject, revoke_subject, step_subject,
};
use mesh_core::model::ids::KeyId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_core::policy::progress::approvals::loss_approvals_missing;
use mesh_core::state::run::{Approval, RequiredAction, Run, RunState};
use mesh_core::state::{ClusterState, Command, EnrolledKey};
use mesh_proto::v1;
use mesh_runtime::pki::approval::{PUBLIC_KEY_LEN, verify};
use tonic::Status;

use super::reads;
use crate::node::Node;
use crate::refusal;

/// Approvals in one request: two are needed, and a few more do no harm.
const APPROVALS_MAX: usize = 8;

pub async fn approve(
    node: &Node,
    caller: &Identity,
    request: v1::ApproveRequest,
) -> Result<v1::ApproveResponse, Status> {
    let run = reads::run_id(&request.run)?;
    let approval = decode(request.approval)?;
    let now = node.now();
    let owner = node.replica.with_cluster(|cluster| {
        let stored = cluster.runs.get(&run);
        let stored = stored.ok_or_else(|| Status::not_found(format!("no run {run}: see `meshctl run list`")))?;
        // The core refuses a step that is not in the plan, a step that may not be skipped, and too small a loss.
        let subject = if is_checked_by_core(&approval.subject) || is_for_same_plan(stored, &approval.subject) {
            approval.subject.clone()
        } else if ApprovalKind::from_subject(&approval.subject) == Some(ApprovalKind::Proceed) {
            proceed_subject(&run, &stored.plan_hash, &stored.loss)
        } else {
            loss_subject(&run, &stored.plan_hash, &stored.loss)
        };
        check(cluster, &node.mesh, &approval, &subject, now).map(|key| key.owner.clone())
    })?;
    if owner != caller.name {
        return Err(Status::permission_denied(format!(
            "key {} belongs to {owner}, the request came from {}: an approval is given by the key's owner",
            approval.key, caller.name
        )));
    }
    let subject = approval.subject.clone();
    let command = Command::Approve { run: run.clone(), approval, by: caller.to_string() };
    refusal::commit(node, command).await?;
    let missing = node.replica.with_cluster(|cluster| match cluster.runs.get(&run) {
        // Each person may have accepted a different loss.
        Some(run) if ApprovalKind::from_subject(&subject) == Some(ApprovalKind::Loss) => {
            loss_approvals_missing(run, now)
        }
        _ => {
            let missing =
                approvals_needed(cluster, &run, &subject).saturating_sub(count_approvers(cluster, &run, &subject, now));
            u32::try_from(missing).unwrap_or(u32::MAX)
        }
    });
    Ok(v1::ApproveResponse { run: Some(reads::current_run(node, &run)?), missing })
}

/// Whether the subject is for this run and plan, possibly with a different loss than is expected now.
fn is_for_same_plan(run: &Run, subject: &str) -> bool {
    [ApprovalKind::Loss, ApprovalKind::Proceed]
        .map(ApprovalKind::keyword)
        .iter()
        .any(|prefix| subject.starts_with(&format!("{prefix} {} {} ", run.id, run.plan_hash)))
}

/// The number of signatures that the run needs for this subject. A run that is proceeding needs no more.
fn approvals_needed(cluster: &ClusterState, run: &mesh_core::model::ids::RunId, subject: &str) -> usize {
    let state = cluster.runs.get(run).map(|run| &run.state);
    let signed = ApprovalKind::from_subject(subject);
    match state {
        Some(RunState::Blocked { need: RequiredAction::Approval { people, .. }, .. })
            if signed == Some(ApprovalKind::Proceed) =>
        {
            usize::try_from(*people).unwrap_or(APPROVALS_NEEDED)
        }
        Some(RunState::Running) if signed == Some(ApprovalKind::Proceed) => 0,
        Some(_) if signed == Some(ApprovalKind::Step) => {
            cluster.runs.get(run).map_or(1, |run| step_approvals_needed(run, subject))
        }
        _ => APPROVALS_NEEDED,
    }
}

/// How many people answer this question of a procedure.
fn step_approvals_needed(run: &Run, subject: &str) -> usize {
    let people = run.plan.steps.iter().find_map(|step| {
        let Action::Approve { question } = &step.action else { return None };
        usize::try_from(question.people).ok().filter(|_| step_subject(&run.id, &step.id, &run.plan_hash) == subject)
    });
    people.unwrap_or(1)
}

fn is_checked_by_core(subject: &str) -> bool {
    matches!(ApprovalKind::from_subject(subject), Some(ApprovalKind::Skip | ApprovalKind::Step | ApprovalKind::Discard))
}

/// The number of distinct owners whose approval of this subject is still valid.
fn count_approvers(cluster: &ClusterState, run: &mesh_core::model::ids::RunId, subject: &str, now: Timestamp) -> usize {
    let Some(run) = cluster.runs.get(run) else { return 0 };
    let valid = run.approvals.iter().filter(|approval| approval.subject == subject && approval.expires_at > now);
    let owners = valid.filter_map(|approval| cluster.keys.get(&approval.key)).map(|key| key.owner.as_str());
    owners.collect::<std::collections::BTreeSet<_>>().len()
}

pub async fn enroll_key(
    node: &Node,
    caller: &Identity,
    request: v1::EnrollKeyRequest,
) -> Result<v1::EnrollKeyResponse, Status> {
    let key = key_id(&request.key)?;
    if request.public_key.len() != PUBLIC_KEY_LEN {
        return Err(Status::invalid_argument(format!("public_key: an Ed25519 key must have {PUBLIC_KEY_LEN} bytes")));
    }
    // An owner must be nameable by a certificate, or no one could ever approve with the key.
    let owner = mesh_core::model::ids::RegionId::new(request.owner.as_str());
    let owner = owner.map_err(|error| Status::invalid_argument(format!("owner: {}", error.rule)))?.to_string();
    let subject = enroll_subject(&key, &owner, &hex::encode(&request.public_key));
    let approvals = check_all(node, request.approvals, &subject)?;
    let by = caller.to_string();
    refusal::commit(node, Command::EnrollKey { key, owner, public_key: request.public_key, approvals, by }).await?;
    Ok(v1::EnrollKeyResponse {})
}

pub async fn revoke_key(
    node: &Node,
    caller: &Identity,
    request: v1::RevokeKeyRequest,
) -> Result<v1::RevokeKeyResponse, Status> {
    let key = key_id(&request.key)?;
    let approvals = check_all(node, request.approvals, &revoke_subject(&key))?;
    refusal::commit(node, Command::RevokeKey { key, approvals, by: caller.to_string() }).await?;
    Ok(v1::RevokeKeyResponse {})
}

/// Decodes and verifies every approval of a request.
pub fn check_all(node: &Node, approvals: Vec<v1::Approval>, subject: &str) -> Result<Vec<Approval>, Status> {
    if approvals.len() > APPROVALS_MAX {
        return Err(Status::invalid_argument(format!("more than {APPROVALS_MAX} approvals")));
    }
    let now = node.now();
    let approvals = approvals.into_iter().map(|approval| decode(Some(approval)));
    let approvals = approvals.collect::<Result<Vec<_>, _>>()?;
    node.replica.with_cluster(|cluster| {
        approvals.iter().try_for_each(|approval| check(cluster, &node.mesh, approval, subject, now).map(drop))
    })?;
    Ok(approvals)
}

/// Like [`check_all`], but each approval names its own subject; the core picks those that it needs.
pub fn check_each(node: &Node, approvals: Vec<v1::Approval>) -> Result<Vec<Approval>, Status> {
    let mut checked = Vec::new();
    if approvals.len() > APPROVALS_MAX {
        return Err(Status::invalid_argument(format!("more than {APPROVALS_MAX} approvals")));
    }
    for approval in approvals {
        let subject = approval.subject.clone();
        checked.extend(check_all(node, vec![approval], &subject)?);
    }
    Ok(checked)
}

/// The key with which `approval` was given, if it is a valid signature over `subject` that holds now.
fn check<'a>(
    cluster: &'a ClusterState,
    mesh: &str,
    approval: &Approval,
    subject: &str,
    now: Timestamp,
) -> Result<&'a EnrolledKey, Status> {
    let id = &approval.key;
    let invalid = |reason: String| Status::invalid_argument(format!("approval by {id}: {reason}"));
    let key = cluster.keys.get(id);
    let key =
        key.ok_or_else(|| Status::not_found(format!("key {id} is not enrolled: see `meshctl admin key list`")))?;
    if approval.subject != subject {
        return Err(invalid(format!("it is for {:?}, this request needs {subject:?}", approval.subject)));
    }
    if approval.expires_at <= now {
        return Err(invalid(format!("it has expired: sign again. The time of the mesh is {now}")));
    }
    if approval.expires_at.since(now) > APPROVAL_VALID_MAX.saturating_add(SIGNER_SKEW_MAX) {
        return Err(invalid("it is valid for more than 24 hours: sign with a nearer expiry".to_owned()));
    }
    if !verify(&key.public_key, mesh, subject, approval.expires_at, &approval.signature) {
        // Treated like a certificate that does not verify: the signer is not who they claim to be.
        return Err(Status::permission_denied(format!(
            "approval by {id}: its signature is not by the enrolled key, or over something else: sign again with the \
             private key of {id}"
        )));
    }
    Ok(key)
}

fn decode(approval: Option<v1::Approval>) -> Result<Approval, Status> {
    let approval = approval.ok_or_else(|| Status::invalid_argument("approval is missing"))?;
    Approval::try_from(approval).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn key_id(text: &str) -> Result<KeyId, Status> {
    KeyId::new(text).map_err(|error| Status::invalid_argument(error.to_string()))
}
