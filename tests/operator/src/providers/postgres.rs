//! PostgreSQL. The number of a server's writes is its position in the log.

use mesh_core::kinds::StepSpec;
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::step_output::{Lsn, StepOutput};
use mesh_core::plan::job::{Job, ResourceObservation};

use super::{blocked, diverged, done_if, pending, satisfied_with, unreadable};
use crate::setup::{region_in, region_of};
use crate::world::{Database, World};

pub fn observe(world: &World, job: &Job, step: &PostgresStep, accepted: bool) -> ResourceObservation {
    let region = server(step.instance().expect("a step on a server"));
    let local = &world.regions[region].database;
    if let PostgresStep::Rejoin { source, .. } = step {
        return observe_rejoin(world, region, server(source));
    }
    if !local.is_running() || !world.reaches(region_of(&job.region), region) {
        return unreadable();
    }
    let is_replica = local.source.is_some();
    let is_ours = local.token.generation == job.token.generation;
    match step {
        PostgresStep::CheckReplica { promoted_ok: false, .. } if !is_replica => {
            blocked("the target is a former writer")
        }
        PostgresStep::CheckReplica { source, .. } => {
            if is_replica && local.timeline < world.regions[server(source)].database.timeline {
                return blocked("the target follows an older timeline");
            }
            satisfied_with(&StepOutput { standalone: !is_replica, ..StepOutput::default() })
        }
        PostgresStep::Fence { replica_ok: true, .. } if is_replica => done_if(true),
        PostgresStep::Fence { .. } | PostgresStep::Unfence { .. } if is_replica => blocked("the server is a replica"),
        PostgresStep::Fence { .. } | PostgresStep::Unfence { .. } | PostgresStep::Promote { .. }
            if local.token > job.token =>
        {
            ResourceObservation::Superseded { current: local.token.to_string() }
        }
        PostgresStep::Fence { .. } if local.fenced && is_ours => satisfied_with(&StepOutput {
            timeline: Some(local.timeline),
            last_lsn: Some(local.writes.count()),
            wal_digest: local.wal_digest(local.writes.count()),
            ..StepOutput::default()
        }),
        PostgresStep::Fence { .. } => done_if(false),
        PostgresStep::Unfence { .. } => done_if(!local.fenced && is_ours),
        PostgresStep::AwaitLag { .. } if !is_replica => diverged(),
        PostgresStep::AwaitLag { .. } if local.caught_up_at == world.now => done_if(true),
        PostgresStep::AwaitLag { .. } => pending("the replica is behind"),
        PostgresStep::AwaitCaughtUp { .. } => observe_catch_up(local, job),
        PostgresStep::Promote { .. } if is_replica => done_if(false),
        PostgresStep::Promote { .. }
            if was_replica(job) && fenced(job).is_some_and(|(_, last)| local.promoted_at_position < last) =>
        {
            blocked("somebody promoted the target, and writes of the primary are missing there")
        }
        PostgresStep::Promote { .. } if local.fenced || !is_ours => done_if(false),
        PostgresStep::Promote { .. } => satisfied_with(&StepOutput {
            from_timeline: Some(local.timeline - u32::from(was_replica(job))),
            switchpoint: Some(Lsn(local.promoted_at_position)),
            measured_loss_bytes: fenced(job).filter(|_| was_replica(job)).map(|_| 0),
            ..StepOutput::default()
        }),
        PostgresStep::NameStandby { .. } if world.is_streaming(region) => done_if(true),
        PostgresStep::NameStandby { .. } => blocked("the standby does not stream"),
        PostgresStep::RequireStandby { .. } | PostgresStep::ReleaseCommits { .. }
            if !local.accepts_writes() || local.token > job.token =>
        {
            blocked("the server has changed")
        }
        PostgresStep::RequireStandby { standby, .. } if !world.streams_from(server(standby), region) => {
            pending("the standby does not stream")
        }
        PostgresStep::RequireStandby { standby, .. }
            if local.token == job.token && world.regions[server(standby)].database.writes != local.writes =>
        {
            pending("the standby is behind")
        }
        PostgresStep::RequireStandby { .. } | PostgresStep::ReleaseCommits { .. } => done_if(local.token == job.token),
        PostgresStep::Checkpoint { .. } => done_if(accepted),
        PostgresStep::CheckHost { .. } | PostgresStep::Clients { .. } => done_if(true),
        _ => panic!("the model has no provider for {}", step.name()),
    }
}

