use std::io::ErrorKind;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use aws_smithy_runtime_api::client::http::{
    HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::date_time::Format;
use aws_smithy_types::timeout::TimeoutConfig;
use serde_json::json;

use super::*;
use crate::permit::while_permitted;

/// What became of a request.
#[derive(Clone, Debug)]
enum Ending {
    Answered(u16, &'static str),
    Broken(ErrorKind),
    Never,
}

/// Stands where the network begins.
#[derive(Clone, Debug)]
struct Wire {
    ending: Ending,
    seen: Arc<Mutex<Vec<HttpRequest>>>,
}

impl Wire {
    fn new(ending: Ending) -> Self {
        Self { ending, seen: Arc::default() }
    }

    fn requests(&self) -> usize {
        self.seen.lock().expect("nobody panicked").len()
    }
}

impl HttpClient for Wire {
    fn http_connector(&self, _: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(self.clone())
    }
}

impl HttpConnector for Wire {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        self.seen.lock().expect("nobody panicked").push(request);
        match self.ending {
            Ending::Answered(status, body) => {
                let mut response = HttpResponse::new(status.try_into().expect("a status"), SdkBody::from(body));
                response.headers_mut().insert("x-amzn-requestid", "request-1");
                response.headers_mut().insert("date", "Fri, 02 Jan 2026 03:04:05 GMT");
                HttpConnectorFuture::ready(Ok(response))
            }
            Ending::Broken(kind) => {
                HttpConnectorFuture::ready(Err(ConnectorError::io(std::io::Error::from(kind).into())))
            }
            Ending::Never => HttpConnectorFuture::new(std::future::pending()),
        }
    }
}

fn config(client: impl HttpClient + 'static) -> SdkConfig {
    SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::from_static("us-west-2"))
        .credentials_provider(SharedCredentialsProvider::new(Credentials::new(
            "AKIDTEST", "secret", None, None, "test",
        )))
        .timeout_config(TimeoutConfig::builder().operation_timeout(Duration::from_secs(3)).build())
        .http_client(client)
        .build()
}

async fn scale(wire: &Wire) -> Result<Answer, CallResult> {
    Plain::new(&config(wire.clone()), "ecs").change("UpdateService", json!({ "service": "a", "desiredCount": 2 })).await
}

