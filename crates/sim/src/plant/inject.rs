//! Bugs of the core's own functions: what goes into them, or what comes out, is changed on every replica.

use std::time::Duration;

use mesh_core::lease::LEASE_PEERS_MAX;
use mesh_core::manifest::{Fence, LossPolicy};
use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::StepRole;
use mesh_core::state::run::{Approval, Outcome, OutcomeResult, Pause, Run, RunCause};
use mesh_core::state::{AppliedCommand, AuthorityState, ClusterState, Command, Reply, Service};

use super::Bug;
use crate::world::World;

impl World {
    /// What a leader proposes in place of what is due.
    pub fn inject_into_proposal(&self, cluster: &ClusterState, command: Command) -> Command {
        match command {
            Command::SetLeasePeers { service, .. } if self.bug(Bug::FirstByNameAreAsked) => {
                let members = cluster.agents.keys().take(LEASE_PEERS_MAX).cloned().collect();
                Command::SetLeasePeers { service, members }
            }
            other => other,
        }
    }

    /// The first entry of a term.
    pub fn inject_at_new_term(&self, cluster: &mut ClusterState) {
        if self.bug(Bug::CooldownInMemory) {
            cluster.services.values_mut().for_each(|service| service.last_automatic_at = None);
        }
    }

    pub fn apply_with_bug(&self, cluster: &mut ClusterState, command: &Command, at: Timestamp) -> AppliedCommand {
        match (self.planted_bug, command) {
            (Some(Bug::NoWaves), Command::StartRun { cause: RunCause::Automatic { .. }, .. }) => {
                without_others(cluster, |cluster| cluster.apply(at, command))
            }
            (Some(Bug::TwoAtOnce), Command::StartRun { plan, .. }) => {
                if let Some(service) = cluster.services.get_mut(&plan.service) {
                    service.current_run = None;
                }
                cluster.apply(at, command)
            }
            (Some(Bug::FencedUnlooked), Command::StartRun { .. }) => {
                let applied = cluster.apply(at, command);
                if let Reply::RunStarted { run, existing: false } = &applied.reply
                    && let Some(run) = cluster.runs.get_mut(run)
                {
                    let fences = run.plan.steps.iter_mut().filter(|step| step.action.role() == StepRole::Fence);
                    fences.for_each(|step| step.after.clear());
                }
                applied
            }
            (Some(Bug::ExpiredCounts), _) => cluster.apply(at, &unexpired(command)),
            (Some(Bug::AbortsBlindly), Command::Abort { run, .. }) => {
                finish_all_intents(cluster, run);
                cluster.apply(at, command)
            }
            (Some(Bug::BackupNamesTheWriter), Command::Restored { .. }) => {
                let applied = cluster.apply(at, command);
                cluster.services.values_mut().for_each(|service| service.unconfirmed = false);
                applied
            }
            (Some(Bug::AbortClosesTheGivenUp), Command::Abort { run, .. }) => {
                let applied = cluster.apply(at, command);
                if !applied.summary.refused {
                    cluster.services.values_mut().for_each(|service| mark_loss_approved_as_fenced(service, run));
                }
                applied
            }
            (Some(Bug::AnyDeedAcknowledges), _) => {
                let applied = cluster.apply(at, command);
                if !matches!(command, Command::StartRun { .. }) && applied.summary.actor != "mesh" {
                    cluster.services.values_mut().for_each(|service| service.acknowledged_at = Some(at));
                }
                applied
            }
            _ => cluster.apply(at, command),
        }
    }
}

fn mark_loss_approved_as_fenced(service: &mut Service, run: &RunId) {
    for authority in service.authority.values_mut() {
        if let AuthorityState::AssumedFenced { .. } = authority.state {
            authority.state = AuthorityState::Fenced { run: run.clone() };
        }
    }
}

/// After the bootstrap commands.
pub fn inject_at_bootstrap(planted_bug: Option<Bug>, cluster: &mut ClusterState) {
    match planted_bug {
        Some(Bug::NoOrder) => cluster.services.values_mut().for_each(|service| service.manifest.depends_on.clear()),
        Some(Bug::OneFenceIsEnough | Bug::QuickerFenceCounts) => {
            let first = |fence: &Fence| matches!(fence, Fence::LeaseEndpoint { .. });
            cluster.services.values_mut().for_each(|service| service.manifest.fence.fences.retain(first));
        }
        Some(Bug::LossAccepted) => {
            cluster.services.values_mut().for_each(|service| service.manifest.policy.loss = LossPolicy::Accept);
        }
        Some(Bug::OneOwnerTwoKeys) => {
            cluster.keys.iter_mut().for_each(|(id, key)| key.owner = id.to_string());
        }
        _ => {}
    }
}

fn unexpired(command: &Command) -> Command {
    let mut command = command.clone();
    let never_expire = |approval: &mut Approval| approval.expires_at = Timestamp::from_millis(u64::MAX / 2);
    match &mut command {
        Command::Approve { approval, .. } => never_expire(approval),
        Command::StartRun { approvals, .. }
        | Command::EnrollKey { approvals, .. }
        | Command::RevokeKey { approvals, .. }
        | Command::RecordMembership { approvals, .. } => approvals.iter_mut().for_each(never_expire),
        _ => {}
    }
    command
}

fn finish_all_intents(cluster: &mut ClusterState, run: &RunId) {
    let Some(run) = cluster.runs.get_mut(run) else { return };
    for intent in run.steps.values_mut().flat_map(|step| step.forward.intents.iter_mut()) {
        intent.outcome.get_or_insert_with(|| Outcome {
            result: OutcomeResult::Refused { retry: false },
            detail: "aborted".to_owned(),
            read_back: String::new(),
            before: String::new(),
            calls: 0,
            provider_wait: Duration::ZERO,
        });
    }
}

/// As if nothing else moved.
pub fn without_others<T>(cluster: &mut ClusterState, then: impl FnOnce(&mut ClusterState) -> T) -> T {
    let hidden = hide_runs(cluster);
    let result = then(cluster);
    unhide_runs(cluster, hidden);
    result
}

pub fn hide_runs(cluster: &mut ClusterState) -> Vec<RunId> {
    let moving = cluster.runs.values_mut().filter(|run| run.ended_at.is_none() && run.paused.is_none());
    let hide = |run: &mut Run| {
        run.paused = Some(Pause { by: String::new(), at: Timestamp::default() });
        run.id.clone()
    };
    moving.map(hide).collect()
}

pub fn unhide_runs(cluster: &mut ClusterState, hidden: Vec<RunId>) {
    for id in hidden {
        if let Some(run) = cluster.runs.get_mut(&id) {
            run.paused = None;
        }
    }
}
