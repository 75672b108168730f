//! The API request pipeline: region reachability, authentication, fault injection, execution, logging, response.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::double::{Double, now_ms};
use crate::error::ApiError;
use crate::faults::{FaultKind, Injection};
use crate::http::ReplyLost;
use crate::log::{Delivery, Effect, Outcome};
use crate::wire::request::{Call, Protocol, RawRequest, Service};
use crate::wire::sigv4::{Signature, SignedRequest};
use crate::wire::{Node, clock, json, reply};
use crate::world::settings::Unreachable;
use crate::{ecs, iam, lambda, route53, sqs};

/// A receive call that waits looks this often for messages that have become visible again.
const POLL: Duration = Duration::from_millis(20);

enum Completion {
    Reply(reply::Reply),
    /// No reply; the connection closes after this long.
    Lost(Duration),
}

/// Handles a request in a task of its own: what was sent is carried out even if its sender gives up.
pub async fn handle(double: Arc<Double>, request: Request<Bytes>) -> Result<Response<Body>, ReplyLost> {
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let mut attempt = Attempt::new(double.clone(), request);
        let completion = attempt.run().await;
        let lost = matches!(completion, Completion::Lost(_));
        let undelivered = sender.send(completion).is_err();
        if lost || undelivered {
            attempt.reply_was_lost();
        }
    });
    match receiver.await {
        Ok(Completion::Reply(reply)) => Ok(respond(reply)),
        Ok(Completion::Lost(after)) => {
            sleep(after).await;
            Err(ReplyLost)
        }
        Err(_) => Err(ReplyLost),
    }
}

struct Attempt {
    double: Arc<Double>,
    method: Method,
    path: String,
    query: String,
    headers: http::HeaderMap,
    body: Bytes,
    received_ms: u64,
    service: Option<Service>,
    protocol: Protocol,
    scope: (String, String),
    access_key: String,
    operation: String,
    input: Arc<Node>,
    fault: Option<u64>,
    /// Known before the call is carried out: its reply will go nowhere.
    loses_reply: bool,
    logged: Option<u64>,
}

impl Attempt {
    fn new(double: Arc<Double>, request: Request<Bytes>) -> Self {
        let (head, body) = request.into_parts();
        Self {
            double,
            method: head.method,
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            headers: head.headers,
            body,
            received_ms: now_ms(),
            service: None,
            protocol: Protocol::Query,
            scope: (String::new(), String::new()),
            access_key: String::new(),
            operation: String::new(),
            input: Arc::new(Node::map()),
            fault: None,
            loses_reply: false,
            logged: None,
        }
    }

    async fn run(&mut self) -> Completion {
        match self.admit() {
            Ok(Admission::Call(admitted)) => self.inject_fault(admitted.0, admitted.1).await,
            Ok(Admission::Unreachable) => self.unreachable(),
            Err(error) => self.refuse(error),
        }
    }

    /// Everything before the service itself sees the call.
    fn admit(&mut self) -> Result<Admission, ApiError> {
        let signature = Signature::parse(&self.headers)?;
        self.scope = (signature.service.clone(), signature.region.clone());
        self.access_key.clone_from(&signature.access_key);
        if self.headers.contains_key("x-amz-target") {
            self.protocol = Protocol::Json;
        }
        let service = Service::named(&signature.service)
            .ok_or_else(|| ApiError::unsupported(format!("the service {}", signature.service)))?;
        self.service = Some(service);
        let raw = RawRequest {
            method: &self.method,
            path: &self.path,
            query: &self.query,
            headers: &self.headers,
            body: &self.body,
        };
        self.protocol = raw.protocol(service);
        let operation = raw.operation(service);
        let input = raw.input(service).map(Arc::new);
        self.operation = operation.as_ref().cloned().unwrap_or_default();
        self.input = input.as_ref().cloned().unwrap_or_else(|_| Arc::new(Node::map()));
        if !self.is_reachable(service) {
            return Ok(Admission::Unreachable);
        }
        self.authenticate(&signature)?;
        let call = Call {
            service,
            region: signature.region.clone(),
            protocol: self.protocol,
            operation: operation?,
            input: input?,
            access_key: signature.access_key.clone(),
        };
        Ok(Admission::Call(Box::new((call, signature))))
    }

    fn is_reachable(&self, service: Service) -> bool {
        self.double.world(|world| {
            let from = world.access_keys.get(&self.access_key).and_then(|key| key.region.clone());
            let recovered = service == Service::Route53 && world.route53.is_recovered(&world.settings, world.now_ms);
            if recovered && !route53::RECOVERED_OPERATIONS.contains(&self.operation.as_str()) {
                return false;
            }
            world.reaches(from.as_deref(), &world.control_plane_of(service, &self.scope.1))
        })
    }

