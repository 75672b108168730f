//! JSON lines on stderr and, where an endpoint is configured, spans and metrics to an OTLP collector. The same metrics
//! can be scraped from [`crate::monitor`].

mod propagate;
pub mod runs;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{ExporterBuildError, MetricExporter, SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::{Instrument, SdkMeterProvider, Stream};
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde::{Deserialize, Serialize};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

pub use propagate::{extract, inject, span_of};

/// Overrides the configured level, in the syntax of `tracing_subscriber`'s `EnvFilter`.
pub const LEVEL_ENV: &str = "MESH_LOG";

/// openraft logs every retry at `info`, and at `warn` every heartbeat that a dead node does not answer: without a
/// quorum that is 25 lines a second. A configured level can still enable it, as in `info,openraft=info`.
/// `kube` logs every failed request at `error`; the step that made it reports the failure.
const DEFAULT_DIRECTIVES: &str = "openraft=error,kube_client=off";

const EXPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Series of one metric that has a label for each service and region. Beyond 2,000, which a thousand services exceed, the SDK
/// would put the rest into one.
const SERIES_MAX: usize = 10_000;
const PER_SERVICE_PREFIX: &str = "mesh.service.";

/// The registry of metrics for scraping. Like the subscriber and the meter provider, it belongs to the whole process.
static REGISTRY: OnceLock<prometheus::Registry> = OnceLock::new();

/// The `[log]` table of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// `info`, or directives such as `info,mesh_agent=debug`.
    pub level: String,
    /// `http://HOST:4317`
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_endpoint: Option<String>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: "info".to_owned(), otlp_endpoint: None }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error("log level {level:?}: {reason}")]
    Level { level: String, reason: String },
    #[error("otlp_endpoint {endpoint:?}: {reason}")]
    Otlp { endpoint: String, reason: String },
    #[error("metrics cannot be exposed: {0}")]
    Metrics(String),
    #[error("telemetry is set up already")]
    AlreadyInitialized,
}

/// Flushes the remaining spans and metrics when dropped.
#[derive(Debug, Default)]
#[must_use = "spans and metrics are flushed when it is dropped"]
pub struct TelemetryGuard {
    provider: Option<SdkTracerProvider>,
    meters: Option<SdkMeterProvider>,
}

impl Drop for TelemetryGuard {
    fn drop(&mut self) {
        if let Some(provider) = self.provider.take()
            && let Err(err) = provider.shutdown_with_timeout(EXPORT_TIMEOUT)
        {
            tracing::info!(error = %err, "the last spans were not exported");
        }
        if let Some(meters) = self.meters.take()
            && let Err(err) = meters.shutdown_with_timeout(EXPORT_TIMEOUT)
        {
            tracing::info!(error = %err, "the last metrics were not exported");
        }
    }
}

/// Sets up logging for the whole process. With an OTLP endpoint it must be called inside a tokio runtime.
pub fn init(config: &LogConfig, service_name: &'static str) -> Result<TelemetryGuard, TelemetryError> {
    init_with_metrics(config, &MetricsConfig::default(), service_name, &[])
}

/// Like [`init`]. If metrics are scraped, each gets these labels.
pub fn init_with_metrics(
    config: &LogConfig,
    metrics: &MetricsConfig,
    service_name: &'static str,
    labels: &[(&str, String)],
) -> Result<TelemetryGuard, TelemetryError> {
    let filter = filter(config)?;
    if let Some((_, mesh)) = labels.iter().find(|(name, _)| *name == "mesh") {
        runs::set_mesh_name(mesh);
    }
    let provider = config.otlp_endpoint.as_deref().map(|endpoint| exporter(endpoint, service_name)).transpose()?;
    let registry = metrics.listen.map(|_| labelled_registry(labels)).transpose()?;
    let meters = meters(config.otlp_endpoint.as_deref(), registry.as_ref(), service_name)?;
    let spans = provider.as_ref().map(|provider| {
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer(service_name));
        layer.with_filter(filter.clone())
    });
    let lines = tracing_subscriber::fmt::layer::<Registry>()
        .json()
        .flatten_event(true)
        .with_current_span(true)
        .with_span_list(false)
        .with_writer(std::io::stderr)
        .with_filter(filter);
    let subscriber = tracing_subscriber::registry().with(lines).with(spans);
    subscriber.try_init().map_err(|_| TelemetryError::AlreadyInitialized)?;
    if let Some(registry) = registry {
        let _ = REGISTRY.set(registry);
    }
    if let Some(provider) = &provider {
        runs::export_to(provider);
    }
    if let Some(meters) = &meters {
        opentelemetry::global::set_meter_provider(meters.clone());
    }
    Ok(TelemetryGuard { provider, meters })
}

