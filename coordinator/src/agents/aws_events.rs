//! Handles an AWS Health event that an agent reports. It is committed once, together with who sends its notices, and
//! then acknowledged.

use mesh_core::apply::report_of_aws_event;
use mesh_core::model::time::duration_millis;
use mesh_core::state::aws_event::{AwsFacts, SentBy};
use mesh_core::state::{RefusalCode, Reply};
use mesh_proto::v1;
use mesh_runtime::seldom::Seldom;
use tokio::time::Instant;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::refusal;
use crate::sessions::session::Session;
use crate::view;

static FULL: Seldom = Seldom::new();

/// An error ends the session: the agent reports again in the next one.
pub async fn note(node: &Node, session: &Session, report: v1::AwsEventReport) -> Result<v1::AwsEventNoted, Status> {
    let v1::AwsEventReport { id, facts, sent_by } = report;
    let invalid = |error: String| Status::invalid_argument(format!("AWS event: {error}"));
    let facts = AwsFacts::try_from(facts.unwrap_or_default()).map_err(|error| invalid(error.to_string()))?;
    let sent_by = sent_by.map(SentBy::try_from).transpose().map_err(|error| invalid(error.to_string()))?;
    let region = session.region.clone();
    // A leader's state holds only committed events, so check it first. Proposing each repeat would add a refusal to the
    // audit.
    let now = node.now();
    let (known, heard, has_room) = node.replica.with_fleet(|fleet| {
        let known = fleet.events.get(&id);
        (
            known.is_some(),
            known.is_some_and(|known| !known.is_news(&region, sent_by.as_ref())),
            fleet.events.has_room(now),
        )
    });
    if heard {
        return Ok(v1::AwsEventNoted { id, duplicate: true, later: false });
    }
    if !known && !has_room {
        if let Some(kept_back) = FULL.log("full") {
            warn!(event = %id, kept_back, "AWS events wait in the queues until people were notified of earlier ones");
        }
        return Ok(v1::AwsEventNoted { id, duplicate: false, later: true });
    }
    let (began, view) = (Instant::now(), view::build(node, now).connected);
    let command =
        node.replica.with_fleet(|fleet| report_of_aws_event(fleet, &view, region, (id.clone(), facts), sent_by));
    let reply = node.replica.propose(command).await.map_err(|error| refusal::from_consensus(&error))?;
    let duplicate = match reply {
        Reply::Refused(refused) if refused.code == RefusalCode::Precondition => {
            return Ok(v1::AwsEventNoted { id, duplicate: false, later: true });
        }
        Reply::Refused(refused) => {
            if refused.code != RefusalCode::Conflict {
                warn!(agent = %session.agent, event = %id, reason = %refused, "an AWS event is dropped");
            }
            true
        }
        Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. } => known,
    };
    let commit_ms = duration_millis(began.elapsed());
    info!(agent = %session.agent, region = %session.region, event = %id, duplicate, commit_ms, "AWS event reported");
    Ok(v1::AwsEventNoted { id, duplicate, later: false })
}
