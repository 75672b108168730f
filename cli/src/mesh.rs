//! The mesh as the commands see it: one method for each call, with values that were checked on arrival.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use mesh_core::alerts::{AlertCondition, WaitingStep};
use mesh_core::auth::denied::Principal;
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
use mesh_runtime::telemetry::runs::{self, SpanKey};
use mesh_runtime::{telemetry, tls::Identities};
use mesh_view::page::sign_in::LINK_ALLOWS_ACTIONS;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::profile::Profile;

mod diagnostics;
mod why;

pub use diagnostics::AgentResponse;
pub use mesh_view::history::RunSummary;
pub use why::{EvaluationDetails, FreezeResult};

/// Preflight checks of every step take longer than a read of the state.
const SLOW_CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(60), total: Duration::from_secs(90) };

type Client = OperatorClient<Channel>;

pub struct Mesh {
    name: String,
    client: MeshClient,
}

pub struct ServicePlan {
    pub plan: Plan,
    pub hash: Hash32,
    pub wave: u32,
    pub existing_run: Option<RunId>,
}

pub struct SkippedService {
    pub service: String,
    pub reason: String,
}

pub struct Plans {
    pub planned: Vec<ServicePlan>,
    pub skipped: Vec<SkippedService>,
}

pub struct StepCheck {
    pub step: String,
    pub result: v1::CheckResult,
    pub detail: String,
    pub agent: String,
}

/// The obstacles that a person chooses to override when starting a run.
#[derive(Clone, Copy, Default)]
pub struct RunOverrides<'a> {
    /// Overrides of safety rules.
    pub approvals: &'a [Approval],
    /// The reason for starting although the service is frozen.
    pub freeze: Option<&'a str>,
}

pub enum RunControl {
    Pause,
    Resume,
    Retry,
    Abort(String),
}

pub struct ControlResult {
    pub run: Run,
    pub unacknowledged: Vec<String>,
    pub silent_after_ms: u64,
}

