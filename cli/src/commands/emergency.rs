//! `emergency plan`, `sign`, `run`: a failover that two people order and an agent carries out, while no coordinator
//! answers.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::agent::emergency::{self, EmergencyOrder, LEADERLESS_MIN, LastKnownState};
use mesh_core::auth::APPROVALS_NEEDED;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, Generation, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Plan;
use mesh_core::state::run::{Approval, Run, RunState};
use mesh_proto::v1::emergency_client::EmergencyClient;
use mesh_proto::{plan_hash, v1};
use mesh_runtime::clock::unix_now;
use mesh_runtime::tls::Identities;
use mesh_runtime::{files, grpc};
use prost::Message;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::Context;
use super::keys::approval_key;
use crate::args::emergency::{AgentEndpoint, EmergencyCommand};
use crate::estimate::estimate_duration;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::profile;
use crate::prompt::confirm;
use crate::render::{json as shapes, plan as render, progress, text};
use crate::signing::Signer;

/// Larger than any plan that a message can carry.
const ORDER_BYTES_MAX: u64 = 8 * 1024 * 1024;
const FILE_MODE: u32 = 0o600;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// The agents of the lost region never answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// An agent that restarts is back within this time; the run then continues.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A plan, who has signed it, and the file's own form.
struct OrderFile {
    order: EmergencyOrder,
    wire: v1::EmergencyOrder,
}

pub async fn emergency(context: &Context, command: EmergencyCommand) -> CommandResult {
    match command {
        EmergencyCommand::Plan { service, to, abandon, agent, output } => {
            plan(context, &service, &to, abandon.into_iter().collect(), &agent.endpoint, &output).await
        }
        EmergencyCommand::Sign { file, key, minutes, yes } => sign(context, &file, key.as_deref(), minutes, yes),
        EmergencyCommand::Run { files, agent, yes } => run(context, &files, &agent.endpoint, yes).await,
    }
}

async fn plan(
    context: &Context,
    service: &ServiceId,
    to: &RegionId,
    abandoned_regions: BTreeSet<RegionId>,
    endpoint: &AgentEndpoint,
    output: &Path,
) -> CommandResult {
    let mut client = connect(context, endpoint)?;
    let response = client.inspect(v1::EmergencyInspectRequest { service: service.to_string() });
    let response = with_timeout(response).await.map_err(|status| agent_failure(&status, endpoint))?.into_inner();
    if Duration::from_millis(response.silent_ms) < LEADERLESS_MIN {
        context.output.note(&format!(
            "Agent {} had contact with a leader {} s ago, or was started then. While a leader answers, use \
             `meshctl failover`: no agent runs this plan.",
            response.agent,
            response.silent_ms / 1000
        ));
    }
    let mut state = decode_state(response.service_state.unwrap_or_default())?;
    let others = join_all(response.peers.iter().map(|peer| fetch_peer_state(context, service, peer))).await;
    let responders = response.peers.iter().zip(&others).filter(|(_, other)| other.is_some());
    let reachable_regions = responders.filter_map(|(peer, _)| RegionId::new(peer.region.as_str()).ok()).collect();
    for (peer, other) in others.into_iter().flatten() {
        if other.active == state.active {
            // Only the agents that carried out a run know its generation.
            state.generation = state.generation.max(other.generation);
        } else {
            context.output.note(&format!(
                "Agent {} knows {} as the active region of {service} (generation {}), and agent {peer} knows {} (generation \
                 {}). The order is refused until the agents that missed the last move are stopped.",
                response.agent, state.active, state.generation, other.active, other.generation
            ));
        }
    }
    let now = unix_now();
    let plan = emergency::plan(&state, to, now).map_err(|refusal| Failure::refused(refusal.to_string()))?;
    let is_third = |region: &RegionId| emergency::third_regions(&state.manifest, &plan).any(|third| third == region);
    if let Some(region) = abandoned_regions.iter().find(|region| !is_third(region)) {
        return Err(Failure::usage(format!("{region} is not a third region in which {service} can write"))
            .hint("leave out `--abandon`: the plan names the region that the service leaves"));
    }
    let order = EmergencyOrder { plan_hash: plan_hash(&plan), plan, created_at: now, abandoned_regions };
    emergency::check_third_regions(&state.manifest, &order, &reachable_regions)
        .map_err(|refusal| Failure::refused(refusal.to_string()))?;
    let wire = v1::EmergencyOrder {
        plan: Some((&order.plan).into()),
        created_at: now.as_millis(),
        approvals: Vec::new(),
        abandoned_regions: order.abandoned_regions.iter().map(RegionId::to_string).collect(),
    };
    write(output, &wire)?;
    let value = json!({ "file": output, "plan": shapes::plan(&order.plan, &order.plan_hash), "given_up": order.abandoned_regions });
    context.output.emit(&value, || {
        format!(
            "{}\n{}\n\nTwo people sign it within an hour:  meshctl emergency sign {file}\nThen:  meshctl emergency run {file} \
             --agent {}={}",
            render_plan(context, &order.plan),
            risk_statement(&order),
            endpoint.agent,
            endpoint.address,
            file = output.display()
        )
    })?;
    Ok(Exit::Ok)
}

