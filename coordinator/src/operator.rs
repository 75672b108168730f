//! `mesh.v1.Operator`: requests from people. The leader answers all of them, except a status that was requested as
//! stale.

use std::pin::Pin;
use std::sync::Arc;

use mesh_proto::v1;
use mesh_view::page::sign_in::LINK_ALLOWS_ACTIONS;
use tonic::{Request, Response, Status};

use crate::denials;
use crate::node::Node;

pub mod agent_query;
pub mod approvals;
pub mod audit;
pub mod backup;
pub mod check;
pub mod control;
pub mod diagnostics;
pub mod drills;
pub mod host_check;
pub mod membership;
pub mod plans;
pub mod reads;
pub mod route;
pub mod truncate;
pub mod watch;
pub mod why;
pub mod writer_check;
pub mod writes;

use route::{CallerRequest, Route, forward, forward_with_timeout};

pub struct OperatorService {
    node: Arc<Node>,
}

impl OperatorService {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

type StreamOf<T> = Pin<Box<dyn futures::Stream<Item = Result<T, Status>> + Send>>;

/// Answers here when this node leads, and has the leader answer otherwise.
macro_rules! at_leader {
    ($self:ident, $request:ident, $method:ident, $handler:path) => {{
        let asked = CallerRequest::from_request($request)?;
        match route::route(&$self.node, asked.forwarded).await? {
            Route::Local => $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::Forward(mut leader) => leader.$method(forward(&asked.caller, asked.body)).await,
        }
    }};
}

/// Like `at_leader`, for a handler that reads nothing and only commits: the commit itself proves who leads.
macro_rules! commit_at_leader {
    ($self:ident, $request:ident, $method:ident, $handler:path) => {{
        let asked = CallerRequest::from_request($request)?;
        if $self.node.is_leader() {
            return $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new);
        }
        match route::route(&$self.node, asked.forwarded).await? {
            Route::Local => $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::Forward(mut leader) => leader.$method(forward(&asked.caller, asked.body)).await,
        }
    }};
}