    fn authenticate(&self, signature: &Signature) -> Result<(), ApiError> {
        let (key, is_known_region, now, lifetime) = self.double.world(|world| {
            let key = world.access_keys.get(&signature.access_key).cloned();
            let is_known_region = world.regions.contains_key(&signature.region);
            (key, is_known_region, world.now_ms, world.settings.signature_lifetime_ms)
        });
        let invalid =
            || ApiError::new(403, "InvalidClientTokenId", "The security token included in the request is invalid.");
        let key = key.ok_or_else(invalid)?;
        let token = self.headers.get("x-amz-security-token").map(|token| token.as_bytes());
        if token != key.token.as_ref().map(String::as_bytes) {
            return Err(invalid());
        }
        signature.check_lifetime(now, lifetime)?;
        let received = SignedRequest {
            method: &self.method,
            path: &self.path,
            query: &self.query,
            headers: &self.headers,
            body: &self.body,
        };
        signature.verify(&key.secret, &received)?;
        if is_known_region {
            return Ok(());
        }
        Err(ApiError::unsupported(format!("the region {}: it is not in the world file", signature.region)))
    }

    async fn inject_fault(&mut self, call: Call, signature: Signature) -> Completion {
        let control_plane = self.double.world(|world| world.control_plane_of(call.service, &call.region));
        let injection =
            self.double.faults(|faults| faults.inject(call.service, [&call.region, &control_plane], &call.operation));
        self.fault = injection.as_ref().map(|injection| injection.fault);
        let Some(mut injection) = injection else { return self.apply(call, &signature).await };
        let delay = Duration::from_millis(injection.delay_ms.unwrap_or(0));
        match injection.kind {
            FaultKind::Error | FaultKind::Throttle => self.refuse(injected_error(call.service, &injection)),
            FaultKind::TimeoutNotApplied => {
                self.log(Outcome::Dropped, None);
                Completion::Lost(self.lost_after(&injection))
            }
            FaultKind::TimeoutApplied => {
                self.loses_reply = true;
                self.apply(call, &signature).await;
                Completion::Lost(self.lost_after(&injection))
            }
            FaultKind::HoldBefore => {
                injection.released().await;
                self.apply(call, &signature).await
            }
            FaultKind::HoldAfter => {
                let completion = self.apply(call, &signature).await;
                injection.released().await;
                completion
            }
            FaultKind::Slow => {
                sleep(delay).await;
                self.apply(call, &signature).await
            }
            FaultKind::Late => {
                injection.delay_ms = None;
                let closes_after = self.lost_after(&injection);
                self.arrive_later(call, signature, delay);
                Completion::Lost(closes_after)
            }
        }
    }

    /// The sender is told nothing; the request is in flight still.
    fn arrive_later(&self, call: Call, signature: Signature, delay: Duration) {
        let request = Request::from_parts(Request::new(()).into_parts().0, self.body.clone());
        let mut later = Self::new(self.double.clone(), request);
        (later.received_ms, later.loses_reply) = (self.received_ms, true);
        (later.service, later.protocol, later.fault) = (self.service, self.protocol, self.fault);
        (later.scope, later.access_key) = (self.scope.clone(), self.access_key.clone());
        (later.operation, later.input) = (self.operation.clone(), self.input.clone());
        tokio::spawn(async move {
            sleep(delay).await;
            later.apply(call, &signature).await;
        });
    }

    /// The moment at which the service carries the call out, or will not.
    async fn apply(&mut self, call: Call, signature: &Signature) -> Completion {
        if !self.is_reachable(call.service) {
            return self.unreachable();
        }
        let wait_until = now_ms() + if call.operation == "ReceiveMessage" { sqs::wait_ms(&call.input) } else { 0 };
        let (result, accepting) = loop {
            let (result, accepting) = self.double.world(|world| {
                let lifetime = world.settings.signature_lifetime_ms;
                let mut result = signature.check_lifetime(world.now_ms, lifetime);
                if result.is_ok() && call.service == Service::Route53 {
                    result = route53::throttle(world);
                }
                let result = result.and_then(|()| iam::authorize(world, &call)).and_then(|()| world.call(&call));
                let accepting = match (call.operation.as_str(), &result) {
                    ("ChangeResourceRecordSets", Ok(_)) => route53::batch::accepting_ms(world, &call.input),
                    ("Invoke", Ok(_)) => lambda::functions::running_ms(world, &call),
                    _ => 0,
                };
                (result, accepting)
            });
            let empty = result.as_ref().is_ok_and(|node| node.get("Messages").is_none());
            if !empty || now_ms() >= wait_until {
                break (result, accepting);
            }
            let arrival = self.double.world(|world| sqs::arrival(world, &call));
            let _ = timeout(POLL, arrival.notified()).await;
        };
        match &result {
            Ok(_) => self.log(Outcome::Applied, None),
            Err(error) => self.log(Outcome::Refused, Some(error.code.clone())),
        }
        sleep(Duration::from_millis(accepting)).await;
        self.encode(&result)
    }

