//! `service enable` and `service disable`: from observing to acting, and back.

use std::time::{Duration, Instant};

use mesh_core::auth::writer_subject;
use mesh_core::diagnostics::{Finding, Level};
use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::Service;
use serde_json::json;

use super::keys::{load_approvals, needs_approval};
use super::{Context, doctor};
use crate::args::first_hour::{Arm, Disarm};
use crate::doctor::{self as findings, agents};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::output::Paint;
use crate::prompt::confirm;

/// Leases last a minute at most, and so do the promises that extend them.
const ARMED_WITHIN: Duration = Duration::from_secs(180);
/// Reachable databases are checked and closed within this time.
const CLOSED_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);

pub async fn arm(context: &Context, args: &Arm) -> Outcome {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| no_service(id))?;
    if service.armed && !service.awaits_writer() {
        return done(context, &service, true, false);
    }
    let mut found = doctor::examine(&mesh, &service).await;
    let of_agents = agents::agents(&mesh.status(false).await?, std::iter::once(&service.manifest));
    found.extend(of_agents.into_iter().filter(|finding| finding.level.stands_in_the_way()));
    let stopping: Vec<&Finding> = found.iter().filter(|finding| finding.level.stands_in_the_way()).collect();
    // An unconfirmed service was armed before and may not write until its writer is named, so a missing standby does
    // not stop it.
    if !stopping.is_empty() && !args.force && !service.awaits_writer() {
        return Err(not_ready(id, &stopping));
    }
    for finding in found.iter().filter(|finding| finding.level != Level::Ok) {
        context.output.note(findings::line(finding, context.output.paint).trim_end());
    }
    let writer = if service.awaits_writer() { Some(named(context, args, &service)?) } else { args.writer.as_ref() };
    let question = match stopping.len() {
        0 => format!("`doctor` found nothing that would stop a failover of {id}. Type yes to let the mesh act for it:"),
        count => format!("{count} of these would stop a failover of {id}. Type yes to arm it anyway:"),
    };
    confirm(&question, &["yes", id.as_str()], args.yes, "arm a service")?;
    match writer {
        Some(writer) => name_writer(context, &mesh, args, writer).await?,
        None => mesh.set_armed(id, true).await?,
    }
    if service.unconfirmed {
        until_armed(context, &mesh, id).await?;
    }
    done(context, &service, true, true)
}

/// The region that the person names as the writer. After a restore the mesh cannot know it.
fn named<'a>(context: &Context, args: &'a Arm, service: &'a Service) -> Result<&'a RegionId, Failure> {
    let id = &service.manifest.service;
    let cause = match &service.newer {
        None if !service.unconfirmed => format!("Two people may have moved {id} while no coordinator answered"),
        None => "The mesh was restored from a backup".to_owned(),
        Some(newer) => format!(
            "Agent {} has seen a newer state of {id} than this mesh knows (generation {}, not {})",
            newer.agent, newer.generation, newer.known
        ),
    };
    let Some(writer) = args.writer.as_ref().or_else(|| (!args.yes).then_some(&service.active)) else {
        return Err(Failure::refused(format!("{cause}, so the mesh does not know which region writes {id}")).hint(
            format!("find out whose database accepts writes, then `meshctl service enable {id} --writer REGION`"),
        ));
    };
    let (what, wrong) = match service.manifest.writer {
        WriterMode::Single => ("whose database accepts writes", "closes the database with the newest writes"),
        WriterMode::Multi => ("that serves clients", "sends clients to a region that may not serve"),
    };
    context.output.note(&format!(
        "{cause}. Is {writer} the region {what} now? If it is another one, stop here and run \
         `meshctl service enable {id} --writer REGION`. A wrong answer {wrong}."
    ));
    Ok(writer)
}

/// Names the writer. Agents check the databases first, and any problems are shown before two people override them.
async fn name_writer(context: &Context, mesh: &Mesh, args: &Arm, writer: &RegionId) -> Result<(), Failure> {
    let id = &args.service;
    let refused = match mesh.name_writer(id, writer, None).await {
        Err(failure) if failure.exit == Exit::Refused && args.force => failure,
        named => return named,
    };
    context.output.note(&refused.to_string());
    let question = format!("Type {writer} to name it as the writer of {id} anyway:");
    confirm(&question, &[writer.as_str()], args.yes, "name the writer")?;
    let subject = writer_subject(id, writer);
    let approvals = load_approvals(&args.approvals.approvals, &subject)?;
    mesh.name_writer(id, writer, Some(&approvals)).await.map_err(|failure| needs_approval(failure, &subject))
}

