//! `alert list`: who was notified of what, and what failed; `alert test` tries every channel, `alert ack` ends reminders.

use std::time::Duration;

use mesh_core::alerts::Kind;
use mesh_core::model::ids::ServiceId;
use mesh_view::notifications::{self, Line, State};
use tokio::time::{Instant, sleep};

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::status::View;
use crate::render::table::Table;
use crate::render::text;

const POLL: Duration = Duration::from_millis(300);
/// An agent tries for a minute, and another one after it.
const TEST_MAX: Duration = Duration::from_secs(150);
/// A notice that was refused counts as failed if no other agent tries it within this time.
const REFUSED_FOR: Duration = Duration::from_secs(5);

pub async fn list(context: &Context, service: Option<&ServiceId>) -> Outcome {
    let view = View::of(context.mesh()?.status(false).await?)?;
    if let Some(missing) = service.filter(|id| !view.services.contains_key(*id)) {
        return Err(Failure::new(Exit::Refused, format!("no service {missing}")).hint("`meshctl status` lists them"));
    }
    let wanted = |id: &ServiceId| service.is_none_or(|wanted| wanted == id);
    let lines = notifications::all(&view, &wanted);
    context.output.either(&notifications::json(&lines), || match lines.is_empty() {
        true => "No notifications yet. `meshctl alert test SERVICE` sends a test through each channel.".to_owned(),
        false => shown(&lines, notifications::unknown(&lines), context.output.paint.width),
    })?;
    Ok(Exit::Ok)
}

pub async fn test(context: &Context, service: &ServiceId) -> Outcome {
    let mesh = context.mesh()?;
    mesh.test_notices(service).await?;
    context.output.note(&format!("a test notice about {service} goes through each channel"));
    let (began, mut refused_since) = (Instant::now(), None);
    let lines = loop {
        let found = mesh.find_service(service).await?;
        let lines = found.map(|service| notifications::lines(&service, |kind| kind == Kind::Test)).unwrap_or_default();
        let waits = lines.iter().any(|line| line.state == State::Waiting);
        let refused = lines.iter().any(|line| line.state == State::NotSent);
        if waits || !refused {
            refused_since = None;
        }
        let given_up = refused && refused_since.get_or_insert_with(Instant::now).elapsed() >= REFUSED_FOR;
        if !waits && (!refused || given_up) || began.elapsed() >= TEST_MAX {
            break lines;
        }
        sleep(POLL).await;
    };
    let all_sent = lines.iter().all(|line| line.state == State::Sent);
    context.output.either(
        &serde_json::json!({ "service": service, "notices": lines, "all_sent": all_sent }),
        || {
            let mut table = Table::new(&["channel", "result", "detail"]);
            for line in &lines {
                table.row(vec![line.channel.clone(), line.state.shown().to_owned(), line.detail.clone()]);
            }
            table.render("", context.output.paint.width).trim_end().to_owned()
        },
    )?;
    Ok(if all_sent { Exit::Ok } else { Exit::Failed })
}

pub async fn acknowledge(context: &Context, service: &ServiceId) -> Outcome {
    context.mesh()?.acknowledge_notices(service).await?;
    context.output.either(&serde_json::json!({ "service": service, "acknowledged": true }), || {
        format!("No more reminders about what is open for {service} now. New problems notify people again.")
    })?;
    Ok(Exit::Ok)
}

fn shown(lines: &[Line], unknown: usize, width: usize) -> String {
    let mut table = Table::new(&["when", "notice", "channel", "result", "detail"]);
    for line in lines {
        table.row(vec![
            text::minute(line.at),
            line.subject.clone(),
            line.channel.clone(),
            line.state.shown().to_owned(),
            line.detail.clone(),
        ]);
    }
    let mut out = table.render("", width).trim_end().to_owned();
    if unknown > 0 {
        out.push_str(&format!(
            "\n\nUNKNOWN: {unknown} may not have arrived. They are not sent again, since they could then arrive twice."
        ));
    }
    let marked = notifications::marked(lines);
    if marked > 0 {
        out.push_str(&format!("\n\nMarked: {marked} may have arrived twice, and said so."));
    }
    out
}
