//! PostgreSQL. The number of a server's writes is its position in the log.

use mesh_core::kinds::StepSpec;
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::step_output::{Findings, Lsn};
use mesh_core::plan::job::{Job, Observation};

use super::{blocked, done_if, found, pending, unreadable, writes_alone};
use crate::setup::{region_in, region_of};
use crate::world::{Database, World};

pub fn observe(world: &World, job: &Job, step: &PostgresStep) -> Observation {
    let region = server(step.instance());
    let here = &world.regions[region].database;
    if let PostgresStep::Rejoin { source, .. } = step {
        return observe_rejoin(world, region, server(source));
    }
    if !here.is_running() || !world.reaches(region_of(&job.region), region) {
        return unreadable();
    }
    let is_replica = here.source.is_some();
    let is_ours = here.token.generation == job.token.generation;
    match step {
        PostgresStep::CheckReplica { promoted_ok: false, .. } if !is_replica => {
            blocked("the target is a former writer")
        }
        PostgresStep::CheckReplica { source, .. } => {
            if is_replica && here.timeline < world.regions[server(source)].database.timeline {
                return blocked("the target follows an older timeline");
            }
            found(&Findings { standalone: !is_replica, ..Findings::default() })
        }
        PostgresStep::Fence { replica_ok: true, .. } if is_replica => done_if(true),
        PostgresStep::Fence { .. } | PostgresStep::Unfence { .. } if is_replica => blocked("the server is a replica"),
        PostgresStep::Fence { .. } | PostgresStep::Unfence { .. } | PostgresStep::Promote { .. }
            if here.token > job.token =>
        {
            Observation::Superseded { found: here.token.to_string() }
        }
        PostgresStep::Fence { .. } if here.fenced && is_ours => found(&Findings {
            timeline: Some(here.timeline),
            last_lsn: Some(here.writes.count()),
            ..Findings::default()
        }),
        PostgresStep::Fence { .. } => done_if(false),
        PostgresStep::Unfence { .. } => done_if(!here.fenced && is_ours),
        PostgresStep::AwaitLag { .. } if !is_replica => writes_alone(),
        PostgresStep::AwaitLag { .. } if here.caught_up_at == world.now => done_if(true),
        PostgresStep::AwaitLag { .. } => pending("the replica is behind"),
        PostgresStep::AwaitCaughtUp { .. } => observe_catch_up(here, job),
        PostgresStep::Promote { .. } if is_replica => done_if(false),
        PostgresStep::Promote { .. }
            if was_replica(job) && fenced(job).is_some_and(|(_, last)| here.left_at < last) =>
        {
            blocked("somebody promoted the target, and writes of the primary are missing there")
        }
        PostgresStep::Promote { .. } if here.fenced || !is_ours => done_if(false),
        PostgresStep::Promote { .. } => found(&Findings {
            from_timeline: Some(here.timeline - u32::from(was_replica(job))),
            left_at: Some(Lsn(here.left_at)),
            measured_loss_bytes: fenced(job).filter(|_| was_replica(job)).map(|_| 0),
            ..Findings::default()
        }),
        PostgresStep::Clients { .. } => done_if(true),
        _ => panic!("the model has no provider for {}", step.name()),
    }
}

pub fn call(world: &mut World, job: &Job, step: &PostgresStep) {
    let region = server(step.instance());
    if let PostgresStep::Rejoin { source, .. } = step {
        let source = server(source);
        let replica = Database::replica_of(source, &world.regions[source].database, world.now);
        let here = &mut world.regions[region];
        here.kept = here.kept | (here.database.writes - replica.writes);
        here.database = replica;
        return;
    }
    let here = &mut world.regions[region].database;
    if matches!(step, PostgresStep::Promote { .. }) && here.source.is_some() {
        here.promote();
    }
    here.fenced = matches!(step, PostgresStep::Fence { .. });
    here.token = job.token;
}

fn observe_catch_up(here: &Database, job: &Job) -> Observation {
    let Some((timeline, last)) = fenced(job) else { return pending("waits for the read-back of the fence") };
    match here.source {
        None if here.left_at >= last && here.timeline > timeline => {
            found(&Findings { standalone: true, ..Findings::default() })
        }
        None => writes_alone(),
        Some(_) if here.timeline > timeline => blocked("another server was promoted"),
        Some(_) if here.timeline == timeline && here.writes.count() >= last => done_if(true),
        Some(_) => pending("the replica is behind"),
    }
}

fn observe_rejoin(world: &World, region: usize, source: usize) -> Observation {
    let (here, primary) = (&world.regions[region].database, &world.regions[source].database);
    if !primary.is_running() || !world.reaches(region, source) {
        return unreadable();
    }
    match here.source {
        _ if primary.source.is_some() => blocked("the source is a replica itself"),
        _ if !here.exists => blocked("there is no data directory"),
        _ if here.timeline > primary.timeline => blocked("the server may be the newer one"),
        Some(_) if here.stopped => done_if(false),
        Some(_) if here.timeline == primary.timeline && world.is_streaming(region) => {
            let kept = (!world.regions[region].kept.is_empty()).then(|| "/pg.before-rejoin".to_owned());
            found(&Findings { kept_directories: kept.into_iter().collect(), ..Findings::default() })
        }
        Some(_) if here.timeline == primary.timeline => pending("it does not stream yet"),
        None if here.timeline >= primary.timeline => blocked("the server may be the newer one"),
        _ => done_if(false),
    }
}

/// Whether this run's check found a replica. Only then does the promotion compare positions.
fn was_replica(job: &Job) -> bool {
    let mut checks = job.evidence.iter().filter(|(step, _)| step.as_str().starts_with("postgres-check-replica"));
    !checks.any(|(_, read_back)| Findings::read(read_back).standalone)
}

/// The timeline and the end of the log that this run's fence read back.
fn fenced(job: &Job) -> Option<(u32, u64)> {
    let (_, read_back) = job.evidence.iter().find(|(step, _)| step.as_str().starts_with(PostgresStep::FENCE))?;
    let findings = Findings::read(read_back);
    findings.timeline.zip(findings.last_lsn)
}

fn server(instance: &PostgresInstance) -> usize {
    region_in(&instance.host).expect("a server of the model")
}
