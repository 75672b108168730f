//! `status --watch`: prints a line for each change in the mesh's evaluations and actions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_core::model::ids::ServiceId;
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::status;
use crate::render::text;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Watching ends if no coordinator answers for this long.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(300);

pub async fn watch(context: &Context, service: Option<&ServiceId>) -> CommandResult {
    tokio::select! {
        result = follow(context, service) => result,
        _ = tokio::signal::ctrl_c() => Ok(Exit::Interrupted),
    }
}

/// `service`: only this one.
async fn follow(context: &Context, service: Option<&ServiceId>) -> CommandResult {
    let mesh = context.mesh()?;
    let mut printed: BTreeMap<String, String> = BTreeMap::new();
    let mut last_seen = Instant::now();
    loop {
        match mesh.status(false).await {
            Ok(response) => {
                last_seen = Instant::now();
                let mut view = status::MeshStatus::from_proto(response)?;
                view.services.retain(|id, _| service.is_none_or(|service| service == id));
                let current = status::lines(&view);
                for (subject, line) in &current {
                    if printed.get(subject) != Some(line) {
                        show(context, &view, subject, line)?;
                    }
                }
                printed = current;
            }
            Err(failure) if last_seen.elapsed() >= UNREACHABLE_TIMEOUT => return Err(failure),
            Err(failure) => {
                let error_line = format!("no answer: {failure}");
                if printed.insert("answer".to_owned(), error_line.clone()).as_ref() != Some(&error_line) {
                    context.output.note(&error_line);
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// With `--json` one value a line.
fn show(context: &Context, view: &status::MeshStatus, subject: &str, line: &str) -> Result<(), Failure> {
    let value = json!({ "at": view.now, "subject": subject, "text": line });
    context.output.emit(&value, || format!("{}  {line}", text::time(view.now)))
}
