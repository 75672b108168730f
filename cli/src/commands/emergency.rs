//! `emergency plan`, `sign`, `run`: a failover that two people order and an agent carries out, while no coordinator
//! answers.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::agent::emergency::{self, Known, Order, SILENCE_MIN};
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
use crate::args::emergency::{AgentAt, EmergencyCommand};
use crate::exit::Exit;
use crate::expected::expected;
use crate::failure::{Failure, Outcome};
use crate::profile;
use crate::prompt::confirm;
use crate::render::{json as shapes, plan as render, progress, text};
use crate::signing::Signer;

/// Larger than any plan that a message can carry.
const ORDER_BYTES_MAX: u64 = 8 * 1024 * 1024;
const FILE_MODE: u32 = 0o600;
const ASK_EVERY: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The agents of the lost region never answer.
const PEER_WITHIN: Duration = Duration::from_secs(2);
/// An agent that restarts is back within this time; the run then continues.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// A plan, who has signed it, and the file's own form.
struct Ordered {
    order: Order,
    wire: v1::EmergencyOrder,
}

pub async fn emergency(context: &Context, command: EmergencyCommand) -> Outcome {
    match command {
        EmergencyCommand::Plan { service, to, give_up, agent, output } => {
            plan(context, &service, &to, give_up.into_iter().collect(), &agent.at, &output).await
        }
        EmergencyCommand::Sign { file, key, minutes, yes } => sign(context, &file, key.as_deref(), minutes, yes),
        EmergencyCommand::Run { files, agent, yes } => run(context, &files, &agent.at, yes).await,
    }
}

async fn plan(
    context: &Context,
    service: &ServiceId,
    to: &RegionId,
    given_up: BTreeSet<RegionId>,
    at: &AgentAt,
    output: &Path,
) -> Outcome {
    let mut client = connect(context, at)?;
    let answer = client.look(v1::EmergencyLookRequest { service: service.to_string() });
    let answer = within(answer).await.map_err(|status| said(&status, at))?.into_inner();
    if Duration::from_millis(answer.silent_ms) < SILENCE_MIN {
        context.output.note(&format!(
            "Agent {} had contact with a leader {} s ago, or was started then. While a leader answers, use `meshctl \
             failover`: no agent carries this plan out.",
            answer.agent,
            answer.silent_ms / 1000
        ));
    }
    let mut known = known(answer.known.unwrap_or_default())?;
    let others = join_all(answer.peers.iter().map(|peer| known_to(context, service, peer))).await;
    let answered = answer.peers.iter().zip(&others).filter(|(_, other)| other.is_some());
    let answering = answered.filter_map(|(peer, _)| RegionId::new(peer.region.as_str()).ok()).collect();
    for (peer, other) in others.into_iter().flatten() {
        if other.active == known.active {
            // Only the agents that carried out a run know its generation.
            known.generation = known.generation.max(other.generation);
        } else {
            context.output.note(&format!(
                "Agent {} knows {} as the active region of {service} (generation {}), and agent {peer} knows {} (generation \
                 {}). The order is refused until the agents that missed the last move are stopped.",
                answer.agent, known.active, known.generation, other.active, other.generation
            ));
        }
    }
    let now = unix_now();
    let plan = emergency::plan(&known, to, now).map_err(|refused| Failure::refused(refused.to_string()))?;
    let is_third = |region: &RegionId| emergency::third_regions(&known.manifest, &plan).any(|third| third == region);
    if let Some(region) = given_up.iter().find(|region| !is_third(region)) {
        return Err(Failure::usage(format!("{region} is not a third region in which {service} can write"))
            .hint("leave out `--give-up`: the plan names the region that the service leaves"));
    }
    let order = Order { plan_hash: plan_hash(&plan), plan, made_at: now, given_up };
    emergency::check_third_regions(&known.manifest, &order, &answering)
        .map_err(|refused| Failure::refused(refused.to_string()))?;
    let wire = v1::EmergencyOrder {
        plan: Some((&order.plan).into()),
        made_at: now.as_millis(),
        approvals: Vec::new(),
        given_up: order.given_up.iter().map(RegionId::to_string).collect(),
    };
    write(output, &wire)?;
    let value =
        json!({ "file": output, "plan": shapes::plan(&order.plan, &order.plan_hash), "given_up": order.given_up });
    context.output.either(&value, || {
        format!(
            "{}\n{}\n\nTwo people sign it within an hour:  meshctl emergency sign {file}\nThen:  meshctl emergency run {file} \
             --agent {}={}",
            shown(context, &order.plan),
            accepted(&order),
            at.agent,
            at.address,
            file = output.display()
        )
    })?;
    Ok(Exit::Ok)
}

