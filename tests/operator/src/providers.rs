//! What the providers report and do, for each action that the manifests of the model lead to.
//!
//! These are models of `crates/kinds`: each has the checks of the real provider, and no others.

mod aurora;
mod checked;
mod demotion;
mod pgbouncer;
mod postgres;
mod rds;
mod resources;

use mesh_core::kinds::ResourceStep;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::manifest::{RecordData, RecordSet, RoutingPolicy};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, Program};
use mesh_core::policy::migration::REVERSE_COPY_PREFIX;

use crate::setup::{region_in, region_of, service_of};
use crate::world::{DnsName, Resource, World};

/// `accepted`: a call of this intent was accepted. `has_host`: the agent runs on the host of the server and the pool.
pub fn observe(world: &World, job: &Job, accepted: bool, has_host: bool) -> ResourceObservation {
    let region = region_of(&job.region);
    match &job.action {
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Pool { action, .. })) => {
            pgbouncer::observe(world.regions[region].pool, action, accepted, has_host)
        }
        Action::Resource(ResourceStep::Postgresql(step)) => demotion::observe(world, job, step, has_host)
            .unwrap_or_else(|| postgres::observe(world, job, step, accepted)),
        Action::Resource(ResourceStep::Rds(step)) => rds::observe(world, job, step),
        Action::Resource(ResourceStep::Aurora(step)) => aurora::observe(world, job, step, accepted),
        Action::Resource(ResourceStep::Dns(_)) if !world.is_up(region) => unreadable(),
        Action::Resource(ResourceStep::Dns(step)) => {
            observe_name(&world.applications[service_of(&job.service)].name, job, step)
        }
        Action::Resource(ResourceStep::Msk(step)) => checked::observe_status(world, Resource::Msk, &step.to),
        Action::Resource(ResourceStep::DynamodbGlobalTable(step)) => checked::observe_global_table(world, step),
        Action::Resource(step) => resources::observe(world, job, step),
        Action::HookFence { .. } => done_if(world.regions[region].hook_fenced),
        Action::HookUnfence { .. } => done_if(!world.regions[region].hook_fenced),
        Action::RunProgram { .. } => done_if(accepted),
        Action::AwaitDnsPropagation { .. } => done_if(true),
        other => panic!("the model has no provider for {}", other.name()),
    }
}

pub fn call(world: &mut World, job: &Job, has_host: bool) -> CallResult {
    let region = region_of(&job.region);
    match &job.action {
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Pool { action, .. })) => {
            pgbouncer::call(&mut world.regions[region].pool, action)
        }
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Checkpoint { .. })) => {}
        Action::Resource(ResourceStep::Postgresql(step)) => {
            demotion::call(world, step, has_host);
            postgres::call(world, job, step);
        }
        Action::Resource(ResourceStep::Rds(step)) => rds::call(world, job, step),
        Action::Resource(ResourceStep::Aurora(step)) => {
            if let Err(reason) = aurora::call(world, step) {
                return CallResult::Rejected { reason: reason.to_owned() };
            }
        }
        Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp { .. })) => {
            world.applications[service_of(&job.service)].name.edited = false
        }
        Action::Resource(ResourceStep::Dns(_)) => {
            let (shares, ttl) = answers(job.action.replaced_record().expect("only a replacement calls").sets);
            let name = &mut world.applications[service_of(&job.service)].name;
            let changed_at = if shares == name.shares { name.changed_at } else { world.now };
            *name = DnsName { shares, ttl, token: job.token, changed_at, edited: false };
        }
        Action::Resource(step) => return resources::call(world, job, step),
        Action::HookFence { .. } => world.regions[region].hook_fenced = true,
        Action::HookUnfence { .. } => world.regions[region].hook_fenced = false,
        // It only notes where the copy back begins.
        Action::RunProgram { .. } if job.step.as_str().starts_with(REVERSE_COPY_PREFIX) => {}
        Action::RunProgram { program } => {
            if let Err(reason) = run(world, region, program) {
                return CallResult::Rejected { reason: reason.to_owned() };
            }
        }
        other => panic!("the model has no call for {}", other.name()),
    }
    CallResult::Accepted { reference: String::new() }
}

/// Each region's share of the answers in percent, and the TTL.
pub fn answers(sets: &[RecordSet]) -> ([u32; 3], u64) {
    let (mut weights, mut ttl) = ([0; 3], 0);
    for set in sets {
        let RecordData::Values { ttl_seconds, values } = &set.data else { continue };
        let weight = if let RoutingPolicy::Weighted(weight) = set.routing { u32::from(weight) } else { 1 };
        weights[region_in(&values[0]).expect("a region's address")] += weight;
        ttl = u64::from(*ttl_seconds);
    }
    let total: u32 = weights.iter().sum();
    (weights.map(|weight| weight * 100 / total), ttl)
}

fn observe_name(name: &DnsName, job: &Job, step: &DnsStep) -> ResourceObservation {
    if name.token.generation > job.token.generation {
        return ResourceObservation::Superseded { current: name.token.to_string() };
    }
    match step {
        DnsStep::HealthRoutingCheck { .. } if name.edited => return blocked("the name does not follow health checks"),
        DnsStep::Route53SetUp { .. } => return done_if(!name.edited),
        DnsStep::HealthRoutingSwitch { sets, .. } | DnsStep::MeshDnsAnswer { sets, .. } => {
            return if answers(sets).0 == name.shares { done_if(true) } else { pending("the old answer") };
        }
        _ => {}
    }
    match job.action.replaced_record().map(|name| name.sets) {
        None => done_if(true),
        Some(_) if name.token.generation < job.token.generation => done_if(false),
        Some(sets) if answers(sets) == (name.shares, name.ttl) => done_if(true),
        Some(_) => blocked("the name was changed by someone after this run had moved it"),
    }
}

fn run(world: &mut World, local: usize, program: &Program) -> Result<(), &'static str> {
    let regions: Vec<usize> = program.run.iter().filter_map(|word| region_in(word)).collect();
    if !regions.iter().all(|region| world.reaches(local, *region)) {
        return Err("a region does not answer");
    }
    match (program.run[0].as_str(), regions.as_slice()) {
        ("create", [region]) => world.deploy(*region),
        ("destroy", [region]) => world.destroy(*region),
        (verb @ ("copy" | "verify"), [from, to]) => {
            let (source, target) = world.regions[*from].table.zip(world.regions[*to].table).ok_or("no such table")?;
            // Any write that only the target has may be to an item that the copy overwrites.
            if verb == "copy" {
                world.regions[*to].table = Some(source);
            } else if !(source - target).is_empty() {
                return Err("the tables differ");
            }
        }
        ("note", []) => {}
        _ => panic!("the model has no program {:?}", program.run),
    }
    Ok(())
}

fn done_if(is_done: bool) -> ResourceObservation {
    match is_done {
        true => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
        false => ResourceObservation::Ready { before: "{}".to_owned() },
    }
}

fn satisfied_with(output: &StepOutput) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: serde_json::to_string(output).expect("findings are JSON") }
}

fn blocked(reason: &str) -> ResourceObservation {
    ResourceObservation::blocked(reason)
}

fn pending(note: &str) -> ResourceObservation {
    ResourceObservation::Pending { note: note.to_owned() }
}

fn unreadable() -> ResourceObservation {
    ResourceObservation::Unreadable { reason: "no answer".to_owned() }
}

fn other_host() -> ResourceObservation {
    ResourceObservation::OtherHost { reason: "the agent runs on another host".to_owned() }
}

fn diverged() -> ResourceObservation {
    ResourceObservation::standalone("the target accepts writes of its own")
}
