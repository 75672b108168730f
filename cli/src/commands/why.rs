//! `why`, for a service or a run.

use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_runtime::clock::unix_now;
use mesh_view::{evaluation, report};

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::{EvaluationDetails, Mesh};
use crate::render::status::MeshStatus;
use crate::render::{alerts as needs, document, text, why as render};

/// The names of services and runs have the same syntax, so the mesh is asked whether there is such a service.
pub async fn service_or_run(context: &Context, name: &str, to: Option<&RegionId>) -> CommandResult {
    let mesh = context.mesh()?;
    let service = ServiceId::new(name).map_err(|error| Failure::usage(error.to_string()))?;
    if to.is_some() || mesh.find_service(&service).await?.is_some() {
        return explain_service(context, &service, to).await;
    }
    let run = RunId::new(name).map_err(|error| Failure::usage(error.to_string()))?;
    explain_run(context, &run).await.map_err(|failure| match failure.exit == Exit::Refused {
        true => failure.hint(format!("there is no service {name} either: see `meshctl status` and `meshctl run list`")),
        false => failure,
    })
}

async fn explain_run(context: &Context, run: &RunId) -> CommandResult {
    let mesh = context.mesh()?;
    let (run, omitted, alert_conditions) = mesh.explain_run(run).await?;
    let aws = aws_health(&mesh, &run.plan.service, Some(run.started_at)).await;
    let now = unix_now();
    let value = evaluation::run_json(&run, omitted, &alert_conditions, &aws);
    context.output.emit(&value, || {
        let style = context.output.style;
        let cause = match render::cause(&run) {
            Some(record) => render::automatic_cause(record, style),
            None => render::manual_cause(&run),
        };
        let timeline = document::write(&report::timeline(&run), style);
        format!("{}{cause}\n{}{timeline}", needs::section(&alert_conditions, now, style), lines(&aws))
    })?;
    Ok(Exit::Ok)
}

/// The AWS Health events at `at`, or now. They are informational, so a failure to read them is ignored.
async fn aws_health(mesh: &Mesh, service: &ServiceId, at: Option<Timestamp>) -> Vec<String> {
    let Some(view) = mesh.status(false).await.ok().and_then(|status| MeshStatus::from_proto(status).ok()) else {
        return Vec::new();
    };
    view.services.get(service).map(|state| view.aws_health(state, at.unwrap_or(view.now))).unwrap_or_default()
}

fn lines(aws: &[String]) -> String {
    aws.iter().map(|line| format!("{line}\n")).collect()
}

async fn explain_service(context: &Context, service: &ServiceId, to: Option<&RegionId>) -> CommandResult {
    let mesh = context.mesh()?;
    let EvaluationDetails { evaluation: record, forwarded, alert_conditions } =
        mesh.evaluation_details(service, to).await?;
    // The notifications only supplement the evaluation, so a failure to read them is ignored.
    let alerts = mesh.find_service(service).await.ok().flatten().map(|service| service.alerts).unwrap_or_default();
    let aws = aws_health(&mesh, service, None).await;
    let details = evaluation::EvaluationContext { alert_conditions, alerts, aws_health: aws, forwarded };
    let value = evaluation::service_json(&record, &details);
    context.output.emit(&value, || {
        let rendered = render::evaluation(&record, context.output.style) + &render::forwarded(&details.forwarded);
        let notified: Vec<String> = text::alerts(&details.alerts).iter().map(|line| format!("\n{line}\n")).collect();
        let alerts_section = needs::section(&details.alert_conditions, record.at, context.output.style);
        format!("{alerts_section}{}\n{}{}", rendered.trim_end(), lines(&details.aws_health), notified.concat())
    })?;
    Ok(Exit::Ok)
}
