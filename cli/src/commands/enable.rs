//! `service enable` and `service disable`.

use std::time::{Duration, Instant};

use mesh_core::auth::writer_subject;
use mesh_core::diagnostics::{Diagnostic, DiagnosticLevel};
use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::Service;
use serde_json::json;

use super::keys::{load_approvals, with_approval_hint};
use super::{Context, doctor};
use crate::args::onboarding::{EnableArgs, ServiceArgs};
use crate::doctor::{self as findings, agents};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::output::TextStyle;
use crate::prompt::confirm;

/// Leases last a minute at most, and so do the promises that extend them.
const ENABLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Reachable databases are checked and fenced within this time.
const FENCE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn enable(context: &Context, args: &EnableArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| service_not_found(id))?;
    if service.enabled && !service.awaits_writer() {
        return print_result(context, &service, true, false);
    }
    let mut diagnostics = doctor::diagnose(&mesh, &service).await;
    let agent_diagnostics = agents::check(&mesh.status(false).await?, std::iter::once(&service.manifest));
    diagnostics.extend(agent_diagnostics.into_iter().filter(|diagnostic| diagnostic.level.is_blocking()));
    let blockers: Vec<&Diagnostic> = diagnostics.iter().filter(|diagnostic| diagnostic.level.is_blocking()).collect();
    // An unconfirmed service was enabled before and may not write until its writer is named, so a missing standby does
    // not block it.
    if !blockers.is_empty() && !args.force && !service.awaits_writer() {
        return Err(not_ready(id, &blockers));
    }
    for diagnostic in diagnostics.iter().filter(|diagnostic| diagnostic.level != DiagnosticLevel::Ok) {
        context.output.note(findings::line(diagnostic, context.output.style).trim_end());
    }
    let writer =
        if service.awaits_writer() { Some(select_writer(context, args, &service)?) } else { args.writer.as_ref() };
    let question = match blockers.len() {
        0 => format!("`doctor` found nothing that would block a failover of {id}. Type yes to enable it:"),
        count => format!("{count} of these would block a failover of {id}. Type yes to enable it anyway:"),
    };
    confirm(&question, &["yes", id.as_str()], args.yes, "enable a service")?;
    match writer {
        Some(writer) => designate_writer(context, &mesh, args, writer).await?,
        None => mesh.set_enabled(id, true).await?,
    }
    if service.unconfirmed {
        wait_until_enabled(context, &mesh, id).await?;
    }
    print_result(context, &service, true, true)
}

/// The region that the person names as the writer. After a restore the mesh cannot know it.
fn select_writer<'a>(context: &Context, args: &'a EnableArgs, service: &'a Service) -> Result<&'a RegionId, Failure> {
    let id = &service.manifest.service;
    let cause = match &service.newer_generation {
        None if !service.unconfirmed => format!("Two people may have moved {id} while no coordinator answered"),
        None => "The mesh was restored from a backup".to_owned(),
        Some(newer) => format!(
            "Agent {} has seen a newer state of {id} than this mesh knows (generation {}, not {})",
            newer.agent, newer.generation, newer.local_generation
        ),
    };
    let Some(writer) = args.writer.as_ref().or_else(|| (!args.yes).then_some(&service.active)) else {
        return Err(Failure::refused(format!("{cause}, so the mesh does not know which region writes {id}")).hint(
            format!("find out whose database accepts writes, then `meshctl service enable {id} --writer REGION`"),
        ));
    };
    let (criterion, consequence) = match service.manifest.writer {
        WriterMode::Single => ("whose database accepts writes", "fences the database with the newest writes"),
        WriterMode::Multi => ("that serves clients", "sends clients to a region that may not serve"),
    };
    context.output.note(&format!(
        "{cause}. Is {writer} the region {criterion} now? If it is another one, stop here and run \
         `meshctl service enable {id} --writer REGION`. A wrong answer {consequence}."
    ));
    Ok(writer)
}

/// Names the writer. Agents check the databases first, and any problems are shown before two people override them.
async fn designate_writer(context: &Context, mesh: &Mesh, args: &EnableArgs, writer: &RegionId) -> Result<(), Failure> {
    let id = &args.service;
    let refusal = match mesh.designate_writer(id, writer, None).await {
        Err(failure) if failure.exit == Exit::Refused && args.force => failure,
        result => return result,
    };
    context.output.note(&refusal.to_string());
    let question = format!("Type {writer} to name it as the writer of {id} anyway:");
    confirm(&question, &[writer.as_str()], args.yes, "name the writer")?;
    let subject = writer_subject(id, writer);
    let approvals = load_approvals(&args.approvals.approvals, &subject)?;
    mesh.designate_writer(id, writer, Some(&approvals)).await.map_err(|failure| with_approval_hint(failure, &subject))
}

