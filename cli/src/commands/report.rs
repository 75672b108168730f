//! `run show`: the report of a run.

use mesh_core::model::ids::Hash32;
use mesh_core::state::Service;
use mesh_view::document::{html, markdown};
use mesh_view::report::{self, AuditHead, RunReport, standby_gap};
use serde_json::json;

use super::{Context, import};
use crate::args::report::{ReportArgs, ReportFormat};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::render::document;
use crate::render::status::MeshStatus;

/// The number of log entries searched for the newest audit record. Some entries, such as a new leader's first, have no
/// record, but only a few in a row.
const AUDIT_SEARCH_LIMIT: u64 = 32;
/// The number of the service's newest runs that are searched for runs after the reported one.
const RUN_SEARCH_LIMIT: u32 = 100;

pub async fn report(context: &Context, args: &ReportArgs) -> CommandResult {
    let report = build_report(&context.mesh()?, args).await?;
    let Some(format) = args.format() else {
        let text = || document::write(&report.brief(), context.output.style);
        context.output.emit(&report::json(&report), text)?;
        return Ok(Exit::Ok);
    };
    let text = match format {
        ReportFormat::Md => markdown::write(&report.title(), &report.full()),
        ReportFormat::Html => html::write(&report.title(), &report.full()),
        ReportFormat::Json => report::json(&report).to_string() + "\n",
    };
    let Some(file) = &args.output else {
        context.output.data(&text);
        return Ok(Exit::Ok);
    };
    import::save(file, &text)?;
    context.output.emit(&json!({ "ok": true, "file": file }), || format!("the report is in {}", file.display()))?;
    Ok(Exit::Ok)
}

async fn build_report(mesh: &Mesh, args: &ReportArgs) -> Result<RunReport, Failure> {
    let (run, omitted, _) = mesh.explain_run(&args.run).await?;
    let view = MeshStatus::from_proto(mesh.status(false).await?)?;
    // A report without the audit's head is better than no report.
    let audit_head = newest_record(mesh, view.applied_index).await.unwrap_or_default();
    let service = view.services.get(&run.plan.service);
    let lost_writes = |service: &Service| service.lost_writes.iter().find(|entry| entry.run == run.id).cloned();
    // The service's later runs.
    let runs = mesh.runs_without_workflows(&run.plan.service, RUN_SEARCH_LIMIT).await.unwrap_or_default();
    Ok(RunReport {
        objectives: service.map(|service| service.manifest.objectives.clone()),
        standby: service.and_then(|service| standby_gap(&run, service, &runs)),
        open_alerts: view.alert_conditions_for(&run.plan.service),
        lost_writes: service.and_then(lost_writes),
        mesh: view.mesh,
        at: view.now,
        run,
        omitted,
        audit_head,
    })
}

async fn newest_record(mesh: &Mesh, applied: u64) -> Result<Option<AuditHead>, Failure> {
    let mut stream = mesh.audit(applied.saturating_sub(AUDIT_SEARCH_LIMIT)).await?;
    let mut head = None;
    while let Some(record) = stream.next().await? {
        let hash = <[u8; 32]>::try_from(record.hash.as_slice()).map(Hash32);
        head = hash.ok().map(|hash| AuditHead { index: record.index, hash });
    }
    Ok(head)
}
