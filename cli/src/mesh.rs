//! The mesh as the commands see it: one method for each call, with values that were checked on arrival.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use mesh_core::alerts::{Item, Wait};
use mesh_core::auth::denied::Holder;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, Hash32, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{MIGRATION, Plan, PlanKind};
use mesh_core::state::run::{Approval, Run, run_id};
use mesh_core::state::{EnrolledKey, Service};
use mesh_proto::v1;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::client::{Attempt, CallError, CallLimits, MeshClient};
use mesh_runtime::connect_error::ConnectError;
use mesh_runtime::grpc::MESSAGE_MAX;
use mesh_runtime::telemetry::runs::{self, Place};
use mesh_runtime::{telemetry, tls::Identities};
use mesh_view::page::sign_in::LINK_ACTS;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::profile::Profile;

mod survey;
mod why;

pub use mesh_view::history::RunLine;
pub use survey::Surveyed;
pub use why::{Frozen, WhyNot};

/// Asking every provider about every step takes longer than a read of the state.
const SLOW: CallLimits = CallLimits { per_try: Duration::from_secs(60), total: Duration::from_secs(90) };

type Client = OperatorClient<Channel>;

pub struct Mesh {
    name: String,
    client: MeshClient,
}

pub struct Planned {
    pub plan: Plan,
    pub hash: Hash32,
    pub wave: u32,
    pub existing_run: Option<RunId>,
}

pub struct Skipped {
    pub service: String,
    pub reason: String,
}

pub struct Plans {
    pub planned: Vec<Planned>,
    pub skipped: Vec<Skipped>,
}

pub struct StepCheck {
    pub step: String,
    pub verdict: v1::CheckVerdict,
    pub detail: String,
    pub agent: String,
}

/// The obstacles that a person chooses to override when starting a run.
#[derive(Clone, Copy, Default)]
pub struct Despite<'a> {
    /// Overrides of safety rules.
    pub approvals: &'a [Approval],
    /// The reason for starting although the service is frozen.
    pub freeze: Option<&'a str>,
}

pub enum Order {
    Pause,
    Resume,
    Retry,
    Abort(String),
}

pub struct Controlled {
    pub run: Run,
    pub unacknowledged: Vec<String>,
    pub silent_after_ms: u64,
}

/// A run as it stood a moment ago.
pub struct Seen {
    pub run: Run,
    /// Why steps make no progress.
    pub waits: Vec<Wait>,
    /// The items of this run that need a person.
    pub attention: Vec<Item>,
    /// The mesh's time.
    pub now: Timestamp,
}

/// A run as it changes.
pub struct RunStream(Streaming<v1::GetRunResponse>);

/// A backup in pieces.
pub struct BackupStream(Streaming<v1::BackupChunk>);

pub struct AuditStream(Streaming<v1::AuditRecord>);

impl Mesh {
    /// Nothing is sent yet.
    pub fn open(profile: &Profile) -> Result<Self, Failure> {
        let identities = Identities::load(&profile.tls, &profile.mesh).map_err(|error| {
            Failure::new(Exit::NotAllowed, format!("your certificate cannot be used: {error}")).hint(
                "[tls] of the profile names certificate, key and authorities; `meshctl admin pki issue` makes them",
            )
        })?;
        let client = MeshClient::new(&profile.coordinators, &identities)
            .map_err(|error| Failure::usage(format!("coordinators: {error}")).hint(error.hint()))?;
        runs::of_mesh(&profile.mesh);
        Ok(Self { name: profile.mesh.clone(), client })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The same mesh with other limits for each call.
    pub fn with_limits(&self, limits: CallLimits) -> Self {
        Self { name: self.name.clone(), client: self.client.clone().with_limits(limits) }
    }

    /// The same mesh for a person who waits: see [`MeshClient::fail_fast`].
    pub fn fail_fast(self) -> Self {
        Self { client: self.client.fail_fast(), ..self }
    }

    async fn call<T, F, Fut>(&self, call: F) -> Result<T, Failure>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let answered = self.client.call(|channel| call(Client::new(channel).max_decoding_message_size(MESSAGE_MAX)));
        answered.await.map(Response::into_inner).map_err(call_failure)
    }

    pub async fn status(&self, stale: bool) -> Result<v1::GetStatusResponse, Failure> {
        self.call(|mut client| async move { client.get_status(v1::GetStatusRequest { stale }).await }).await
    }

