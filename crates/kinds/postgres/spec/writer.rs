//! The steps that a PostgreSQL database contributes to plans.

use std::time::Duration;

use mesh_model::ids::RegionId;

use super::Postgresql;
use super::step::PostgresStep;
use crate::postgres::PostgresInstance;
use crate::writer::{Found, Past, Protection, Rebuild, Writer};
use crate::{Context, Draft, ResourceStep};

/// A data directory is rebuilt at most twice before a person has to check it.
const REJOINS_MAX: u32 = 2;

struct Servers<'m> {
    name: &'m str,
    old: &'m PostgresInstance,
    new: &'m PostgresInstance,
}

pub(super) fn of<'m>(resource: &'m Postgresql, name: &'m str, from: &'m RegionId, to: &'m RegionId) -> Found<'m> {
    let instances = &resource.instances;
    let server = |region: &RegionId| instances.get(region).ok_or_else(|| format!("{name} has no server in {region}"));
    Ok(Box::new(Servers { name, old: server(from)?, new: server(to)? }))
}

impl Writer for Servers<'_> {
    fn name(&self) -> &str {
        self.name
    }

    fn look(&self, promoted_ok: bool) -> Draft {
        let step = PostgresStep::CheckReplica { instance: self.new.clone(), source: self.old.clone(), promoted_ok };
        draft(format!("look whether {} can take over", self.new.address()), step)
    }

    fn await_lag(&self, lag_max: Duration) -> (String, ResourceStep) {
        let step = PostgresStep::AwaitLag { instance: self.new.clone(), source: self.old.clone(), lag_max };
        (self.new.address(), ResourceStep::Postgresql(step))
    }

    fn fence(&self) -> Vec<Draft> {
        vec![Draft {
            title: format!("fence {}: no sessions, no writes", self.old.address()),
            action: ResourceStep::Postgresql(PostgresStep::Fence { instance: self.old.clone(), replica_ok: false }),
            undo: Some(ResourceStep::Postgresql(PostgresStep::Unfence { instance: self.old.clone() })),
        }]
    }

    fn catch_up(&self) -> Draft {
        let title = format!("wait until {} has the last write of {}", self.new.address(), self.old.address());
        draft(title, PostgresStep::AwaitCaughtUp { instance: self.new.clone() })
    }

    fn promote(&self) -> Draft {
        draft(format!("promote {}", self.new.address()), PostgresStep::Promote { instance: self.new.clone() })
    }

    fn after_promotion(&self) -> Option<Draft> {
        None
    }

    fn watch_clients(&self, percent: u32) -> Option<Draft> {
        let title = format!("see {percent} % of the clients of {} at {}", self.old.address(), self.new.address());
        Some(draft(title, PostgresStep::Clients { instance: self.new.clone(), source: self.old.clone(), percent }))
    }

    fn protect(&self, context: &Context<'_>, _: Past) -> Protection {
        let warning = self.new.data_directory.as_ref().map(|directory| {
            format!(
                "if {} has writes that {} lacks, its data directory is first copied to {directory}{}N on its \
                 host (N is the new timeline). Without room for that copy, the rejoin is refused",
                self.new.address(),
                self.old.address(),
                PostgresStep::KEPT_SUFFIX
            )
        });
        Protection { steps: self.rejoin(context).into_iter().collect(), warning }
    }

    fn rejoin(&self, context: &Context<'_>) -> Option<Rebuild> {
        let title = format!("make {} a replica of {}", self.new.address(), self.old.address());
        Some(Rebuild {
            draft: draft(title, PostgresStep::Rejoin { instance: self.new.clone(), source: self.old.clone() }),
            at_source: false,
            after: None,
            timeout: context.promote_timeout,
            attempts_max: Some(REJOINS_MAX),
        })
    }
}

const fn draft(title: String, step: PostgresStep) -> Draft {
    Draft::new(title, ResourceStep::Postgresql(step))
}