#[tokio::test]
async fn a_request_is_signed_as_aws_signs_it() {
    let wire = Wire::new(Ending::Answered(200, r#"{"service":{"desiredCount":2}}"#));
    let answer = scale(&wire).await.expect("accepted");
    assert_eq!(answer.body.pointer("/service/desiredCount"), Some(&json!(2)));
    assert_eq!(answer.date, Some(Timestamp::from_millis(1_767_323_045_000)));
    assert!(matches!(answer.accepted(), CallResult::Accepted { reference } if reference == "request-1"));

    let request = wire.seen.lock().expect("nobody panicked").remove(0);
    assert_eq!((request.method(), request.uri()), ("POST", "https://ecs.us-west-2.amazonaws.com/"));
    let sent = |name: &str| request.headers().get(name).expect("it is sent").to_owned();
    let stamp = sent("x-amz-date");
    let parts = [0..4, 4..6, 6..11, 11..13, 13..16].map(|part| stamp.get(part).expect("a basic date"));
    let [year, month, day_and_hour, minute, second] = parts;
    let (day, hour) = day_and_hour.split_once('T').expect("a time");
    let time = format!("{year}-{month}-{day}T{hour}:{minute}:{second}");
    let time = aws_smithy_types::DateTime::from_str(&time, Format::DateTime).expect("a time");
    let identity = Credentials::new("AKIDTEST", "secret", None, None, "test").into();
    let params = v4::SigningParams::builder()
        .identity(&identity)
        .region("us-west-2")
        .name("ecs")
        .time(SystemTime::try_from(time).expect("after 1970"))
        .settings(SigningSettings::default())
        .build()
        .expect("complete")
        .into();
    let headers: Vec<(&str, &str)> =
        request.headers().iter().filter(|(name, _)| !["authorization", "x-amz-date"].contains(name)).collect();
    let body = SignableBody::Bytes(request.body().bytes().expect("in memory"));
    let signable = SignableRequest::new("POST", request.uri(), headers.into_iter(), body).expect("it can be signed");
    let signature = sign(signable, &params).expect("it can be signed").signature().to_owned();
    assert!(sent("authorization").ends_with(&format!("Signature={signature}")), "{}", sent("authorization"));
}

#[tokio::test]
async fn a_change_was_applied_refused_or_nobody_knows() {
    let refused = r#"{"__type":"ServiceNotFoundException"}"#;
    for (ending, expected) in [
        (Ending::Answered(400, refused), "rejected"),
        (Ending::Answered(400, r#"{"__type":"ThrottlingException"}"#), "not-applied"),
        (Ending::Answered(500, r#"{"__type":"ServerException"}"#), "unknown"),
        // For EKS and Lambda this code means that nothing was done.
        (Ending::Answered(400, r#"{"__type":"ResourceInUseException"}"#), "rejected"),
        (Ending::Answered(500, r#"{"__type":"ResourceInUseException"}"#), "unknown"),
        (Ending::Answered(502, "<html>"), "unknown"),
        (Ending::Answered(200, "<html>"), "unknown"),
        (Ending::Broken(ErrorKind::ConnectionRefused), "not-applied"),
        (Ending::Broken(ErrorKind::ConnectionReset), "unknown"),
        (Ending::Never, "unknown"),
    ] {
        let wire = Wire::new(ending);
        let found = match scale(&wire).await.expect_err("it fails") {
            CallResult::Accepted { .. } => "accepted",
            CallResult::NotApplied { .. } => "not-applied",
            CallResult::Rejected { .. } => "rejected",
            CallResult::Unknown { .. } => "unknown",
        };
        assert_eq!((found, wire.requests()), (expected, 1), "{:?}: it is sent once", wire.ending);
    }
}

#[tokio::test]
async fn nothing_is_sent_when_permission_has_ended() {
    // The client of every SDK, whose connections would lead nowhere.
    let config = config(crate::aws::http::client()).to_builder().endpoint_url("http://127.0.0.1:9").build();
    let call = Plain::new(&config, "ecs");
    let call = call.change("UpdateService", json!({ "service": "a" }));
    let Err(CallResult::NotApplied { reason }) = while_permitted(Arc::new(|| false), call).await else {
        panic!("it was not sent")
    };
    assert!(reason.contains("permission ended"), "{reason}");
}

#[tokio::test]
async fn what_is_not_in_the_table_is_not_sent() {
    let wire = Wire::new(Ending::Never);
    let config = config(wire.clone());
    for (service, operation) in [("ecs", "ScaleService"), ("esc", "UpdateService")] {
        let sent = Plain::new(&config, service).change(operation, json!({})).await;
        assert!(matches!(sent, Err(CallResult::Rejected { .. })), "{sent:?}");
    }
    assert_eq!(wire.requests(), 0);
}

#[tokio::test]
async fn a_read_tells_what_is_missing_from_what_did_not_answer() {
    let read = async |ending| {
        let config = config(Wire::new(ending));
        Plain::new(&config, "eks").read("DescribeCluster", json!({ "name": "a" })).await
    };
    let gone = Ending::Answered(404, r#"{"__type":"ResourceNotFoundException"}"#);
    assert!(matches!(read(gone).await, Err(ReadError::NotFound(_))));
    let denied = Ending::Answered(403, r#"{"__type":"AccessDeniedException"}"#);
    assert!(matches!(read(denied).await, Err(ReadError::Denied(_))));
    assert!(matches!(read(Ending::Broken(ErrorKind::ConnectionRefused)).await, Err(ReadError::Unreadable(_))));
}
