//! Signs and sends, by the SDK's own machinery.

use aws_config::SdkConfig;
use aws_runtime::auth::sigv4::{SCHEME_ID, SigV4AuthScheme};
use aws_runtime::auth::{SigV4OperationSigningConfig, SigningOptions};
use aws_runtime::service_clock_skew::{DisableClockSkewCorrection, ServiceClockSkewInterceptor};
use aws_smithy_runtime::client::orchestrator::operation::Operation;
use aws_smithy_runtime::client::retries::classifiers::{HttpStatusCodeClassifier, TransientErrorClassifier};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::auth::static_resolver::StaticAuthSchemeOptionResolver;
use aws_smithy_runtime_api::client::auth::{AuthSchemeOptionResolverParams, SharedAuthSchemeOptionResolver};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse, OrchestratorError, SensitiveOutput};
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponentsBuilder;
use aws_smithy_runtime_api::client::runtime_plugin::StaticRuntimePlugin;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::Layer;
use aws_smithy_types::error::ErrorMetadata;
use aws_smithy_types::timeout::TimeoutConfig;
use aws_types::region::SigningRegion;
use aws_types::service_config::ServiceConfigKey;
use mesh_core::facts::partition;

use super::decode::{Reply, refusal};
use super::encode::Request;
use super::table::Service;

pub(super) type Sender = Operation<Request, Reply, ErrorMetadata>;

const USER_AGENT: &str = concat!("mesh-agent/", env!("CARGO_PKG_VERSION"));

pub(super) fn sender(config: &SdkConfig, service: &Service) -> Sender {
    let region = config.region().map(|region| region.as_ref().to_owned()).unwrap_or_default();
    let (fips, dual) = (config.use_fips().unwrap_or_default(), config.use_dual_stack().unwrap_or_default());
    let (host, signed_for) = service.endpoint(&region, partition::of_region(&region).id, fips, dual);
    let endpoint = configured_endpoint(config, service).unwrap_or_else(|| format!("https://{host}"));
    let signed_for = signed_for.map(SigningRegion::from_static);

    let mut settings = Layer::new("plain");
    settings.store_put(SigV4OperationSigningConfig {
        region: signed_for.or_else(|| config.region().cloned().map(Into::into)),
        name: Some(service.signing_name.into()),
        signing_options: signing_options(service),
        ..SigV4OperationSigningConfig::default()
    });
    settings.store_put(AuthSchemeOptionResolverParams::new(()));
    // Answers may hold secrets.
    settings.store_put(SensitiveOutput);
    settings.store_or_unset(config.disable_clock_skew_correction().map(DisableClockSkewCorrection::from));

    let by_signature = StaticAuthSchemeOptionResolver::new(vec![SCHEME_ID]);
    let mut components = RuntimeComponentsBuilder::new("plain")
        .with_auth_scheme_option_resolver(Some(SharedAuthSchemeOptionResolver::new(by_signature)))
        .with_auth_scheme(SigV4AuthScheme::new())
        .with_interceptor(ServiceClockSkewInterceptor::new());
    if let Some(provider) = config.credentials_provider() {
        components.set_identity_resolver(SCHEME_ID, provider);
    }
    if let Some(cache) = config.identity_cache() {
        components.set_identity_cache(Some(cache));
    }
    // This client checks the permission when it receives the signed request.
    if let Some(client) = config.http_client() {
        components.set_http_client(Some(client));
    }

    let protocol = service.protocol;
    Operation::builder()
        .service_name(service.name)
        .operation_name("call")
        .endpoint_url(&endpoint)
        .no_retry()
        // These cause no retry: they decide after which failures a connection is closed and not reused.
        .retry_classifier(HttpStatusCodeClassifier::default())
        .retry_classifier(TransientErrorClassifier::<ErrorMetadata>::new())
        .with_connection_poisoning()
        .timeout_config(config.timeout_config().cloned().unwrap_or_else(TimeoutConfig::disabled))
        .runtime_plugin(StaticRuntimePlugin::new().with_config(settings.freeze()).with_runtime_components(components))
        .serializer(http_request)
        .deserializer(move |response: &HttpResponse| {
            let reply = reply(response);
            match refusal(protocol, &reply) {
                Some(error) => Err(OrchestratorError::operation(error)),
                None => Ok(reply),
            }
        })
        .build()
}

/// The endpoint, in the SDKs' order of precedence: the agent's configuration, this service's setting, the setting for
/// all services.
fn configured_endpoint(config: &SdkConfig, service: &Service) -> Option<String> {
    let for_all = || config.endpoint_url().map(str::to_owned);
    if config.get_origin("endpoint_url").is_client_config() {
        return for_all();
    }
    let key = ServiceConfigKey::builder().service_id(service.id).env("AWS_ENDPOINT_URL").profile("endpoint_url");
    let own = key.build().ok().and_then(|key| config.service_config()?.load_config(key));
    own.or_else(for_all)
}

fn signing_options(service: &Service) -> SigningOptions {
    let is_s3 = service.signing_name == "s3";
    let mut options = SigningOptions::default();
    // An object's name may have `//` or `..`, and S3 takes its path as it is.
    options.double_uri_encode = !is_s3;
    options.normalize_uri_path = !is_s3;
    options.content_sha256_header = is_s3;
    options
}

fn http_request(request: Request) -> Result<HttpRequest, BoxError> {
    let mut out = HttpRequest::new(SdkBody::from(request.body));
    out.set_method(request.method)?;
    out.set_uri(request.path)?;
    out.headers_mut().try_insert("user-agent", USER_AGENT)?;
    for (name, value) in request.headers {
        out.headers_mut().try_insert(name, value)?;
    }
    Ok(out)
}

fn reply(response: &HttpResponse) -> Reply {
    let headers = response.headers().iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    Reply {
        status: response.status(),
        headers: headers.collect(),
        body: response.body().bytes().unwrap_or_default().to_vec(),
    }
}

/// A version 4 UUID, for calls that need an idempotency token and were not given one.
pub(super) fn token() -> Result<String, String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| format!("there is no randomness for a token: {error}"))?;
    let number = (u128::from_be_bytes(bytes) & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{number:032x}");
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| hex.get(part).unwrap_or_default());
    Ok(parts.join("-"))
}
