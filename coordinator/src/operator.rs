//! `mesh.v1.Operator`: requests from people. The leader answers all of them, except a status that was requested as
//! stale.

use std::pin::Pin;
use std::sync::Arc;

use mesh_proto::v1;
use mesh_view::page::sign_in::LINK_ACTS;
use tonic::{Request, Response, Status};

use crate::denials;
use crate::node::Node;

pub mod approvals;
pub mod audit;
pub mod backup;
pub mod check;
pub mod control;
pub mod drills;
pub mod fit;
pub mod looking;
pub mod membership;
pub mod naming;
pub mod plans;
pub mod reads;
pub mod route;
pub mod survey;
pub mod watch;
pub mod why;
pub mod writes;

use route::{Asked, Route, pass_on, pass_on_within};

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
        let asked = Asked::from_request($request)?;
        match route::route(&$self.node, asked.passed_on).await? {
            Route::Here => $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::There(mut leader) => leader.$method(pass_on(&asked.caller, asked.body)).await,
        }
    }};
}

/// Like `at_leader`, for a handler that reads nothing and only commits: the commit itself proves who leads.
macro_rules! commit_at_leader {
    ($self:ident, $request:ident, $method:ident, $handler:path) => {{
        let asked = Asked::from_request($request)?;
        if $self.node.leads() {
            return $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new);
        }
        match route::route(&$self.node, asked.passed_on).await? {
            Route::Here => $handler(&$self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::There(mut leader) => leader.$method(pass_on(&asked.caller, asked.body)).await,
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
        let asked = Asked::from_request(request)?;
        match route::route(&self.node, asked.passed_on).await? {
            Route::Here => check::check_plan(&self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::There(mut leader) => {
                leader.check_plan(pass_on_within(&asked.caller, asked.body, check::CHECK_PLAN_MAX)).await
            }
        }
    }

    async fn survey(&self, request: Request<v1::SurveyRequest>) -> Result<Response<v1::SurveyResponse>, Status> {
        let asked = Asked::from_request(request)?;
        match route::route(&self.node, asked.passed_on).await? {
            Route::Here => survey::survey(&self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::There(mut leader) => {
                leader.survey(pass_on_within(&asked.caller, asked.body, survey::SURVEY_MAX)).await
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
        watch::watch_run(&self.node, Asked::from_request(request)?).await
    }

    async fn approve(&self, request: Request<v1::ApproveRequest>) -> Result<Response<v1::ApproveResponse>, Status> {
        at_leader!(self, request, approve, approvals::approve)
    }

    async fn set_armed(&self, request: Request<v1::SetArmedRequest>) -> Result<Response<v1::SetArmedResponse>, Status> {
        let asked = Asked::from_request(request)?;
        match route::route(&self.node, asked.passed_on).await? {
            Route::Here => writes::set_armed(&self.node, &asked.caller, asked.body).await.map(Response::new),
            Route::There(mut leader) => {
                leader.set_armed(pass_on_within(&asked.caller, asked.body, naming::LOOK_MAX)).await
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
        audit::export_audit(&self.node, Asked::from_request(request)?).await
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

    async fn found_mesh(
        &self,
        request: Request<v1::FoundMeshRequest>,
    ) -> Result<Response<v1::FoundMeshResponse>, Status> {
        let asked = Asked::from_request(request)?;
        membership::found_mesh(&self.node, &asked.caller).await.map(Response::new)
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Result<Response<StreamOf<v1::BackupChunk>>, Status> {
        backup::backup(&self.node, Asked::from_request(request)?).await
    }

    async fn why(&self, request: Request<v1::WhyRequest>) -> Result<Response<v1::WhyResponse>, Status> {
        at_leader!(self, request, why, why::why)
    }

    async fn why_not(&self, request: Request<v1::WhyNotRequest>) -> Result<Response<v1::WhyNotResponse>, Status> {
        at_leader!(self, request, why_not, why::why_not)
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

    async fn test_notices(
        &self,
        request: Request<v1::TestNoticesRequest>,
    ) -> Result<Response<v1::TestNoticesResponse>, Status> {
        at_leader!(self, request, test_notices, control::test_notices)
    }

    async fn acknowledge_notices(
        &self,
        request: Request<v1::AcknowledgeNoticesRequest>,
    ) -> Result<Response<v1::AcknowledgeNoticesResponse>, Status> {
        at_leader!(self, request, acknowledge_notices, control::acknowledge_notices)
    }

    async fn reconcile(
        &self,
        request: Request<v1::ReconcileRequest>,
    ) -> Result<Response<v1::ReconcileResponse>, Status> {
        at_leader!(self, request, reconcile, control::reconcile)
    }

    /// Answered locally, not by the leader, because a link points to the coordinator that made it.
    async fn make_web_link(
        &self,
        request: Request<v1::MakeWebLinkRequest>,
    ) -> Result<Response<v1::MakeWebLinkResponse>, Status> {
        let acts = request.metadata().contains_key(LINK_ACTS);
        let asked = Asked::from_request(request)?;
        // A link that a coordinator got in a person's name would still work after that coordinator was denied.
        self.node.sign_ins.make_link(asked.caller, acts && !asked.passed_on).map(Response::new)
    }
}
