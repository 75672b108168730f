//! The steps that a PostgreSQL database contributes to plans.

use std::time::Duration;

use mesh_model::ids::RegionId;

use super::Postgresql;
use super::step::PostgresStep;
use crate::postgres::PostgresInstance;
use crate::writer::{RebuildStep, RegionHistory, ReprotectSteps, Writer, WriterResult};
use crate::{ResourceStep, ServiceContext, StepDraft};

/// A data directory is rebuilt at most twice before a person has to check it.
const REJOINS_MAX: u32 = 2;

struct PostgresWriter<'m> {
    name: &'m str,
    old: &'m PostgresInstance,
    new: &'m PostgresInstance,
}

pub(super) fn build<'m>(
    resource: &'m Postgresql,
    name: &'m str,
    from: &'m RegionId,
    to: &'m RegionId,
) -> WriterResult<'m> {
    let instances = &resource.instances;
    let server = |region: &RegionId| instances.get(region).ok_or_else(|| format!("{name} has no server in {region}"));
    Ok(Box::new(PostgresWriter { name, old: server(from)?, new: server(to)? }))
}

impl Writer for PostgresWriter<'_> {
    fn name(&self) -> &str {
        self.name
    }

    fn preflight(&self, promoted_ok: bool) -> StepDraft {
        let step = PostgresStep::CheckReplica { instance: self.new.clone(), source: self.old.clone(), promoted_ok };
        draft(format!("check that {} can be promoted", self.new.address()), step)
    }

    fn await_lag(&self, lag_max: Duration) -> (String, ResourceStep) {
        let step = PostgresStep::AwaitLag { instance: self.new.clone(), source: self.old.clone(), lag_max };
        (self.new.address(), ResourceStep::Postgresql(step))
    }

    fn fence(&self) -> Vec<StepDraft> {
        vec![StepDraft {
            title: format!("fence {}: no sessions, no writes", self.old.address()),
            action: ResourceStep::Postgresql(PostgresStep::Fence { instance: self.old.clone(), replica_ok: false }),
            undo: Some(ResourceStep::Postgresql(PostgresStep::Unfence { instance: self.old.clone() })),
        }]
    }

    fn catch_up(&self) -> StepDraft {
        let title = format!("wait until {} has the last write of {}", self.new.address(), self.old.address());
        draft(title, PostgresStep::AwaitCaughtUp { instance: self.new.clone() })
    }

    fn promote(&self) -> StepDraft {
        draft(format!("promote {}", self.new.address()), PostgresStep::Promote { instance: self.new.clone() })
    }

    fn after_promotion(&self) -> Option<StepDraft> {
        None
    }

    fn watch_clients(&self, percent: u32) -> Option<StepDraft> {
        let title =
            format!("wait until {percent} % of the clients of {} use {}", self.old.address(), self.new.address());
        Some(draft(title, PostgresStep::Clients { instance: self.new.clone(), source: self.old.clone(), percent }))
    }

    fn reprotect(&self, context: &ServiceContext<'_>, _: RegionHistory) -> ReprotectSteps {
        let warning = self.new.data_directory.as_ref().map(|directory| {
            format!(
                "if {} has writes that {} lacks, its data directory is first copied to {directory}{}N on its \
                 host (N is the new timeline). Without disk space for that copy, the rejoin is refused",
                self.new.address(),
                self.old.address(),
                PostgresStep::RETAINED_SUFFIX
            )
        });
        ReprotectSteps { steps: self.rejoin(context).into_iter().collect(), warning }
    }

    fn rejoin(&self, context: &ServiceContext<'_>) -> Option<RebuildStep> {
        let title = format!("make {} a replica of {}", self.new.address(), self.old.address());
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