/// Sets up only spans, for a program whose output is for people. It must be called inside a multi-threaded tokio
/// runtime.
pub fn init_spans(endpoint: &str, service_name: &'static str) -> Result<TelemetryGuard, TelemetryError> {
    let provider = exporter(endpoint, service_name)?;
    let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer(service_name));
    let own_spans = EnvFilter::new(service_name);
    let subscriber = tracing_subscriber::registry().with(spans.with_filter(own_spans));
    subscriber.try_init().map_err(|_| TelemetryError::AlreadyInitialized)?;
    runs::export_to(&provider);
    Ok(TelemetryGuard { provider: Some(provider), meters: None })
}

/// Empty, unless [`init_with_metrics`] has set one up.
pub fn registry() -> prometheus::Registry {
    REGISTRY.get().cloned().unwrap_or_default()
}

fn labelled_registry(labels: &[(&str, String)]) -> Result<prometheus::Registry, TelemetryError> {
    let labels: HashMap<String, String> =
        labels.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    prometheus::Registry::new_custom(None, Some(labels)).map_err(|error| TelemetryError::Metrics(error.to_string()))
}

fn filter(config: &LogConfig) -> Result<EnvFilter, TelemetryError> {
    let level = std::env::var(LEVEL_ENV).unwrap_or_else(|_| config.level.clone());
    EnvFilter::try_new(format!("{DEFAULT_DIRECTIVES},{level}"))
        .map_err(|err| TelemetryError::Level { level, reason: err.to_string() })
}

fn exporter(endpoint: &str, service_name: &'static str) -> Result<SdkTracerProvider, TelemetryError> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).with_timeout(EXPORT_TIMEOUT).build();
    let exporter = exporter.map_err(|error| otlp_error(endpoint, &error))?;
    let provider = SdkTracerProvider::builder().with_id_generator(runs::RunIdGenerator::default());
    Ok(provider.with_batch_exporter(exporter).with_resource(resource(service_name)).build())
}

/// Sets up metrics for pushing, scraping or both. Returns `None` if neither is configured.
fn meters(
    endpoint: Option<&str>,
    registry: Option<&prometheus::Registry>,
    service_name: &'static str,
) -> Result<Option<SdkMeterProvider>, TelemetryError> {
    if endpoint.is_none() && registry.is_none() {
        return Ok(None);
    }
    let mut provider = SdkMeterProvider::builder().with_resource(resource(service_name)).with_view(series);
    if let Some(endpoint) = endpoint {
        let exporter = MetricExporter::builder().with_tonic().with_endpoint(endpoint).with_timeout(EXPORT_TIMEOUT);
        provider = provider.with_periodic_exporter(exporter.build().map_err(|error| otlp_error(endpoint, &error))?);
    }
    if let Some(registry) = registry {
        let reader = opentelemetry_prometheus::exporter().with_registry(registry.clone()).scope_info_enabled(false);
        provider = provider.with_reader(reader.build().map_err(|error| TelemetryError::Metrics(error.to_string()))?);
    }
    Ok(Some(provider.build()))
}

fn series(instrument: &Instrument) -> Option<Stream> {
    let is_per_service = instrument.name().starts_with(PER_SERVICE_PREFIX);
    is_per_service.then(|| Stream::builder().with_cardinality_limit(SERIES_MAX).build().ok()).flatten()
}

fn otlp_error(endpoint: &str, error: &ExporterBuildError) -> TelemetryError {
    TelemetryError::Otlp { endpoint: endpoint.to_owned(), reason: error.to_string() }
}

fn resource(service_name: &'static str) -> Resource {
    let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
    Resource::builder().with_service_name(service_name).with_attribute(version).build()
}

/// The `[metrics]` table of a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MetricsConfig {
    /// Plain HTTP without authentication: a loopback or private address.
    pub listen: Option<SocketAddr>,
}