/// What another agent knows of the service, if it answers.
async fn known_to(context: &Context, service: &ServiceId, peer: &v1::PeerAgent) -> Option<(AgentId, Known)> {
    let at = AgentAt { agent: AgentId::new(peer.agent.as_str()).ok()?, address: peer.address.clone() };
    let mut client = connect(context, &at).ok()?;
    let answer = client.look(v1::EmergencyLookRequest { service: service.to_string() });
    let answer = tokio::time::timeout(PEER_WITHIN, answer).await.ok()?.ok()?.into_inner();
    Some((at.agent, known(answer.known?).ok()?))
}

fn known(watched: v1::WatchedService) -> Result<Known, Failure> {
    let manifest = watched.manifest.ok_or_else(|| Failure::answer("a service without a manifest"))?;
    Ok(Known {
        manifest: Manifest::try_from(manifest).map_err(Failure::answer)?,
        version: watched.version,
        active: RegionId::new(watched.active).map_err(Failure::answer)?,
        generation: Generation(watched.generation),
        moving_to: watched.moving_to.map(RegionId::new).transpose().map_err(Failure::answer)?,
    })
}

fn shown(context: &Context, plan: &Plan) -> String {
    render::render(plan, &plan_hash(plan), &expected(plan, None), false, context.output.paint)
}

/// The statement that a person confirms by signing.
fn accepted(Order { plan, given_up, .. }: &Order) -> String {
    let statement = format!(
        "By signing you confirm that the coordinators are lost, and accept that {from} is closed only if an agent \
         there answers. Otherwise its clients may continue to write there, and those writes will be missing in {to}.",
        from = plan.from,
        to = plan.to
    );
    given_up.iter().fold(statement, |statement, region| {
        format!("{statement} You also confirm that {region} accepts no writes: nothing checks or fences it.")
    })
}

