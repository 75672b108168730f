//! How the requests to a service's names are spread, by what its load balancers counted.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use mesh_core::diagnostics::Finding;
use mesh_core::diagnostics::shares::{Measure, destinations, judge};
use mesh_core::manifest::TrafficRecord;

use super::{Scene, agent_itself, bounded, failed};
use crate::aws::cloudwatch::CloudWatch;
use crate::aws::error::ReadError;
use crate::clients::{counted, whole_minute};

/// Load balancers publish a minute up to three minutes late.
const PUBLISHED_AFTER: Duration = Duration::from_secs(180);
const COUNTED: Duration = Duration::from_secs(300);

pub(super) async fn look(scene: &Scene<'_>, measure: &Measure) -> Vec<Finding> {
    let names = measure.manifest.shared_names().map(|record| async move {
        let subject = format!("traffic {}", record.record);
        bounded(&subject, of_name(scene, measure, record)).await.unwrap_or_else(|finding| finding)
    });
    join_all(names).await
}

async fn of_name(scene: &Scene<'_>, measure: &Measure, record: &TrafficRecord) -> Finding {
    let subject = format!("traffic {}", record.record);
    let destinations = match destinations(&measure.manifest, record) {
        Ok(destinations) => destinations,
        Err(reason) => return Finding::ok(subject, format!("how its requests are spread is not known: {reason}")),
    };
    let until = whole_minute(agent_itself::now()).minus(PUBLISHED_AFTER);
    let (aws, config) = (&scene.aws, &scene.config.aws);
    let asked = destinations.iter().map(|(name, balancers)| async move {
        let each = balancers.iter().map(|(balancer, region)| async move {
            let cloudwatch = CloudWatch::elsewhere(aws, region, config.cloudwatch_period_s, config.call_timeout);
            counted(&cloudwatch, balancer, until.minus(COUNTED), until).await
        });
        let requests: f64 = try_join_all(each).await?.into_iter().sum();
        Ok::<_, ReadError>((name.clone(), requests))
    });
    match try_join_all(asked).await {
        Ok(counted) => judge(&record.record, &measure.shares, &BTreeMap::from_iter(counted)),
        Err(error) => failed(&subject, error),
    }
}
