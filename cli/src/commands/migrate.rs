//! `migrate`: controls a migration, which the coordinators run.

use std::time::Duration;

use mesh_core::model::ids::{RunId, ServiceId, StepId};
use mesh_core::plan::{MIGRATION, PlanKind};
use mesh_core::policy::migration::{self, CUTOVER, FINISH, MOVE};
use mesh_core::state::Service;
use mesh_core::state::run::{Run, RunState};
use mesh_view::action::ActionPrompt;
use serde_json::json;

use super::Context;
use super::failover::{RunOptions, run_plans};
use super::follow::{FollowResult, exit_code, follow, follow_move};
use super::keys::{load_signer, sign};
use super::plan::{require_plans, run_preflight};
use crate::args::SigningArgs;
use crate::args::migrate::{MigrateCommand, MigrationTarget};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{Mesh, Plans, RunControl, RunSnapshot};
use crate::prompt::confirm;
use crate::render::{json as shapes, migration as render};

/// The number of ended runs that are searched for the last migration.
const RUN_SEARCH_LIMIT: u32 = 100;
/// The leader starts the cutover's own run within seconds after the last signature.
const CUTOVER_START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn migrate(context: &Context, command: &MigrateCommand) -> CommandResult {
    match command {
        MigrateCommand::Start { target, verbose, dry_run: true, .. } => {
            let mesh = context.mesh()?;
            let plans = fetch_plans(&mesh, target).await?;
            run_preflight(context, &mesh, &plans, *verbose, MIGRATION).await
        }
        MigrateCommand::Start { target, verbose, dry_run: false, yes } => {
            let mesh = context.mesh()?;
            let plans = fetch_plans(&mesh, target).await?;
            let options = RunOptions { verbose: *verbose, no_wait: true, ..RunOptions::new(*yes) };
            let exit = run_plans(context, &mesh, &plans, "start this migration", &options).await?;
            context
                .output
                .note(&format!("Progress and pending approvals:\n  meshctl status {} --migration", target.service));
            Ok(exit)
        }
        MigrateCommand::Cutover { service, signing, no_wait } => cutover(context, service, signing, *no_wait).await,
        MigrateCommand::Rollback { service, reason, yes, no_wait } => {
            rollback(context, service, reason, *yes, *no_wait).await
        }
        MigrateCommand::Finish { service, signing } => finish(context, service, signing).await,
    }
}

async fn fetch_plans(mesh: &Mesh, target: &MigrationTarget) -> Result<Plans, Failure> {
    let plans = mesh.plan_migration(&target.service, target.to.as_ref()).await?;
    require_plans(&plans, std::slice::from_ref(&target.service))?;
    Ok(plans)
}

pub async fn status(context: &Context, id: &ServiceId) -> CommandResult {
    let mesh = context.mesh()?;
    let (service, snapshot) = find_migration(&mesh, id).await?;
    let cutover_run = match migration::child_run(&snapshot.run, MOVE) {
        Some(run) => mesh.run(run).await.ok(),
        None => None,
    };
    let migration_status = render::MigrationStatus {
        run: &snapshot.run,
        waits: &snapshot.waits,
        cutover_run: cutover_run.as_ref(),
        now: snapshot.now,
    };
    context.output.emit(&migration_status.json(&service), || migration_status.text(&service, context.output.style))?;
    Ok(if snapshot.run.state.is_terminal() { exit_code(&[snapshot.run]) } else { Exit::Ok })
}

/// The migration in progress, or else the last one.
async fn find_migration(mesh: &Mesh, id: &ServiceId) -> Result<(Service, RunSnapshot), Failure> {
    let service = mesh.find_service(id).await?;
    let service = service.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    if let Some(run) = &service.procedure {
        let snapshot = mesh.run_snapshot(run).await?;
        if snapshot.run.plan.is_migration() {
            return Ok((service, snapshot));
        }
    }
    let kind = format!("{} {MIGRATION}", PlanKind::Procedure);
    let history = mesh.runs_without_workflows(id, RUN_SEARCH_LIMIT).await?;
    let Some(last) = history.iter().find(|run| run.kind == kind) else {
        return Err(Failure::refused(format!("{id} has had no migration"))
            .hint(format!("`meshctl migrate start {id} --dry-run` shows what one would do")));
    };
    let run: RunId = last.run.parse().map_err(Failure::invalid_response)?;
    Ok((service, mesh.run_snapshot(&run).await?))
}

async fn active_migration(mesh: &Mesh, id: &ServiceId) -> Result<(Service, RunSnapshot), Failure> {
    let (service, snapshot) = find_migration(mesh, id).await?;
    match snapshot.run.state.is_terminal() {
        true => Err(Failure::refused(format!(
            "no migration of {id} is running. The last one ended: {}",
            snapshot.run.state.name()
        ))
        .hint(format!("`meshctl run show {}` shows what it did", snapshot.run.id))),
        false => Ok((service, snapshot)),
    }
}

/// Approves this step of the migration. Returns the number of missing approvals.
async fn approve_step(
    context: &Context,
    mesh: &Mesh,
    snapshot: &RunSnapshot,
    step: &str,
    signing: &SigningArgs,
) -> Result<(Run, u32), Failure> {
    let step = StepId::new(step).map_err(Failure::invalid_response)?;
    let run = &snapshot.run;
    if !migration::pending_approvals(run).iter().any(|pending| *pending.step == step) {
        let earliest = migration::earliest_end_times(run, snapshot.now).get(&step).copied().unwrap_or(snapshot.now);
        return Err(Failure::refused(format!(
            "it is too early: {}",
            render::describe_prerequisites(run, &step, earliest, snapshot.now)
        ))
        .hint(format!("`meshctl status {} --migration` shows what it waits for", run.plan.service)));
    }
    let signer = load_signer(context, signing)?;
    let prompt = ActionPrompt::approve(run, Some(&step), &signer.owner)?;
    sign(context, mesh, &signer, run, (&prompt.to_string(), &prompt.subject), signing).await
}

