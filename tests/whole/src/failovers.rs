//! A person who moves a service to another region, makes the former primary a replica, and moves it back, until there is
//! nothing wrong any more; then what has begun is seen to its end.

use std::time::Duration;

use mesh_proto::v1;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::client::{CallError, MeshClient};
use rand::Rng;
use tonic::Response;
use tonic::transport::Channel;

use crate::harness::{REGIONS, now};
use crate::people::Person;
use crate::service::FAILOVER_SERVICE;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The percentage of polls of an active run that lead to an abort, or to a pause.
const ABORTS: u32 = 2;
const PAUSES: u32 = 4;
/// Once everything has healed, of a run that stays blocked.
const RETRIES_MAX: u32 = 20;

async fn call_operator<T, F, Fut>(client: &MeshClient, call: F) -> Result<T, CallError>
where
    F: Fn(OperatorClient<Channel>) -> Fut,
    Fut: Future<Output = Result<Response<T>, tonic::Status>>,
{
    let result = client.call(|channel| {
        let response = call(OperatorClient::new(channel));
        async move { response.await.map(Response::into_inner) }
    });
    result.await
}

impl Person {
    pub async fn fail_over_repeatedly(mut self) {
        self.create_service().await;
        let mut moved = false;
        while !self.harness.is_healed() {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(50..700))).await;
            let Some(active) = self.active().await else { continue };
            let other = if active == REGIONS[0] { REGIONS[1] } else { REGIONS[0] };
            // The region that it left: what is there has to follow before anything moves back.
            if moved && let Some(run) = self.start(v1::PlanKind::Rejoin, other).await {
                self.await_run(&run).await;
            }
            if self.harness.is_healed() {
                return;
            }
            if let Some(run) = self.start(v1::PlanKind::Failover, other).await {
                self.await_run(&run).await;
                moved = true;
            }
        }
    }

    /// Nobody moves it but the mesh itself. What it has left is made a replica, and a run that is blocked is seen to
    /// its end.
    pub async fn supervise_automatic(mut self) {
        self.create_service().await;
        let mut rejoined = false;
        loop {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(50..700))).await;
            let Some(service) = self.service().await else { continue };
            if let Some(run) = service.current_run {
                self.await_run(&run).await;
            } else if service.active != REGIONS[0] && !rejoined && !self.harness.is_healed() {
                rejoined = self.start(v1::PlanKind::Rejoin, REGIONS[0]).await.is_some();
            }
        }
    }

    async fn create_service(&mut self) {
        while self.versions.get(FAILOVER_SERVICE).is_none_or(|version| *version == 0) && !self.harness.is_healed() {
            self.apply(FAILOVER_SERVICE).await;
        }
        while !self.harness.is_healed() {
            let request =
                v1::SetEnabledRequest { service: FAILOVER_SERVICE.to_owned(), enabled: true, ..Default::default() };
            let enabled = call_operator(&self.client, |mut operator| {
                let request = request.clone();
                async move { operator.set_enabled(request).await }
            });
            match enabled.await {
                Ok(_) => return,
                Err(error) => self.record_error("enable", &error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn active(&self) -> Option<String> {
        self.service().await.map(|service| service.active)
    }

    async fn service(&self) -> Option<v1::ServiceEntity> {
        let request = v1::GetServiceRequest { service: FAILOVER_SERVICE.to_owned() };
        let service = call_operator(&self.client, |mut operator| {
            let request = request.clone();
            async move { operator.get_service(request).await }
        });
        service.await.ok()?.entity
    }

    /// Plans and starts; the run, once that is acknowledged.
    async fn start(&self, kind: v1::PlanKind, to: &str) -> Option<String> {
        let services = vec![FAILOVER_SERVICE.to_owned()];
        let request = v1::MakePlanRequest { kind: kind.into(), to: to.to_owned(), services, ..Default::default() };
        let planned = call_operator(&self.client, |mut operator| {
            let request = request.clone();
            async move { operator.make_plan(request).await }
        });
        let planned =
            planned.await.map_err(|error| self.record_error("plan", &error)).ok()?.plans.into_iter().next()?;
        let start =
            v1::StartRunRequest { plan: planned.plan, plan_hash: planned.plan_hash, ..v1::StartRunRequest::default() };
        let started = call_operator(&self.client, |mut operator| {
            let start = start.clone();
            async move { operator.start_run(start).await }
        });
        let run = started.await.map_err(|error| self.record_error("start", &error)).ok()?.run;
        let mut checker = self.harness.checker();
        checker.trace.line(now(), format!("acknowledged: {} to {to} begins as {run}", kind.as_str_name()));
        checker.count(if kind == v1::PlanKind::Rejoin { "rejoin begun" } else { "failover begun" });
        checker.record_run_ack(&run);
        Some(run)
    }

    /// Until it has ended.
    async fn await_run(&mut self, run: &str) {
        use v1::run_state::State;
        let mut retries = 0;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let request = v1::GetRunRequest { run: run.to_owned() };
            let response = call_operator(&self.client, |mut operator| {
                let request = request.clone();
                async move { operator.get_run(request).await }
            });
            let Some(observed) = response.await.ok().and_then(|response| response.run) else { continue };
            let outcome = match observed.state.and_then(|state| state.state) {
                Some(State::Done(_)) => "run done",
                Some(State::Compensated(_)) => "run compensated",
                Some(State::Refused(_)) => "run refused",
                Some(State::Blocked(_)) => {
                    self.harness.checker().count("run blocked");
                    retries += u32::from(self.harness.is_healed());
                    let operation = match retries > RETRIES_MAX {
                        true => v1::control_run_request::Operation::Abort("it stays blocked".to_owned()),
                        false => v1::control_run_request::Operation::Retry(v1::Nothing {}),
                    };
                    self.control(run, operation).await;
                    continue;
                }
                Some(State::Running(_) | State::RollingBack(_)) | None => {
                    self.interfere(run, observed.paused.is_some()).await;
                    continue;
                }
            };
            let mut checker = self.harness.checker();
            checker.trace.line(now(), format!("acknowledged: {outcome}: {run}"));
            checker.count(outcome);
            return;
        }
    }

    /// Orders at bad moments, while something is wrong.
    async fn interfere(&mut self, run: &str, paused: bool) {
        use v1::control_run_request::Operation;
        if paused {
            return self.control(run, Operation::Resume(v1::Nothing {})).await;
        }
        if self.harness.is_healed() {
            return;
        }
        match self.rng.random_range(0..100) {
            roll if roll < ABORTS => self.control(run, Operation::Abort("another plan".to_owned())).await,
            roll if roll < ABORTS + PAUSES => self.control(run, Operation::Pause(v1::Nothing {})).await,
            _ => {}
        }
    }

    async fn control(&self, run: &str, operation: v1::control_run_request::Operation) {
        let request = v1::ControlRunRequest { run: run.to_owned(), operation: Some(operation) };
        let result = call_operator(&self.client, |mut operator| {
            let request = request.clone();
            async move { operator.control_run(request).await }
        });
        if let Err(error) = result.await {
            self.record_error("order", &error);
        }
    }
}
