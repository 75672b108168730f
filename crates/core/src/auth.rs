//! Who may call which RPC. Every call that the table does not allow is refused.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ids::{Hash32, KeyId, NameError, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;

pub mod denied;

/// Roles in certificates. People: viewer, operator, approver, admin. Programs: agent, coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessRole {
    Viewer,
    Operator,
    Approver,
    Admin,
    Agent,
    Coordinator,
}

impl AccessRole {
    pub const ALL: [Self; 6] =
        [Self::Viewer, Self::Operator, Self::Approver, Self::Admin, Self::Agent, Self::Coordinator];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Approver => "approver",
            Self::Admin => "admin",
            Self::Agent => "agent",
            Self::Coordinator => "coordinator",
        }
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for AccessRole {
    type Err = NameError;

    fn from_str(input: &str) -> Result<Self, NameError> {
        Self::ALL.into_iter().find(|role| role.as_str() == input).ok_or_else(|| NameError {
            kind: "role",
            input: input.chars().take(crate::model::ids::NAME_LEN_MAX).collect(),
            rule: "must be viewer, operator, approver, admin, agent or coordinator",
        })
    }
}

/// `spiffe://<mesh>/region/<region>/<role>/<name>`: a certificate's URI SAN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    pub mesh: String,
    pub region: RegionId,
    pub role: AccessRole,
    pub name: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spiffe://{}/region/{}/{}/{}", self.mesh, self.region, self.role, self.name)
    }
}

impl FromStr for Identity {
    type Err = NameError;

    fn from_str(input: &str) -> Result<Self, NameError> {
        let refuse = || NameError {
            kind: "identity",
            input: input.chars().take(256).collect(),
            rule: "must be spiffe://MESH/region/REGION/ROLE/NAME",
        };
        let path = input.strip_prefix("spiffe://").ok_or_else(refuse)?;
        let mut parts = path.split('/');
        let mut next = || parts.next().filter(|part| !part.is_empty()).ok_or_else(refuse);
        let (mesh, keyword, region, role, name) = (next()?, next()?, next()?, next()?, next()?);
        if keyword != "region" || parts.next().is_some() {
            return Err(refuse());
        }
        // Mesh and name obey the rules of every other name.
        let mesh = RegionId::new(mesh)?.to_string();
        let name = RegionId::new(name)?.to_string();
        Ok(Self { mesh, region: RegionId::new(region)?, role: role.parse()?, name })
    }
}

const AGENT_SESSION: &str = "/mesh.v1.AgentSession/Open";

