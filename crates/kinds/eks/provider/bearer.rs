//! The token that authenticates an IAM principal to EKS: a presigned GetCallerIdentity, which the cluster sends to STS.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_config::SdkConfig;
use aws_credential_types::Credentials;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider};
use aws_sigv4::http_request::{SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign};
use aws_sigv4::sign::v4;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mesh_core::model::aws::partition;
use mesh_core::model::ids::RegionId;
use mesh_providers::aws::error::ReadError;
use tokio::sync::Mutex;

/// Names the cluster, so that a token for one cluster is not valid for another.
const CLUSTER_HEADER: &str = "x-k8s-aws-id";
const PREFIX: &str = "k8s-aws-v1.";
const TOKEN_LIFETIME: Duration = Duration::from_secs(60);
/// Credentials are refreshed at this age, and this long before they expire.
const CREDENTIALS_CACHE_TTL: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub(crate) struct TokenSigner {
    region: RegionId,
    provider: Option<SharedCredentialsProvider>,
    cache: Arc<Mutex<Option<(SystemTime, Credentials)>>>,
}

impl TokenSigner {
    pub(crate) fn new(config: &SdkConfig, region: &RegionId) -> Self {
        Self { region: region.clone(), provider: config.credentials_provider(), cache: Arc::default() }
    }

    /// Valid for one minute, on this cluster only.
    pub(crate) async fn token(&self, cluster: &str, now: SystemTime) -> Result<String, ReadError> {
        let credentials = self.credentials(now).await?;
        presigned_url(&credentials, &self.region, cluster, now)
            .map(|url| format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(url)))
            .map_err(|reason| ReadError::Unreadable(format!("cannot create the token for {cluster}: {reason}")))
    }

    async fn credentials(&self, now: SystemTime) -> Result<Credentials, ReadError> {
        let mut cache = self.cache.lock().await;
        if let Some((fetched_at, credentials)) = cache.as_ref()
            && now.duration_since(*fetched_at).is_ok_and(|age| age < CREDENTIALS_CACHE_TTL)
            && credentials.expiry().is_none_or(|end| end > now + CREDENTIALS_CACHE_TTL)
        {
            return Ok(credentials.clone());
        }
        let unreadable = |reason: String| ReadError::Unreadable(format!("AWS credentials: {reason}"));
        let provider = self.provider.as_ref().ok_or_else(|| unreadable("no provider is configured".to_owned()))?;
        let credentials = provider
            .provide_credentials()
            .await
            .map_err(|error| unreadable(mesh_providers::probe_error::chain(&error)))?;
        *cache = Some((now, credentials.clone()));
        Ok(credentials)
    }
}

fn presigned_url(
    credentials: &Credentials,
    region: &RegionId,
    cluster: &str,
    now: SystemTime,
) -> Result<String, String> {
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(TOKEN_LIFETIME);
    let identity = credentials.clone().into();
    let params = v4::SigningParams::builder()
        .identity(&identity)
        .region(region.as_str())
        .name("sts")
        .time(now)
        .settings(settings)
        .build()
        .map_err(|error| error.to_string())?
        .into();
    let url = format!("https://{}/?Action=GetCallerIdentity&Version=2011-06-15", host(region));
    let headers = [(CLUSTER_HEADER, cluster)];
    let request = SignableRequest::new("GET", &url, headers.into_iter(), SignableBody::Bytes(&[]));
    let signed = sign(request.map_err(|error| error.to_string())?, &params).map_err(|error| error.to_string())?;
    let mut request = http::Request::get(&url).body(()).map_err(|error| error.to_string())?;
    signed.into_parts().0.apply_to_request_http1x(&mut request);
    Ok(request.uri().to_string())
}

/// The STS host. A cluster accepts only tokens for the STS of its own partition.
fn host(region: &RegionId) -> String {
    format!("sts.{region}.{}", partition::of_region(region.as_str()).dns_suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token_url(session: Option<&str>) -> String {
        let credentials = Credentials::new("AKIDTEST", "secret", session.map(str::to_owned), None, "test");
        let region = RegionId::new("us-west-2").expect("a region");
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        presigned_url(&credentials, &region, "shop-prod-dr-eks-cluster", now).expect("it can be signed")
    }

    #[test]
    fn the_token_is_a_get_caller_identity_url_valid_for_one_minute_and_one_cluster() {
        let url = token_url(None);
        assert!(url.starts_with("https://sts.us-west-2.amazonaws.com/?Action=GetCallerIdentity&"), "{url}");
        for part in [
            "Version=2011-06-15",
            "X-Amz-Expires=60",
            "X-Amz-Date=20231114T221320Z",
            "X-Amz-SignedHeaders=host%3Bx-k8s-aws-id",
            "X-Amz-Credential=AKIDTEST%2F20231114%2Fus-west-2%2Fsts%2Faws4_request",
            "X-Amz-Signature=",
        ] {
            assert!(url.contains(part), "{part} in {url}");
        }
    }

    #[test]
    fn the_session_token_is_included() {
        assert!(token_url(Some("session")).contains("X-Amz-Security-Token=session"));
    }

    #[test]
    fn each_partition_has_its_own_sts() {
        let host_in = |region: &str| host(&RegionId::new(region).expect("a region"));
        assert_eq!(host_in("cn-north-1"), "sts.cn-north-1.amazonaws.com.cn");
        assert_eq!(host_in("eusc-de-east-1"), "sts.eusc-de-east-1.amazonaws.eu");
    }
}