    /// `None` if there is no such service.
    pub async fn find_service(&self, service: &ServiceId) -> Result<Option<Service>, Failure> {
        let request = v1::GetServiceRequest { service: service.to_string() };
        let answered = self
            .client
            .call(|channel| {
                let request = request.clone();
                async move { Client::new(channel).max_decoding_message_size(MESSAGE_MAX).get_service(request).await }
            })
            .await;
        match answered {
            Ok(answer) => present(answer.into_inner().entity, "service").map(Some),
            Err(CallError::Refused { status, .. }) if status.code() == Code::NotFound => Ok(None),
            Err(error) => Err(call_failure(error)),
        }
    }

    pub async fn plan(
        &self,
        kind: PlanKind,
        to: Option<&RegionId>,
        from: Option<&RegionId>,
        services: &[ServiceId],
    ) -> Result<Plans, Failure> {
        let text = |region: Option<&RegionId>| region.map(RegionId::to_string).unwrap_or_default();
        self.make_plan(v1::MakePlanRequest {
            kind: i32::from(v1::PlanKind::from(kind)),
            to: text(to),
            from: text(from),
            services: services.iter().map(ServiceId::to_string).collect(),
            ..Default::default()
        })
        .await
    }

    pub async fn plan_shift(&self, service: &ServiceId, shares: &Shares) -> Result<Plans, Failure> {
        self.make_plan(v1::MakePlanRequest {
            kind: i32::from(v1::PlanKind::from(PlanKind::Shift)),
            services: vec![service.to_string()],
            shares: shares.weights().clone(),
            ..Default::default()
        })
        .await
    }

    pub async fn plan_procedure(&self, service: &ServiceId, procedure: &str) -> Result<Plans, Failure> {
        self.make_plan(v1::MakePlanRequest {
            kind: i32::from(v1::PlanKind::Procedure),
            services: vec![service.to_string()],
            procedure: procedure.to_owned(),
            ..Default::default()
        })
        .await
    }

    pub async fn plan_migration(&self, service: &ServiceId, to: Option<&RegionId>) -> Result<Plans, Failure> {
        self.make_plan(v1::MakePlanRequest {
            kind: i32::from(v1::PlanKind::Procedure),
            to: to.map(RegionId::to_string).unwrap_or_default(),
            services: vec![service.to_string()],
            procedure: MIGRATION.to_owned(),
            ..Default::default()
        })
        .await
    }

    /// Plans and starts a workflow. Returns its run, which may have been in progress already.
    pub async fn start_workflow(
        &self,
        service: &ServiceId,
        workflow: &Workflow,
        to: Option<&RegionId>,
    ) -> Result<RunId, Failure> {
        let request = v1::MakePlanRequest {
            kind: i32::from(v1::PlanKind::Procedure),
            to: to.map(RegionId::to_string).unwrap_or_default(),
            services: vec![service.to_string()],
            workflow: Some(workflow.into()),
            ..Default::default()
        };
        let planned = self.make_plan(request).await?.planned.pop().ok_or_else(|| Failure::answer("it has no plan"))?;
        Ok(self.start_run(&planned.plan, &planned.hash, &Despite::default()).await?.0)
    }

