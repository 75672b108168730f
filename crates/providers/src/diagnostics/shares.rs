//! The distribution of requests to a service's DNS names, from its load balancers' metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use mesh_core::diagnostics::Diagnostic;
use mesh_core::diagnostics::shares::{MeasureParams, destinations, evaluate};
use mesh_core::manifest::TrafficRecord;

use super::{DiagnosticContext, agent, read_failure, with_timeout};
use crate::aws::cloudwatch::CloudWatch;
use crate::aws::error::ReadError;
use crate::clients::{floor_to_minute, total_traffic};

/// Load balancers publish a minute up to three minutes late.
const PUBLISH_DELAY: Duration = Duration::from_secs(180);
const WINDOW: Duration = Duration::from_secs(300);

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, measure: &MeasureParams) -> Vec<Diagnostic> {
    let names = measure.manifest.shared_names().map(|record| async move {
        let subject = format!("traffic {}", record.record);
        with_timeout(&subject, measure_record(context, measure, record)).await.unwrap_or_else(|finding| finding)
    });
    join_all(names).await
}

async fn measure_record(
    context: &DiagnosticContext<'_>,
    measure: &MeasureParams,
    record: &TrafficRecord,
) -> Diagnostic {
    let subject = format!("traffic {}", record.record);
    let destinations = match destinations(&measure.manifest, record) {
        Ok(destinations) => destinations,
        Err(reason) => return Diagnostic::ok(subject, format!("its request distribution is unknown: {reason}")),
    };
    let until = floor_to_minute(agent::now()).minus(PUBLISH_DELAY);
    let (aws, config) = (&context.aws, &context.config.aws);
    let queries = destinations.iter().map(|(name, balancers)| async move {
        let per_balancer = balancers.iter().map(|(balancer, region)| async move {
            let cloudwatch = CloudWatch::cross_region(aws, region, config.cloudwatch_period_s, config.call_timeout);
            total_traffic(&cloudwatch, balancer, until.minus(WINDOW), until).await
        });
        let requests: f64 = try_join_all(per_balancer).await?.into_iter().sum();
        Ok::<_, ReadError>((name.clone(), requests))
    });
    match try_join_all(queries).await {
        Ok(counts) => evaluate(&record.record, &measure.shares, &BTreeMap::from_iter(counts)),
        Err(error) => read_failure(&subject, error),
    }
}
