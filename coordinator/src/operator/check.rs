//! `CheckPlan`: asks an agent of each step's region whether the step could run now. Nothing is committed or changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::auth::Identity;
use mesh_core::model::ids::{RegionId, StepId, Token};
use mesh_core::model::step_output::OTHER_HOST;
use mesh_core::plan::job::Job;
use mesh_core::plan::{Action, Direction, Plan, PlanKind, Step, StepRole, TargetSystem};
use mesh_core::state::Service;
use mesh_core::state::run::{effect_key, run_id};
use mesh_proto::v1;
use tokio::time::Instant;
use tonic::Status;
use v1::CheckResult;

use super::agent_query::{QueryError, query_agent, wait_for_reconnects};
use super::plans::{decode_plan, refuse_unplanned};
use super::reads;
use crate::node::Node;
use crate::sessions::Session;

/// The time limit for one check by an agent.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit in a procedure, whose checks are programs, which an agent runs a few at a time. No region's failover
/// waits for them.
const PROGRAM_CHECK_TIMEOUT: Duration = Duration::from_secs(40);
/// The time limit for checking a whole plan: first the wait for agents, then all checks concurrently.
pub const CHECK_PLAN_TIMEOUT: Duration = Duration::from_secs(50);
/// How long to wait for an agent that is between two sessions. It is short, because an operator is waiting to fail
/// over.
const RECONNECT_WAIT: Duration = Duration::from_secs(3);

pub async fn check_plan(
    node: &Node,
    _: &Identity,
    request: v1::CheckPlanRequest,
) -> Result<v1::CheckPlanResponse, Status> {
    let plan = decode_plan(request.plan)?;
    let service = node.replica.with_cluster(|cluster| {
        let service = cluster.services.get(&plan.service).ok_or_else(|| reads::service_not_found(&plan.service))?;
        refuse_unplanned(service, cluster, &plan)?;
        Ok::<_, Status>(service.clone())
    })?;
    Ok(v1::CheckPlanResponse { steps: check_steps(node, &plan, &service).await })
}

/// Checks each step of a current plan through its agents.
pub async fn check_steps(node: &Node, plan: &Plan, service: &Service) -> Vec<v1::StepCheck> {
    wait_for_reconnects(node, RECONNECT_WAIT).await;
    let checks = plan.steps.iter().enumerate().map(|(position, step)| async move {
        if step.action.system() != TargetSystem::Mesh {
            return denied_as_blocked(check_step(node, plan, step, position).await);
        }
        if step.action == Action::Grant {
            return check_grant(plan, step, service);
        }
        let text = if matches!(step.action, Action::Wait { .. }) {
            "this step only waits"
        } else if matches!(step.action, Action::Approve { .. }) {
            "an approval will be requested"
        } else {
            "this step is planned when it starts"
        };
        step_check(step, CheckResult::Ready, text.to_owned(), String::new())
    });
    join_all(checks).await
}

/// Operators see a denied check as blocked. The monitoring of standbys has to distinguish the two.
fn denied_as_blocked(mut check: v1::StepCheck) -> v1::StepCheck {
    if check.result() == CheckResult::Denied {
        check.set_result(CheckResult::Blocked);
    }
    check
}

/// One agent's check of one step. `position` spreads the steps of a region over its agents.
pub async fn check_step(node: &Node, plan: &Plan, step: &Step, position: usize) -> v1::StepCheck {
    let mut sessions = node.sessions.in_region(&step.region);
    // Only the agents know which of them runs on the resource's host.
    let needs_host = step.action.properties().needs_host;
    if !needs_host {
        sessions = pick(sessions, position).into_iter().collect();
    }
    let report = check_by_all(node, &sessions, plan, step, false).await;
    // As in a run, a fence that every agent declines falls back to one that needs no host, except in a switchover.
    let may_fall_back = needs_host && step.action.role() == StepRole::Fence && plan.kind != PlanKind::Switchover;
    if may_fall_back && report.result() == CheckResult::Unknown {
        return check_by_all(node, &sessions, plan, step, true).await;
    }
    report
}

async fn check_by_all(
    node: &Node,
    sessions: &[Arc<Session>],
    plan: &Plan,
    step: &Step,
    is_declined: bool,
) -> v1::StepCheck {
    let checks = join_all(sessions.iter().map(|session| check_by(node, Arc::clone(session), plan, step, is_declined)));
    let known = checks.await.into_iter().min_by_key(|check| check.result() == CheckResult::Unknown);
    known.unwrap_or_else(|| step_check(step, CheckResult::Unknown, no_agents(&step.region), String::new()))
}