async fn cutover(context: &Context, id: &ServiceId, signing: &SigningArgs, no_wait: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let (service, snapshot) = active_migration(&mesh, id).await?;
    if migration::has_cut_over(&snapshot.run) {
        return Err(Failure::refused(format!("the cutover of {id} is over, and {} serves it", service.active))
            .hint(format!("`meshctl status {id} --migration` shows the remaining steps")));
    }
    // Running the command again attaches to the cutover in progress.
    let has_started = migration::child_run(&snapshot.run, MOVE).is_some();
    let run =
        if has_started { snapshot.run } else { approve_step(context, &mesh, &snapshot, CUTOVER, signing).await?.0 };
    if no_wait {
        let value = json!({ "run": shapes::run(&run) });
        context
            .output
            .emit(&value, || format!("{id} is moving to {}: `meshctl status {id} --migration`", run.plan.to))?;
        return Ok(Exit::Ok);
    }
    let cutover_run = wait_for_cutover_run(&mesh, &run.id).await?;
    match follow_move(&mesh, &context.output, std::slice::from_ref(&cutover_run)).await? {
        FollowResult::Interrupted => Ok(Exit::Interrupted),
        FollowResult::Settled(runs) => {
            let exit = exit_code(&runs);
            let value = json!({ "ok": exit == Exit::Ok, "runs": runs.iter().map(shapes::run).collect::<Vec<_>>() });
            context
                .output
                .emit(&value, || runs.iter().map(|run| render::cutover_result(run, exit == Exit::Ok)).collect())?;
            Ok(exit)
        }
    }
}

/// The cutover's own run, once the leader has started it.
async fn wait_for_cutover_run(mesh: &Mesh, migration: &RunId) -> Result<RunId, Failure> {
    let deadline = tokio::time::Instant::now() + CUTOVER_START_TIMEOUT;
    loop {
        let run = mesh.run(migration).await?;
        if let Some(cutover_run) = migration::child_run(&run, MOVE) {
            return Ok(cutover_run.clone());
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(Failure::refused(format!(
                "the cutover has not begun yet: {migration} is {}",
                run.state.name()
            ))
            .hint(format!("`meshctl status {} --migration` shows what it waits for", run.plan.service)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn rollback(context: &Context, id: &ServiceId, reason: &str, yes: bool, no_wait: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let (service, snapshot) = active_migration(&mesh, id).await?;
    let run = &snapshot.run;
    if migration::was_moved_externally(run, &service.active) {
        return Err(Failure::refused(format!(
            "another run has moved {id} to {}, and a rollback could remove the region that serves it",
            service.active
        ))
        .hint(format!(
            "first move it back: `meshctl switchover {id} --to {}`. Or end the migration, and remove nothing: \
             `meshctl run abort {} --reason TEXT`",
            run.plan.from, run.id
        )));
    }
    if migration::is_final(run) {
        return Err(Failure::refused(format!(
            "two people have approved the removal of {}: {id} cannot return there",
            run.plan.from
        ))
        .hint(format!(
            "`meshctl run abort {} --reason TEXT` ends the cleanup; `meshctl run show {}` shows what was removed",
            run.id, run.id
        )));
    }
    if run.rollback.is_none() {
        context.output.note(&render::describe_rollback(run, &service));
        let question = format!("Type {id} or yes to roll back this migration:");
        confirm(&question, &["yes", id.as_str()], yes, "roll back")?;
        mesh.control(&run.id, RunControl::Abort(reason.to_owned())).await?;
    }
    if no_wait {
        let value = json!({ "run": run.id });
        context
            .output
            .emit(&value, || format!("{id} is returning to {}: `meshctl status {id} --migration`", run.plan.from))?;
        return Ok(Exit::Ok);
    }
    match follow(&mesh, &context.output, std::slice::from_ref(&run.id)).await? {
        FollowResult::Interrupted => Ok(Exit::Interrupted),
        FollowResult::Settled(runs) => {
            let active = mesh.find_service(id).await?.map(|service| service.active);
            let is_rolled_back =
                runs.iter().all(|run| run.state == RunState::Compensated && active.as_ref() == Some(&run.plan.from));
            let value = json!({ "ok": is_rolled_back, "runs": runs.iter().map(shapes::run).collect::<Vec<_>>() });
            context.output.emit(&value, || match is_rolled_back {
                true => format!("{id} is back in {}, as before the migration.", run.plan.from),
                false => format!("the rollback of {id} has not ended: meshctl status {id} --migration"),
            })?;
            Ok(if is_rolled_back { Exit::Ok } else { exit_code(&runs) })
        }
    }
}

async fn finish(context: &Context, id: &ServiceId, signing: &SigningArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let (service, snapshot) = active_migration(&mesh, id).await?;
    if let Some(expected) = migration::expected_region(&snapshot.run, &service.active) {
        return Err(Failure::refused(format!(
            "{} serves {id} now, but its migration expects it in {expected}: no region is removed",
            service.active
        ))
        .hint(format!("`meshctl status {id} --migration` shows how to continue")));
    }
    let (run, missing) = approve_step(context, &mesh, &snapshot, FINISH, signing).await?;
    let value = json!({ "run": shapes::run(&run), "missing": missing });
    context.output.emit(&value, || match missing {
        0 => format!("{} is being removed: `meshctl status {id} --migration`", run.plan.from),
        missing => {
            format!("signed. Signatures still needed: {missing}. The next person runs:  meshctl migrate finish {id}")
        }
    })?;
    Ok(Exit::Ok)
}
