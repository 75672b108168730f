//! An agent has heard of an event of AWS Health: it is committed once, and then acknowledged.

use mesh_core::aws_event::{self, AwsFacts};
use mesh_core::fleet::{Command, Fleet, RefusalCode, Reply};
use mesh_core::ids::RegionId;
use mesh_proto::v1;
use mesh_runtime::seldom::Seldom;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::refusal;
use crate::sessions::session::Session;

static FULL: Seldom = Seldom::new();

/// An error ends the session: the agent reports again in the next one.
pub async fn note(node: &Node, session: &Session, report: v1::AwsEventReport) -> Result<v1::AwsEventNoted, Status> {
    let v1::AwsEventReport { id, facts, sent_by } = report;
    let invalid = |error: String| Status::invalid_argument(format!("AWS event: {error}"));
    let facts = AwsFacts::try_from(facts.unwrap_or_default()).map_err(|error| invalid(error.to_string()))?;
    let region = session.region.clone();
    // What is in the state of a leader is committed. A refusal would be an entry of the audit for each repeat.
    let now = node.now();
    let (known, heard, has_room) = node.replica.with_fleet(|fleet| {
        let has_room = aws_event::has_room(&fleet.events, now);
        (fleet.events.contains_key(&id), is_heard(fleet, &id, &region), has_room)
    });
    if heard {
        return Ok(v1::AwsEventNoted { id, duplicate: true, later: false });
    }
    if !known && !has_room {
        if let Some(kept_back) = FULL.log("full") {
            warn!(event = %id, kept_back, "AWS events wait in the queues until people have heard of others");
        }
        return Ok(v1::AwsEventNoted { id, duplicate: false, later: true });
    }
    let command = Command::NoteAwsEvent { id: id.clone(), region, facts, sent_by };
    let reply = node.replica.propose(command).await.map_err(|error| refusal::of_consensus(&error))?;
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
    info!(agent = %session.agent, region = %session.region, event = %id, duplicate, "AWS event reported");
    Ok(v1::AwsEventNoted { id, duplicate, later: false })
}

fn is_heard(fleet: &Fleet, id: &str, region: &RegionId) -> bool {
    fleet.events.get(id).is_some_and(|event| event.heard_in.contains(region))
}
