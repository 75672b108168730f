//! Answers Route 53's health checkers, which ask whether traffic goes to this agent's region.
//!
//! `GET /v1/traffic/SERVICE/REGION` answers 200 or 503, by `mesh_core::controller::routing`. Anybody may reach it, so it says nothing that
//! DNS does not say, and has the same bounds as the lease endpoint.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use mesh_core::controller::routing::{self, Answer, News, Right};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, Stamp};
use crate::config::TrafficConfig;
use crate::lease::{Leases, SERVICES_MAX, endpoint};

pub struct Steering {
    region: RegionId,
    clock: Arc<dyn Clock>,
    leases: Arc<Leases>,
    /// For each service: the last report, and when the ping that it answered was sent.
    heard: Mutex<BTreeMap<ServiceId, (News, Stamp)>>,
}

impl Steering {
    pub fn new(region: RegionId, clock: Arc<dyn Clock>, leases: Arc<Leases>) -> Arc<Self> {
        Arc::new(Self { region, clock, leases, heard: Mutex::default() })
    }

    /// Replaces the stored answers with a leader's full report, which answers a ping sent at `sent`.
    pub fn hear(&self, reported: Vec<v1::Steered>, sent: Stamp) -> Result<(), String> {
        let wrong = |error: mesh_core::model::ids::NameError| format!("invalid steered service: {error}");
        let mut news = BTreeMap::new();
        let mut heard = self.lock();
        for one in reported.into_iter().take(SERVICES_MAX) {
            let service = ServiceId::new(one.service).map_err(wrong)?;
            if one.to.is_empty() {
                // The writing region is unknown, so keep the previous answer.
                news.extend(heard.remove(&service).map(|known| (service, known)));
                continue;
            }
            let (to, primary) = (RegionId::new(one.to).map_err(wrong)?, RegionId::new(one.primary).map_err(wrong)?);
            if heard.get(&service).is_none_or(|(known, _)| known.to != to) {
                tracing::info!(%service, %to, "health checks now direct traffic to another region");
            }
            news.insert(service, (News { to, primary, leased: one.leased }, sent));
        }
        *heard = news;
        Ok(())
    }

    pub fn answer(&self, service: &ServiceId) -> Answer {
        let now = self.clock.stamp();
        let heard = self.lock().get(service).cloned();
        let right = match heard.as_ref().filter(|(news, _)| news.leased) {
            None => Right::NotNeeded,
            Some(_) => match self.leases.right(service).and_then(|right| right.standing) {
                Some(_) => Right::Held,
                None => Right::Ended,
            },
        };
        routing::answer(&self.region, heard.as_ref().map(|(news, sent)| (news, now.since(*sent))), right)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, (News, Stamp)>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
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
pub fn start(listener: TcpListener, steering: &Arc<Steering>, stop: &CancellationToken) -> AbortOnDropHandle<()> {
    let routes = Router::new().route("/v1/traffic/{service}/{region}", get(respond)).with_state(Arc::clone(steering));
    let served = endpoint::serve_routes(listener, routes, stop.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        if let Err(error) = served.await {
            tracing::error!(error = &error as &dyn std::error::Error, "the endpoint for health checks has stopped");
        }
    }))
}

async fn respond(
    State(steering): State<Arc<Steering>>,
    Path((service, region)): Path<(String, String)>,
) -> impl IntoResponse {
    let (status, body) = match ServiceId::new(service) {
        // A health check that reaches another region's agents must not pass for this one.
        Ok(_) if region != steering.region.as_str() => {
            (StatusCode::NOT_FOUND, format!("this agent is in {}\n", steering.region))
        }
        Ok(service) => match steering.answer(&service) {
            Answer::Yes => (StatusCode::OK, "traffic goes here\n".to_owned()),
            Answer::No(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", why.in_words())),
        },
        Err(error) => (StatusCode::NOT_FOUND, format!("{error}\n")),
    };
    (status, [(header::CACHE_CONTROL, "no-store")], body)
}

#[cfg(test)]
mod tests;
