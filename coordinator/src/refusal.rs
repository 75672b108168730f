//! Refusals as gRPC statuses.

use mesh_core::auth::{enroll_subject, erase_subject, membership_subject, revoke_subject, writer_subject};
use mesh_core::state::{Command, Refusal, RefusalCode, Reply};
use tonic::{Code, Status};
use tracing::{Instrument, info_span};

use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::pipelining;

/// Metadata of a refusal for lack of approvals. It holds the subject that has to be signed.
pub const NEEDS_APPROVAL: &str = "mesh-needs-approval";

pub fn to_status(refusal: &Refusal) -> Status {
    let code = match refusal.code {
        RefusalCode::Invalid => Code::InvalidArgument,
        RefusalCode::NotFound => Code::NotFound,
        RefusalCode::Conflict => Code::Aborted,
        RefusalCode::Precondition | RefusalCode::NeedsApproval => Code::FailedPrecondition,
    };
    Status::new(code, refusal.message.clone())
}

pub fn from_consensus(error: &ConsensusError) -> Status {
    match error {
        ConsensusError::NotLeader { .. } => Status::unavailable(
            "the leader has changed, and it is unknown whether the request was carried out: try again",
        ),
        ConsensusError::Unavailable(_) | ConsensusError::Storage(_) => Status::unavailable(error.to_string()),
        ConsensusError::Refused(_) => Status::failed_precondition(error.to_string()),
    }
}

/// Commits a command; a refusal comes back as the status to answer with.
pub async fn commit(node: &Node, command: Command) -> Result<Reply, Status> {
    let subject = subject(&command);
    match pipelining::commit(node, command).instrument(info_span!("commit")).await {
        Err(error) => Err(from_consensus(&error)),
        Ok(Reply::Refused(refusal)) => {
            let mut status = to_status(&refusal);
            let subject = subject.filter(|_| refusal.code == RefusalCode::NeedsApproval);
            if let Some(subject) = subject.and_then(|subject| subject.parse().ok()) {
                status.metadata_mut().insert(NEEDS_APPROVAL, subject);
            }
            Err(status)
        }
        Ok(reply) => Ok(reply),
    }
}

/// The subject that two people would have to sign for this command.
fn subject(command: &Command) -> Option<String> {
    match command {
        Command::EnrollKey { key, owner, public_key, .. } => Some(enroll_subject(key, owner, &hex::encode(public_key))),
        Command::RevokeKey { key, .. } => Some(revoke_subject(key)),
        Command::RecordMembership { text, .. } => Some(membership_subject(text)),
        Command::Erase { records, .. } => Some(erase_subject(records)),
        Command::AcceptWriter { service, writer, .. } => Some(writer_subject(service, writer)),
        Command::Approve { approval, .. } => Some(approval.subject.clone()),
        Command::NameMesh { .. }
        | Command::ApplyManifest { .. }
        | Command::SetEnabled { .. }
        | Command::RemoveService { .. }
        | Command::RetireAgent { .. }
        | Command::RecordNewerGeneration { .. }
        | Command::RecordMissingReports { .. }
        | Command::RevokeOthers { .. }
        | Command::ConfirmWriter { .. }
        | Command::BindJournal { .. }
        | Command::ForgetJournal { .. }
        | Command::DenyIdentity { .. }
        | Command::RecordCoordinator { .. }
        | Command::RetireCoordinator { .. }
        | Command::Restored { .. }
        | Command::RegisterAgent { .. }
        | Command::StartRun { .. }
        | Command::ChangeTarget { .. }
        | Command::OpenIntent { .. }
        | Command::FinishIntent { .. }
        | Command::FailStep { .. }
        | Command::Grant { .. }
        | Command::FinishWait { .. }
        | Command::Recheck { .. }
        | Command::Revoke { .. }
        | Command::ProveFenced { .. }
        | Command::SetLeasePeers { .. }
        | Command::RetireLeasePeers { .. }
        | Command::RecordAddress { .. }
        | Command::Pause { .. }
        | Command::Resume { .. }
        | Command::Abort { .. }
        | Command::Retry { .. }
        | Command::Freeze { .. }
        | Command::Unfreeze { .. }
        | Command::Acknowledge { .. }
        | Command::SetTtls { .. }
        | Command::RecordOverdueDrill { .. }
        | Command::RecordGates { .. }
        | Command::RaiseAlert { .. }
        | Command::TestNotifications { .. }
        | Command::AcknowledgeNotifications { .. }
        | Command::RecordAwsEvent { .. }
        | Command::RecordFailoverNeeded { .. }
        | Command::RecordNotReady { .. }
        | Command::RecordDrift { .. }
        | Command::Refence { .. }
        | Command::ResolveAlert { .. }
        | Command::RecordDivergence { .. }
        | Command::RecordCertificateExpiry { .. }
        | Command::RecordStall { .. }
        | Command::AssignNotification { .. }
        | Command::FinishNotification { .. }
        | Command::ResolveLostWrites { .. }
        | Command::RecordLoss { .. }
        | Command::RaiseClusterVersion { .. } => None,
    }
}