/// Waits until the service is enabled. The named region gets its write lease once no other region can still hold an
/// older one.
async fn wait_until_enabled(context: &Context, mesh: &Mesh, id: &ServiceId) -> Result<(), Failure> {
    let deadline = Instant::now() + ENABLE_TIMEOUT;
    let (mut announced, mut enabled_at) = (false, None);
    loop {
        let service = mesh.find_service(id).await?.ok_or_else(|| service_not_found(id))?;
        if service.enabled {
            let since = *enabled_at.get_or_insert_with(Instant::now);
            if service.fence_runs.is_empty() {
                return Ok(());
            }
            if since.elapsed() >= FENCE_TIMEOUT {
                for (region, fence_run) in &service.fence_runs {
                    context.output.note(&format!(
                        "{region} is not proven fenced yet, and no failover to it can start: `meshctl run \
                         watch {}`",
                        fence_run.run
                    ));
                }
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        if !service.is_writer_designated() {
            return Err(Failure::failed(format!(
                "{id} is not enabled: somebody disabled it, or changed the service by other means"
            ))
            .hint(format!("`meshctl status {id}` shows its current state")));
        }
        if Instant::now() >= deadline {
            return Err(not_enabled_yet(mesh, &service).await?);
        }
        if !announced {
            context.output.note(&format!("waiting until no region but {} can write {id}", service.active));
            announced = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The error for a service that is not enabled yet. An unreachable agent may still let another region write, or promise
/// it exclusive access.
async fn not_enabled_yet(mesh: &Mesh, service: &Service) -> Result<Failure, Failure> {
    let (id, writer) = (&service.manifest.service, &service.active);
    let status = mesh.status(false).await?;
    let disconnected = status.agents.iter().filter(|agent| !agent.connected);
    let disconnected =
        disconnected.map(|agent| format!("agent {} of {} does not answer", agent.agent, agent.region)).collect();
    Ok(Failure::failed(format!("{writer} is named as the writer of {id}, but {id} is not enabled yet"))
        .details(disconnected)
        .hint(
            "the mesh enables it when these agents have answered, since they may let another region write. If one is \
         gone permanently: `meshctl admin cluster retire-agent NAME`",
        ))
}

/// A service that could not fail over is not enabled: operators would rely on a failover that does not work.
fn not_ready(id: &ServiceId, blockers: &[&Diagnostic]) -> Failure {
    let lines = blockers.iter().map(|diagnostic| findings::line(diagnostic, TextStyle::PLAIN).trim().to_owned());
    Failure::refused(format!("{id} was not enabled: a failover would be blocked")).details(lines.collect()).hint(
        format!(
            "fix this first, or enable it anyway: `meshctl service enable {id} --force`. If the fix is \
         `meshctl service reprotect`, enable the service first"
        ),
    )
}

pub async fn disable(context: &Context, args: &ServiceArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let id = &args.service;
    let service = mesh.find_service(id).await?.ok_or_else(|| service_not_found(id))?;
    if !service.enabled && !service.is_writer_designated() {
        return print_result(context, &service, false, false);
    }
    let question = format!("Type yes to disable {id}; it is then only monitored, and no failover can start:");
    confirm(&question, &["yes", id.as_str()], args.yes, "disable a service")?;
    mesh.set_enabled(id, false).await?;
    print_result(context, &service, false, true)
}

fn print_result(context: &Context, service: &Service, enabled: bool, changed: bool) -> CommandResult {
    let id = &service.manifest.service;
    context.output.emit(&json!({ "service": id, "enabled": enabled, "changed": changed }), || {
        match (enabled, changed) {
            (true, true) if service.manifest.traffic.is_empty() => {
                format!("{id}: enabled\nnext: meshctl failover {id} --to REGION --dry-run")
            }
            (true, true) => {
                format!("{id}: enabled\nnext: meshctl traffic init {id}, then a failover with --dry-run")
            }
            (true, false) => format!("{id}: already enabled"),
            (false, true) => format!("{id}: disabled (monitoring only)"),
            (false, false) => format!("{id}: already disabled"),
        }
    })?;
    Ok(Exit::Ok)
}

pub(super) fn service_not_found(id: &ServiceId) -> Failure {
    Failure::refused(format!("there is no service {id}"))
        .hint("`meshctl status` lists the services; `meshctl apply FILE` adds one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_could_not_fail_over_is_not_enabled_and_each_reason_is_named() {
        let agents = Diagnostic::problem("us-east-1 agents", "none is connected", "start two agents in us-east-1");
        let failure = not_ready(&"shop".parse().expect("a name"), &[&agents]);
        assert_eq!(failure.exit, Exit::Refused);
        assert!(failure.to_string().contains("us-east-1 agents: none is connected"), "{failure}");
        assert!(failure.hint.is_some_and(|hint| hint.contains("meshctl service enable shop --force")));
    }
}