    async fn make_plan(&self, request: v1::MakePlanRequest) -> Result<Plans, Failure> {
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.make_plan(request).await }
        });
        let answer = answer.await?;
        let skipped =
            answer.skipped.into_iter().map(|skipped| Skipped { service: skipped.service, reason: skipped.reason });
        Ok(Plans {
            planned: answer.plans.into_iter().map(planned).collect::<Result<_, _>>()?,
            skipped: skipped.collect(),
        })
    }

    pub async fn check(&self, plan: &Plan) -> Result<Vec<StepCheck>, Failure> {
        let request = v1::CheckPlanRequest { plan: Some(plan.into()) };
        let slow = self.with_limits(SLOW);
        let answer = slow.call(|mut client| {
            let request = request.clone();
            async move { client.check_plan(request).await }
        });
        let check = |step: v1::StepCheck| StepCheck {
            verdict: step.verdict(),
            step: step.step,
            detail: step.detail,
            agent: step.agent,
        };
        Ok(answer.await?.steps.into_iter().map(check).collect())
    }

    pub async fn apply(&self, manifest: &Manifest, source: &str, expected_version: u64) -> Result<u64, Failure> {
        let request =
            v1::ApplyManifestRequest { manifest: Some(manifest.into()), source: source.to_owned(), expected_version };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.apply_manifest(request).await }
        });
        Ok(answer.await?.version)
    }

    /// Starts a run. Returns its id, and whether it was already running.
    pub async fn start_run(&self, plan: &Plan, hash: &Hash32, despite: &Despite<'_>) -> Result<(RunId, bool), Failure> {
        let request = v1::StartRunRequest {
            plan: Some(plan.into()),
            plan_hash: hash.0.to_vec(),
            approvals: despite.approvals.iter().map(Into::into).collect(),
            despite_freeze: despite.freeze.map(str::to_owned),
        };
        // The run is named after its generation, so that its trace begins with the command.
        let span = tracing::info_span!("start", service = %plan.service, to = %plan.to);
        if plan.workflow.is_none()
            && let Ok(run) = run_id(&plan.service, plan.generation)
        {
            runs::join(&span, &Place::Run(&run));
        }
        let answer = self.call(|mut client| {
            let mut request = Request::new(request.clone());
            span.in_scope(|| telemetry::inject(request.metadata_mut()));
            async move { client.start_run(request).await }
        });
        let answer = answer.await?;
        Ok((RunId::new(answer.run).map_err(Failure::answer)?, answer.existing))
    }

    pub async fn control(&self, run: &RunId, order: Order) -> Result<Controlled, Failure> {
        use v1::control_run_request::Order as Wire;
        let order = match order {
            Order::Pause => Wire::Pause(v1::Nothing {}),
            Order::Resume => Wire::Resume(v1::Nothing {}),
            Order::Retry => Wire::Retry(v1::Nothing {}),
            Order::Abort(reason) => Wire::Abort(reason),
        };
        let request = v1::ControlRunRequest { run: run.to_string(), order: Some(order) };
        let slow = self.with_limits(SLOW);
        let answer = slow.call(|mut client| {
            let request = request.clone();
            async move { client.control_run(request).await }
        });
        let answer = answer.await?;
        Ok(Controlled {
            run: present(answer.run, "run")?,
            unacknowledged: answer.unacknowledged,
            silent_after_ms: answer.silent_after_ms,
        })
    }

    pub async fn run(&self, run: &RunId) -> Result<Run, Failure> {
        self.see(run).await.map(|seen| seen.run)
    }

    /// The run, with what it waits for.
    pub async fn see(&self, run: &RunId) -> Result<Seen, Failure> {
        let request = v1::GetRunRequest { run: run.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.get_run(request).await }
        });
        seen(answer.await?)
    }

    pub async fn watch(&self, run: &RunId) -> Result<RunStream, Failure> {
        let request = v1::GetRunRequest { run: run.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.watch_run(request).await }
        });
        Ok(RunStream(answer.await?))
    }

    pub async fn runs(&self, service: Option<&ServiceId>, limit: u32) -> Result<Vec<RunLine>, Failure> {
        let request = v1::ListRunsRequest { service: service.map(ServiceId::to_string).unwrap_or_default(), limit };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.list_runs(request).await }
        });
        answer.await?.runs.into_iter().map(|run| Ok(RunLine::of(run)?)).collect()
    }

    /// The newest `limit` runs that are not workflows, so that daily rehearsals do not hide the last move.
    pub async fn runs_without_workflows(&self, service: &ServiceId, limit: u32) -> Result<Vec<RunLine>, Failure> {
        /// The most that a coordinator lists.
        const LISTED_MAX: u32 = 1000;
        let is_workflow = |line: &RunLine| mesh_core::state::run::is_workflow_id(service, &line.run);
        let wanted = usize::try_from(limit).unwrap_or(usize::MAX);
        let mut runs = self.runs(Some(service), limit).await?;
        if runs.len() == wanted && runs.iter().any(is_workflow) {
            runs = self.runs(Some(service), LISTED_MAX).await?;
        }
        Ok(runs.into_iter().filter(|line| !is_workflow(line)).take(wanted).collect())
    }

    pub async fn approve(&self, run: &RunId, approval: &Approval) -> Result<(Run, u32), Failure> {
        let request = v1::ApproveRequest { run: run.to_string(), approval: Some(approval.into()) };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.approve(request).await }
        });
        let answer = answer.await?;
        Ok((present(answer.run, "run")?, answer.missing))
    }

    pub async fn keys(&self) -> Result<Vec<(KeyId, EnrolledKey)>, Failure> {
        let answer = self.call(|mut client| async move { client.list_keys(v1::ListKeysRequest {}).await }).await?;
        let named =
            |named: v1::NamedKey| Ok((KeyId::new(named.name).map_err(Failure::answer)?, present(named.key, "key")?));
        answer.keys.into_iter().map(named).collect()
    }

    /// Allows or forbids the mesh to change a service's resources.
    pub async fn set_armed(&self, service: &ServiceId, armed: bool) -> Result<(), Failure> {
        self.arm(v1::SetArmedRequest { service: service.to_string(), armed, ..Default::default() }).await
    }

    /// Names the region that writes. Agents check the databases first, unless `accepted_by` has the approvals of the
    /// people who accept the risk.
    pub async fn name_writer(
        &self,
        service: &ServiceId,
        writer: &RegionId,
        accepted_by: Option<&[Approval]>,
    ) -> Result<(), Failure> {
        let request = v1::SetArmedRequest {
            service: service.to_string(),
            armed: true,
            writer: Some(writer.to_string()),
            despite_problems: accepted_by.is_some(),
            approvals: accepted_by.into_iter().flatten().map(Into::into).collect(),
        };
        self.with_limits(SLOW).arm(request).await
    }

    async fn arm(&self, request: v1::SetArmedRequest) -> Result<(), Failure> {
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.set_armed(request).await }
        });
        answer.await.map(drop)
    }

    pub async fn remove_service(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::RemoveServiceRequest { service: service.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.remove_service(request).await }
        });
        answer.await.map(drop)
    }

    pub async fn retire_agent(&self, agent: &AgentId) -> Result<(), Failure> {
        let request = v1::RetireAgentRequest { agent: agent.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.retire_agent(request).await }
        });
        answer.await.map(drop)
    }

    /// The next agent that comes under this name takes its place.
    pub async fn replace_agent(&self, agent: &AgentId) -> Result<(), Failure> {
        let request = v1::ReplaceAgentRequest { agent: agent.to_string() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.replace_agent(request).await }
        });
        answer.await.map(drop)
    }

    /// Refuses the holder's certificates. Returns the approval keys that the holder still has.
    pub async fn deny(&self, holder: &Holder, reason: &str) -> Result<Vec<String>, Failure> {
        let request = v1::DenyIdentityRequest { holder: holder.to_string(), reason: reason.to_owned() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.deny_identity(request).await }
        });
        Ok(answer.await?.keys)
    }

    pub async fn enroll(
        &self,
        key: &KeyId,
        owner: &str,
        public_key: &[u8],
        approvals: &[Approval],
    ) -> Result<(), Failure> {
        let request = v1::EnrollKeyRequest {
            key: key.to_string(),
            owner: owner.to_owned(),
            public_key: public_key.to_vec(),
            approvals: approvals.iter().map(Into::into).collect(),
        };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.enroll_key(request).await }
        });
        answer.await.map(drop)
    }

    pub async fn revoke(&self, key: &KeyId, approvals: &[Approval]) -> Result<(), Failure> {
        let request =
            v1::RevokeKeyRequest { key: key.to_string(), approvals: approvals.iter().map(Into::into).collect() };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.revoke_key(request).await }
        });
        answer.await.map(drop)
    }

    pub async fn audit(&self, from_index: u64) -> Result<AuditStream, Failure> {
        let call = |mut client: Client| async move { client.export_audit(v1::ExportAuditRequest { from_index }).await };
        Ok(AuditStream(self.call(call).await?))
    }

    /// Returns the runs that are gone with the records.
    pub async fn erase_audit(&self, records: &BTreeSet<u64>, approvals: &[Approval]) -> Result<Vec<String>, Failure> {
        let approvals = approvals.iter().map(Into::into).collect();
        let request = v1::EraseAuditRequest { indexes: records.iter().copied().collect(), approvals };
        let answer = self.call(|mut client| {
            let request = request.clone();
            async move { client.erase_audit(request).await }
        });
        Ok(answer.await?.runs)
    }

    /// The backup begins to arrive once the leader has written all of it to its own disk.
    pub async fn backup(&self) -> Result<BackupStream, Failure> {
        let call = |mut client: Client| async move { client.backup(v1::BackupRequest {}).await };
        Ok(BackupStream(self.with_limits(SLOW).call(call).await?))
    }

    /// A link to the web page of a coordinator that serves one, and how long it is valid. With `acts`, the link gives
    /// the caller's role.
    pub async fn web_link(&self, acts: bool) -> Result<(String, Duration), Failure> {
        let mut tried: Vec<String> = Vec::new();
        loop {
            let call = |channel: Channel| async move {
                let mut request = Request::new(v1::MakeWebLinkRequest {});
                if acts {
                    request.metadata_mut().insert(LINK_ACTS, MetadataValue::from_static("yes"));
                }
                Client::new(channel).make_web_link(request).await
            };
            match self.client.call(call).await {
                Ok(answer) => {
                    let answer = answer.into_inner();
                    return Ok((answer.url, Duration::from_millis(answer.valid_ms)));
                }
                // This coordinator serves no web page, but another may.
                Err(CallError::Refused { address, status }) if status.code() == Code::FailedPrecondition => {
                    tried.push(address);
                    let next = self.client.addresses().find(|next| !tried.iter().any(|known| known == next));
                    let next = next.ok_or_else(|| Failure::from(status))?.to_owned();
                    self.client.prefer(&next);
                    tried.push(next);
                }
                Err(error) => return Err(call_failure(error)),
            }
        }
    }

    pub async fn membership(&self) -> Result<v1::Membership, Failure> {
        let answer = self.call(|mut client| async move { client.get_membership(v1::GetMembershipRequest {}).await });
        answer.await?.membership.ok_or_else(|| Failure::answer("membership is missing"))
    }

    /// Founds a new mesh, as soon as all its founders run.
    pub async fn found(&self) -> Result<v1::Membership, Failure> {
        let answer = self.call(|mut client| async move { client.found_mesh(v1::FoundMeshRequest {}).await });
        answer.await?.membership.ok_or_else(|| Failure::answer("membership is missing"))
    }

    pub async fn change_membership(
        &self,
        change: v1::change_membership_request::Change,
        approvals: &[Approval],
    ) -> Result<v1::Membership, Failure> {
        let request =
            v1::ChangeMembershipRequest { change: Some(change), approvals: approvals.iter().map(Into::into).collect() };
        let slow = self.with_limits(SLOW);
        let answer = slow.call(|mut client| {
            let request = request.clone();
            async move { client.change_membership(request).await }
        });
        answer.await?.membership.ok_or_else(|| Failure::answer("membership is missing"))
    }
}

