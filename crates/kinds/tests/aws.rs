//! Rules that hold for the clients of all services.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::CallResult;
use mesh_provider_api::config::AwsConfig;
use mesh_provider_api::permit::while_permitted;
use mesh_providers::aws::cloudwatch::CloudWatch;
use mesh_providers::aws::config::{cross_region, load};
use mesh_providers::aws::error::{ReadError, service_failure};
use mesh_providers::aws::sts::Sts;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::ecs::provider::client::EcsClient;
use crate::eks::provider::bearer::TokenSigner;
use crate::eks::provider::client::EksClient;
use crate::eks::provider::pods::KubernetesClient;
use crate::{api_gateway, ecs, eks, rds, route53};

/// Set in the process that a test starts with its own environment.
const CHILD: &str = "MESH_TEST_CHILD";
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_change_is_sent_once_and_is_accepted_refused_or_unknown() {
    for (status, body, expected) in [
        (200, "{}", "accepted request-1"),
        (400, r#"{"__type":"ServiceNotFoundException"}"#, "rejected"),
        (400, r#"{"__type":"ThrottlingException"}"#, "not-applied"),
        (500, r#"{"__type":"ServerException"}"#, "unknown"),
        // For EKS and Lambda this code means that nothing was done.
        (400, r#"{"__type":"ResourceInUseException"}"#, "rejected"),
        (500, r#"{"__type":"ResourceInUseException"}"#, "unknown"),
        (502, "<html>", "unknown"),
        (200, "<html>", "unknown"),
    ] {
        let server = Server::start(status, body).await;
        let result = match EcsClient::new(&config(Some(&server)).await).set_desired("shop", "api", 2).await {
            CallResult::Accepted { reference } => format!("accepted {reference}"),
            CallResult::NotApplied { .. } => "not-applied".to_owned(),
            CallResult::Rejected { .. } => "rejected".to_owned(),
            CallResult::Unknown { .. } => "unknown".to_owned(),
        };
        assert_eq!((result.as_str(), server.requests().len()), (expected, 1), "{status} {body}");
    }
}

#[tokio::test]
async fn nothing_is_sent_when_permission_has_ended() {
    let server = Server::start(200, "{}").await;
    let ecs = EcsClient::new(&config(Some(&server)).await);
    let result = while_permitted(Arc::new(|| false), ecs.set_desired("shop", "api", 2)).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    assert_eq!(server.requests(), [""; 0]);
}

#[tokio::test]
async fn a_missing_resource_a_missing_permission_and_a_missing_field_are_different_errors() {
    let read = async |status, body: &str| {
        let server = Server::start(status, body).await;
        EksClient::new(&config(Some(&server)).await).node_group("shop", "nodes").await
    };
    assert!(matches!(read(404, r#"{"__type":"ResourceNotFoundException"}"#).await, Err(ReadError::NotFound(_))));
    assert!(matches!(read(403, r#"{"__type":"AccessDeniedException"}"#).await, Err(ReadError::Denied { .. })));
    let group = |sizes| format!(r#"{{"nodegroup":{{"status":"ACTIVE","scalingConfig":{{{sizes}}}}}}}"#);
    assert!(read(200, &group(r#""minSize":0,"maxSize":4,"desiredSize":2"#)).await.is_ok());
    assert!(matches!(read(200, &group(r#""minSize":0,"maxSize":4"#)).await, Err(ReadError::Unreadable(_))));
}

#[tokio::test]
async fn the_environment_can_name_an_endpoint_for_one_service() {
    if std::env::var_os(CHILD).is_some() {
        let config = config(None).await;
        for config in [cross_region(&config, &region("us-east-1"), TIMEOUT), config.clone()] {
            let _ = EcsClient::new(&config).service("shop", "api").await;
        }
        let _ = EksClient::new(&config).cluster_status("shop").await;
        return;
    }
    let (ecs, others) = (Server::start(500, "").await, Server::start(500, "").await);
    run_in_subprocess(
        "the_environment_can_name_an_endpoint_for_one_service",
        &[("AWS_ENDPOINT_URL_ECS", &ecs.url), ("AWS_ENDPOINT_URL", &others.url)],
    )
    .await;
    assert_eq!(ecs.requests(), ["POST /", "POST /"]);
    assert_eq!(others.requests(), ["GET /clusters/shop"]);
}

#[tokio::test]
async fn a_profile_selects_fips_endpoints_and_all_calls_use_the_proxy() {
    if std::env::var_os(CHILD).is_some() {
        let config = config(None).await;
        let _ = Sts::new(&config).caller().await;
        let _ = CloudWatch::cross_region(&config, &region("us-east-1"), 60, TIMEOUT).alarm("errors").await;
        return;
    }
    let (proxy, files) = (Server::start(502, "").await, tempfile::tempdir().expect("a directory"));
    let write = |name: &str, text: &str| {
        std::fs::write(files.path().join(name), text).expect("written");
        files.path().join(name).display().to_string()
    };
    run_in_subprocess(
        "a_profile_selects_fips_endpoints_and_all_calls_use_the_proxy",
        &[
            ("AWS_CONFIG_FILE", &write("config", "[profile mesh]\nuse_fips_endpoint = true\n")),
            ("AWS_PROFILE", "mesh"),
            ("HTTPS_PROXY", &proxy.url),
            ("SSL_CERT_FILE", &write("authority.pem", &authority())),
        ],
    )
    .await;
    assert_eq!(
        proxy.requests(),
        ["CONNECT sts-fips.us-west-2.amazonaws.com:443", "CONNECT monitoring-fips.us-east-1.amazonaws.com:443"]
    );
}

#[tokio::test]
async fn kubernetes_is_called_through_the_proxy() {
    if std::env::var_os(CHILD).is_some() {
        let config = config(None).await;
        let api =
            KubernetesClient::new(EksClient::new(&config), TokenSigner::new(&config, &region("us-west-2")), TIMEOUT);
        let _ = api.all_deployments("shop").await;
        return;
    }
    let authority = aws_smithy_types::base64::encode(authority());
    let cluster = serde_json::json!({
        "cluster": { "endpoint": "https://shop.example.com", "certificateAuthority": { "data": authority } },
    });
    let (eks, proxy) = (Server::start(200, &cluster.to_string()).await, Server::start(502, "").await);
    run_in_subprocess(
        "kubernetes_is_called_through_the_proxy",
        &[("AWS_ENDPOINT_URL_EKS", &eks.url), ("HTTPS_PROXY", &proxy.url)],
    )
    .await;
    assert_eq!(proxy.requests(), ["CONNECT shop.example.com:443"]);
}

#[test]
fn a_code_means_not_applied_only_for_the_service_that_declares_it() {
    let stale = "Tried to delete resource record set [name='a.', type='A'] but it was not found";
    let classify =
        |codes, code, message, status| kind(&service_failure(codes, Some(code), Some(message), status, String::new()));
    for (own_codes, code, message, status) in [
        (&route53::provider::client::ERROR_CODES, "PriorRequestNotComplete", "", 400),
        (&route53::provider::client::ERROR_CODES, "InvalidChangeBatch", stale, 400),
        (&rds::provider::client::ERROR_CODES, "InvalidDBInstanceState", "", 400),
        (&rds::provider::client::ERROR_CODES, "InvalidGlobalClusterStateFault", "", 400),
        (&eks::provider::client::ERROR_CODES, "ResourceInUseException", "", 409),
        (&api_gateway::provider::client::ERROR_CODES, "ConflictException", "", 409),
    ] {
        assert_eq!(classify(own_codes, code, message, status), "not-applied", "{code}");
        assert_eq!(
            classify(&ecs::provider::client::ERROR_CODES, code, message, status),
            "rejected",
            "{code} of another service"
        );
        assert_eq!(
            classify(&ecs::provider::client::ERROR_CODES, code, message, 500),
            "unknown",
            "{code} of another service"
        );
    }
    assert_eq!(
        classify(&route53::provider::client::ERROR_CODES, "InvalidChangeBatch", "FATAL problem: DomainLabelEmpty", 400),
        "rejected"
    );
}

fn kind(result: &CallResult) -> &'static str {
    match result {
        CallResult::Accepted { .. } => "accepted",
        CallResult::NotApplied { .. } => "not-applied",
        CallResult::Rejected { .. } => "rejected",
        CallResult::Unknown { .. } => "unknown",
    }
}

/// Runs a test of this module in a new process, because a test cannot safely change its own environment.
async fn run_in_subprocess(test: &str, variables: &[(&str, &str)]) {
    let mut command = tokio::process::Command::new(std::env::current_exe().expect("this program"));
    command
        .args(["--exact", &format!("tests::aws::{test}")])
        .env_clear()
        .env(CHILD, "1")
        .envs(variables.iter().copied());
    let output = command.output().await.expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

fn authority() -> String {
    rcgen::generate_simple_self_signed(["authority".to_owned()]).expect("a certificate").cert.pem()
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

async fn config(endpoint: Option<&Server>) -> SdkConfig {
    let aws = AwsConfig {
        endpoint_url: endpoint.map(|server| server.url.clone()),
        access_key_id: Some("AKIDTEST".to_owned()),
        secret_access_key: Some("secret".to_owned()),
        call_timeout: TIMEOUT,
        ..AwsConfig::default()
    };
    load(&region("us-west-2"), &aws).await
}

/// Gives every request the same reply, and records its method and target.
struct Server {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(status: u16, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let reply = format!(
            "HTTP/1.1 {status} -\r\nconnection: close\r\nx-amzn-requestid: request-1\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let request = read_request(&mut stream).await;
                recorded.lock().expect("no holder panics").push(request);
                stream.write_all(reply.as_bytes()).await.expect("the client waits");
            }
        });
        Self { url, requests }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no holder panics").clone()
    }
}

async fn read_request(stream: &mut TcpStream) -> String {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.expect("a request") > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.expect("its body");
    head.split(" HTTP/").next().expect("a request line").to_owned()
}