/// What another agent knows of the service, if it answers.
async fn fetch_peer_state(
    context: &Context,
    service: &ServiceId,
    peer: &v1::PeerAgent,
) -> Option<(AgentId, LastKnownState)> {
    let endpoint = AgentEndpoint { agent: AgentId::new(peer.agent.as_str()).ok()?, address: peer.address.clone() };
    let mut client = connect(context, &endpoint).ok()?;
    let response = client.inspect(v1::EmergencyInspectRequest { service: service.to_string() });
    let response = tokio::time::timeout(PEER_TIMEOUT, response).await.ok()?.ok()?.into_inner();
    Some((endpoint.agent, decode_state(response.service_state?).ok()?))
}

fn decode_state(service: v1::WatchedService) -> Result<LastKnownState, Failure> {
    let manifest = service.manifest.ok_or_else(|| Failure::invalid_response("a service without a manifest"))?;
    Ok(LastKnownState {
        manifest: Manifest::try_from(manifest).map_err(Failure::invalid_response)?,
        version: service.version,
        active: RegionId::new(service.active).map_err(Failure::invalid_response)?,
        generation: Generation(service.generation),
        moving_to: service.moving_to.map(RegionId::new).transpose().map_err(Failure::invalid_response)?,
        second_writer: service.second_writer.map(RegionId::new).transpose().map_err(Failure::invalid_response)?,
    })
}

fn render_plan(context: &Context, plan: &Plan) -> String {
    render::render(plan, &plan_hash(plan), &estimate_duration(plan, None), false, context.output.style)
}

/// The statement that a person confirms by signing.
fn risk_statement(EmergencyOrder { plan, abandoned_regions, .. }: &EmergencyOrder) -> String {
    let statement = format!(
        "By signing you confirm that the coordinators are lost, and accept that {from} is fenced only if an \
         agent there answers. Otherwise its clients may continue to write there, and those writes will be \
         missing in {to}.",
        from = plan.from,
        to = plan.to
    );
    abandoned_regions.iter().fold(statement, |statement, region| {
        format!("{statement} You also confirm that {region} accepts no writes: nothing checks or fences it.")
    })
}

fn sign(context: &Context, file: &Path, key: Option<&Path>, minutes: u64, yes: bool) -> CommandResult {
    let OrderFile { order, mut wire } = read(file)?;
    let signer = Signer::load(&approval_key(context, key)?)?;
    let mesh = profile::load(context.profile.as_deref())?.mesh;
    let subject = order.subject().map_err(|refusal| Failure::usage(refusal.to_string()))?;
    context.output.note(&format!("{}\n{}", render_plan(context, &order.plan), risk_statement(&order)));
    let service = order.plan.service.as_str();
    confirm(&format!("Type {service} to sign this with {}:", signer.key), &["yes", service], yes, "sign")?;
    let approval = signer.sign(&mesh, &subject, unix_now(), Duration::from_secs(minutes * 60))?;
    wire.approvals.retain(|existing| existing.key != approval.key.as_str());
    wire.approvals.push((&approval).into());
    write(file, &wire)?;
    let keys: Vec<&str> = wire.approvals.iter().map(|approval| approval.key.as_str()).collect();
    let value = json!({ "file": file, "signed_by": keys, "expires_at": approval.expires_at });
    context.output.emit(&value, || {
        let missing = APPROVALS_NEEDED.saturating_sub(keys.len());
        let next = if missing > 0 { "; another person must sign it too" } else { "" };
        format!(
            "{} is signed by {} (until {}){next}",
            file.display(),
            keys.join(" and "),
            text::time(approval.expires_at)
        )
    })?;
    Ok(Exit::Ok)
}

