//! `migrate`: the commands of a person about one migration. The mesh carries it out.

use std::time::Duration;

use mesh_core::model::ids::{RunId, ServiceId, StepId};
use mesh_core::plan::{MIGRATION, PlanKind};
use mesh_core::policy::migration::{self, CUTOVER, FINISH, MOVE};
use mesh_core::state::Service;
use mesh_core::state::run::{Run, RunState};
use mesh_view::action::Offer;
use serde_json::json;

use super::Context;
use super::failover::{How, run_plans};
use super::follow::{Followed, exit_of, follow, follow_move};
use super::keys::{sign, signer};
use super::plan::{nothing_to_do, rehearse};
use crate::args::Signing;
use crate::args::migrate::{Migrate, MigrateTo};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::{Mesh, Order, Plans, Seen};
use crate::prompt::confirm;
use crate::render::{json as shapes, migration as render};

/// The number of ended runs that are searched for the last migration.
const RUNS_LOOKED_AT: u32 = 100;
/// The leader starts the cutover's own run within seconds after the last signature.
const STARTS_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub async fn migrate(context: &Context, command: &Migrate) -> Outcome {
    match command {
        Migrate::Start { target, verbose, dry_run: true, .. } => {
            let mesh = context.mesh()?;
            let plans = planned(&mesh, target).await?;
            rehearse(context, &mesh, &plans, *verbose, MIGRATION).await
        }
        Migrate::Start { target, verbose, dry_run: false, yes } => {
            let mesh = context.mesh()?;
            let plans = planned(&mesh, target).await?;
            let how = How { verbose: *verbose, no_wait: true, ..How::asking(*yes) };
            let started = run_plans(context, &mesh, &plans, "start this migration", &how).await?;
            context
                .output
                .note(&format!("What is done, and who must act:\n  meshctl status {} --migration", target.service));
            Ok(started)
        }
        Migrate::Cutover { service, signing, no_wait } => cutover(context, service, signing, *no_wait).await,
        Migrate::Rollback { service, reason, yes, no_wait } => rollback(context, service, reason, *yes, *no_wait).await,
        Migrate::Finish { service, signing } => finish(context, service, signing).await,
    }
}

async fn planned(mesh: &Mesh, target: &MigrateTo) -> Result<Plans, Failure> {
    let plans = mesh.plan_migration(&target.service, target.to.as_ref()).await?;
    nothing_to_do(&plans, std::slice::from_ref(&target.service))?;
    Ok(plans)
}

pub async fn status(context: &Context, id: &ServiceId) -> Outcome {
    let mesh = context.mesh()?;
    let (service, seen) = find(&mesh, id).await?;
    let moving = match migration::run_of(&seen.run, MOVE) {
        Some(run) => mesh.run(run).await.ok(),
        None => None,
    };
    let standing = render::Standing { run: &seen.run, waits: &seen.waits, moving: moving.as_ref(), now: seen.now };
    context.output.either(&standing.json(&service), || standing.text(&service, context.output.paint))?;
    Ok(if seen.run.state.is_terminal() { exit_of(&[seen.run]) } else { Exit::Ok })
}

/// The migration in progress, or else the last one.
async fn find(mesh: &Mesh, id: &ServiceId) -> Result<(Service, Seen), Failure> {
    let service = mesh.find_service(id).await?;
    let service = service.ok_or_else(|| Failure::refused(format!("no service {id}: see `meshctl status`")))?;
    if let Some(run) = &service.procedure {
        let seen = mesh.see(run).await?;
        if seen.run.plan.is_migration() {
            return Ok((service, seen));
        }
    }
    let what = format!("{} {MIGRATION}", PlanKind::Procedure);
    let known = mesh.runs_without_workflows(id, RUNS_LOOKED_AT).await?;
    let Some(last) = known.iter().find(|run| run.kind == what) else {
        return Err(Failure::refused(format!("{id} has had no migration"))
            .hint(format!("`meshctl migrate start {id} --dry-run` shows what one would do")));
    };
    let run: RunId = last.run.parse().map_err(Failure::answer)?;
    Ok((service, mesh.see(&run).await?))
}

async fn going(mesh: &Mesh, id: &ServiceId) -> Result<(Service, Seen), Failure> {
    let (service, seen) = find(mesh, id).await?;
    match seen.run.state.is_terminal() {
        true => Err(Failure::refused(format!(
            "no migration of {id} is running. The last one ended: {}",
            seen.run.state.name()
        ))
        .hint(format!("`meshctl run show {}` shows what it did", seen.run.id))),
        false => Ok((service, seen)),
    }
}

/// Signs what the migration asks with this step. Returns how many people are still missing.
async fn answer(
    context: &Context,
    mesh: &Mesh,
    seen: &Seen,
    step: &str,
    signing: &Signing,
) -> Result<(Run, u32), Failure> {
    let step = StepId::new(step).map_err(Failure::answer)?;
    let run = &seen.run;
    if !migration::asked(run).iter().any(|asked| *asked.step == step) {
        let earliest = migration::earliest(run, seen.now).get(&step).copied().unwrap_or(seen.now);
        return Err(Failure::refused(format!(
            "it is too early: {}",
            render::what_is_left(run, &step, earliest, seen.now)
        ))
        .hint(format!("`meshctl status {} --migration` shows what it waits for", run.plan.service)));
    }
    let signer = signer(context, signing)?;
    let offer = Offer::approve(run, Some(&step), &signer.owner)?;
    sign(context, mesh, &signer, run, (&offer.to_string(), &offer.subject), signing).await
}