/// Every RPC of the mesh, as `/mesh.v1.SERVICE/METHOD`, and the roles that may call it. A coordinator forwards people's
/// requests and agents' sessions with the rights of the original caller. Its own certificate grants none of these
/// calls, and it may act for others in nothing else ([`may_forward`]). Health and reflection are open to every
/// certificate of the mesh.
pub const PERMISSIONS: &[(&str, &[AccessRole])] = {
    use AccessRole::{Admin, Agent, Approver, Coordinator, Operator, Viewer};
    const READ: &[AccessRole] = &[Viewer, Operator, Approver, Admin];
    const OPERATE: &[AccessRole] = &[Operator, Admin];
    const APPROVE: &[AccessRole] = &[Approver, Admin];
    const ADMINISTER: &[AccessRole] = &[Admin];
    &[
        ("/mesh.v1.Operator/GetStatus", READ),
        ("/mesh.v1.Operator/GetService", READ),
        ("/mesh.v1.Operator/MakePlan", READ),
        ("/mesh.v1.Operator/CheckPlan", OPERATE),
        ("/mesh.v1.Operator/Diagnose", READ),
        ("/mesh.v1.Operator/ApplyManifest", ADMINISTER),
        ("/mesh.v1.Operator/SetEnabled", OPERATE),
        ("/mesh.v1.Operator/RemoveService", ADMINISTER),
        ("/mesh.v1.Operator/RetireAgent", ADMINISTER),
        ("/mesh.v1.Operator/ReplaceAgent", ADMINISTER),
        ("/mesh.v1.Operator/DenyIdentity", ADMINISTER),
        ("/mesh.v1.Operator/StartRun", OPERATE),
        ("/mesh.v1.Operator/ControlRun", OPERATE),
        ("/mesh.v1.Operator/GetRun", READ),
        ("/mesh.v1.Operator/ListRuns", READ),
        ("/mesh.v1.Operator/WatchRun", READ),
        ("/mesh.v1.Operator/Approve", APPROVE),
        ("/mesh.v1.Operator/ListKeys", READ),
        ("/mesh.v1.Operator/EnrollKey", ADMINISTER),
        ("/mesh.v1.Operator/RevokeKey", ADMINISTER),
        ("/mesh.v1.Operator/ExportAudit", READ),
        ("/mesh.v1.Operator/EraseAudit", ADMINISTER),
        ("/mesh.v1.Operator/GetMembership", READ),
        ("/mesh.v1.Operator/ChangeMembership", ADMINISTER),
        ("/mesh.v1.Operator/Bootstrap", ADMINISTER),
        ("/mesh.v1.Operator/Backup", ADMINISTER),
        ("/mesh.v1.Operator/Why", READ),
        ("/mesh.v1.Operator/GetEvaluation", READ),
        ("/mesh.v1.Operator/Freeze", OPERATE),
        ("/mesh.v1.Operator/Unfreeze", OPERATE),
        ("/mesh.v1.Operator/Acknowledge", OPERATE),
        ("/mesh.v1.Operator/TestNotifications", OPERATE),
        ("/mesh.v1.Operator/AcknowledgeNotifications", OPERATE),
        ("/mesh.v1.Operator/ResolveLostWrites", OPERATE),
        ("/mesh.v1.Operator/MakeWebLink", READ),
        (AGENT_SESSION, &[Agent]),
        ("/mesh.v1.AgentPeer/Promise", &[Agent]),
        ("/mesh.v1.Emergency/Inspect", READ),
        ("/mesh.v1.Emergency/Run", OPERATE),
        ("/mesh.v1.Emergency/Join", &[Agent]),
        ("/mesh.v1.Emergency/Execute", &[Agent]),
        ("/mesh.v1.Pki/Renew", &[Agent, Coordinator]),
        ("/mesh.v1.Raft/Append", &[Coordinator]),
        ("/mesh.v1.Raft/AppendStream", &[Coordinator]),
        ("/mesh.v1.Raft/Vote", &[Coordinator]),
        ("/mesh.v1.Raft/PreVote", &[Coordinator]),
        ("/mesh.v1.Raft/Snapshot", &[Coordinator]),
        ("/mesh.v1.Raft/TransferLeader", &[Coordinator]),
        ("/mesh.v1.Raft/NodeStatus", &[Coordinator]),
        ("/mesh.v1.Raft/Segment", &[Coordinator]),
        ("/mesh.v1.Raft/State", &[Coordinator]),
        ("/grpc.health.v1.Health/Check", &AccessRole::ALL),
        ("/grpc.health.v1.Health/Watch", &AccessRole::ALL),
        ("/grpc.health.v1.Health/List", &AccessRole::ALL),
        ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", &AccessRole::ALL),
    ]
};

/// May `role` call `path`? An RPC that the table does not list is refused to everyone.
pub fn is_allowed(role: AccessRole, path: &str) -> bool {
    PERMISSIONS.iter().any(|(listed, roles)| *listed == path && roles.contains(&role))
}

/// Whether a coordinator may call `path` on behalf of `role`. Only people's requests and an agent's session qualify;
/// promises, certificate renewals and calls between coordinators do not.
pub fn may_forward(role: AccessRole, path: &str) -> bool {
    let is_forwardable = match role {
        AccessRole::Viewer | AccessRole::Operator | AccessRole::Approver | AccessRole::Admin => {
            path.starts_with("/mesh.v1.Operator/")
        }
        AccessRole::Agent => path == AGENT_SESSION,
        AccessRole::Coordinator => false,
    };
    is_forwardable && is_allowed(role, path)
}

