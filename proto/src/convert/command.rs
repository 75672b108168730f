use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;

use super::approval::PUBLIC_KEY;
use super::prelude::*;
use crate::DecodeError;
use crate::bounds::COMPOSED_BYTES_MAX;
use crate::path::PathStyle;

/// A command as it goes into the log, stamped by the leader.
pub fn log_command(at: Timestamp, command: &Command) -> v1::LogCommand {
    v1::LogCommand { at: at.as_millis(), command: command.to_wire() }
}

impl From<(Timestamp, &Command)> for v1::LogCommand {
    fn from((at, command): (Timestamp, &Command)) -> Self {
        log_command(at, command)
    }
}

impl TryFrom<v1::LogCommand> for (Timestamp, Command) {
    type Error = DecodeError;

    fn try_from(v1::LogCommand { at, command }: v1::LogCommand) -> Decoded<Self> {
        Ok((Timestamp::from_millis(at), PLAIN.decode(command, FieldPath::Message("LogCommand").field("command"))?))
    }
}

oneofs! {
    Command => log_command::Command paths(PathStyle::Message) {
        NameMesh { mesh },
        ApplyManifest { manifest, source: SOURCE, by, expected_version },
        RegisterAgent { agent, region },
        StartRun { plan, plan_hash, by, cause as cause & override_freeze, loss, safety, approvals, parent },
        ChangeTarget { run, plan, plan_hash, safety, reason },
        Freeze { service, until, by, reason } in FreezeCommand,
        Unfreeze { service, by } in UnfreezeCommand,
        Acknowledge { service, by } in AcknowledgeCommand,
        SetTtls { service, short },
        RecordOverdueDrill { service },
        RecordGates { run, step, result, detail: COMPOSED },
        RaiseAlert { service, kind, subjects, to, text: COMPOSED },
        RecordFailoverNeeded { service, to, text: COMPOSED },
        RecordNotReady { service, to, since, cause, text: COMPOSED },
        RecordDrift { service, kind, region, phase, text: COMPOSED },
        Refence { service, region, generation, steps },
        ResolveAlert { service, kind },
        RecordStall { run, step, direction, seq, stall },
        RecordAwsEvent { id, region, details, sent_by, assignments },
        AssignNotification { service, kind, event, step, at, topic, agent },
        TestNotifications { service, by },
        AcknowledgeNotifications { service, by },
        RecordCertificateExpiry { until, components },
        FinishNotification { service, seq, outcome },
        ResolveLostWrites { run, note, by } in ResolveLostWritesCommand,
        RecordDivergence { diverged, no_majority },
        RaiseClusterVersion { cluster_version },
        RecordLoss { run, loss },
        OpenIntent { run, step, direction, agent },
        FinishIntent { run, step, direction, seq, outcome },
        FailStep { run, step, direction, reason: PLAIN.bytes(COMPOSED_BYTES_MAX / 2) },
        Grant { run, step },
        FinishWait { run, step },
        Recheck { run, step, direction },
        Revoke { run },
        ProveFenced { run, region, proof },
        SetLeasePeers { service, members },
        RetireLeasePeers { service, version },
        RecordAddress { agent, address },
        Pause { run, by } in RunCommand,
        Resume { run, by } in RunCommand,
        Abort { run, by, reason } in AbortRun,
        Retry { run, by } in RunCommand,
        Approve { run, approval, by } in ApproveRun,
        EnrollKey { key, owner, public_key: PUBLIC_KEY, approvals, by },
        RevokeKey { key, approvals, by },
        RecordMembership { text, approvals, by },
        Erase { records, runs, approvals, by },
        Restored { backup, made_at, lost_at, by },
        SetEnabled { service, enabled, writer, by },
        BindJournal { agent, journal },
        RecordNewerGeneration { service, agent, generation },
        RevokeOthers { service, next_generation },
        RecordMissingReports { service, agents },
        AcceptWriter { service, writer, approvals, by },
        ConfirmWriter { service, fence_proofs, fence_plans },
        ForgetJournal { agent, by },
        DenyIdentity { principal, reason, by },
        RecordCoordinator { id, name },
        RetireCoordinator { id, by },
        RetireAgent { agent, by },
        RemoveService { service, by },
    };
}
