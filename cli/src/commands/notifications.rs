//! `alert list` shows notifications and their delivery, `alert test` tests every receiver, and `alert ack` ends
//! reminders.

use std::time::Duration;

use mesh_core::alerts::AlertKind;
use mesh_core::model::ids::ServiceId;
use mesh_view::notifications::{self, Delivery, DeliveryStatus};
use tokio::time::{Instant, sleep};

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::status::MeshStatus;
use crate::render::table::Table;
use crate::render::text;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// An agent tries for a minute, and another one after it.
const TEST_TIMEOUT: Duration = Duration::from_secs(150);
/// A notification that was refused counts as failed if no other agent tries it within this time.
const RETRY_GRACE_PERIOD: Duration = Duration::from_secs(5);

pub async fn list(context: &Context, service: Option<&ServiceId>) -> CommandResult {
    let view = MeshStatus::from_proto(context.mesh()?.status(false).await?)?;
    if let Some(missing) = service.filter(|id| !view.services.contains_key(*id)) {
        return Err(Failure::new(Exit::Refused, format!("no service {missing}")).hint("`meshctl status` lists them"));
    }
    let selected = |id: &ServiceId| service.is_none_or(|selected| selected == id);
    let deliveries = notifications::all(&view, &selected);
    context.output.emit(&notifications::json(&deliveries), || match deliveries.is_empty() {
        true => "No notifications yet. `meshctl alert test SERVICE` sends a test to each receiver.".to_owned(),
        false => render_table(&deliveries, notifications::count_unknown(&deliveries), context.output.style.width),
    })?;
    Ok(Exit::Ok)
}

pub async fn test(context: &Context, service: &ServiceId) -> CommandResult {
    let mesh = context.mesh()?;
    mesh.test_notifications(service).await?;
    context.output.note(&format!("sending a test notification about {service} to each receiver"));
    let (started_at, mut refused_since) = (Instant::now(), None);
    let deliveries = loop {
        let state = mesh.find_service(service).await?;
        let deliveries = state
            .map(|service| notifications::for_service(&service, |kind| kind == AlertKind::Test))
            .unwrap_or_default();
        let is_pending = deliveries.iter().any(|delivery| delivery.state == DeliveryStatus::Waiting);
        let refused = deliveries.iter().any(|delivery| delivery.state == DeliveryStatus::NotSent);
        if is_pending || !refused {
            refused_since = None;
        }
        let has_failed = refused && refused_since.get_or_insert_with(Instant::now).elapsed() >= RETRY_GRACE_PERIOD;
        if !is_pending && (!refused || has_failed) || started_at.elapsed() >= TEST_TIMEOUT {
            break deliveries;
        }
        sleep(POLL_INTERVAL).await;
    };
    let all_sent = deliveries.iter().all(|delivery| delivery.state == DeliveryStatus::Sent);
    context.output.emit(
        &serde_json::json!({ "service": service, "notifications": deliveries, "all_sent": all_sent }),
        || {
            let mut table = Table::new(&["receiver", "result", "detail"]);
            for delivery in &deliveries {
                table.row(vec![delivery.channel.clone(), delivery.state.label().to_owned(), delivery.detail.clone()]);
            }
            table.render("", context.output.style.width).trim_end().to_owned()
        },
    )?;
    Ok(if all_sent { Exit::Ok } else { Exit::Failed })
}

pub async fn acknowledge(context: &Context, service: &ServiceId) -> CommandResult {
    context.mesh()?.acknowledge_notifications(service).await?;
    context.output.emit(&serde_json::json!({ "service": service, "acknowledged": true }), || {
        format!("No more reminders for the open alerts of {service}. New alerts still send notifications.")
    })?;
    Ok(Exit::Ok)
}

fn render_table(deliveries: &[Delivery], unknown: usize, width: usize) -> String {
    let mut table = Table::new(&["when", "notification", "receiver", "result", "detail"]);
    for delivery in deliveries {
        table.row(vec![
            text::minute(delivery.at),
            delivery.subject.clone(),
            delivery.channel.clone(),
            delivery.state.label().to_owned(),
            delivery.detail.clone(),
        ]);
    }
    let mut out = table.render("", width).trim_end().to_owned();
    if unknown > 0 {
        out.push_str(&format!(
            "\n\nUNKNOWN: {unknown} may not have arrived. They are not sent again, since they could then arrive twice."
        ));
    }
    let possible_duplicates = notifications::count_possible_duplicates(deliveries);
    if possible_duplicates > 0 {
        out.push_str(&format!(
            "\n\nPossible duplicates: {possible_duplicates} may have arrived twice, and were marked accordingly."
        ));
    }
    out
}