#[tonic::async_trait]
impl v1::operator_server::Operator for OperatorService {
    type WatchRunStream = StreamOf<v1::GetRunResponse>;
    type ExportAuditStream = StreamOf<v1::AuditRecord>;
    type BackupStream = StreamOf<v1::BackupChunk>;

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        if request.get_ref().stale {
            return Ok(Response::new(reads::status(&self.node, true)));
        }
        at_leader!(self, request, get_status, reads::get_status)
    }

    async fn get_service(
        &self,
        request: Request<v1::GetServiceRequest>,
    ) -> Result<Response<v1::GetServiceResponse>, Status> {
        at_leader!(self, request, get_service, reads::get_service)
    }

    async fn make_plan(&self, request: Request<v1::MakePlanRequest>) -> Result<Response<v1::MakePlanResponse>, Status> {
        at_leader!(self, request, make_plan, plans::make_plan)
    }

    async fn check_plan(
        &self,
        request: Request<v1::CheckPlanRequest>,
    ) -> Result<Response<v1::CheckPlanResponse>, Status> {
        let call = CallerRequest::from_request(request)?;
        match route::route(&self.node, call.forwarded).await? {
            Route::Local => check::check_plan(&self.node, &call.caller, call.body).await.map(Response::new),
            Route::Forward(mut leader) => {
                leader.check_plan(forward_with_timeout(&call.caller, call.body, check::CHECK_PLAN_TIMEOUT)).await
            }
        }
    }

    async fn diagnose(&self, request: Request<v1::DiagnoseRequest>) -> Result<Response<v1::DiagnoseResponse>, Status> {
        let call = CallerRequest::from_request(request)?;
        match route::route(&self.node, call.forwarded).await? {
            Route::Local => diagnostics::diagnose(&self.node, &call.caller, call.body).await.map(Response::new),
            Route::Forward(mut leader) => {
                leader.diagnose(forward_with_timeout(&call.caller, call.body, diagnostics::DIAGNOSTICS_TIMEOUT)).await
            }
        }
    }

    async fn apply_manifest(
        &self,
        request: Request<v1::ApplyManifestRequest>,
    ) -> Result<Response<v1::ApplyManifestResponse>, Status> {
        commit_at_leader!(self, request, apply_manifest, writes::apply_manifest)
    }

    async fn start_run(&self, request: Request<v1::StartRunRequest>) -> Result<Response<v1::StartRunResponse>, Status> {
        at_leader!(self, request, start_run, plans::start_run)
    }

    async fn control_run(
        &self,
        request: Request<v1::ControlRunRequest>,
    ) -> Result<Response<v1::ControlRunResponse>, Status> {
        at_leader!(self, request, control_run, control::control_run)
    }

    async fn get_run(&self, request: Request<v1::GetRunRequest>) -> Result<Response<v1::GetRunResponse>, Status> {
        at_leader!(self, request, get_run, reads::get_run)
    }

    async fn list_runs(&self, request: Request<v1::ListRunsRequest>) -> Result<Response<v1::ListRunsResponse>, Status> {
        at_leader!(self, request, list_runs, reads::list_runs)
    }

    async fn watch_run(
        &self,
        request: Request<v1::GetRunRequest>,
    ) -> Result<Response<StreamOf<v1::GetRunResponse>>, Status> {
        watch::watch_run(&self.node, CallerRequest::from_request(request)?).await
    }

    async fn approve(&self, request: Request<v1::ApproveRequest>) -> Result<Response<v1::ApproveResponse>, Status> {
        at_leader!(self, request, approve, approvals::approve)
    }

    async fn set_enabled(
        &self,
        request: Request<v1::SetEnabledRequest>,
    ) -> Result<Response<v1::SetEnabledResponse>, Status> {
        let call = CallerRequest::from_request(request)?;
        match route::route(&self.node, call.forwarded).await? {
            Route::Local => writes::set_enabled(&self.node, &call.caller, call.body).await.map(Response::new),
            Route::Forward(mut leader) => {
                leader.set_enabled(forward_with_timeout(&call.caller, call.body, writer_check::CHECK_TIMEOUT)).await
            }
        }
    }

    async fn remove_service(
        &self,
        request: Request<v1::RemoveServiceRequest>,
    ) -> Result<Response<v1::RemoveServiceResponse>, Status> {
        at_leader!(self, request, remove_service, writes::remove_service)
    }

    async fn retire_agent(
        &self,
        request: Request<v1::RetireAgentRequest>,
    ) -> Result<Response<v1::RetireAgentResponse>, Status> {
        at_leader!(self, request, retire_agent, writes::retire_agent)
    }

    async fn replace_agent(
        &self,
        request: Request<v1::ReplaceAgentRequest>,
    ) -> Result<Response<v1::ReplaceAgentResponse>, Status> {
        at_leader!(self, request, replace_agent, writes::replace_agent)
    }

    async fn deny_identity(
        &self,
        request: Request<v1::DenyIdentityRequest>,
    ) -> Result<Response<v1::DenyIdentityResponse>, Status> {
        at_leader!(self, request, deny_identity, denials::deny_identity)
    }

    async fn list_keys(&self, request: Request<v1::ListKeysRequest>) -> Result<Response<v1::ListKeysResponse>, Status> {
        at_leader!(self, request, list_keys, reads::list_keys)
    }

    async fn enroll_key(
        &self,
        request: Request<v1::EnrollKeyRequest>,
    ) -> Result<Response<v1::EnrollKeyResponse>, Status> {
        at_leader!(self, request, enroll_key, approvals::enroll_key)
    }

    async fn revoke_key(
        &self,
        request: Request<v1::RevokeKeyRequest>,
    ) -> Result<Response<v1::RevokeKeyResponse>, Status> {
        at_leader!(self, request, revoke_key, approvals::revoke_key)
    }

    async fn export_audit(
        &self,
        request: Request<v1::ExportAuditRequest>,
    ) -> Result<Response<StreamOf<v1::AuditRecord>>, Status> {
        audit::export_audit(&self.node, CallerRequest::from_request(request)?).await
    }

    async fn erase_audit(
        &self,
        request: Request<v1::EraseAuditRequest>,
    ) -> Result<Response<v1::EraseAuditResponse>, Status> {
        at_leader!(self, request, erase_audit, audit::erase_audit)
    }

    async fn get_membership(
        &self,
        request: Request<v1::GetMembershipRequest>,
    ) -> Result<Response<v1::GetMembershipResponse>, Status> {
        at_leader!(self, request, get_membership, membership::get_membership)
    }

    async fn change_membership(
        &self,
        request: Request<v1::ChangeMembershipRequest>,
    ) -> Result<Response<v1::ChangeMembershipResponse>, Status> {
        at_leader!(self, request, change_membership, membership::change_membership)
    }

    async fn bootstrap(
        &self,
        request: Request<v1::BootstrapRequest>,
    ) -> Result<Response<v1::BootstrapResponse>, Status> {
        let call = CallerRequest::from_request(request)?;
        membership::bootstrap_mesh(&self.node, &call.caller).await.map(Response::new)
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Result<Response<StreamOf<v1::BackupChunk>>, Status> {
        backup::backup(&self.node, CallerRequest::from_request(request)?).await
    }

    async fn why(&self, request: Request<v1::WhyRequest>) -> Result<Response<v1::WhyResponse>, Status> {
        at_leader!(self, request, why, why::why)
    }

    async fn get_evaluation(
        &self,
        request: Request<v1::GetEvaluationRequest>,
    ) -> Result<Response<v1::GetEvaluationResponse>, Status> {
        at_leader!(self, request, get_evaluation, why::get_evaluation)
    }

    async fn freeze(&self, request: Request<v1::FreezeRequest>) -> Result<Response<v1::FreezeResponse>, Status> {
        at_leader!(self, request, freeze, why::freeze::freeze)
    }

    async fn unfreeze(&self, request: Request<v1::UnfreezeRequest>) -> Result<Response<v1::UnfreezeResponse>, Status> {
        at_leader!(self, request, unfreeze, why::freeze::unfreeze)
    }

    async fn acknowledge(
        &self,
        request: Request<v1::AcknowledgeRequest>,
    ) -> Result<Response<v1::AcknowledgeResponse>, Status> {
        at_leader!(self, request, acknowledge, why::freeze::acknowledge)
    }

    async fn test_notifications(
        &self,
        request: Request<v1::TestNotificationsRequest>,
    ) -> Result<Response<v1::TestNotificationsResponse>, Status> {
        at_leader!(self, request, test_notifications, control::test_notifications)
    }

    async fn acknowledge_notifications(
        &self,
        request: Request<v1::AcknowledgeNotificationsRequest>,
    ) -> Result<Response<v1::AcknowledgeNotificationsResponse>, Status> {
        at_leader!(self, request, acknowledge_notifications, control::acknowledge_notifications)
    }

    async fn resolve_lost_writes(
        &self,
        request: Request<v1::ResolveLostWritesRequest>,
    ) -> Result<Response<v1::ResolveLostWritesResponse>, Status> {
        at_leader!(self, request, resolve_lost_writes, control::resolve_lost_writes)
    }

    /// Answered locally, not by the leader, because a link points to the coordinator that made it.
    async fn make_web_link(
        &self,
        request: Request<v1::MakeWebLinkRequest>,
    ) -> Result<Response<v1::MakeWebLinkResponse>, Status> {
        let allows_actions = request.metadata().contains_key(LINK_ALLOWS_ACTIONS);
        let call = CallerRequest::from_request(request)?;
        // A link that a coordinator got in a person's name would still work after that coordinator was denied.
        self.node.sign_ins.make_link(call.caller, allows_actions && !call.forwarded).map(Response::new)
    }
}
