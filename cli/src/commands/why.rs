//! `why`, for a service or a run.

use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_runtime::clock::unix_now;
use mesh_view::{evaluation, report};

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::{Mesh, WhyNot};
use crate::render::status::View;
use crate::render::{attention as needs, document, text, why as render};

/// The names of services and runs have the same syntax, so the mesh is asked whether there is such a service.
pub async fn service_or_run(context: &Context, name: &str, to: Option<&RegionId>) -> Outcome {
    let mesh = context.mesh()?;
    let service = ServiceId::new(name).map_err(|error| Failure::usage(error.to_string()))?;
    if to.is_some() || mesh.find_service(&service).await?.is_some() {
        return why_not(context, &service, to).await;
    }
    let run = RunId::new(name).map_err(|error| Failure::usage(error.to_string()))?;
    why(context, &run).await.map_err(|failure| match failure.exit == Exit::Refused {
        true => failure.hint(format!("there is no service {name} either: see `meshctl status` and `meshctl run list`")),
        false => failure,
    })
}

async fn why(context: &Context, run: &RunId) -> Outcome {
    let mesh = context.mesh()?;
    let (run, left_out, attention) = mesh.why(run).await?;
    let aws = aws_health(&mesh, &run.plan.service, Some(run.started_at)).await;
    let now = unix_now();
    let value = evaluation::why(&run, left_out, &attention, &aws);
    context.output.either(&value, || {
        let paint = context.output.paint;
        let cause = match render::cause(&run) {
            Some(judged) => render::acted(judged, paint),
            None => render::asked(&run),
        };
        let timeline = document::write(&report::timeline(&run), paint);
        format!("{}{cause}\n{}{timeline}", needs::section(&attention, now, paint), lines(&aws))
    })?;
    Ok(Exit::Ok)
}

/// The AWS Health events at `then`, or now. They are only information for people, so a failure to read them is ignored.
async fn aws_health(mesh: &Mesh, service: &ServiceId, then: Option<Timestamp>) -> Vec<String> {
    let Some(view) = mesh.status(false).await.ok().and_then(|status| View::of(status).ok()) else { return Vec::new() };
    view.services.get(service).map(|found| view.aws_health(found, then.unwrap_or(view.now))).unwrap_or_default()
}

fn lines(aws: &[String]) -> String {
    aws.iter().map(|line| format!("{line}\n")).collect()
}

async fn why_not(context: &Context, service: &ServiceId, to: Option<&RegionId>) -> Outcome {
    let mesh = context.mesh()?;
    let WhyNot { judged, passed_on, attention } = mesh.why_not_in_full(service, to).await?;
    // The notices only supplement the judgement, so a failure to read them is ignored.
    let episodes = mesh.find_service(service).await.ok().flatten().map(|service| service.episodes).unwrap_or_default();
    let aws = aws_health(&mesh, service, None).await;
    let beside = evaluation::WhyNotContext { attention, episodes, aws_health: aws, passed_on };
    let value = evaluation::why_not(&judged, &beside);
    context.output.either(&value, || {
        let judgement = render::judgement(&judged, context.output.paint) + &render::passed_on(&beside.passed_on);
        let notified: Vec<String> = text::episodes(&beside.episodes).iter().map(|line| format!("\n{line}\n")).collect();
        let needs = needs::section(&beside.attention, judged.at, context.output.paint);
        format!("{needs}{}\n{}{}", judgement.trim_end(), lines(&beside.aws_health), notified.concat())
    })?;
    Ok(Exit::Ok)
}