    fn refuse(&mut self, error: ApiError) -> Completion {
        self.log(Outcome::Refused, Some(error.code.clone()));
        self.encode(&Err(error))
    }

    fn unreachable(&mut self) -> Completion {
        self.log(Outcome::Dropped, None);
        let (mode, lost_reply_ms) =
            self.double.world(|world| (world.settings.unreachable, world.settings.lost_reply_ms));
        Completion::Lost(match mode {
            Unreachable::Silent => Duration::from_millis(lost_reply_ms),
            Unreachable::Reset => Duration::ZERO,
        })
    }

    fn lost_after(&self, injection: &Injection) -> Duration {
        let ms = injection.delay_ms.unwrap_or_else(|| self.double.world(|world| world.settings.lost_reply_ms));
        Duration::from_millis(ms)
    }

    fn encode(&self, result: &Result<Node, ApiError>) -> Completion {
        let service = self.service.unwrap_or(Service::Sts);
        let (request_id, now, own) =
            self.double.world(|world| (world.uuid(), world.now_ms, world.settings.route53_own_batch_error));
        let mut reply = match result {
            Err(error) if own && error.code == "InvalidChangeBatch" => reply::own_batch_error(&request_id, error),
            _ => reply::encode(service, self.protocol, &self.operation, &request_id, result),
        };
        if !self.headers.contains_key("x-amzn-query-mode") {
            reply.headers.retain(|(name, _)| *name != "x-amzn-query-error");
        }
        reply.headers.push(("date", clock::http_date(now)));
        Completion::Reply(reply)
    }

    fn log(&mut self, outcome: Outcome, error: Option<String>) {
        let (at_ms, logs_items) = self.double.world(|world| (world.now_ms, world.settings.log_items));
        if !logs_items && self.service.is_some_and(|service| is_data_plane(service, &self.operation)) {
            return;
        }
        let mutating = self.service.is_some() && Call::mutates(&self.operation);
        let effect = Effect {
            seq: 0,
            received_ms: self.received_ms,
            at_ms,
            service: self.service.map_or_else(|| self.scope.0.clone(), |service| service.name().to_owned()),
            region: self.scope.1.clone(),
            operation: self.operation.clone(),
            resource: resource(self.service, &self.input),
            parameters: parameters(&self.input),
            outcome,
            error,
            reply: if self.loses_reply || outcome == Outcome::Dropped { Delivery::Lost } else { Delivery::Sent },
            mutating,
            access_key: self.access_key.clone(),
            fault: self.fault,
        };
        self.logged = Some(self.double.log(|log| log.add(effect)));
    }

    fn reply_was_lost(&self) {
        if let Some(seq) = self.logged {
            self.double.log(|log| log.reply_was_lost(seq));
        }
    }
}

/// A call that reads or writes items or objects, as a copy makes by the million.
fn is_data_plane(service: Service, operation: &str) -> bool {
    match service {
        Service::DynamoDb => !operation.contains("Table"),
        Service::S3 => !operation.contains("Bucket"),
        _ => false,
    }
}

enum Admission {
    Call(Box<(Call, Signature)>),
    Unreachable,
}