/// A snapshot of a run.
pub struct RunSnapshot {
    pub run: Run,
    /// Why steps make no progress.
    pub waits: Vec<WaitingStep>,
    /// The alerts of this run.
    pub alert_conditions: Vec<AlertCondition>,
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
        runs::set_mesh_name(&profile.mesh);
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
        let result = self.client.call(|channel| call(Client::new(channel).max_decoding_message_size(MESSAGE_MAX)));
        result.await.map(Response::into_inner).map_err(call_failure)
    }

    pub async fn status(&self, stale: bool) -> Result<v1::GetStatusResponse, Failure> {
        self.call(|mut client| async move { client.get_status(v1::GetStatusRequest { stale }).await }).await
    }

    /// `None` if there is no such service.
    pub async fn find_service(&self, service: &ServiceId) -> Result<Option<Service>, Failure> {
        let request = v1::GetServiceRequest { service: service.to_string() };
        let result = self
            .client
            .call(|channel| {
                let request = request.clone();
                async move { Client::new(channel).max_decoding_message_size(MESSAGE_MAX).get_service(request).await }
            })
            .await;
        match result {
            Ok(response) => decode_required(response.into_inner().entity, "service").map(Some),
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
        let planned =
            self.make_plan(request).await?.planned.pop().ok_or_else(|| Failure::invalid_response("it has no plan"))?;
        Ok(self.start_run(&planned.plan, &planned.hash, &RunOverrides::default()).await?.0)
    }

    async fn make_plan(&self, request: v1::MakePlanRequest) -> Result<Plans, Failure> {
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.make_plan(request).await }
        });
        let response = response.await?;
        let skipped = response
            .skipped
            .into_iter()
            .map(|skipped| SkippedService { service: skipped.service, reason: skipped.reason });
        Ok(Plans {
            planned: response.plans.into_iter().map(service_plan).collect::<Result<_, _>>()?,
            skipped: skipped.collect(),
        })
    }

    pub async fn check(&self, plan: &Plan) -> Result<Vec<StepCheck>, Failure> {
        let request = v1::CheckPlanRequest { plan: Some(plan.into()) };
        let slow = self.with_limits(SLOW_CALL_LIMITS);
        let response = slow.call(|mut client| {
            let request = request.clone();
            async move { client.check_plan(request).await }
        });
        let check = |step: v1::StepCheck| StepCheck {
            result: step.result(),
            step: step.step,
            detail: step.detail,
            agent: step.agent,
        };
        Ok(response.await?.steps.into_iter().map(check).collect())
    }

    pub async fn apply(&self, manifest: &Manifest, source: &str, expected_version: u64) -> Result<u64, Failure> {
        let request =
            v1::ApplyManifestRequest { manifest: Some(manifest.into()), source: source.to_owned(), expected_version };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.apply_manifest(request).await }
        });
        Ok(response.await?.version)
    }

    /// Starts a run. Returns its id, and whether it was already running.
    pub async fn start_run(
        &self,
        plan: &Plan,
        hash: &Hash32,
        overrides: &RunOverrides<'_>,
    ) -> Result<(RunId, bool), Failure> {
        let request = v1::StartRunRequest {
            plan: Some(plan.into()),
            plan_hash: hash.0.to_vec(),
            approvals: overrides.approvals.iter().map(Into::into).collect(),
            override_freeze: overrides.freeze.map(str::to_owned),
        };
        // The run is named after its generation, so that its trace begins with the command.
        let span = tracing::info_span!("start", service = %plan.service, to = %plan.to);
        if plan.workflow.is_none()
            && let Ok(run) = run_id(&plan.service, plan.generation)
        {
            runs::set_parent(&span, &SpanKey::Run(&run));
        }
        let response = self.call(|mut client| {
            let mut request = Request::new(request.clone());
            span.in_scope(|| telemetry::inject(request.metadata_mut()));
            async move { client.start_run(request).await }
        });
        let response = response.await?;
        Ok((RunId::new(response.run).map_err(Failure::invalid_response)?, response.existing))
    }

    pub async fn control(&self, run: &RunId, operation: RunControl) -> Result<ControlResult, Failure> {
        use v1::control_run_request::Operation as Wire;
        let operation = match operation {
            RunControl::Pause => Wire::Pause(v1::Nothing {}),
            RunControl::Resume => Wire::Resume(v1::Nothing {}),
            RunControl::Retry => Wire::Retry(v1::Nothing {}),
            RunControl::Abort(reason) => Wire::Abort(reason),
        };
        let request = v1::ControlRunRequest { run: run.to_string(), operation: Some(operation) };
        let slow = self.with_limits(SLOW_CALL_LIMITS);
        let response = slow.call(|mut client| {
            let request = request.clone();
            async move { client.control_run(request).await }
        });
        let response = response.await?;
        Ok(ControlResult {
            run: decode_required(response.run, "run")?,
            unacknowledged: response.unacknowledged,
            silent_after_ms: response.silent_after_ms,
        })
    }

    pub async fn run(&self, run: &RunId) -> Result<Run, Failure> {
        self.run_snapshot(run).await.map(|snapshot| snapshot.run)
    }

    /// The run, with what it waits for.
    pub async fn run_snapshot(&self, run: &RunId) -> Result<RunSnapshot, Failure> {
        let request = v1::GetRunRequest { run: run.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.get_run(request).await }
        });
        decode_snapshot(response.await?)
    }

    pub async fn watch(&self, run: &RunId) -> Result<RunStream, Failure> {
        let request = v1::GetRunRequest { run: run.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.watch_run(request).await }
        });
        Ok(RunStream(response.await?))
    }

    pub async fn runs(&self, service: Option<&ServiceId>, limit: u32) -> Result<Vec<RunSummary>, Failure> {
        let request = v1::ListRunsRequest { service: service.map(ServiceId::to_string).unwrap_or_default(), limit };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.list_runs(request).await }
        });
        response.await?.runs.into_iter().map(|run| Ok(RunSummary::from_proto(run)?)).collect()
    }

    /// The newest `limit` runs that are not workflows, so that daily preflight drills do not hide the last move.
    pub async fn runs_without_workflows(&self, service: &ServiceId, limit: u32) -> Result<Vec<RunSummary>, Failure> {
        /// The most that a coordinator lists.
        const LISTED_MAX: u32 = 1000;
        let is_workflow = |line: &RunSummary| mesh_core::state::run::is_workflow_id(service, &line.run);
        let count = usize::try_from(limit).unwrap_or(usize::MAX);
        let mut runs = self.runs(Some(service), limit).await?;
        if runs.len() == count && runs.iter().any(is_workflow) {
            runs = self.runs(Some(service), LISTED_MAX).await?;
        }
        Ok(runs.into_iter().filter(|line| !is_workflow(line)).take(count).collect())
    }

    pub async fn approve(&self, run: &RunId, approval: &Approval) -> Result<(Run, u32), Failure> {
        let request = v1::ApproveRequest { run: run.to_string(), approval: Some(approval.into()) };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.approve(request).await }
        });
        let response = response.await?;
        Ok((decode_required(response.run, "run")?, response.missing))
    }

    pub async fn keys(&self) -> Result<Vec<(KeyId, EnrolledKey)>, Failure> {
        let response = self.call(|mut client| async move { client.list_keys(v1::ListKeysRequest {}).await }).await?;
        let entry = |entry: v1::NamedKey| {
            Ok((KeyId::new(entry.name).map_err(Failure::invalid_response)?, decode_required(entry.key, "key")?))
        };
        response.keys.into_iter().map(entry).collect()
    }

    /// Allows or forbids the mesh to change a service's resources.
    pub async fn set_enabled(&self, service: &ServiceId, enabled: bool) -> Result<(), Failure> {
        self.send_set_enabled(v1::SetEnabledRequest { service: service.to_string(), enabled, ..Default::default() })
            .await
    }

    /// Names the region that writes. Agents check the databases first, unless `accepted_by` has the approvals of the
    /// people who accept the risk.
    pub async fn designate_writer(
        &self,
        service: &ServiceId,
        writer: &RegionId,
        accepted_by: Option<&[Approval]>,
    ) -> Result<(), Failure> {
        let request = v1::SetEnabledRequest {
            service: service.to_string(),
            enabled: true,
            writer: Some(writer.to_string()),
            force: accepted_by.is_some(),
            approvals: accepted_by.into_iter().flatten().map(Into::into).collect(),
        };
        self.with_limits(SLOW_CALL_LIMITS).send_set_enabled(request).await
    }

    async fn send_set_enabled(&self, request: v1::SetEnabledRequest) -> Result<(), Failure> {
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.set_enabled(request).await }
        });
        response.await.map(drop)
    }

    pub async fn remove_service(&self, service: &ServiceId) -> Result<(), Failure> {
        let request = v1::RemoveServiceRequest { service: service.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.remove_service(request).await }
        });
        response.await.map(drop)
    }

    pub async fn retire_agent(&self, agent: &AgentId) -> Result<(), Failure> {
        let request = v1::RetireAgentRequest { agent: agent.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.retire_agent(request).await }
        });
        response.await.map(drop)
    }

    /// The next agent that comes under this name takes its place.
    pub async fn replace_agent(&self, agent: &AgentId) -> Result<(), Failure> {
        let request = v1::ReplaceAgentRequest { agent: agent.to_string() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.replace_agent(request).await }
        });
        response.await.map(drop)
    }

    /// Refuses the holder's certificates. Returns the approval keys that the holder still has.
    pub async fn deny(&self, principal: &Principal, reason: &str) -> Result<Vec<String>, Failure> {
        let request = v1::DenyIdentityRequest { principal: principal.to_string(), reason: reason.to_owned() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.deny_identity(request).await }
        });
        Ok(response.await?.keys)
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
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.enroll_key(request).await }
        });
        response.await.map(drop)
    }

    pub async fn revoke(&self, key: &KeyId, approvals: &[Approval]) -> Result<(), Failure> {
        let request =
            v1::RevokeKeyRequest { key: key.to_string(), approvals: approvals.iter().map(Into::into).collect() };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.revoke_key(request).await }
        });
        response.await.map(drop)
    }

    pub async fn audit(&self, from_index: u64) -> Result<AuditStream, Failure> {
        let call = |mut client: Client| async move { client.export_audit(v1::ExportAuditRequest { from_index }).await };
        Ok(AuditStream(self.call(call).await?))
    }

    /// Returns the runs that are gone with the records.
    pub async fn erase_audit(&self, records: &BTreeSet<u64>, approvals: &[Approval]) -> Result<Vec<String>, Failure> {
        let approvals = approvals.iter().map(Into::into).collect();
        let request = v1::EraseAuditRequest { indexes: records.iter().copied().collect(), approvals };
        let response = self.call(|mut client| {
            let request = request.clone();
            async move { client.erase_audit(request).await }
        });
        Ok(response.await?.runs)
    }

    /// The backup begins to arrive once the leader has written all of it to its own disk.
    pub async fn backup(&self) -> Result<BackupStream, Failure> {
        let call = |mut client: Client| async move { client.backup(v1::BackupRequest {}).await };
        Ok(BackupStream(self.with_limits(SLOW_CALL_LIMITS).call(call).await?))
    }

    /// A link to the web page of a coordinator that serves one, and its lifetime. With `allow_actions`, the link grants
    /// the caller's role.
    pub async fn web_link(&self, allow_actions: bool) -> Result<(String, Duration), Failure> {
        let mut tried: Vec<String> = Vec::new();
        loop {
            let call = |channel: Channel| async move {
                let mut request = Request::new(v1::MakeWebLinkRequest {});
                if allow_actions {
                    request.metadata_mut().insert(LINK_ALLOWS_ACTIONS, MetadataValue::from_static("yes"));
                }
                Client::new(channel).make_web_link(request).await
            };
            match self.client.call(call).await {
                Ok(response) => {
                    let response = response.into_inner();
                    return Ok((response.url, Duration::from_millis(response.valid_ms)));
                }
                // This coordinator serves no web page, but another may.
                Err(CallError::Refused { address, status }) if status.code() == Code::FailedPrecondition => {
                    tried.push(address);
                    let next = self.client.addresses().find(|next| !tried.iter().any(|previous| previous == next));
                    let next = next.ok_or_else(|| Failure::from(status))?.to_owned();
                    self.client.prefer(&next);
                    tried.push(next);
                }
                Err(error) => return Err(call_failure(error)),
            }
        }
    }

    pub async fn membership(&self) -> Result<v1::Membership, Failure> {
        let response = self.call(|mut client| async move { client.get_membership(v1::GetMembershipRequest {}).await });
        response.await?.membership.ok_or_else(|| Failure::invalid_response("membership is missing"))
    }

    /// Bootstraps a new mesh, as soon as all initial members run.
    pub async fn bootstrap(&self) -> Result<v1::Membership, Failure> {
        let response = self.call(|mut client| async move { client.bootstrap(v1::BootstrapRequest {}).await });
        response.await?.membership.ok_or_else(|| Failure::invalid_response("membership is missing"))
    }

    pub async fn change_membership(
        &self,
        change: v1::change_membership_request::Change,
        approvals: &[Approval],
    ) -> Result<v1::Membership, Failure> {
        let request =
            v1::ChangeMembershipRequest { change: Some(change), approvals: approvals.iter().map(Into::into).collect() };
        let slow = self.with_limits(SLOW_CALL_LIMITS);
        let response = slow.call(|mut client| {
            let request = request.clone();
            async move { client.change_membership(request).await }
        });
        response.await?.membership.ok_or_else(|| Failure::invalid_response("membership is missing"))
    }
}

