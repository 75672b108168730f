//! A failover as a collector of OpenTelemetry receives it from `meshctl`, the coordinators and the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mesh_demo::shop::NEW;
use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// By span id: the program that sent the span, and the span.
type Spans = BTreeMap<Vec<u8>, (String, Span)>;

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Spans>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut spans = self.0.lock().expect("nobody panics with the lock");
        for batch in request.into_inner().resource_spans {
            let program = text(&batch.resource.unwrap_or_default().attributes, "service.name");
            for span in batch.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                spans.insert(span.span_id.clone(), (program.clone(), span));
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_is_one_trace_from_the_command_through_its_commit_to_each_call_of_aws() {
    let (collector, listener) = (Collector::default(), TcpListener::bind("127.0.0.1:0").await.expect("a port"));
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(collector.clone()));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let mut harness = Harness::start().await;
    export_to(&mut harness, &endpoint).await;
    let before = effects(&harness).await.len();

    // Via a follower, which has to forward the trace.
    let leader = harness.leader().await;
    let mut followers = harness.addresses().await;
    followers.retain(|(id, _)| format!("coordinator-{id}") != leader);
    let profile = harness.profile_with("via-follower", &[followers.remove(0).1]);
    let mut command = harness.deployment.programs.meshctl(&profile);
    command.args(["--timeout", "40", "--json", "failover", "--to", NEW, "--yes", "--no-wait"]);
    let result = command.env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).output().await.expect("it starts");
    assert!(result.status.success(), "{result:?}");
    let output: Value = serde_json::from_slice(&result.stdout).expect("JSON");
    let run = harness.until_settled(&output["runs"][0].as_str().expect("a run").parse().expect("a name")).await;
    harness.assert_failover(&run).await;

    let changes = effects(&harness).await.into_iter().skip(before).filter(|effect| effect["mutating"] == true);
    let changes = changes.filter(|effect| effect["service"] != "kubernetes");
    let changes: BTreeSet<String> =
        changes.map(|effect| effect["operation"].as_str().expect("a name").into()).collect();
    assert!(changes.contains("PromoteReadReplica") && changes.contains("ChangeResourceRecordSets"), "{changes:?}");
    let root = format!("mesh-coordinator: failover {}", run.id);
    let mut expected: Vec<[String; 2]> = changes
        .iter()
        .map(|operation| [format!("{root} > "), format!(" > mesh-agent: call > mesh-agent: aws {operation}")])
        .collect();
    expected.push([format!("{root} > "), " > mesh-agent: observe > mesh-agent: aws DescribeDBInstances".to_owned()]);
    expected
        .push([format!("{root} > meshctl: start > mesh-coordinator: rpc"), " > mesh-coordinator: commit".to_owned()]);

    // The programs send their spans in batches.
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let paths = paths(&collector.0.lock().expect("nobody panics with the lock"));
        expected.retain(|[first, last]| !paths.iter().any(|path| path.starts_with(first) && path.ends_with(last)));
        if expected.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "no spans {expected:#?} among {paths:#?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Restarts all coordinators and agents with this `otlp_endpoint`.
async fn export_to(harness: &mut Harness, endpoint: &str) {
    let names = harness.deployment.mesh.all.iter().map(|process| process.name.clone());
    let names: Vec<String> =
        names.filter(|name| name.starts_with("coordinator-") || name.starts_with("agent-")).collect();
    for name in &names {
        let (program, _) = name.split_once('-').expect("a kind and a name");
        let path = harness.path(name).join(format!("{program}.toml"));
        let config = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, config.replace("[log]\n", &format!("[log]\notlp_endpoint = {endpoint:?}\n")))
            .expect("written");
        harness.kill(name);
    }
    for name in &names {
        harness.restart(name);
    }
    harness.until_all_connected().await;
}

async fn effects(harness: &Harness) -> Vec<Value> {
    harness.get("effects").await.as_array().expect("a list").clone()
}

/// Each span behind its ancestors in the same trace: `mesh-coordinator: failover shop-g2 > meshctl: start`.
fn paths(spans: &Spans) -> BTreeSet<String> {
    let parent = |(_, child): &&(String, Span)| {
        spans.get(&child.parent_span_id).filter(|(_, parent)| parent.trace_id == child.trace_id)
    };
    let path = |last| {
        let names =
            std::iter::successors(Some(last), parent).map(|(program, span)| format!("{program}: {}", name(span)));
        names.reduce(|below, name| format!("{name} > {below}"))
    };
    spans.values().filter_map(path).collect()
}

/// A request to AWS is named by its operation, as the double's log has it.
fn name(span: &Span) -> String {
    if span.name != "aws" {
        return span.name.clone();
    }
    let (operation, path) = (text(&span.attributes, "operation"), text(&span.attributes, "path"));
    let operation = match (operation.as_str(), path.trim_end_matches('/').rsplit('/').next()) {
        ("POST", Some("rrset")) => "ChangeResourceRecordSets",
        ("POST", Some("update-config")) => "UpdateNodegroupConfig",
        (other, _) => other.rsplit('.').next().unwrap_or(other),
    };
    format!("aws {operation}")
}

fn text(attributes: &[KeyValue], key: &str) -> String {
    match attributes.iter().find(|item| item.key == key).and_then(|item| item.value.clone()?.value) {
        Some(any_value::Value::StringValue(text)) => text,
        _ => String::new(),
    }
}
