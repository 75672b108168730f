//! Membership of the coordinators.

use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::auth::membership_subject;
use mesh_proto::v1::{AddLearner, Membership, change_membership_request::Change};
use mesh_runtime::client::CallLimits;
use serde_json::json;

use super::keys::{load_approvals, with_approval_hint};
use super::{Context, agents, backup};
use crate::args::admin::{ApprovalArgs, ClusterCommand, NodeChangeArgs};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::profile::{self, Profile};
use crate::prompt::confirm;
use crate::render::status;

/// The limits for querying one coordinator's membership, which it serves from memory.
const PER_COORDINATOR_LIMITS: CallLimits =
    CallLimits { per_try: Duration::from_secs(3), total: Duration::from_secs(3) };
/// Bootstrapping ends with the election of the first leader.
const BOOTSTRAP_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(15), total: Duration::from_secs(30) };
/// How long to wait for all coordinators to start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub async fn cluster(context: &Context, command: ClusterCommand) -> CommandResult {
    match command {
        ClusterCommand::Members => {
            let membership = context.mesh()?.membership().await?;
            show(context, &membership)
        }
        ClusterCommand::Init => bootstrap(context).await,
        ClusterCommand::Add { id, address, region, approvals, yes } => {
            let text = format!("add-learner {id} {address}");
            let learner = AddLearner { id, address, region: region.to_string() };
            change(context, &text, Change::AddLearner(learner), &approvals, yes).await
        }
        ClusterCommand::Backup { output } => backup::create(context, &output).await,
        ClusterCommand::VerifyBackup { file } => backup::verify(context, &file),
        ClusterCommand::Promote(node) => node_change(context, "promote", Change::Promote(node.id), &node).await,
        ClusterCommand::Remove(node) => node_change(context, "remove", Change::Remove(node.id), &node).await,
        ClusterCommand::RetireAgent { agent, yes } => agents::retire(context, &agent, yes).await,
        ClusterCommand::ReplaceAgent { agent, yes } => agents::replace(context, &agent, yes).await,
        ClusterCommand::TransferLeader(node) => {
            node_change(context, "transfer-leader", Change::TransferLeader(node.id), &node).await
        }
    }
}

/// A coordinator that has lost its disk is indistinguishable from a new one. So every coordinator in the profile is
/// queried, and the bootstrap is refused if one is already a member or does not answer.
async fn bootstrap(context: &Context) -> CommandResult {
    let profile = profile::load(context.profile.as_deref())?;
    let deadline = Instant::now() + context.timeout.unwrap_or(STARTUP_TIMEOUT);
    loop {
        let results = join_all(profile.coordinators.iter().map(|address| is_bootstrapped(&profile, address))).await;
        match results.into_iter().collect::<Result<Vec<bool>, Failure>>() {
            Ok(responses) => match responses.iter().zip(&profile.coordinators).find(|(is_member, _)| **is_member) {
                None => break,
                Some((_, address)) => {
                    let hint = "to add a coordinator, or one that has lost its disk, use a new id: `meshctl \
                                admin cluster add`";
                    return Err(Failure::refused(format!("{address} is in a mesh already; nothing was bootstrapped"))
                        .hint(hint));
                }
            },
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(failure) => {
                let hint = "every coordinator in your profile must answer before a mesh is bootstrapped";
                return Err(failure.hint(hint));
            }
        }
    }
    show(context, &context.mesh()?.with_limits(BOOTSTRAP_LIMITS).bootstrap().await?)
}

async fn is_bootstrapped(profile: &Profile, address: &str) -> Result<bool, Failure> {
    let single_node = Profile { coordinators: vec![address.to_owned()], ..profile.clone() };
    let status = Mesh::open(&single_node)?.with_limits(PER_COORDINATOR_LIMITS).status(true).await?;
    Ok(status.membership.is_some_and(|membership| !membership.members.is_empty()))
}

async fn node_change(context: &Context, verb: &str, request: Change, node: &NodeChangeArgs) -> CommandResult {
    change(context, &format!("{verb} {}", node.id), request, &node.approvals, node.yes).await
}

async fn change(context: &Context, text: &str, request: Change, approvals: &ApprovalArgs, yes: bool) -> CommandResult {
    let subject = membership_subject(text);
    let approvals = load_approvals(&approvals.approvals, &subject)?;
    let mesh = context.mesh()?;
    if !yes {
        context.output.note(&status::coordinators(&mesh.membership().await?, context.output.style));
    }
    confirm(&format!("Type yes to change the coordinators ({text}):"), &["yes"], yes, "change the coordinators")?;
    let membership =
        mesh.change_membership(request, &approvals).await.map_err(|failure| with_approval_hint(failure, &subject))?;
    show(context, &membership)
}

fn show(context: &Context, membership: &Membership) -> CommandResult {
    let value = json!({
        "leader": membership.leader, "term": membership.term, "members": status::members_json(membership),
    });
    context.output.emit(&value, || status::coordinators(membership, context.output.style))?;
    Ok(Exit::Ok)
}