impl RunStream {
    /// The run after its next change; `None` when the coordinator has ended the stream.
    pub async fn next(&mut self) -> Result<Option<RunSnapshot>, Failure> {
        self.0.message().await?.map(decode_snapshot).transpose()
    }
}

fn decode_snapshot(response: v1::GetRunResponse) -> Result<RunSnapshot, Failure> {
    Ok(RunSnapshot {
        run: decode_required(response.run, "run")?,
        waits: decode_all(response.waits)?,
        alert_conditions: decode_all(response.alert_conditions)?,
        now: Timestamp::from_millis(response.now),
    })
}

/// Validates each element of a list.
pub(crate) fn decode_all<W, C>(messages: Vec<W>) -> Result<Vec<C>, Failure>
where
    C: TryFrom<W>,
    C::Error: std::fmt::Display,
{
    messages.into_iter().map(|message| C::try_from(message).map_err(Failure::invalid_response)).collect()
}

impl BackupStream {
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.0.message().await?.map(|chunk| chunk.data))
    }
}

impl AuditStream {
    pub async fn next(&mut self) -> Result<Option<v1::AuditRecord>, Failure> {
        Ok(self.0.message().await?)
    }
}

fn service_plan(service_plan: v1::PlannedService) -> Result<ServicePlan, Failure> {
    let plan: Plan = decode_required(service_plan.plan, "plan")?;
    let hash = <[u8; 32]>::try_from(service_plan.plan_hash.as_slice()).map(Hash32);
    let hash = hash.map_err(|_| Failure::invalid_response("plan_hash is not a SHA-256 hash"))?;
    // The operator confirms the plan that is shown, so the hash must belong to exactly this plan.
    if mesh_proto::plan_hash(&plan) != hash {
        return Err(Failure::invalid_response("the plan does not have the hash it came with"));
    }
    let existing_run = service_plan.existing_run.map(RunId::new).transpose().map_err(Failure::invalid_response)?;
    Ok(ServicePlan { plan, hash, wave: service_plan.wave, existing_run })
}

