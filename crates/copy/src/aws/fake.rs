//! The real SDK with prepared responses in place of a network.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use aws_config::{BehaviorVersion, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_runtime_api::client::http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::body::SdkBody;
use aws_types::sdk_config::Builder;
use mesh_core::model::ids::RegionId;

use super::Aws;

/// When it has no responses left, its connections fail.
#[derive(Clone, Debug)]
pub(super) struct Fake {
    responses: Arc<Mutex<VecDeque<HttpResponse>>>,
    requests: Arc<Mutex<Vec<HttpRequest>>>,
}

pub(super) fn region() -> RegionId {
    RegionId::new("us-east-1").expect("a region")
}

pub(super) fn response(status: u16, headers: &[(&'static str, &'static str)], body: &str) -> HttpResponse {
    let mut response = HttpResponse::new(status.try_into().expect("a status"), SdkBody::from(body));
    for (name, value) in headers {
        response.headers_mut().insert(*name, *value);
    }
    response
}

impl Fake {
    pub fn new(responses: impl IntoIterator<Item = HttpResponse>) -> Self {
        Self { responses: Arc::new(Mutex::new(responses.into_iter().collect())), requests: Arc::default() }
    }

    pub fn aws(&self) -> Aws {
        self.aws_with(|config| config)
    }

    pub fn aws_with(&self, configure: impl FnOnce(Builder) -> Builder) -> Aws {
        let connector = SharedHttpConnector::new(self.clone());
        let config = SdkConfig::builder()
            .behavior_version(BehaviorVersion::latest())
            .credentials_provider(SharedCredentialsProvider::new(Credentials::new("id", "secret", None, None, "test")))
            .http_client(http_client_fn(move |_, _| connector.clone()));
        Aws::new(configure(config).build()).interactive()
    }

    pub fn take_requests(&self) -> Vec<HttpRequest> {
        std::mem::take(&mut self.requests.lock().expect("no test has panicked"))
    }
}

impl HttpConnector for Fake {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        self.requests.lock().expect("no test has panicked").push(request);
        let response = self.responses.lock().expect("no test has panicked").pop_front();
        HttpConnectorFuture::ready(response.ok_or_else(|| ConnectorError::io("connection reset".into())))
    }
}