/// Once this many owners have enrolled keys, a further enrolment or a change of membership needs two of them.
pub const OWNERS_BEFORE_TWO_PERSON: usize = 2;
/// Signatures that a two-person decision needs, of different owners.
pub const APPROVALS_NEEDED: usize = 2;

/// The longest validity that a signer can give an approval.
pub const APPROVAL_VALID_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The greatest accepted difference between a signer's clock and the mesh's time.
pub const SIGNER_SKEW_MAX: Duration = Duration::from_secs(10 * 60);

/// The signatures that let a run of mode `fence` continue if the expected loss is within the objective.
pub const APPROVALS_TO_PROCEED: usize = 1;

/// The decisions about a run that people sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApprovalKind {
    Loss,
    Proceed,
    Skip,
    Step,
    Discard,
}

impl ApprovalKind {
    /// `None` if the subject is not about a run.
    pub fn from_subject(subject: &str) -> Option<Self> {
        let (keyword, _) = subject.split_once(' ')?;
        [Self::Loss, Self::Proceed, Self::Skip, Self::Step, Self::Discard]
            .into_iter()
            .find(|kind| kind.keyword() == keyword)
    }

    /// The first word of the subject.
    pub const fn keyword(self) -> &'static str {
        match self {
            Self::Loss => "accept-loss",
            Self::Proceed => "proceed",
            Self::Skip => "skip-step",
            Self::Step => "approve-step",
            Self::Discard => "discard-writes",
        }
    }
}

/// What two people sign to accept that a run's old region is not proven fenced and may lose its last writes. It is
/// valid for a loss up to this one.
pub fn loss_subject(run: &RunId, plan_hash: &Hash32, loss: &PredictedLoss) -> String {
    format!("{} {run} {plan_hash} {}", ApprovalKind::Loss.keyword(), loss.bound())
}

/// What is signed to let a run of mode `fence` take its first one-way step. It is valid for a loss up to this one.
pub fn proceed_subject(run: &RunId, plan_hash: &Hash32, loss: &PredictedLoss) -> String {
    format!("{} {run} {plan_hash} {}", ApprovalKind::Proceed.keyword(), loss.bound())
}

/// What two people sign to start exactly this plan although the named safety rule does not pass.
pub fn override_subject(rule: &str, service: &ServiceId, plan_hash: &Hash32) -> String {
    format!("override-rule {rule} {service} {plan_hash}")
}

/// What two people sign to let a blocked run continue without one of its steps.
pub fn skip_subject(run: &RunId, step: &StepId, plan_hash: &Hash32) -> String {
    format!("{} {run} {step} {plan_hash}", ApprovalKind::Skip.keyword())
}

/// What two people sign to discard the writes that only `region` has had since the failover at `since`.
pub fn discard_subject(run: &RunId, plan_hash: &Hash32, region: &RegionId, since: Timestamp) -> String {
    format!("{} {run} {plan_hash} {region} {}", ApprovalKind::Discard.keyword(), since.as_millis())
}

/// What a person signs to let a procedure continue past a step that asks for an approval.
pub fn step_subject(run: &RunId, step: &StepId, plan_hash: &Hash32) -> String {
    format!("{} {run} {step} {plan_hash}", ApprovalKind::Step.keyword())
}

pub fn enroll_subject(key: &KeyId, owner: &str, public_key_hex: &str) -> String {
    format!("enroll-key {key} {owner} {public_key_hex}")
}

pub fn revoke_subject(key: &KeyId) -> String {
    format!("revoke-key {key}")
}

/// `change` as the CLI writes it: `add-learner 4 https://…`, `promote 4`, `remove 4`.
pub fn membership_subject(change: &str) -> String {
    format!("membership {change}")
}

/// What two people sign to remove the content of these audit records from the history.
pub fn erase_subject(records: &BTreeSet<u64>) -> String {
    records.iter().fold("erase".to_owned(), |subject, index| format!("{subject} {index}"))
}

/// What two people sign to let a region write although the others are not proven fenced.
pub fn writer_subject(service: &ServiceId, writer: &RegionId) -> String {
    format!("accept-writer {service} {writer}")
}

