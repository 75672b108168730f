//! The trace of a run, from the command to each call outside.
//!
//! A trace's ids are derived from the names of the mesh, the run and the step. So every program can compute them, a new
//! leader continues the previous leader's trace, and nothing about traces is in the replicated state or its hash.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use mesh_core::model::ids::{IntentSeq, RunId, StepId};
use mesh_core::model::time::Timestamp;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, Status, TraceContextExt, TraceFlags, TraceId, TraceState, Tracer,
    TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SdkTracerProvider};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Which mesh this process belongs to. Two of them may send their spans to one place.
static MESH: OnceLock<String> = OnceLock::new();
/// The provider for spans that are created after the fact.
static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

thread_local! {
    /// Ids of the span that is built next on this thread.
    static NEXT: Cell<Option<(TraceId, SpanId)>> = const { Cell::new(None) };
}

/// A place in the trace of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanKey<'a> {
    Run(&'a RunId),
    Step(&'a RunId, &'a StepId),
    /// An attempt at a step. The agent's spans are its children.
    Intent(&'a RunId, IntentSeq),
}

/// A finished span, built from the replicated state.
#[derive(Clone, Debug)]
pub struct FinishedSpan<'a> {
    pub key: SpanKey<'a>,
    pub parent: Option<SpanKey<'a>>,
    pub name: String,
    pub started_at: Timestamp,
    pub ended_at: Timestamp,
    pub attributes: Vec<KeyValue>,
    /// Why it did not succeed.
    pub error: Option<String>,
}

/// Sets the mesh's name. Only the first call has an effect.
pub fn set_mesh_name(mesh: &str) {
    let _ = MESH.set(mesh.to_owned());
}

pub(super) fn export_to(provider: &SdkTracerProvider) {
    let _ = PROVIDER.set(provider.clone());
}

/// Are spans sent anywhere?
pub fn are_exported() -> bool {
    PROVIDER.get().is_some()
}

/// Makes `place` the parent of a new span. Does nothing if spans are not exported.
pub fn set_parent(span: &Span, key: &SpanKey<'_>) {
    let _ = span.set_parent(context(key));
}

/// Sends a span with the ids of its place.
pub fn export(finished: FinishedSpan<'_>) {
    if let Some(provider) = PROVIDER.get() {
        export_with(provider, finished);
    }
}

fn export_with(provider: &SdkTracerProvider, finished: FinishedSpan<'_>) {
    let at = |time: Timestamp| SystemTime::UNIX_EPOCH + Duration::from_millis(time.as_millis());
    let builder = SpanBuilder::from_name(finished.name)
        .with_start_time(at(finished.started_at))
        .with_attributes(finished.attributes);
    let parent = finished.parent.as_ref().map_or_else(Context::new, context);
    NEXT.set(Some((trace_id(&finished.key), span_id(&finished.key))));
    let mut span = provider.tracer("mesh").build_with_context(builder, &parent);
    NEXT.set(None);
    if let Some(reason) = finished.error {
        span.set_status(Status::error(reason));
    }
    span.end_with_timestamp(at(finished.ended_at));
}

fn context(key: &SpanKey<'_>) -> Context {
    let span = SpanContext::new(trace_id(key), span_id(key), TraceFlags::SAMPLED, true, TraceState::NONE);
    Context::new().with_remote_span_context(span)
}

fn trace_id(key: &SpanKey<'_>) -> TraceId {
    let (SpanKey::Run(run) | SpanKey::Step(run, _) | SpanKey::Intent(run, _)) = key;
    TraceId::from_bytes(id(&format!("trace/{run}")))
}

fn span_id(key: &SpanKey<'_>) -> SpanId {
    SpanId::from_bytes(id(&match key {
        SpanKey::Run(run) => format!("run/{run}"),
        SpanKey::Step(run, step) => format!("step/{run}/{step}"),
        SpanKey::Intent(run, intent) => format!("intent/{run}/{}", intent.0),
    }))
}

fn id<const N: usize>(name: &str) -> [u8; N] {
    let mesh = MESH.get().map_or("", String::as_str);
    let hash = mesh_proto::sha256(format!("{mesh}/{name}").as_bytes()).0;
    hash.first_chunk().copied().unwrap_or([1; N])
}

/// Generates random ids, unless the next span has a place in a run's trace.
#[derive(Debug, Default)]
pub(super) struct RunIdGenerator(RandomIdGenerator);

impl IdGenerator for RunIdGenerator {
    fn new_trace_id(&self) -> TraceId {
        NEXT.get().map_or_else(|| self.0.new_trace_id(), |(trace, _)| trace)
    }

    fn new_span_id(&self) -> SpanId {
        NEXT.get().map_or_else(|| self.0.new_span_id(), |(_, span)| span)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::{SpanData, SpanExporter};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct MemoryExporter(Arc<Mutex<Vec<SpanData>>>);

    impl SpanExporter for MemoryExporter {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().expect("no test panics while it holds this").extend(batch);
            Ok(())
        }
    }

    #[test]
    fn agent_and_coordinator_spans_form_one_trace() {
        let (run, step) = (RunId::new("shop-g7").expect("a name"), StepId::new("rds-promote-db").expect("a name"));
        let exporter = MemoryExporter::default();
        let provider = SdkTracerProvider::builder()
            .with_id_generator(RunIdGenerator::default())
            .with_simple_exporter(exporter.clone());
        let provider = provider.build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("agent"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let call = tracing::info_span!("call");
            set_parent(&call, &SpanKey::Intent(&run, IntentSeq(5)));
            call.in_scope(|| tracing::info_span!("aws").in_scope(|| ()));
        });
        let finished = |key, parent_key| FinishedSpan {
            key,
            parent: parent_key,
            name: "past".to_owned(),
            started_at: Timestamp::from_millis(1_000),
            ended_at: Timestamp::from_millis(3_000),
            attributes: Vec::new(),
            error: None,
        };
        export_with(&provider, finished(SpanKey::Intent(&run, IntentSeq(5)), Some(SpanKey::Step(&run, &step))));
        export_with(&provider, finished(SpanKey::Step(&run, &step), Some(SpanKey::Run(&run))));
        export_with(&provider, finished(SpanKey::Run(&run), None));

        let spans = exporter.0.lock().expect("no test panics while it holds this");
        let [aws, call, intent, step, root] = spans.as_slice() else { panic!("five spans: {spans:?}") };
        for (child, parent) in [(aws, call), (call, intent), (intent, step), (step, root)] {
            assert_eq!(child.parent_span_id, parent.span_context.span_id(), "{} below {}", child.name, parent.name);
            assert_eq!(child.span_context.trace_id(), root.span_context.trace_id());
        }
        assert_eq!(root.parent_span_id, SpanId::INVALID);
        assert_eq!(root.end_time.duration_since(root.start_time).expect("forward"), Duration::from_secs(2));
    }
}
