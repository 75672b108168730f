//! `run show`: the result of a run, for people who were not there.

use mesh_core::model::ids::Hash32;
use mesh_core::state::Service;
use mesh_view::document::{html, markdown};
use mesh_view::report::{self, AuditHead, Report, standby};
use serde_json::json;

use super::{Context, import};
use crate::args::report::{Format, Report as Asked};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::render::document;
use crate::render::status::View;

/// The number of log entries searched for the newest audit record. Some entries, such as a new leader's first, have no
/// record, but only a few in a row.
const LOOK_BACK: u64 = 32;
/// The number of the service's newest runs that are searched for runs after the reported one.
const LATER_RUNS: u32 = 100;

pub async fn report(context: &Context, args: &Asked) -> Outcome {
    let report = gather(&context.mesh()?, args).await?;
    let Some(format) = args.format() else {
        let text = || document::write(&report.brief(), context.output.paint);
        context.output.either(&report::json(&report), text)?;
        return Ok(Exit::Ok);
    };
    let text = match format {
        Format::Md => markdown::write(&report.title(), &report.full()),
        Format::Html => html::write(&report.title(), &report.full()),
        Format::Json => report::json(&report).to_string() + "\n",
    };
    let Some(file) = &args.output else {
        context.output.data(&text);
        return Ok(Exit::Ok);
    };
    import::save(file, &text)?;
    context.output.either(&json!({ "ok": true, "file": file }), || format!("the report is in {}", file.display()))?;
    Ok(Exit::Ok)
}

async fn gather(mesh: &Mesh, args: &Asked) -> Result<Report, Failure> {
    let (run, left_out, _) = mesh.why(&args.run).await?;
    let view = View::of(mesh.status(false).await?)?;
    // A report without the audit's head is better than no report.
    let head = newest_record(mesh, view.applied_index).await.unwrap_or_default();
    let service = view.services.get(&run.plan.service);
    let left_behind = |service: &Service| service.left_behind.iter().find(|left| left.run == run.id).cloned();
    // The service's later runs.
    let runs = mesh.runs_without_workflows(&run.plan.service, LATER_RUNS).await.unwrap_or_default();
    Ok(Report {
        objectives: service.map(|service| service.manifest.objectives.clone()),
        standby: service.and_then(|service| standby(&run, service, &runs)),
        open: view.attention_of(&run.plan.service),
        left_behind: service.and_then(left_behind),
        mesh: view.mesh,
        at: view.now,
        run,
        left_out,
        head,
    })
}

async fn newest_record(mesh: &Mesh, applied: u64) -> Result<Option<AuditHead>, Failure> {
    let mut stream = mesh.audit(applied.saturating_sub(LOOK_BACK)).await?;
    let mut head = None;
    while let Some(record) = stream.next().await? {
        let hash = <[u8; 32]>::try_from(record.hash.as_slice()).map(Hash32);
        head = hash.ok().map(|hash| AuditHead { index: record.index, hash });
    }
    Ok(head)
}