fn sign(context: &Context, file: &Path, key: Option<&Path>, minutes: u64, yes: bool) -> Outcome {
    let Ordered { order, mut wire } = read(file)?;
    let signer = Signer::load(&approval_key(context, key)?)?;
    let mesh = profile::load(context.profile.as_deref())?.mesh;
    let subject = order.subject().map_err(|refused| Failure::usage(refused.to_string()))?;
    context.output.note(&format!("{}\n{}", shown(context, &order.plan), accepted(&order)));
    let service = order.plan.service.as_str();
    confirm(&format!("Type {service} to sign this with {}:", signer.key), &["yes", service], yes, "sign")?;
    let approval = signer.sign(&mesh, &subject, unix_now(), Duration::from_secs(minutes * 60))?;
    wire.approvals.retain(|known| known.key != approval.key.as_str());
    wire.approvals.push((&approval).into());
    write(file, &wire)?;
    let keys: Vec<&str> = wire.approvals.iter().map(|approval| approval.key.as_str()).collect();
    let value = json!({ "file": file, "signed_by": keys, "expires_at": approval.expires_at });
    context.output.either(&value, || {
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

async fn run(context: &Context, files: &[PathBuf], at: &AgentAt, yes: bool) -> Outcome {
    let Ordered { order, wire } = merged(files)?;
    let run = order.run().map_err(|refused| Failure::usage(refused.to_string()))?;
    context.output.note(&format!("{}\n{}", shown(context, &order.plan), accepted(&order)));
    let service = order.plan.service.as_str();
    let question = format!("Type {service} to move it to {} without coordinators:", order.plan.to);
    confirm(&question, &["yes", service], yes, "fail over")?;
    let mut client = connect(context, at)?;
    let mut watched = Watched { context, at, seen: None, last_line: None };
    let followed = async {
        let (mut again, mut heard) = (true, Instant::now());
        loop {
            let request = v1::EmergencyRunRequest { order: Some(wire.clone()), again };
            match within(client.run(request)).await {
                Ok(answer) => {
                    (again, heard) = (false, Instant::now());
                    if let Some(exit) = watched.show(answer.into_inner())? {
                        return Ok(exit);
                    }
                }
                // Once it is under way, an agent that does not answer may be restarting.
                Err(status) if !again && is_passing(&status) && heard.elapsed() < SILENCE_MAX => {}
                Err(status) => return Err(said(&status, at)),
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let exit = tokio::select! {
        exit = followed => exit?,
        _ = tokio::signal::ctrl_c() => {
            context.output.note(&format!("\nNo longer watching; {run} continues. Run the same command to watch it \
                                          again."));
            Exit::Interrupted
        }
    };
    if context.output.json {
        context.output.value(&json!({ "run": watched.seen.as_ref().map(shapes::run) }))?;
    }
    if exit == Exit::Ok {
        context.output.note(&format!(
            "When the coordinators are back, close the database of {}, then run:  meshctl service enable {service} \
             --writer {}",
            order.plan.from, order.plan.to
        ));
    }
    Ok(exit)
}

/// The progress that has been shown so far.
struct Watched<'a> {
    context: &'a Context,
    at: &'a AgentAt,
    seen: Option<Run>,
    last_line: Option<String>,
}

impl Watched<'_> {
    /// Shows the run. Returns the exit code once the run cannot progress without a person.
    fn show(&mut self, answer: v1::EmergencyRunResponse) -> Result<Option<Exit>, Failure> {
        let output = &self.context.output;
        let run = answer.run.and_then(|seen| seen.run).ok_or_else(|| Failure::answer("no run"))?;
        let run = Run::try_from(run).map_err(Failure::answer)?;
        self.tell_once(&answer.joined, &answer.silent, Duration::from_millis(answer.leases_left_ms));
        // The remedies for a held run need coordinators, so they are not shown here.
        let plain = |run: &Run| {
            if let RunState::Held { .. } = run.state {
                Run { state: RunState::Running, ..run.clone() }
            } else {
                run.clone()
            }
        };
        for line in progress::changes(self.seen.as_ref().map(plain).as_ref(), &plain(&run), output.paint) {
            output.note(&line);
        }
        let state = run.state.clone();
        self.seen = Some(run);
        if let Some(ended) = answer.ended {
            return match state {
                RunState::Done => Ok(Some(Exit::Ok)),
                RunState::Running
                | RunState::Unwinding
                | RunState::Held { .. }
                | RunState::Compensated
                | RunState::Refused { .. } => Err(Failure::new(Exit::Held, format!("the agent stopped: {ended}"))
                    .hint("`meshctl status` shows what the coordinators know, once they answer")),
            };
        }
        match state {
            RunState::Done => Ok(Some(Exit::Ok)),
            // The consent was given, and takes effect when the last lease has ended.
            RunState::Held { need: mesh_core::state::run::Need::Consent { .. }, .. }
            | RunState::Running
            | RunState::Unwinding => Ok(None),
            RunState::Held { reason, .. } => {
                Err(Failure::new(Exit::Held, format!("the failover cannot continue: {reason}"))
                    .hint("fix the cause, then run the same command again: it retries what failed"))
            }
            RunState::Compensated => Ok(Some(Exit::Failed)),
            RunState::Refused { reason } => Err(Failure::failed(reason)),
        }
    }

    fn tell_once(&mut self, joined: &[String], silent: &[String], leases_left: Duration) {
        let waits = match leases_left.is_zero() {
            true => String::new(),
            false => "; waiting until the leases of the old region have ended".to_owned(),
        };
        let silent = if silent.is_empty() { String::new() } else { format!("; no answer from {}", silent.join(", ")) };
        let joined = if joined.is_empty() { String::new() } else { format!(" with {}", joined.join(", ")) };
        let line = format!("  {} carries out the plan{joined}{silent}{waits}", self.at.agent);
        if self.last_line.as_ref() != Some(&line) {
            self.context.output.note(&line);
            self.last_line = Some(line);
        }
    }
}

fn is_passing(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::FailedPrecondition)
}

fn said(status: &Status, at: &AgentAt) -> Failure {
    let failure = Failure::from(status.clone());
    match failure.exit {
        Exit::Unreachable => {
            Failure::new(Exit::Unreachable, format!("agent {} at {} does not answer", at.agent, at.address))
                .details(vec![status.message().to_owned()])
                .hint(
                    "use the port of `[lease] promise_listen` in its configuration, or try another agent of the region",
                )
        }
        Exit::Ok | Exit::Failed | Exit::Usage | Exit::Refused | Exit::NotAllowed | Exit::Held | Exit::Interrupted => {
            failure
        }
    }
}

async fn within<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("no answer within {ANSWER_WITHIN:?}"));
    tokio::time::timeout(ANSWER_WITHIN, call).await.map_err(late)?
}

fn connect(context: &Context, at: &AgentAt) -> Result<EmergencyClient<Channel>, Failure> {
    let profile = profile::load(context.profile.as_deref())?;
    let identities: Arc<Identities> = Identities::load(&profile.tls, &profile.mesh)
        .map_err(|error| Failure::new(Exit::NotAllowed, format!("your certificate cannot be used: {error}")))?;
    let channel = grpc::connect_to_agent(&at.address, &identities, &at.agent);
    let channel = channel.map_err(|error| Failure::usage(error.to_string()).hint(error.hint()))?;
    Ok(EmergencyClient::new(channel))
}

/// One order from copies that different people have signed.
fn merged(files: &[PathBuf]) -> Result<Ordered, Failure> {
    let mut all = files.iter().map(|file| Ok::<_, Failure>((file, read(file)?)));
    let Some(first) = all.next() else { return Err(Failure::usage("no file is given")) };
    let (_, mut whole) = first?;
    for other in all {
        let (file, other) = other?;
        if other.order != whole.order {
            return Err(Failure::usage(format!("{} contains a different plan than the first file", file.display())));
        }
        whole.wire.approvals.extend(other.wire.approvals);
    }
    let key = |approval: &v1::Approval| (approval.key.clone(), std::cmp::Reverse(approval.expires_at));
    whole.wire.approvals.sort_by_key(key);
    whole.wire.approvals.dedup_by(|later, earlier| later.key == earlier.key);
    Ok(whole)
}

fn read(path: &Path) -> Result<Ordered, Failure> {
    let refuse = |error: std::io::Error| Failure::file(path, "read", &error);
    let mut bytes = Vec::new();
    std::fs::File::open(path).map_err(refuse)?.take(ORDER_BYTES_MAX).read_to_end(&mut bytes).map_err(refuse)?;
    let none = |why: String| {
        Failure::usage(format!("{} contains no signed plan: {why}", path.display()))
            .hint("`meshctl emergency plan` makes one")
    };
    let wire = v1::EmergencyOrder::decode(bytes.as_slice()).map_err(|error| none(error.to_string()))?;
    let plan = wire.plan.clone().ok_or_else(|| none("it has no plan".to_owned()))?;
    let plan = Plan::try_from(plan).map_err(|error| none(error.to_string()))?;
    for approval in &wire.approvals {
        Approval::try_from(approval.clone()).map_err(|error| none(error.to_string()))?;
    }
    let plan_hash = plan_hash(&plan);
    let given_up = wire.given_up.iter().map(RegionId::new).collect::<Result<_, _>>();
    let given_up = given_up.map_err(|error| none(error.to_string()))?;
    Ok(Ordered { order: Order { plan, plan_hash, made_at: Timestamp::from_millis(wire.made_at), given_up }, wire })
}

fn write(path: &Path, wire: &v1::EmergencyOrder) -> Result<(), Failure> {
    files::replace(path, &wire.encode_to_vec(), FILE_MODE).map_err(|error| Failure::file(path, "write", &error))
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::KeyId;

    use super::*;

    fn order() -> v1::EmergencyOrder {
        let yaml = include_str!("../../../examples/maip.yaml");
        let manifest = mesh_manifest::parse(yaml, "maip.yaml").expect("an example is a manifest");
        let active = manifest.primary().cloned().expect("a primary");
        let to = manifest.regions.keys().find(|region| **region != active).cloned().expect("a standby");
        let known = Known { manifest, version: 1, active, generation: Generation(3), moving_to: None };
        let plan = emergency::plan(&known, &to, Timestamp::from_millis(9)).expect("a plan");
        v1::EmergencyOrder { plan: Some((&plan).into()), made_at: 9, ..Default::default() }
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
        let other = v1::EmergencyOrder { made_at: 10, ..order.clone() };
        let files = [signed_by("ann", &order), signed_by("bob", &order), other].map(|order| {
            let path = directory.path().join(format!(
                "{}-{}",
                order.made_at,
                order.approvals.first().map_or("", |it| &it.key)
            ));
            write(&path, &order).expect("written");
            path
        });
        let [ann, bob, other] = &files;
        let merged_both = merged(&[ann.clone(), bob.clone(), ann.clone()]).expect("one order");
        let keys: Vec<&str> = merged_both.wire.approvals.iter().map(|approval| approval.key.as_str()).collect();
        assert_eq!(keys, ["ann", "bob"]);
        assert!(merged(&[ann.clone(), other.clone()]).is_err());
    }
}
