use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use http::{HeaderMap, Method, Request, header};
use serde_json::Value;
use tokio::time::sleep;

use crate::double::{Double, now_ms};
use crate::eks::ClusterKey;
use crate::faults::{FaultKind, Injection};
use crate::kubernetes::access::{self, Identity};
use crate::kubernetes::request::ApiRequest;
use crate::kubernetes::status::Status;
use crate::kubernetes::token::BearerToken;
use crate::log::{Delivery, Effect, Outcome};
use crate::wire::request::{Call, Service};
use crate::world::settings::Unreachable;

pub enum Completion {
    Reply(Result<Value, Status>),
    /// No reply; the connection closes after this long.
    Lost(Duration),
}

#[derive(Clone)]
pub struct Attempt {
    pub double: Arc<Double>,
    cluster: ClusterKey,
    received_ms: u64,
    /// Without an Authorization header the caller is anonymous.
    token: Option<Result<BearerToken, String>>,
    api_request: Result<ApiRequest, Status>,
    fault: Option<u64>,
    /// Known before the call is carried out: its reply will go nowhere.
    loses_reply: bool,
    pub logged: Option<u64>,
}

impl Attempt {
    pub fn new(double: Arc<Double>, cluster: ClusterKey, request: Request<Bytes>) -> Self {
        let (head, body) = request.into_parts();
        let content_type = text(&head.headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
        let method: Method = head.method;
        let api_request =
            ApiRequest::read(&method, head.uri.path(), head.uri.query().unwrap_or_default(), &content_type, &body);
        let token = text(&head.headers, header::AUTHORIZATION.as_str()).map(|value| match value.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => BearerToken::parse(token.trim()),
            _ => Err("no bearer token".to_owned()),
        });
        Self {
            double,
            cluster,
            received_ms: now_ms(),
            token,
            api_request,
            fault: None,
            loses_reply: false,
            logged: None,
        }
    }

    pub async fn run(&mut self) -> Completion {
        if !self.is_reachable() {
            return self.unreachable();
        }
        let refused = self.identify().err().or_else(|| self.api_request.as_ref().err().cloned());
        if let Some(status) = refused {
            return self.refuse(status);
        }
        let operation = self.operation();
        let region = self.cluster.region.clone();
        let injection = self.double.faults(|faults| faults.inject(Service::Kubernetes, [&region, &region], &operation));
        self.fault = injection.as_ref().map(|injection| injection.fault);
        match injection {
            Some(injection) => self.inject_fault(injection).await,
            None => self.apply(),
        }
    }

    async fn inject_fault(&mut self, mut injection: Injection) -> Completion {
        let delay = Duration::from_millis(injection.delay_ms.unwrap_or(0));
        match injection.kind {
            FaultKind::Error => {
                self.refuse(injected_error(&injection, 500, "InternalError", "Internal error occurred"))
            }
            FaultKind::Throttle => self.refuse(injected_error(
                &injection,
                429,
                "TooManyRequests",
                "Too many requests, please try again later.",
            )),
            FaultKind::TimeoutNotApplied => {
                self.log(Outcome::Dropped, None);
                Completion::Lost(self.lost_after(&injection))
            }
            FaultKind::TimeoutApplied => {
                self.loses_reply = true;
                self.apply();
                Completion::Lost(self.lost_after(&injection))
            }
            FaultKind::HoldBefore => {
                injection.released().await;
                self.apply()
            }
            FaultKind::HoldAfter => {
                let completion = self.apply();
                injection.released().await;
                completion
            }
            FaultKind::Slow => {
                sleep(delay).await;
                self.apply()
            }
            FaultKind::Late => {
                injection.delay_ms = None;
                let mut later = self.clone();
                later.loses_reply = true;
                tokio::spawn(async move {
                    sleep(delay).await;
                    later.apply();
                });
                Completion::Lost(self.lost_after(&injection))
            }
        }
    }