async fn cutover(context: &Context, id: &ServiceId, signing: &Signing, no_wait: bool) -> Outcome {
    let mesh = context.mesh()?;
    let (service, seen) = going(&mesh, id).await?;
    if migration::has_cut_over(&seen.run) {
        return Err(Failure::refused(format!("the cutover of {id} is over, and {} serves it", service.active))
            .hint(format!("`meshctl status {id} --migration` shows what is left")));
    }
    // Running the command again attaches to the cutover in progress.
    let has_begun = migration::run_of(&seen.run, MOVE).is_some();
    let run = if has_begun { seen.run } else { answer(context, &mesh, &seen, CUTOVER, signing).await?.0 };
    if no_wait {
        let value = json!({ "run": shapes::run(&run) });
        context
            .output
            .either(&value, || format!("{id} is moving to {}: `meshctl status {id} --migration`", run.plan.to))?;
        return Ok(Exit::Ok);
    }
    let moving = begun(&mesh, &run.id).await?;
    match follow_move(&mesh, &context.output, std::slice::from_ref(&moving)).await? {
        Followed::Interrupted => Ok(Exit::Interrupted),
        Followed::Settled(runs) => {
            let exit = exit_of(&runs);
            let value = json!({ "ok": exit == Exit::Ok, "runs": runs.iter().map(shapes::run).collect::<Vec<_>>() });
            context.output.either(&value, || runs.iter().map(|run| render::moved(run, exit == Exit::Ok)).collect())?;
            Ok(exit)
        }
    }
}

/// The cutover's own run, once the leader has started it.
async fn begun(mesh: &Mesh, migration: &RunId) -> Result<RunId, Failure> {
    let until = tokio::time::Instant::now() + STARTS_WITHIN;
    loop {
        let run = mesh.run(migration).await?;
        if let Some(moving) = migration::run_of(&run, MOVE) {
            return Ok(moving.clone());
        }
        if tokio::time::Instant::now() >= until {
            return Err(Failure::refused(format!(
                "the cutover has not begun yet: {migration} is {}",
                run.state.name()
            ))
            .hint(format!("`meshctl status {} --migration` shows what it waits for", run.plan.service)));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn rollback(context: &Context, id: &ServiceId, reason: &str, yes: bool, no_wait: bool) -> Outcome {
    let mesh = context.mesh()?;
    let (service, seen) = going(&mesh, id).await?;
    let run = &seen.run;
    if migration::is_displaced(run, &service.active) {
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
            "`meshctl run abort {} --reason TEXT` ends the clean-up; `meshctl run show {}` shows what was removed",
            run.id, run.id
        )));
    }
    if run.unwind.is_none() {
        context.output.note(&render::way_back(run, &service));
        let question = format!("Type {id} or yes to undo this migration:");
        confirm(&question, &["yes", id.as_str()], yes, "roll back")?;
        mesh.control(&run.id, Order::Abort(reason.to_owned())).await?;
    }
    if no_wait {
        let value = json!({ "run": run.id });
        context
            .output
            .either(&value, || format!("{id} is returning to {}: `meshctl status {id} --migration`", run.plan.from))?;
        return Ok(Exit::Ok);
    }
    match follow(&mesh, &context.output, std::slice::from_ref(&run.id)).await? {
        Followed::Interrupted => Ok(Exit::Interrupted),
        Followed::Settled(runs) => {
            let active = mesh.find_service(id).await?.map(|service| service.active);
            let is_back =
                runs.iter().all(|run| run.state == RunState::Compensated && active.as_ref() == Some(&run.plan.from));
            let value = json!({ "ok": is_back, "runs": runs.iter().map(shapes::run).collect::<Vec<_>>() });
            context.output.either(&value, || match is_back {
                true => format!("{id} is back in {}, as before the migration.", run.plan.from),
                false => format!("the rollback of {id} has not ended: meshctl status {id} --migration"),
            })?;
            Ok(if is_back { Exit::Ok } else { exit_of(&runs) })
        }
    }
}

async fn finish(context: &Context, id: &ServiceId, signing: &Signing) -> Outcome {
    let mesh = context.mesh()?;
    let (service, seen) = going(&mesh, id).await?;
    if let Some(expected) = migration::expected_region(&seen.run, &service.active) {
        return Err(Failure::refused(format!(
            "{} serves {id} now, but its migration expects it in {expected}: no region is removed",
            service.active
        ))
        .hint(format!("`meshctl status {id} --migration` shows how to continue")));
    }
    let (run, missing) = answer(context, &mesh, &seen, FINISH, signing).await?;
    let value = json!({ "run": shapes::run(&run), "missing": missing });
    context.output.either(&value, || match missing {
        0 => format!("{} is being removed: `meshctl status {id} --migration`", run.plan.from),
        missing => {
            format!("signed. Signatures still needed: {missing}. The next person runs:  meshctl migrate finish {id}")
        }
    })?;
    Ok(Exit::Ok)
}
