//! Answers Route 53's health checkers, which ask whether traffic goes to this agent's region.
//!
//! `GET /v1/traffic/SERVICE/REGION` returns 200 or 503, by `mesh_core::controller::routing`. It is public, so it
//! reveals no more than DNS does, and has the same limits as the lease endpoint.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use mesh_core::controller::routing::{self, HealthCheckResponse, LeaseValidity, RoutingUpdate};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, ClockReading};
use crate::config::TrafficConfig;
use crate::lease::{Leases, SERVICES_MAX, endpoint};

pub struct RoutingState {
    region: RegionId,
    clock: Arc<dyn Clock>,
    leases: Arc<Leases>,
    /// For each service: the last report, and when the ping that it answered was sent.
    updates: Mutex<BTreeMap<ServiceId, (RoutingUpdate, ClockReading)>>,
}

impl RoutingState {
    pub fn new(region: RegionId, clock: Arc<dyn Clock>, leases: Arc<Leases>) -> Arc<Self> {
        Arc::new(Self { region, clock, leases, updates: Mutex::default() })
    }

    /// Replaces the stored answers with a leader's full report, which answers a ping sent at `sent`.
    pub fn handle_updates(&self, reported: Vec<v1::RoutingUpdate>, sent: ClockReading) -> Result<(), String> {
        let invalid = |error: mesh_core::model::ids::NameError| format!("invalid routing update: {error}");
        let mut next = BTreeMap::new();
        let mut updates = self.lock();
        for route in reported.into_iter().take(SERVICES_MAX) {
            let service = ServiceId::new(route.service).map_err(invalid)?;
            if route.to.is_empty() {
                // The writing region is unknown, so keep the previous answer.
                next.extend(updates.remove(&service).map(|previous| (service, previous)));
                continue;
            }
            let (to, primary) =
                (RegionId::new(route.to).map_err(invalid)?, RegionId::new(route.primary).map_err(invalid)?);
            if updates.get(&service).is_none_or(|(previous, _)| previous.to != to) {
                tracing::info!(%service, %to, "health checks now direct traffic to another region");
            }
            next.insert(service, (RoutingUpdate { to, primary, leased: route.leased }, sent));
        }
        *updates = next;
        Ok(())
    }

    pub fn decide(&self, service: &ServiceId) -> HealthCheckResponse {
        let now = self.clock.stamp();
        let latest = self.lock().get(service).cloned();
        let lease = match latest.as_ref().filter(|(update, _)| update.leased) {
            None => LeaseValidity::NotNeeded,
            Some(_) => match self.leases.write_lease(service).and_then(|lease| lease.active_lease) {
                Some(_) => LeaseValidity::Valid,
                None => LeaseValidity::Expired,
            },
        };
        routing::health_check_response(
            &self.region,
            latest.as_ref().map(|(update, sent)| (update, now.since(*sent))),
            lease,
        )
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, (RoutingUpdate, ClockReading)>> {
        self.updates.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Bound before anything starts, so that a wrong address is reported at once.
pub async fn bind(config: &TrafficConfig) -> anyhow::Result<Option<TcpListener>> {
    let Some(address) = config.listen else { return Ok(None) };
    let listener = TcpListener::bind(address).await.with_context(|| format!("binding [traffic] listen {address}"))?;
    tracing::info!(address = %listener.local_addr().context("a bound address")?, "the endpoint for health checks listens");
    Ok(Some(listener))
}

/// Serves until `stop`, or until the returned handle is dropped.
pub fn start(listener: TcpListener, routing: &Arc<RoutingState>, stop: &CancellationToken) -> AbortOnDropHandle<()> {
    let routes = Router::new().route("/v1/traffic/{service}/{region}", get(respond)).with_state(Arc::clone(routing));
    let server = endpoint::serve_routes(listener, routes, stop.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(error = &error as &dyn std::error::Error, "the endpoint for health checks has stopped");
        }
    }))
}

async fn respond(
    State(routing): State<Arc<RoutingState>>,
    Path((service, region)): Path<(String, String)>,
) -> impl IntoResponse {
    let (status, body) = match ServiceId::new(service) {
        // A health check that reaches another region's agents must not pass for this one.
        Ok(_) if region != routing.region.as_str() => {
            (StatusCode::NOT_FOUND, format!("this agent is in {}\n", routing.region))
        }
        Ok(service) => match routing.decide(&service) {
            HealthCheckResponse::Healthy => (StatusCode::OK, "traffic goes here\n".to_owned()),
            HealthCheckResponse::Unhealthy(reason) => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reason.describe()))
            }
        },
        Err(error) => (StatusCode::NOT_FOUND, format!("{error}\n")),
    };
    (status, [(header::CACHE_CONTROL, "no-store")], body)
}

#[cfg(test)]
mod tests;