/// Whether `subject` is an [`emergency_subject`] of this run.
pub fn is_emergency_subject(subject: &str, run: &RunId) -> bool {
    subject.starts_with(&format!("emergency {run} "))
}

/// The time from which a signer counts an approval's validity: the mesh's, as far as the signer's clock confirms it.
pub fn signing_time(own: Timestamp, mesh: Timestamp) -> Timestamp {
    mesh.clamp(own.minus(SIGNER_SKEW_MAX), own.plus(SIGNER_SKEW_MAX))
}

/// What two people sign to have an agent execute exactly this failover while no coordinator answers.
pub fn emergency_subject(run: &RunId, plan_hash: &Hash32, made_at: Timestamp) -> String {
    format!("emergency {run} {plan_hash} {}", made_at.as_millis())
}

/// The bytes that an approval's signature covers.
pub fn approval_message(mesh: &str, subject: &str, expires_at: Timestamp) -> Vec<u8> {
    format!("mesh-approval-v1\n{mesh}\n{subject}\n{}\n", expires_at.as_millis()).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlisted_rpc_is_refused_to_everyone() {
        assert!(AccessRole::ALL.iter().all(|role| !is_allowed(*role, "/mesh.v1.Operator/Unheard")));
    }

    #[test]
    fn a_signer_follows_the_time_of_the_mesh_only_for_a_few_minutes() {
        let minute = |minute: u64| Timestamp::from_millis(minute * 60_000);
        for (mesh, signed_at) in [(103, 103), (97, 97), (5_000, 110), (0, 90)] {
            assert_eq!(signing_time(minute(100), minute(mesh)), minute(signed_at));
        }
    }

    #[test]
    fn a_viewer_changes_nothing() {
        for (path, roles) in PERMISSIONS {
            let changes = [
                "Apply",
                "Start",
                "Control",
                "Approve",
                "Enroll",
                "Revoke",
                "Deny",
                "Replace",
                "Change",
                "Raft",
                "Renew",
                "reeze",
                "Acknowledge",
                "ResolveLostWrites",
                "TestNotifications",
            ];
            if changes.iter().any(|keyword| path.contains(keyword)) {
                assert!(!roles.contains(&AccessRole::Viewer), "{path} must be closed to viewers");
            }
        }
    }

    #[test]
    fn agents_and_coordinators_cannot_call_operator_rpcs() {
        for (path, roles) in PERMISSIONS.iter().filter(|(path, _)| path.starts_with("/mesh.v1.Operator/")) {
            let program = roles.iter().find(|role| matches!(role, AccessRole::Agent | AccessRole::Coordinator));
            assert_eq!(program, None, "{path} is for people");
        }
    }

    #[test]
    fn a_coordinator_forwards_only_operator_requests_and_agent_sessions() {
        for (path, roles) in PERMISSIONS {
            for role in AccessRole::ALL {
                let is_person = !matches!(role, AccessRole::Agent | AccessRole::Coordinator);
                let is_user_request = is_person && path.starts_with("/mesh.v1.Operator/") && roles.contains(&role);
                let is_agent_session = role == AccessRole::Agent && *path == "/mesh.v1.AgentSession/Open";
                assert_eq!(may_forward(role, path), is_user_request || is_agent_session, "{path} for {role}");
            }
        }
    }

    #[test]
    fn an_identity_reads_back_as_it_was_written() {
        let text = "spiffe://demo/region/us-east-1/agent/agent-1";
        assert_eq!(text.parse::<Identity>().expect("an identity").to_string(), text);
        for bad in [
            "",
            "https://demo/region/us-east-1/agent/a",
            "spiffe://demo/region/us-east-1/agent",
            "spiffe://demo/region/us-east-1/king/a",
            "spiffe://demo/region/us-east-1/agent/a/b",
            "spiffe:///region/us-east-1/agent/a",
        ] {
            assert!(bad.parse::<Identity>().is_err(), "{bad:?} must be refused");
        }
    }
}