/// Waits until the service is armed. The named region gets its write right once no other region can still hold an older
/// one.
async fn until_armed(context: &Context, mesh: &Mesh, id: &ServiceId) -> Result<(), Failure> {
    let deadline = Instant::now() + ARMED_WITHIN;
    let (mut announced, mut armed_at) = (false, None);
    loop {
        let service = mesh.find_service(id).await?.ok_or_else(|| no_service(id))?;
        if service.armed {
            let since = *armed_at.get_or_insert_with(Instant::now);
            if service.closing.is_empty() {
                return Ok(());
            }
            if since.elapsed() >= CLOSED_WITHIN {
                for (region, closing) in &service.closing {
                    context.output.note(&format!(
                        "{region} is not proven closed yet, and no failover to it can start: `meshctl run watch {}`",
                        closing.run
                    ));
                }
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
            continue;
        }
        if !service.is_named() {
            return Err(Failure::failed(format!(
                "{id} is not armed: somebody disarmed it, or changed the service by other means"
            ))
            .hint(format!("`meshctl status {id}` says what is known")));
        }
        if Instant::now() >= deadline {
            return Err(not_armed_yet(mesh, &service).await?);
        }
        if !announced {
            context.output.note(&format!("waiting until no region but {} can write {id}", service.active));
            announced = true;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The error for a service that is not armed yet. A silent agent may still let another region write, or promise it
/// exclusive access.
async fn not_armed_yet(mesh: &Mesh, service: &Service) -> Result<Failure, Failure> {
    let (id, writer) = (&service.manifest.service, &service.active);
    let status = mesh.status(false).await?;
    let silent = status.agents.iter().filter(|agent| !agent.connected);
    let silent = silent.map(|agent| format!("agent {} of {} does not answer", agent.agent, agent.region)).collect();
    Ok(Failure::failed(format!("{writer} is named as the writer of {id}, and {id} is not armed yet")).details(silent).hint(
        "the mesh arms it when these agents have answered, since they may let another region write. If one is gone for \
         good: `meshctl admin cluster retire-agent NAME`",
    ))
}

/// A service that could not fail over is not armed: people would rely on a failover that does not work.
fn not_ready(id: &ServiceId, stopping: &[&Finding]) -> Failure {
    let lines = stopping.iter().map(|finding| findings::line(finding, Paint::PLAIN).trim().to_owned());
    Failure::refused(format!("{id} was not armed: a failover would be stopped")).details(lines.collect()).hint(format!(
        "fix this first, or enable it anyway: `meshctl service enable {id} --force`. If the fix is \
         `meshctl service reprotect`, enable the service first"
    ))
}

pub async fn disarm(context: &Context, args: &Disarm) -> Outcome {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| no_service(id))?;
    if !service.armed && !service.is_named() {
        return done(context, &service, false, false);
    }
    let question = format!("Type yes to let the mesh only observe {id}; no failover can be started then:");
    confirm(&question, &["yes", id.as_str()], args.yes, "disarm a service")?;
    mesh.set_armed(id, false).await?;
    done(context, &service, false, true)
}

fn done(context: &Context, service: &Service, armed: bool, changed: bool) -> Outcome {
    let id = &service.manifest.service;
    context.output.either(&json!({ "service": id, "armed": armed, "changed": changed }), || {
        match (armed, changed) {
            (true, true) if service.manifest.traffic.is_empty() => {
                format!("{id}: armed\nnext: meshctl failover {id} --to REGION --dry-run")
            }
            (true, true) => {
                format!("{id}: armed\nnext: meshctl traffic init {id}, then a failover with --dry-run")
            }
            (true, false) => format!("{id}: already armed"),
            (false, true) => format!("{id}: from now on only observed"),
            (false, false) => format!("{id}: already only observed"),
        }
    })?;
    Ok(Exit::Ok)
}

pub(super) fn no_service(id: &ServiceId) -> Failure {
    Failure::refused(format!("there is no service {id}"))
        .hint("`meshctl status` lists the services; `meshctl apply FILE` adds one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_could_not_fail_over_is_not_armed_and_each_reason_is_named() {
        let agents = Finding::problem("us-east-1 agents", "none is connected", "start two agents in us-east-1");
        let failure = not_ready(&"maip".parse().expect("a name"), &[&agents]);
        assert_eq!(failure.exit, Exit::Refused);
        assert!(failure.to_string().contains("us-east-1 agents: none is connected"), "{failure}");
        assert!(failure.hint.is_some_and(|hint| hint.contains("meshctl service enable maip --force")));
    }
}