fn decode_required<W, C>(message: Option<W>, field: &str) -> Result<C, Failure>
where
    C: TryFrom<W>,
    C::Error: std::fmt::Display,
{
    let message = message.ok_or_else(|| Failure::invalid_response(format!("{field} is missing")))?;
    C::try_from(message).map_err(Failure::invalid_response)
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
            let failure = match attempts.iter().filter(|attempt| attempt.responded).count() {
                _ if refused => Failure::new(Exit::NotAllowed, "no coordinator accepted the connection"),
                0 => Failure::new(Exit::Unreachable, "no coordinator answers"),
                reachable => return without_quorum(reachable, attempts),
            };
            let hint = error.hint().unwrap_or("check that the coordinators run, and the network path to them");
            failure.details(attempts.iter().map(describe_attempt).collect()).hint(hint)
        }
    }
}

/// Some coordinators answer, but there is no leader.
fn without_quorum(reachable: usize, attempts: &[Attempt]) -> Failure {
    let (verb, subject) = if reachable == 1 { ("answers", "its local state") } else { ("answer", "their local state") };
    let leaderless = if reachable * 2 > attempts.len() { ", but no leader is elected" } else { "" };
    let message = format!(
        "{reachable} of {} coordinators {verb}{leaderless}; `meshctl status --stale` shows {subject}",
        attempts.len()
    );
    let unreachable = attempts.iter().filter(|attempt| !attempt.responded).map(describe_attempt).collect();
    Failure::new(Exit::Unreachable, message)
        .details(unreachable)
        .hint("without a majority of its coordinators the mesh changes nothing, and traffic stays where it is")
}