impl RunStream {
    /// The run after its next change; `None` when the coordinator has ended the stream.
    pub async fn next(&mut self) -> Result<Option<Seen>, Failure> {
        self.0.message().await?.map(seen).transpose()
    }
}

fn seen(answer: v1::GetRunResponse) -> Result<Seen, Failure> {
    Ok(Seen {
        run: present(answer.run, "run")?,
        waits: all(answer.waits)?,
        attention: all(answer.attention)?,
        now: Timestamp::from_millis(answer.now),
    })
}

/// Validates each element of a list.
pub(crate) fn all<W, C>(messages: Vec<W>) -> Result<Vec<C>, Failure>
where
    C: TryFrom<W>,
    C::Error: std::fmt::Display,
{
    messages.into_iter().map(|message| C::try_from(message).map_err(Failure::answer)).collect()
}

impl BackupStream {
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.0.message().await?.map(|piece| piece.data))
    }
}

impl AuditStream {
    pub async fn next(&mut self) -> Result<Option<v1::AuditRecord>, Failure> {
        Ok(self.0.message().await?)
    }
}

fn planned(planned: v1::PlannedService) -> Result<Planned, Failure> {
    let plan: Plan = present(planned.plan, "plan")?;
    let hash = <[u8; 32]>::try_from(planned.plan_hash.as_slice()).map(Hash32);
    let hash = hash.map_err(|_| Failure::answer("plan_hash is not a SHA-256 hash"))?;
    // The operator confirms the plan that is shown, so the hash must belong to exactly this plan.
    if mesh_proto::plan_hash(&plan) != hash {
        return Err(Failure::answer("the plan does not have the hash it came with"));
    }
    let existing_run = planned.existing_run.map(RunId::new).transpose().map_err(Failure::answer)?;
    Ok(Planned { plan, hash, wave: planned.wave, existing_run })
}

