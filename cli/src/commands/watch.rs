//! `status --watch`: prints a line for each change in the mesh's judgements and actions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_core::model::ids::ServiceId;
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::status;
use crate::render::text;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Watching ends if no coordinator answers for this long.
const SILENCE_MAX: Duration = Duration::from_secs(300);

pub async fn watch(context: &Context, service: Option<&ServiceId>) -> Outcome {
    tokio::select! {
        ended = follow(context, service) => ended,
        _ = tokio::signal::ctrl_c() => Ok(Exit::Interrupted),
    }
}

/// `service`: only this one.
async fn follow(context: &Context, service: Option<&ServiceId>) -> Outcome {
    let mesh = context.mesh()?;
    let mut said: BTreeMap<String, String> = BTreeMap::new();
    let mut heard = Instant::now();
    loop {
        match mesh.status(false).await {
            Ok(answer) => {
                heard = Instant::now();
                let mut view = status::View::of(answer)?;
                view.services.retain(|id, _| service.is_none_or(|service| service == id));
                let now = status::lines(&view);
                for (subject, line) in &now {
                    if said.get(subject) != Some(line) {
                        show(context, &view, subject, line)?;
                    }
                }
                said = now;
            }
            Err(failure) if heard.elapsed() >= SILENCE_MAX => return Err(failure),
            Err(failure) => {
                let lost = format!("no answer: {failure}");
                if said.insert("answer".to_owned(), lost.clone()).as_ref() != Some(&lost) {
                    context.output.note(&lost);
                }
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// With `--json` one value a line.
fn show(context: &Context, view: &status::View, subject: &str, line: &str) -> Result<(), Failure> {
    let value = json!({ "at": view.now, "subject": subject, "text": line });
    context.output.either(&value, || format!("{}  {line}", text::time(view.now)))
}