async fn run(context: &Context, files: &[PathBuf], endpoint: &AgentEndpoint, yes: bool) -> CommandResult {
    let OrderFile { order, wire } = merge_files(files)?;
    let run = order.run().map_err(|refusal| Failure::usage(refusal.to_string()))?;
    context.output.note(&format!("{}\n{}", render_plan(context, &order.plan), risk_statement(&order)));
    let service = order.plan.service.as_str();
    let question = format!("Type {service} to move it to {} without coordinators:", order.plan.to);
    confirm(&question, &["yes", service], yes, "fail over")?;
    let mut client = connect(context, endpoint)?;
    let mut printer = ProgressPrinter { context, endpoint, last_run: None, last_line: None };
    let poll = async {
        let (mut retry, mut last_seen) = (true, Instant::now());
        loop {
            let request = v1::EmergencyRunRequest { order: Some(wire.clone()), retry };
            match with_timeout(client.run(request)).await {
                Ok(response) => {
                    (retry, last_seen) = (false, Instant::now());
                    if let Some(exit) = printer.show(response.into_inner())? {
                        return Ok(exit);
                    }
                }
                // Once it is under way, an agent that does not answer may be restarting.
                Err(status) if !retry && is_transient(&status) && last_seen.elapsed() < UNREACHABLE_TIMEOUT => {}
                Err(status) => return Err(agent_failure(&status, endpoint)),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let exit = tokio::select! {
        exit = poll => exit?,
        _ = tokio::signal::ctrl_c() => {
            context.output.note(&format!("\nNo longer watching; {run} continues. Run the same command to watch it \
                                          again."));
            Exit::Interrupted
        }
    };
    if context.output.json {
        context.output.value(&json!({ "run": printer.last_run.as_ref().map(shapes::run) }))?;
    }
    if exit == Exit::Ok {
        context.output.note(&format!(
            "When the coordinators are back, fence the database of {}, then run:  meshctl service enable \
             {service} --writer {}",
            order.plan.from, order.plan.to
        ));
    }
    Ok(exit)
}

/// The progress that has been shown so far.
struct ProgressPrinter<'a> {
    context: &'a Context,
    endpoint: &'a AgentEndpoint,
    last_run: Option<Run>,
    last_line: Option<String>,
}

impl ProgressPrinter<'_> {
    /// Shows the run. Returns the exit code once the run cannot progress without a person.
    fn show(&mut self, response: v1::EmergencyRunResponse) -> Result<Option<Exit>, Failure> {
        let output = &self.context.output;
        let run = response.run.and_then(|snapshot| snapshot.run).ok_or_else(|| Failure::invalid_response("no run"))?;
        let run = Run::try_from(run).map_err(Failure::invalid_response)?;
        self.print_status_if_changed(
            &response.joined,
            &response.silent,
            Duration::from_millis(response.leases_left_ms),
        );
        // The remediations for a blocked run need coordinators, so they are not shown here.
        let unblocked = |run: &Run| {
            if let RunState::Blocked { .. } = run.state {
                Run { state: RunState::Running, ..run.clone() }
            } else {
                run.clone()
            }
        };
        for line in progress::changes(self.last_run.as_ref().map(unblocked).as_ref(), &unblocked(&run), output.style) {
            output.note(&line);
        }
        let state = run.state.clone();
        self.last_run = Some(run);
        if let Some(stop_reason) = response.ended {
            return match state {
                RunState::Done => Ok(Some(Exit::Ok)),
                RunState::Running
                | RunState::RollingBack
                | RunState::Blocked { .. }
                | RunState::Compensated
                | RunState::Refused { .. } => {
                    Err(Failure::new(Exit::Blocked, format!("the agent stopped: {stop_reason}"))
                        .hint("`meshctl status` shows the cluster state, once the coordinators answer"))
                }
            };
        }
        match state {
            RunState::Done => Ok(Some(Exit::Ok)),
            // The data-loss approval exists, and takes effect when the last lease has expired.
            RunState::Blocked { need: mesh_core::state::run::RequiredAction::LossApproval { .. }, .. }
            | RunState::Running
            | RunState::RollingBack => Ok(None),
            RunState::Blocked { reason, .. } => {
                Err(Failure::new(Exit::Blocked, format!("the failover cannot continue: {reason}"))
                    .hint("fix the cause, then run the same command again: it retries what failed"))
            }
            RunState::Compensated => Ok(Some(Exit::Failed)),
            RunState::Refused { reason } => Err(Failure::failed(reason)),
        }
    }

    fn print_status_if_changed(&mut self, joined: &[String], unreachable: &[String], lease_remaining: Duration) {
        let waits = match lease_remaining.is_zero() {
            true => String::new(),
            false => "; waiting until the leases of the old region have expired".to_owned(),
        };
        let unreachable =
            if unreachable.is_empty() { String::new() } else { format!("; no answer from {}", unreachable.join(", ")) };
        let joined = if joined.is_empty() { String::new() } else { format!(" with {}", joined.join(", ")) };
        let line = format!("  {} runs the plan{joined}{unreachable}{waits}", self.endpoint.agent);
        if self.last_line.as_ref() != Some(&line) {
            self.context.output.note(&line);
            self.last_line = Some(line);
        }
    }
}

fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::FailedPrecondition)
}