fn present<W, C>(message: Option<W>, what: &str) -> Result<C, Failure>
where
    C: TryFrom<W>,
    C::Error: std::fmt::Display,
{
    let message = message.ok_or_else(|| Failure::answer(format!("{what} is missing")))?;
    C::try_from(message).map_err(Failure::answer)
}

/// Turns a failed call into an error for the operator.
pub fn call_failure(error: CallError) -> Failure {
    match error {
        CallError::Refused { status, .. } => Failure::from(status),
        CallError::Unavailable { ref attempts, .. } => {
            let certificate = |error: &ConnectError| match error {
                ConnectError::Unreachable { .. } | ConnectError::Timeout { .. } => false,
                ConnectError::OwnCertificateExpired { .. }
                | ConnectError::ServerCertificateExpired { .. }
                | ConnectError::ServerCertificateNotYetValid { .. }
                | ConnectError::UnknownAuthority { .. }
                | ConnectError::ServerIdentity { .. }
                | ConnectError::Refused { .. }
                | ConnectError::Tls { .. } => true,
            };
            let refused = !attempts.is_empty()
                && attempts.iter().all(|attempt| attempt.connect.as_ref().is_some_and(certificate));
            let failure = match attempts.iter().filter(|attempt| attempt.answered).count() {
                _ if refused => Failure::new(Exit::NotAllowed, "no coordinator accepted the connection"),
                0 => Failure::new(Exit::Unreachable, "no coordinator answers"),
                answering => return without_quorum(answering, attempts),
            };
            let hint = error.hint().unwrap_or("check that the coordinators run, and the network path to them");
            failure.details(attempts.iter().map(said).collect()).hint(hint)
        }
    }
}

