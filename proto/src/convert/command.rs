use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;

use super::approval::PUBLIC_KEY;
use super::prelude::*;
use crate::DecodeError;
use crate::bounds::COMPOSED_BYTES_MAX;
use crate::path::Paths;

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
        Ok((Timestamp::from_millis(at), PLAIN.decode(command, At::Message("LogCommand").field("command"))?))
    }
}

oneofs! {
    Command => log_command::Command paths(Paths::Message) {
        NameMesh { mesh },
        ApplyManifest { manifest, source: SOURCE, by, expected_version },
        RegisterAgent { agent, region },
        StartRun { plan, plan_hash, by, cause as cause & despite_freeze, loss, safety, approvals, parent },
        ChangeTarget { run, plan, plan_hash, safety, reason },
        Freeze { service, until, by, reason } in FreezeOrder,
        Unfreeze { service, by } in UnfreezeOrder,
        Acknowledge { service, by } in AcknowledgeOrder,
        SetTtls { service, short },
        NoteOverdueDrill { service },
        RecordGates { run, step, result, detail: COMPOSED },
        RaiseAlert { service, kind, subjects, to, text: COMPOSED },
        NoteAutomatic { service, to, text: COMPOSED },
        NoteUnprotected { service, to, since, cause, text: COMPOSED },
        NoteDrift { service, kind, region, phase, text: COMPOSED },
        FenceAgain { service, region, generation, steps },
        EndEpisode { service, kind },
        NoteStall { run, step, direction, seq, stall },
        NoteAwsEvent { id, region, facts, sent_by, asks },
        AskNotice { service, kind, event, step, at, topic, agent },
        TestNotices { service, by },
        AcknowledgeNotices { service, by },
        NoteCertificate { until, programs },
        CloseNotice { service, seq, outcome },
        Reconcile { run, note, by } in ReconcileOrder,
        NoteReplicas { differing, unclear },
        RaiseLevel { level },
        NoteLoss { run, loss },
        OpenIntent { run, step, direction, agent },
        CloseIntent { run, step, direction, seq, outcome },
        FailStep { run, step, direction, reason: PLAIN.bytes(COMPOSED_BYTES_MAX / 2) },
        Grant { run, step },
        FinishWait { run, step },
        Recheck { run, step, direction },
        Revoke { run },
        ProveClosed { run, region, proof },
        SetAskList { service, members },
        RetireAskLists { service, version },
        NoteAddress { agent, address },
        Pause { run, by } in RunOrder,
        Resume { run, by } in RunOrder,
        Abort { run, by, reason } in AbortRun,
        Retry { run, by } in RunOrder,
        Approve { run, approval, by } in ApproveRun,
        EnrollKey { key, owner, public_key: PUBLIC_KEY, approvals, by },
        RevokeKey { key, approvals, by },
        NoteMembership { text, approvals, by },
        Erase { records, runs, approvals, by },
        Restored { backup, made_at, lost_at, by },
        SetArmed { service, armed, writer, by },
        BindJournal { agent, journal },
        NoteNewer { service, agent, generation },
        EndOthers { service, wanted },
        NoteUnheard { service, agents },
        AcceptWriter { service, writer, approvals, by },
        ConfirmWriter { service, closed, closing },
        ForgetJournal { agent, by },
        DenyIdentity { holder, reason, by },
        NoteCoordinator { id, name },
        RetireCoordinator { id, by },
        RetireAgent { agent, by },
        RemoveService { service, by },
    };
}