async fn check_by(node: &Node, session: Arc<Session>, plan: &Plan, step: &Step, is_declined: bool) -> v1::StepCheck {
    let agent = session.agent.to_string();
    let timeout = if plan.kind == PlanKind::Procedure { PROGRAM_CHECK_TIMEOUT } else { CHECK_TIMEOUT };
    let mut job = match job(plan, step, timeout) {
        Ok(job) => job,
        Err(reason) => return step_check(step, CheckResult::Unknown, reason, agent),
    };
    job.evidence.extend(is_declined.then(|| (step.id.clone(), OTHER_HOST.to_owned())));
    let job = v1::Job::from(&job);
    match query_agent(node, session, Instant::now() + timeout, |session| session.check(job.clone())).await {
        Ok(report) => {
            let result = match report.result() {
                CheckResult::Unspecified => CheckResult::Unknown,
                result @ (CheckResult::Ready
                | CheckResult::Satisfied
                | CheckResult::Blocked
                | CheckResult::Denied
                | CheckResult::Unknown) => result,
            };
            step_check(step, result, report.detail, agent)
        }
        Err(QueryError::Busy) => {
            step_check(step, CheckResult::Unknown, format!("{agent} is busy with other checks"), agent)
        }
        Err(QueryError::Disconnected) => {
            step_check(step, CheckResult::Unknown, format!("the session of {agent} ended"), agent)
        }
        Err(QueryError::TimedOut) => {
            let text = format!("{agent} did not answer within {} s", timeout.as_secs());
            step_check(step, CheckResult::Unknown, text, agent)
        }
    }
}

/// Spreads the steps of a region over its agents.
fn pick(mut sessions: Vec<Arc<Session>>, position: usize) -> Option<Arc<Session>> {
    if sessions.is_empty() {
        return None;
    }
    let at = position % sessions.len();
    Some(sessions.swap_remove(at))
}

/// The step as an agent would be offered it, without an intent.
fn job(plan: &Plan, step: &Step, time_left: Duration) -> Result<Job, String> {
    let run = run_id(&plan.service, plan.generation).map_err(|error| error.to_string())?;
    Ok(Job {
        service: plan.service.clone(),
        key: effect_key(&run, &step.id, Direction::Forward),
        run,
        step: step.id.clone(),
        direction: Direction::Forward,
        token: Token { generation: plan.generation, intent: Job::DRY_RUN_INTENT },
        region: step.region.clone(),
        action: step.action.clone(),
        time_left,
        retry: step.retry,
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    })
}

/// The coordinators issue the grant themselves, once the plan's fence steps have fenced every region that may write.
fn check_grant(plan: &Plan, step: &Step, service: &Service) -> v1::StepCheck {
    let writable = service.authority.iter().filter(|(region, authority)| {
        **region != plan.to && authority.generation < plan.generation && authority.state.may_write()
    });
    let leased = service.manifest.fence.is_leased();
    let (fenced, not_fenced): (Vec<&RegionId>, Vec<&RegionId>) =
        writable.map(|(region, _)| region).partition(|region| leased || !fences(plan, step, region).is_empty());
    let names = |regions: &[&RegionId]| regions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let (result, detail) = if !not_fenced.is_empty() {
        let text = format!("{} may write, and no earlier step fences it", names(&not_fenced));
        (CheckResult::Blocked, text)
    } else if fenced.is_empty() {
        (CheckResult::Ready, "no other region may write".to_owned())
    } else {
        (CheckResult::Ready, format!("once the earlier steps have fenced {}", names(&fenced)))
    };
    step_check(step, result, detail, String::new())
}

/// Fence steps of `region` that come before `step`.
fn fences<'a>(plan: &'a Plan, step: &Step, region: &RegionId) -> Vec<&'a StepId> {
    let before = plan.steps.iter().take_while(|other| other.id != step.id);
    let fences = before.filter(|other| {
        let fence = other.action.role() == StepRole::Fence;
        fence && other.region == *region
    });
    fences.map(|fence| &fence.id).collect()
}

fn no_agents(region: &RegionId) -> String {
    format!("no agent of {region} is connected to the leader")
}

fn step_check(step: &Step, result: CheckResult, detail: String, agent: String) -> v1::StepCheck {
    v1::StepCheck { step: step.id.to_string(), result: result.into(), detail, agent }
}
