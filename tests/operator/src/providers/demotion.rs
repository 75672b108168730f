//! PostgreSQL's `demote` fence, through the agent on the server's host or through Patroni. A cluster has one member.

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{Job, ResourceObservation};

use super::postgres::server;
use super::{blocked, done_if, other_host, pending, satisfied_with, unreadable};
use crate::setup::region_of;
use crate::world::{Database, World};

/// `None`: the rules of the `connection-limit` fence apply.
pub fn observe(world: &World, job: &Job, step: &PostgresStep, has_host: bool) -> Option<ResourceObservation> {
    let instance = step.instance().filter(|instance| instance.demotes())?;
    let local = &world.regions[server(instance)].database;
    let is_demoted = local.demoted && local.is_running();
    match step {
        _ if !world.reaches(region_of(&job.region), server(instance)) => None,
        PostgresStep::CheckReplica { .. } if is_demoted && job.direction == Direction::Forward => {
            Some(blocked("the target is a former writer"))
        }
        PostgresStep::Rejoin { .. } if !has_host && !world.is_streaming(server(instance)) => Some(other_host()),
        PostgresStep::Fence { .. } if is_demoted => Some(satisfied_with(&StepOutput {
            timeline: Some(local.timeline),
            last_lsn: Some(local.writes.count()),
            wal_digest: local.wal_digest(local.writes.count()),
            demoted: true,
            ..StepOutput::default()
        })),
        _ if instance.patroni.is_some() => observe_patroni(local, job, step),
        _ => observe_host(local, job, step, has_host && local.exists),
    }
}

/// The restart. [`super::postgres::call`] then records the fence and its token.
pub fn call(world: &mut World, step: &PostgresStep, has_host: bool) {
    let (PostgresStep::Fence { instance, .. } | PostgresStep::Unfence { instance }) = step else { return };
    let (local, fences) = (&mut world.regions[server(instance)].database, matches!(step, PostgresStep::Fence { .. }));
    if instance.patroni.is_some() {
        // Patroni unfences by a promotion.
        local.timeline += u32::from(!fences);
        local.demoted = fences;
    } else if instance.demotes() && has_host {
        (local.demoted, local.stopped) = (fences, false);
    }
}

fn observe_host(local: &Database, job: &Job, step: &PostgresStep, has_host: bool) -> Option<ResourceObservation> {
    let is_switchover = job.evidence.keys().any(|step| step.as_str().starts_with(PostgresStep::CHECK_HOST));
    match step {
        PostgresStep::CheckHost { .. } if local.is_running() && !has_host => Some(other_host()),
        PostgresStep::Fence { .. } if local.is_running() && local.source.is_some() => None,
        PostgresStep::Fence { .. } if !has_host && job.is_declined_by_all() && !is_switchover => None,
        PostgresStep::Unfence { .. } if local.is_running() && !local.demoted => None,
        PostgresStep::Fence { .. } | PostgresStep::Unfence { .. } => Some(match local.source {
            _ if !has_host => other_host(),
            Some(_) => unreadable(),
            // A stopped server shows only the token in `standby.signal`.
            None if local.token > job.token && (local.demoted || !local.stopped) => superseded(local),
            None => done_if(false),
        }),
        _ => None,
    }
}

/// Patroni's API also answers while the server is stopped.
fn observe_patroni(local: &Database, job: &Job, step: &PostgresStep) -> Option<ResourceObservation> {
    match step {
        _ if !local.exists || local.source.is_some() => None,
        _ if local.token > job.token => Some(superseded(local)),
        PostgresStep::Fence { .. } if local.demoted => Some(pending("a member is not proven to be in recovery")),
        PostgresStep::Fence { .. } => Some(done_if(false)),
        PostgresStep::Unfence { .. } if local.demoted || !local.stopped => Some(done_if(!local.demoted)),
        _ => None,
    }
}

fn superseded(local: &Database) -> ResourceObservation {
    ResourceObservation::Superseded { current: local.token.to_string() }
}