fn agent_failure(status: &Status, endpoint: &AgentEndpoint) -> Failure {
    let failure = Failure::from(status.clone());
    match failure.exit {
        Exit::Unreachable => {
            Failure::new(Exit::Unreachable, format!("agent {} at {} does not answer", endpoint.agent, endpoint.address))
                .details(vec![status.message().to_owned()])
                .hint(
                    "use the port of `[lease] promise_listen` in its configuration, or try another agent of the region",
                )
        }
        Exit::Ok
        | Exit::Failed
        | Exit::Usage
        | Exit::Refused
        | Exit::NotAllowed
        | Exit::Blocked
        | Exit::Interrupted => failure,
    }
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let timed_out = |_| Status::deadline_exceeded(format!("no answer within {RPC_TIMEOUT:?}"));
    tokio::time::timeout(RPC_TIMEOUT, call).await.map_err(timed_out)?
}

fn connect(context: &Context, endpoint: &AgentEndpoint) -> Result<EmergencyClient<Channel>, Failure> {
    let profile = profile::load(context.profile.as_deref())?;
    let identities: Arc<Identities> = Identities::load(&profile.tls, &profile.mesh)
        .map_err(|error| Failure::new(Exit::NotAllowed, format!("your certificate cannot be used: {error}")))?;
    let channel = grpc::connect_to_agent(&endpoint.address, &identities, &endpoint.agent);
    let channel = channel.map_err(|error| Failure::usage(error.to_string()).hint(error.hint()))?;
    Ok(EmergencyClient::new(channel))
}

/// One order from copies that different people have signed.
fn merge_files(files: &[PathBuf]) -> Result<OrderFile, Failure> {
    let mut all = files.iter().map(|file| Ok::<_, Failure>((file, read(file)?)));
    let Some(first) = all.next() else { return Err(Failure::usage("no file is given")) };
    let (_, mut combined) = first?;
    for other in all {
        let (file, other) = other?;
        if other.order != combined.order {
            return Err(Failure::usage(format!("{} contains a different plan than the first file", file.display())));
        }
        combined.wire.approvals.extend(other.wire.approvals);
    }
    let key = |approval: &v1::Approval| (approval.key.clone(), std::cmp::Reverse(approval.expires_at));
    combined.wire.approvals.sort_by_key(key);
    combined.wire.approvals.dedup_by(|later, earlier| later.key == earlier.key);
    Ok(combined)
}