/// In the service's own words, unless the fault names others.
fn injected_error(service: Service, injection: &Injection) -> ApiError {
    let (status, code, message) = match (injection.kind, service) {
        (FaultKind::Throttle, Service::DynamoDb) => {
            let message = "The level of configured throughput was exceeded.";
            (400, "ProvisionedThroughputExceededException", message)
        }
        (FaultKind::Throttle, Service::Eks) => (429, "ThrottlingException", "Rate exceeded"),
        (FaultKind::Throttle, Service::Ecs) => (400, "ThrottlingException", "Rate exceeded"),
        (FaultKind::Throttle, Service::S3) => (503, "SlowDown", "Please reduce your request rate."),
        (FaultKind::Throttle, Service::SecretsManager) => (400, "ThrottlingException", "Rate exceeded"),
        (FaultKind::Throttle, Service::ApiGateway) => (429, "TooManyRequestsException", "Too Many Requests"),
        (FaultKind::Throttle, Service::Kafka) => (429, "TooManyRequestsException", "429 response"),
        (FaultKind::Throttle, Service::Lambda) => (429, "TooManyRequestsException", "Rate Exceeded."),
        (FaultKind::Throttle, Service::Ec2) => (503, "RequestLimitExceeded", "Request limit exceeded."),
        (FaultKind::Throttle, Service::Kinesis) => (400, "LimitExceededException", "Rate exceeded"),
        (
            FaultKind::Throttle,
            Service::Kms
            | Service::Dax
            | Service::OpenSearch
            | Service::Firehose
            | Service::StepFunctions
            | Service::Waf
            | Service::Logs
            | Service::Ssm
            | Service::EventBridge
            | Service::Ecr,
        ) => (400, "ThrottlingException", "Rate exceeded"),
        (FaultKind::Throttle, _) => (400, "Throttling", "Rate exceeded"),
        (_, Service::S3) => (500, "InternalError", "We encountered an internal error. Please try again."),
        (_, Service::SecretsManager) => (500, "InternalServiceError", "An error occurred on the server side."),
        (_, Service::DynamoDb) => (500, "InternalServerError", "Internal server error"),
        (_, Service::Eks | Service::Ecs) => {
            (500, "ServerException", "These errors are usually caused by a server-side issue.")
        }
        (_, Service::Kafka) => (500, "InternalServerErrorException", "An error occurred."),
        (_, Service::Lambda) => (500, "ServiceException", "An internal error occurred."),
        (_, Service::Kms) => (500, "KMSInternalException", "An internal error occurred."),
        (_, Service::Ssm) => (500, "InternalServerError", "An internal error occurred."),
        (_, Service::Waf) => (500, "WAFInternalErrorException", "An internal error occurred."),
        (_, Service::OpenSearch | Service::EventBridge) => (500, "InternalException", "An internal error occurred."),
        (_, Service::Ecr) => (500, "ServerException", "An internal error occurred."),
        (_, Service::Iam) => (500, "ServiceFailure", "An internal error occurred."),
        (_, Service::Logs) => (503, "ServiceUnavailableException", "The service cannot complete the request."),
        _ => (500, "InternalFailure", "The request processing has failed."),
    };
    ApiError::new(injection.status.unwrap_or(status), injection.code.as_deref().unwrap_or(code), message)
}

/// What the call is about, as far as one name tells.
fn resource(service: Option<Service>, input: &Node) -> String {
    let path = |names: [&str; 2]| {
        let parts = names.iter().filter_map(|name| input.str(name)).map(|name| ecs::short_name(&name).to_owned());
        parts.collect::<Vec<_>>().join("/")
    };
    match service {
        Some(Service::Eks) if input.get("clusterName").is_some() => return path(["clusterName", "nodegroupName"]),
        Some(Service::Eks) => return path(["name", "nodegroupName"]),
        Some(Service::Ecs) => return path(["cluster", "service"]),
        Some(Service::ApiGateway) => return path(["apiId", "stageName"]),
        Some(Service::Kafka) => return input.str("clusterArn").unwrap_or_default(),
        Some(Service::Ssm) => return input.str("DocumentName").or_else(|| input.str("Name")).unwrap_or_default(),
        Some(Service::S3) => return path(["Bucket", "Key"]),
        Some(Service::SecretsManager) => {
            return input.str("SecretId").or_else(|| input.str("Name")).unwrap_or_default();
        }
        _ => {}
    }
    let names = [
        "DBInstanceIdentifier",
        "GlobalClusterIdentifier",
        "GlobalReplicationGroupId",
        "AutoScalingGroupName",
        "UUID",
        "FunctionName",
        "stateMachineArn",
        "TableName",
        "SourceIdentifier",
        "TopicArn",
        "QueueUrl",
        "QueueName",
        "AlarmName",
        "MetricName",
        "Id",
    ];
    names.iter().find_map(|name| input.str(name)).map(|name| route53::bare_id(&name).to_owned()).unwrap_or_default()
}

fn parameters(input: &Node) -> Value {
    let mut value = to_plain_json(input);
    if let Some(entries) = value.as_object_mut() {
        entries.remove("Action");
        entries.remove("Version");
    }
    value
}

/// JSON in which a list is an array, whichever protocol brought it.
fn to_plain_json(node: &Node) -> Value {
    const ITEMS: [&str; 2] = ["Change", "ResourceRecord"];
    match node {
        Node::Map(entries) => match entries.as_slice() {
            [(_, list @ Node::List(..))] => to_plain_json(list),
            [(name, _), ..] if ITEMS.contains(&name.as_str()) => {
                entries.iter().map(|(_, item)| to_plain_json(item)).collect()
            }
            _ => Value::Object(entries.iter().map(|(name, node)| (name.clone(), to_plain_json(node))).collect()),
        },
        Node::List(_, items) => items.iter().map(to_plain_json).collect(),
        other => json::to_value(other),
    }
}

fn respond(reply: reply::Reply) -> Response<Body> {
    let mut response = Response::new(Body::from(reply.body));
    *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = reply.headers.into_iter().map(|(name, value)| (name.to_owned(), value));
    for (name, value) in headers.chain(reply.extra_headers) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}