/// Some coordinators answer, but there is no leader.
fn without_quorum(answering: usize, attempts: &[Attempt]) -> Failure {
    let (verb, they) = if answering == 1 { ("answers", "it knows") } else { ("answer", "each knows") };
    let leaderless = if answering * 2 > attempts.len() { ", but no leader is elected" } else { "" };
    let message = format!(
        "{answering} of {} coordinators {verb}{leaderless}; `meshctl status --stale` shows what {they}",
        attempts.len()
    );
    let silent = attempts.iter().filter(|attempt| !attempt.answered).map(said).collect();
    Failure::new(Exit::Unreachable, message)
        .details(silent)
        .hint("without a majority of its coordinators the mesh changes nothing, and traffic stays where it is")
}

fn said(attempt: &Attempt) -> String {
    let said = attempt.connect.as_ref().map_or_else(|| attempt.said.clone(), ToString::to_string);
    if said.contains(&attempt.address) { said } else { format!("{}: {said}", attempt.address) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(connect: Vec<Option<ConnectError>>) -> Failure {
        let attempts = connect.into_iter().enumerate().map(|(nth, connect)| Attempt {
            address: format!("127.0.0.1:{nth}"),
            said: "QuorumNotEnough { cluster: {1, 2, 3}, got: {1} }".to_owned(),
            answered: connect.is_none(),
            connect,
        });
        call_failure(CallError::Unavailable { within: Duration::from_secs(15), attempts: attempts.collect() })
    }

    #[test]
    fn a_mesh_that_cannot_be_reached_names_every_coordinator_and_why() {
        let failure = unavailable(vec![gone(0), gone(1)]);
        assert_eq!(failure.exit, Exit::Unreachable);
        assert_eq!(failure.details, ["127.0.0.1:0: refused", "127.0.0.1:1: refused"]);
        assert!(failure.hint.is_some());
    }

    fn gone(nth: usize) -> Option<ConnectError> {
        Some(ConnectError::Unreachable { address: format!("127.0.0.1:{nth}"), reason: "refused".to_owned() })
    }

    #[test]
    fn a_lost_quorum_is_said_in_words_with_the_command_that_still_works() {
        let failure = unavailable(vec![gone(0), None, gone(2)]);
        assert_eq!(failure.exit, Exit::Unreachable);
        assert_eq!(failure.message, "1 of 3 coordinators answers; `meshctl status --stale` shows what it knows");
        assert!(!failure.to_string().contains("QuorumNotEnough"), "{failure}");
        let election = unavailable(vec![gone(0), None, None]);
        assert!(election.message.starts_with("2 of 3 coordinators answer, but no leader is elected"), "{election}");
    }

    #[test]
    fn an_expired_certificate_is_not_a_network_problem() {
        let failure = unavailable(vec![Some(ConnectError::OwnCertificateExpired { since: Duration::from_secs(60) })]);
        assert_eq!(failure.exit, Exit::NotAllowed);
        assert!(failure.hint.expect("a hint").contains("pki issue"));
    }
}