    /// The moment at which the API server carries the request out, or will not.
    fn apply(&mut self) -> Completion {
        if !self.is_reachable() {
            return self.unreachable();
        }
        let result = self.identify().and_then(|identity| {
            let api_request = self.api_request.as_ref().map_err(Clone::clone)?;
            self.double.world(|world| {
                let cluster = world.eks.clusters.get(&self.cluster).ok_or_else(|| Status::internal("no cluster"))?;
                access::authorize(cluster, &identity, api_request)?;
                crate::kubernetes::call(world, &self.cluster, api_request)
            })
        });
        match &result {
            Ok(_) => self.log(Outcome::Applied, None),
            Err(status) => self.log(Outcome::Refused, Some(status.reason.clone())),
        }
        Completion::Reply(result)
    }

    fn identify(&self) -> Result<Identity, Status> {
        let identity = match &self.token {
            None => Ok(Identity::Anonymous),
            Some(Err(reason)) => Err(reason.clone()),
            Some(Ok(token)) => self.double.world(|world| token.verify(world, &self.cluster)),
        };
        identity.map_err(|reason| {
            tracing::info!(cluster = %self.cluster, reason, "a token was refused");
            Status::unauthorized()
        })
    }

    fn access_key(&self) -> String {
        let token = self.token.as_ref().and_then(|token| token.as_ref().ok());
        token.map(|token| token.access_key().to_owned()).unwrap_or_default()
    }

    fn is_reachable(&self) -> bool {
        let access_key = self.access_key();
        self.double.world(|world| {
            let from = world.access_keys.get(&access_key).and_then(|key| key.region.clone());
            world.reaches(from.as_deref(), &self.cluster.region)
        })
    }

    fn unreachable(&mut self) -> Completion {
        self.log(Outcome::Dropped, None);
        Completion::Lost(blackhole_duration(&self.double))
    }

    fn lost_after(&self, injection: &Injection) -> Duration {
        let ms = injection.delay_ms.unwrap_or_else(|| self.double.world(|world| world.settings.lost_reply_ms));
        Duration::from_millis(ms)
    }

    fn refuse(&mut self, status: Status) -> Completion {
        self.log(Outcome::Refused, Some(status.reason.clone()));
        Completion::Reply(Err(status))
    }

    fn operation(&self) -> String {
        self.api_request.as_ref().map(|api_request| api_request.operation().to_owned()).unwrap_or_default()
    }

    fn log(&mut self, outcome: Outcome, error: Option<String>) {
        let operation = self.operation();
        let at_ms = self.double.world(|world| world.now_ms);
        let effect = Effect {
            seq: 0,
            received_ms: self.received_ms,
            at_ms,
            service: Service::Kubernetes.name().to_owned(),
            region: self.cluster.region.clone(),
            resource: self.resource(),
            parameters: self.api_request.as_ref().map(|api_request| api_request.body.clone()).unwrap_or_default(),
            outcome,
            error,
            reply: if self.loses_reply || outcome == Outcome::Dropped { Delivery::Lost } else { Delivery::Sent },
            mutating: !operation.is_empty() && Call::mutates(&operation),
            operation,
            access_key: self.access_key(),
            fault: self.fault,
        };
        self.logged = Some(self.double.log(|log| log.add(effect)));
    }

    /// `cluster/namespace/name`, as far as the request names them.
    fn resource(&self) -> String {
        let scope = self.api_request.as_ref().map(|api_request| api_request.scope.clone()).unwrap_or_default();
        let parts = [self.cluster.name.as_str(), &scope.namespace, &scope.name];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }
}

pub fn blackhole_duration(double: &Double) -> Duration {
    double.world(|world| match world.settings.unreachable {
        Unreachable::Silent => Duration::from_millis(world.settings.lost_reply_ms),
        Unreachable::Reset => Duration::ZERO,
    })
}

fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

fn injected_error(injection: &Injection, code: u16, reason: &str, message: &str) -> Status {
    Status::new(injection.status.unwrap_or(code), injection.code.as_deref().unwrap_or(reason), message)
}