fn describe_attempt(attempt: &Attempt) -> String {
    let message = attempt.connect.as_ref().map_or_else(|| attempt.message.clone(), ToString::to_string);
    if message.contains(&attempt.address) { message } else { format!("{}: {message}", attempt.address) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(connect: Vec<Option<ConnectError>>) -> Failure {
        let attempts = connect.into_iter().enumerate().map(|(nth, connect)| Attempt {
            address: format!("127.0.0.1:{nth}"),
            message: "QuorumNotEnough { cluster: {1, 2, 3}, got: {1} }".to_owned(),
            responded: connect.is_none(),
            connect,
        });
        call_failure(CallError::Unavailable { within: Duration::from_secs(15), attempts: attempts.collect() })
    }

    #[test]
    fn a_mesh_that_cannot_be_reached_names_every_coordinator_and_why() {
        let failure = unavailable(vec![unreachable(0), unreachable(1)]);
        assert_eq!(failure.exit, Exit::Unreachable);
        assert_eq!(failure.details, ["127.0.0.1:0: refused", "127.0.0.1:1: refused"]);
        assert!(failure.hint.is_some());
    }

    fn unreachable(nth: usize) -> Option<ConnectError> {
        Some(ConnectError::Unreachable { address: format!("127.0.0.1:{nth}"), reason: "refused".to_owned() })
    }

    #[test]
    fn quorum_loss_is_explained_with_a_command_that_still_works() {
        let failure = unavailable(vec![unreachable(0), None, unreachable(2)]);
        assert_eq!(failure.exit, Exit::Unreachable);
        assert_eq!(failure.message, "1 of 3 coordinators answers; `meshctl status --stale` shows its local state");
        assert!(!failure.to_string().contains("QuorumNotEnough"), "{failure}");
        let election = unavailable(vec![unreachable(0), None, None]);
        assert!(election.message.starts_with("2 of 3 coordinators answer, but no leader is elected"), "{election}");
    }

    #[test]
    fn an_expired_certificate_is_not_a_network_problem() {
        let failure = unavailable(vec![Some(ConnectError::OwnCertificateExpired { since: Duration::from_secs(60) })]);
        assert_eq!(failure.exit, Exit::NotAllowed);
        assert!(failure.hint.expect("a hint").contains("pki issue"));
    }
}
