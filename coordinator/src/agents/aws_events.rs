//! Handles an AWS Health event that an agent reports. It is committed once, together with who sends its notifications, and
//! then acknowledged.

use mesh_core::apply::aws_event_command;
use mesh_core::model::time::duration_millis;
use mesh_core::state::aws_event::{AwsEventDetails, DirectDelivery};
use mesh_core::state::{RefusalCode, Reply};
use mesh_proto::v1;
use mesh_runtime::log_throttle::LogThrottle;
use tokio::time::Instant;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::refusal;
use crate::sessions::session::Session;
use crate::view;

static FULL_LOG_THROTTLE: LogThrottle = LogThrottle::new();

/// An error ends the session: the agent reports again in the next one.
pub async fn handle_report(
    node: &Node,
    session: &Session,
    report: v1::AwsEventReport,
) -> Result<v1::AwsEventAck, Status> {
    let v1::AwsEventReport { id, details, sent_by } = report;
    let invalid = |error: String| Status::invalid_argument(format!("AWS event: {error}"));
    let details = AwsEventDetails::try_from(details.unwrap_or_default()).map_err(|error| invalid(error.to_string()))?;
    let sent_by = sent_by.map(DirectDelivery::try_from).transpose().map_err(|error| invalid(error.to_string()))?;
    let region = session.region.clone();
    // A leader's state holds only committed events, so check it first. Proposing each repeat would add a refusal to the
    // audit.
    let now = node.now();
    let (is_known, is_duplicate, has_capacity) = node.replica.with_cluster(|cluster| {
        let event = cluster.events.get(&id);
        (
            event.is_some(),
            event.is_some_and(|event| !event.is_new_report(&region, sent_by.as_ref())),
            cluster.events.has_capacity(now),
        )
    });
    if is_duplicate {
        return Ok(v1::AwsEventAck { id, duplicate: true, retry_later: false });
    }
    if !is_known && !has_capacity {
        if let Some(suppressed) = FULL_LOG_THROTTLE.log("full") {
            warn!(event = %id, suppressed, "AWS events stay queued until the notifications of earlier events are sent");
        }
        return Ok(v1::AwsEventAck { id, duplicate: false, retry_later: true });
    }
    let (started_at, view) = (Instant::now(), view::build(node, now).connected);
    let command =
        node.replica.with_cluster(|cluster| aws_event_command(cluster, &view, region, (id.clone(), details), sent_by));
    let reply = node.replica.propose(command).await.map_err(|error| refusal::from_consensus(&error))?;
    let duplicate = match reply {
        Reply::Refused(refused) if refused.code == RefusalCode::Precondition => {
            return Ok(v1::AwsEventAck { id, duplicate: false, retry_later: true });
        }
        Reply::Refused(refused) => {
            if refused.code != RefusalCode::Conflict {
                warn!(agent = %session.agent, event = %id, reason = %refused, "an AWS event is dropped");
            }
            true
        }
        Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. } => is_known,
    };
    let commit_ms = duration_millis(started_at.elapsed());
    info!(agent = %session.agent, region = %session.region, event = %id, duplicate, commit_ms, "AWS event reported");
    Ok(v1::AwsEventAck { id, duplicate, retry_later: false })
}