fn read(path: &Path) -> Result<OrderFile, Failure> {
    let to_failure = |error: std::io::Error| Failure::file(path, "read", &error);
    let mut bytes = Vec::new();
    std::fs::File::open(path).map_err(to_failure)?.take(ORDER_BYTES_MAX).read_to_end(&mut bytes).map_err(to_failure)?;
    let invalid = |reason: String| {
        Failure::usage(format!("{} contains no signed plan: {reason}", path.display()))
            .hint("`meshctl emergency plan` makes one")
    };
    let wire = v1::EmergencyOrder::decode(bytes.as_slice()).map_err(|error| invalid(error.to_string()))?;
    let plan = wire.plan.clone().ok_or_else(|| invalid("it has no plan".to_owned()))?;
    let plan = Plan::try_from(plan).map_err(|error| invalid(error.to_string()))?;
    for approval in &wire.approvals {
        Approval::try_from(approval.clone()).map_err(|error| invalid(error.to_string()))?;
    }
    let plan_hash = plan_hash(&plan);
    let abandoned_regions = wire.abandoned_regions.iter().map(RegionId::new).collect::<Result<_, _>>();
    let abandoned_regions = abandoned_regions.map_err(|error| invalid(error.to_string()))?;
    Ok(OrderFile {
        order: EmergencyOrder {
            plan,
            plan_hash,
            created_at: Timestamp::from_millis(wire.created_at),
            abandoned_regions,
        },
        wire,
    })
}

fn write(path: &Path, wire: &v1::EmergencyOrder) -> Result<(), Failure> {
    files::replace(path, &wire.encode_to_vec(), FILE_MODE).map_err(|error| Failure::file(path, "write", &error))
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::KeyId;

    use super::*;

    fn order() -> v1::EmergencyOrder {
        let yaml = include_str!("../../../examples/shop.yaml");
        let manifest = mesh_manifest::parse(yaml, "shop.yaml").expect("an example is a manifest");
        let active = manifest.primary().cloned().expect("a primary");
        let to = manifest.regions.keys().find(|region| **region != active).cloned().expect("a standby");
        let state = LastKnownState {
            manifest,
            version: 1,
            active,
            generation: Generation(3),
            moving_to: None,
            second_writer: None,
        };
        let plan = emergency::plan(&state, &to, Timestamp::from_millis(9)).expect("a plan");
        v1::EmergencyOrder { plan: Some((&plan).into()), created_at: 9, ..Default::default() }
    }

    fn signed_by(key: &str, order: &v1::EmergencyOrder) -> v1::EmergencyOrder {
        let approval = Approval {
            key: KeyId::new(key).expect("a name"),
            subject: "emergency".to_owned(),
            expires_at: Timestamp::from_millis(5),
            signature: vec![0; 64],
            at: Timestamp::default(),
        };
        v1::EmergencyOrder { approvals: vec![(&approval).into()], ..order.clone() }
    }

    #[test]
    fn copies_that_two_people_signed_are_one_order_and_another_plan_is_refused() {
        let directory = tempfile::tempdir().expect("a directory");
        let order = order();
        let other = v1::EmergencyOrder { created_at: 10, ..order.clone() };
        let files = [signed_by("ann", &order), signed_by("bob", &order), other].map(|order| {
            let path = directory.path().join(format!(
                "{}-{}",
                order.created_at,
                order.approvals.first().map_or("", |first| &first.key)
            ));
            write(&path, &order).expect("written");
            path
        });
        let [ann, bob, other] = &files;
        let merged_both = merge_files(&[ann.clone(), bob.clone(), ann.clone()]).expect("one order");
        let keys: Vec<&str> = merged_both.wire.approvals.iter().map(|approval| approval.key.as_str()).collect();
        assert_eq!(keys, ["ann", "bob"]);
        assert!(merge_files(&[ann.clone(), other.clone()]).is_err());
    }
}
