//! The Route 53 health checks that probe agents to route traffic.

use std::net::IpAddr;

use aws_sdk_route53::types::{HealthCheck, HealthCheckConfig, HealthCheckType};
use mesh_core::kinds::route53::{FAILURE_THRESHOLD, REQUEST_INTERVAL_S};
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ReadError, call_failure};

use super::{ERROR_CODES, Route53Client};

/// Route 53 lists 100 health checks per page, and allows an account 200 unless its quota was raised.
const PAGES_MAX: usize = 50;

/// The endpoint that a health check requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthCheckTarget {
    host: String,
    port: i32,
    path: String,
}

impl HealthCheckTarget {
    /// Returns `None` unless `url` has the form `http://host:port/path`.
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let (endpoint, path) = url.strip_prefix("http://")?.split_once('/')?;
        let (host, port) = endpoint.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Some(Self { host, port: port.parse::<u16>().ok()?.into(), path: format!("/{path}") })
    }

    fn config(&self) -> Result<HealthCheckConfig, String> {
        let config = HealthCheckConfig::builder()
            .r#type(HealthCheckType::Http)
            .port(self.port)
            .resource_path(&self.path)
            .request_interval(REQUEST_INTERVAL_S)
            .failure_threshold(FAILURE_THRESHOLD);
        let config = match self.host.parse::<IpAddr>() {
            Ok(_) => config.ip_address(&self.host),
            Err(_) => config.fully_qualified_domain_name(&self.host),
        };
        config.build().map_err(|error| error.to_string())
    }

    /// Whether `check` requests this endpoint with the mesh's settings. Someone may have changed it since its creation.
    fn matches(&self, check: &HealthCheck) -> bool {
        let Some(config) = check.health_check_config() else { return false };
        let host = config.ip_address().or(config.fully_qualified_domain_name());
        *config.r#type() == HealthCheckType::Http
            && host.is_some_and(|host| host.trim_end_matches('.').eq_ignore_ascii_case(&self.host))
            && config.port() == Some(self.port)
            && config.resource_path() == Some(self.path.as_str())
            && config.request_interval() == Some(REQUEST_INTERVAL_S)
            && config.failure_threshold() == Some(FAILURE_THRESHOLD)
            && config.inverted() != Some(true)
            && config.disabled() != Some(true)
    }
}

impl Route53Client {
    /// The id of the first health check that matches `target` exactly.
    pub(crate) async fn find_health_check(&self, target: &HealthCheckTarget) -> Result<Option<String>, ReadError> {
        let mut marker = None;
        for _ in 0..PAGES_MAX {
            let request = self.client.list_health_checks().set_marker(marker);
            let output = self.read("route53:ListHealthChecks", || request.clone().send()).await?;
            if let Some(check) = output.health_checks().iter().find(|check| target.matches(check)) {
                return Ok(Some(check.id().to_owned()));
            }
            marker = output.next_marker().filter(|_| output.is_truncated()).map(str::to_owned);
            if marker.is_none() {
                return Ok(None);
            }
        }
        Err(ReadError::Unreadable(format!("the account has more than {PAGES_MAX} pages of health checks")))
    }

    /// Whether the health check `id` matches `target` exactly.
    pub(crate) async fn health_check_matches(&self, id: &str, target: &HealthCheckTarget) -> Result<bool, ReadError> {
        let send = || self.client.get_health_check().health_check_id(id).send();
        let output = self.read("route53:GetHealthCheck", send).await?;
        Ok(output.health_check().is_some_and(|check| target.matches(check)))
    }

    /// The latest status report of each health checker.
    pub(crate) async fn health_status(&self, id: &str) -> Result<Vec<String>, ReadError> {
        let send = || self.client.get_health_check_status().health_check_id(id).send();
        let output = self.read("route53:GetHealthCheckStatus", send).await?;
        let reports =
            output.health_check_observations().iter().filter_map(|observation| observation.status_report()?.status());
        Ok(reports.map(str::to_owned).collect())
    }

    /// Creates a health check; repeating the request with the same `reference` does not create a second one. The
    /// result's reference is the health check's id.
    pub(crate) async fn create_health_check(&self, reference: &str, target: &HealthCheckTarget) -> CallResult {
        let config = match target.config() {
            Ok(config) => config,
            Err(error) => {
                return CallResult::Rejected { reason: format!("cannot build the health check request: {error}") };
            }
        };
        let result = self.client.create_health_check().caller_reference(reference).health_check_config(config).send();
        match result.await {
            Ok(output) => match output.health_check() {
                Some(check) => CallResult::Accepted { reference: check.id().to_owned() },
                None => CallResult::Unknown {
                    reason: "route53:CreateHealthCheck: the response contains no health check".to_owned(),
                },
            },
            Err(error) => call_failure(&ERROR_CODES, "route53:CreateHealthCheck", &error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_host_names_use_their_own_health_check_fields() {
        let target =
            |url: &str| HealthCheckTarget::parse(url).and_then(|target| target.config().ok()).expect("a health check");
        let by_name = target("http://agents.example.com:9184/v1/traffic/shop/us-east-1");
        assert_eq!(by_name.fully_qualified_domain_name(), Some("agents.example.com"));
        assert_eq!((by_name.ip_address(), by_name.port()), (None, Some(9184)));
        assert_eq!(by_name.resource_path(), Some("/v1/traffic/shop/us-east-1"));
        assert_eq!(target("http://192.0.2.7:1/x").ip_address(), Some("192.0.2.7"));
        assert_eq!(target("http://[2001:db8::1]:1/x").ip_address(), Some("2001:db8::1"));
        assert_eq!(HealthCheckTarget::parse("https://agents.example.com:1/x"), None);
        assert_eq!(HealthCheckTarget::parse("http://agents.example.com/x"), None);
    }
}
