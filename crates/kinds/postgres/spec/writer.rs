//! The steps that a PostgreSQL database contributes to plans.

use std::time::Duration;

use mesh_model::ids::RegionId;

use super::step::PostgresStep;
use super::{Postgresql, StandbyLoss};
use crate::postgres::PostgresInstance;
use crate::writer::{PoolSteps, RebuildStep, RegionHistory, ReprotectSteps, SynchronousSteps, Writer, WriterResult};
use crate::{ResourceStep, ServiceContext, StepDraft};

/// The calls of one attempt: a copy, the rebuild, and one that reports its failure.
const REJOINS_MAX: u32 = 3;

struct PostgresWriter<'m> {
    name: &'m str,
    resource: &'m Postgresql,
    old: &'m PostgresInstance,
    new: &'m PostgresInstance,
    to: &'m RegionId,
}

pub(super) fn build<'m>(
    resource: &'m Postgresql,
    name: &'m str,
    from: &'m RegionId,
    to: &'m RegionId,
) -> WriterResult<'m> {
    let instances = &resource.instances;
    let server = |region: &RegionId| instances.get(region).ok_or_else(|| format!("{name} has no server in {region}"));
    Ok(Box::new(PostgresWriter { name, resource, old: server(from)?, new: server(to)?, to }))
}

impl PostgresWriter<'_> {
    /// The servers besides the source and the target.
    fn peers(&self) -> Vec<PostgresInstance> {
        self.resource.instances.values().filter(|other| ![self.old, self.new].contains(other)).cloned().collect()
    }
}

impl Writer for PostgresWriter<'_> {
    fn name(&self) -> &str {
        self.name
    }

    fn preflight(&self, promoted_ok: bool) -> StepDraft {
        let peers = self.peers();
        let step =
            PostgresStep::CheckReplica { instance: self.new.clone(), source: self.old.clone(), promoted_ok, peers };
        draft(format!("check that {} can be promoted", self.new.label()), step)
    }

    fn loss_warning(&self) -> Option<String> {
        let abort = if self.old.demotes() { ", even if it is aborted or rolled back after the fence" } else { "" };
        Some(format!("{}: this move empties unlogged tables, if there are any{abort}", self.name))
    }

    fn check_source(&self) -> Option<StepDraft> {
        self.check_host().filter(|_| self.old.demotes())
    }

    fn check_host(&self) -> Option<StepDraft> {
        let title = format!("check that {} can be restarted as a standby", self.old.label());
        self.old.can_rejoin().then(|| draft(title, PostgresStep::CheckHost { instance: self.old.clone() }))
    }

    fn prepare_source(&self) -> Option<StepDraft> {
        let title = format!("run a checkpoint on {}", self.old.label());
        self.old.demotes().then(|| draft(title, PostgresStep::Checkpoint { instance: self.old.clone() }))
    }

    fn pools(&self) -> Vec<PoolSteps> {
        let pools = self.resource.pgbouncers.iter().zip(1..);
        pools.map(|(pool, nth)| pool.steps(format!("{}-{nth}", self.name), self.old, self.new)).collect()
    }

    fn synchronous(&self) -> Option<SynchronousSteps> {
        let may_release = self.resource.synchronous?.on_standby_loss == StandbyLoss::Continue;
        let (old, new) = (self.old.label(), self.new.label());
        let require = PostgresStep::RequireStandby {
            instance: self.old.clone(),
            standby: self.new.clone(),
            region: self.to.clone(),
            peers: self.peers(),
        };
        Some(SynchronousSteps {
            prepare: draft(format!("name the standby {new}"), PostgresStep::NameStandby { instance: self.new.clone() }),
            require: draft(format!("make the commits of {old} wait for {new}"), require),
            release: draft(
                format!("let {old} commit without a standby"),
                PostgresStep::ReleaseCommits { instance: self.old.clone(), peers: self.peers() },
            ),
            may_release,
        })
    }

    fn await_lag(&self, lag_max: Duration) -> (String, ResourceStep) {
        let step = PostgresStep::AwaitLag { instance: self.new.clone(), source: self.old.clone(), lag_max };
        (self.new.label(), ResourceStep::Postgresql(step))
    }

    fn fence(&self) -> Vec<StepDraft> {
        let method = if self.old.demotes() { "restart it as a standby" } else { "no sessions, no writes" };
        vec![StepDraft {
            title: format!("fence {}: {method}", self.old.label()),
            action: ResourceStep::Postgresql(PostgresStep::Fence { instance: self.old.clone(), replica_ok: false }),
            undo: Some(ResourceStep::Postgresql(PostgresStep::Unfence { instance: self.old.clone() })),
        }]
    }

    fn catch_up(&self) -> StepDraft {
        let title = format!("wait until {} has the last write of {}", self.new.label(), self.old.label());
        draft(title, PostgresStep::AwaitCaughtUp { instance: self.new.clone() })
    }

    fn promote(&self) -> StepDraft {
        let rejoining = self
            .resource
            .instances
            .iter()
            .filter(|(_, other)| *other != self.new && other.data_directory.is_some() && other.patroni.is_none());
        let standbys = rejoining.map(|(region, _)| region.clone()).collect();
        draft(format!("promote {}", self.new.label()), PostgresStep::Promote { instance: self.new.clone(), standbys })
    }

    fn after_promotion(&self) -> Option<StepDraft> {
        None
    }

    fn watch_clients(&self, percent: u32) -> Option<StepDraft> {
        let title = format!("wait until {percent} % of the clients of {} use {}", self.old.label(), self.new.label());
        Some(draft(title, PostgresStep::Clients { instance: self.new.clone(), source: self.old.clone(), percent }))
    }

    fn reprotect(&self, context: &ServiceContext<'_>, _: RegionHistory) -> ReprotectSteps {
        let warning = self.new.data_directory.as_ref().map(|directory| {
            format!(
                "if {} has writes that {} lacks, its data directory is first copied to {directory}{}N on its \
                 host (N is the new timeline). Without disk space for that copy, the rejoin is refused",
                self.new.label(),
                self.old.label(),
                PostgresStep::RETAINED_SUFFIX
            )
        });
        ReprotectSteps { steps: self.rejoin(context).into_iter().collect(), warning }
    }

    fn rejoin(&self, context: &ServiceContext<'_>) -> Option<RebuildStep> {
        let title = format!("make {} a replica of {}", self.new.label(), self.old.label());
        Some(RebuildStep {
            draft: draft(title, PostgresStep::Rejoin { instance: self.new.clone(), source: self.old.clone() }),
            at_source: false,
            after: None,
            timeout: context.promote_timeout,
            attempts_max: Some(REJOINS_MAX),
        })
    }
}

const fn draft(title: String, step: PostgresStep) -> StepDraft {
    StepDraft::new(title, ResourceStep::Postgresql(step))
}