pub fn call(world: &mut World, job: &Job, step: &PostgresStep) {
    let region = server(step.instance().expect("a step on a server"));
    if let PostgresStep::Rejoin { source, .. } = step {
        let source = server(source);
        let replica = Database::replica_of(source, &world.regions[source].database, world.now);
        let local = &mut world.regions[region];
        local.retained = local.retained | (local.database.writes - replica.writes);
        local.database = replica;
        return;
    }
    let local = &mut world.regions[region].database;
    if matches!(step, PostgresStep::RequireStandby { .. } | PostgresStep::ReleaseCommits { .. }) {
        if local.token <= job.token {
            local.waits_for =
                if let PostgresStep::RequireStandby { standby, .. } = step { Some(server(standby)) } else { None };
            local.token = job.token;
        }
        return;
    }
    if matches!(step, PostgresStep::Promote { .. }) && local.source.is_some() {
        local.promote();
    }
    local.fenced = matches!(step, PostgresStep::Fence { .. });
    local.demoted &= local.fenced;
    local.token = job.token;
}

fn observe_catch_up(local: &Database, job: &Job) -> ResourceObservation {
    let Some((timeline, last)) = fenced(job) else { return pending("waits for the read-back of the fence") };
    let digests = local.wal_digest(last).zip(fence_output(job).and_then(|output| output.wal_digest));
    let observed = match local.source {
        None if local.promoted_at_position >= last && local.timeline > timeline => {
            satisfied_with(&StepOutput { standalone: true, ..StepOutput::default() })
        }
        None => diverged(),
        Some(_) if local.timeline > timeline => blocked("another server was promoted"),
        Some(_) if local.timeline == timeline && local.writes.count() >= last => done_if(true),
        Some(_) => pending("the replica is behind"),
    };
    let is_satisfied = matches!(observed, ResourceObservation::Satisfied { .. });
    if is_satisfied && digests.is_some_and(|(own, fenced)| own != fenced) {
        blocked("the WAL differs")
    } else {
        observed
    }
}

fn observe_rejoin(world: &World, region: usize, source: usize) -> ResourceObservation {
    let (local, primary) = (&world.regions[region].database, &world.regions[source].database);
    if !primary.is_running() || !world.reaches(region, source) {
        return unreadable();
    }
    match local.source {
        _ if primary.source.is_some() => blocked("the source is a replica itself"),
        _ if !local.exists => blocked("there is no data directory"),
        _ if local.timeline > primary.timeline => blocked("the server may be the newer one"),
        Some(_) if local.stopped => done_if(false),
        Some(_) if local.timeline == primary.timeline && world.is_streaming(region) => {
            let kept = (!world.regions[region].retained.is_empty()).then(|| "/pg.before-rejoin".to_owned());
            satisfied_with(&StepOutput { retained_directories: kept.into_iter().collect(), ..StepOutput::default() })
        }
        Some(_) if local.timeline == primary.timeline => pending("it does not stream yet"),
        None if local.timeline >= primary.timeline => blocked("the server may be the newer one"),
        _ => done_if(false),
    }
}

/// Whether this run's check found a replica. Only then does the promotion compare positions.
fn was_replica(job: &Job) -> bool {
    let mut checks = job.evidence.iter().filter(|(step, _)| step.as_str().starts_with("postgres-check-replica"));
    !checks.any(|(_, read_back)| StepOutput::parse(read_back).standalone)
}

/// The timeline and the end of the log that this run's fence read back.
fn fenced(job: &Job) -> Option<(u32, u64)> {
    fence_output(job).and_then(|output| output.timeline.zip(output.last_lsn))
}

fn fence_output(job: &Job) -> Option<StepOutput> {
    let (_, read_back) = job.evidence.iter().find(|(step, _)| step.as_str().starts_with(PostgresStep::FENCE))?;
    Some(StepOutput::parse(read_back))
}

pub fn server(instance: &PostgresInstance) -> usize {
    region_in(&instance.host).expect("a server of the model")
}
