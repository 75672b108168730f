//! An instant query of Prometheus' HTTP API. Prometheus is not the probe's target, so only the values that it returns
//! count as evidence.

use std::time::Duration;

use mesh_core::manifest::MissingData;
use mesh_core::model::ids::RegionId;
use mesh_provider_api::probe::PrometheusProbe;
use serde::Deserialize;

use super::deadline::Deadline;
use super::dial::Dialer;
use super::http::RequestOptions;
use crate::probe_error::ProbeError;

/// A query that is compared with a number has few series; a label set has a few hundred bytes.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;
const EXCERPT_MAX: usize = 120;

impl Dialer {
    pub(crate) async fn prometheus(
        &self,
        request: &PrometheusProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let deadline = Deadline::after(timeout);
        let body = self.query(request, region, deadline).await.map_err(ProbeError::into_prober_error)?;
        evaluate(request, &body)?;
        Ok(deadline.elapsed())
    }

    async fn query(
        &self,
        request: &PrometheusProbe,
        region: &RegionId,
        deadline: Deadline,
    ) -> Result<Vec<u8>, ProbeError> {
        let token = match &request.token_file {
            Some(file) => {
                let bytes =
                    deadline.run_on_dependency("the token could not be read", self.trust.files.read(file)).await?;
                Some(String::from_utf8_lossy(&bytes).trim().to_owned())
            }
            None => None,
        };
        let query = request.query.replace("{region}", region.as_str());
        let url = format!("{}/api/v1/query?query={}", request.url.trim_end_matches('/'), percent_encode(&query));
        let options = RequestOptions {
            ca_file: request.ca_file.as_deref(),
            token: token.as_deref(),
            ..RequestOptions::default()
        };
        let response = self.get(&url, options, deadline).await?;
        let (status, address) = (response.status, response.address);
        let body = response.body(RESPONSE_BYTES_MAX, deadline).await?;
        if status != 200 {
            let text: String = String::from_utf8_lossy(&body).chars().take(EXCERPT_MAX).collect();
            return Err(ProbeError::prober(format!("Prometheus at {address} answered status {status}: {text}")));
        }
        Ok(body)
    }
}

/// RFC 3986, section 2.3: all others are encoded.
fn percent_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
            other => format!("%{other:02X}"),
        })
        .collect()
}

/// <https://prometheus.io/docs/prometheus/latest/querying/api/>
#[derive(Deserialize)]
struct Reply {
    status: String,
    data: Option<Data>,
    error: Option<String>,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Scalar(Sample),
    Vector(Vec<Instant>),
    Matrix(serde::de::IgnoredAny),
    String(serde::de::IgnoredAny),
}

/// A time and a value; the value is a text, since it may be `NaN` or `+Inf`.
#[derive(Deserialize)]
struct Sample(#[allow(dead_code, reason = "the time of the query itself")] f64, String);

#[derive(Deserialize)]
struct Instant {
    #[serde(default)]
    metric: std::collections::BTreeMap<String, String>,
    value: Sample,
}

/// Evaluates a reply. If it has several series, each must pass.
pub(crate) fn evaluate(request: &PrometheusProbe, body: &[u8]) -> Result<(), ProbeError> {
    let prober_error = |text: String| ProbeError::prober(format!("Prometheus: {text}"));
    let reply: Reply =
        serde_json::from_slice(body).map_err(|error| prober_error(format!("invalid API response: {error}")))?;
    if reply.status != "success" {
        return Err(prober_error(reply.error.unwrap_or_else(|| format!("status {}", reply.status))));
    }
    let series: Vec<(String, f64)> = match reply.data {
        Some(Data::Scalar(sample)) => vec![(String::new(), sample.number())],
        Some(Data::Vector(vector)) => vector.iter().map(|element| (element.labels(), element.value.number())).collect(),
        Some(Data::Matrix(_) | Data::String(_)) => {
            return Err(prober_error("the query returns a range or a string, not a number".to_owned()));
        }
        None => return Err(prober_error("an answer without data".to_owned())),
    };
    let mut values = series.iter().filter(|(_, value)| !value.is_nan()).peekable();
    if values.peek().is_none() {
        return match request.missing {
            MissingData::Passing => Ok(()),
            MissingData::Unknown => Err(prober_error("the query has no value now".to_owned())),
        };
    }
    match values.find_map(|(labels, value)| Some((labels, request.threshold.violation(*value)?))) {
        Some((labels, breach)) => {
            let query: String = request.query.chars().take(EXCERPT_MAX).collect();
            Err(ProbeError::Target(format!("{query}{labels}: {breach}")))
        }
        None => Ok(()),
    }
}

impl Sample {
    fn number(&self) -> f64 {
        self.1.parse().unwrap_or(f64::NAN)
    }
}

impl Instant {
    fn labels(&self) -> String {
        let text: Vec<String> = self.metric.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let text: String = text.join(", ").chars().take(EXCERPT_MAX).collect();
        if text.is_empty() { text } else { format!(" {{{text}}}") }
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::Threshold;

    use super::*;

    fn evaluated(missing: MissingData, body: &str) -> Result<(), ProbeError> {
        let request = PrometheusProbe {
            url: "http://prometheus".to_owned(),
            query: "errors".to_owned(),
            threshold: Threshold { above: Some("0.05".parse().expect("a number")), below: None },
            missing,
            ca_file: None,
            token_file: None,
        };
        evaluate(&request, body.as_bytes())
    }

    fn vector(values: &[&str]) -> String {
        let series: Vec<String> =
            values.iter().map(|value| format!(r#"{{"metric":{{"job":"api"}},"value":[1.5,"{value}"]}}"#)).collect();
        format!(r#"{{"status":"success","data":{{"resultType":"vector","result":[{}]}}}}"#, series.join(","))
    }

    #[test]
    fn every_series_has_to_pass() {
        assert_eq!(evaluated(MissingData::Unknown, &vector(&["0.01", "0.05"])), Ok(()));
        let failed = evaluated(MissingData::Unknown, &vector(&["0.01", "0.2"])).expect_err("one is beyond it");
        assert!(
            matches!(&failed, ProbeError::Target(text) if text.contains("0.2 is above 0.05") && text.contains("job"))
        );
        let scalar = r#"{"status":"success","data":{"resultType":"scalar","result":[1,"+Inf"]}}"#;
        assert!(matches!(evaluated(MissingData::Unknown, scalar), Err(ProbeError::Target(_))));
    }

    #[test]
    fn no_value_is_no_failure() {
        for values in [&[][..], &["NaN"]] {
            assert!(
                matches!(evaluated(MissingData::Unknown, &vector(values)), Err(ProbeError::Prober(_))),
                "{values:?}"
            );
            assert_eq!(evaluated(MissingData::Passing, &vector(values)), Ok(()), "{values:?}");
        }
    }

    #[test]
    fn an_invalid_response_is_a_prober_error() {
        let matrix = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;
        let error = r#"{"status":"error","errorType":"bad_data","error":"parse error"}"#;
        for body in ["", "{}", "<html>", "[]", matrix, error, r#"{"status":"success"}"#] {
            assert!(matches!(evaluated(MissingData::Passing, body), Err(ProbeError::Prober(_))), "{body}");
        }
    }

    #[test]
    fn a_query_is_encoded_for_a_url() {
        assert_eq!(percent_encode(r#"up{job="a b"} > 1"#), "up%7Bjob%3D%22a%20b%22%7D%20%3E%201");
    }
}
