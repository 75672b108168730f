//! One connection to a zone's server. Queries are signed like updates, so that a server with views uses the same view
//! for both.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigError;
use hickory_proto::rr::{Record, RecordType, TSigVerifier, TSigner};
use mesh_core::model::problem::Problem;
use mesh_providers::dns::{QUERY_TIMEOUT, answer, parse_name};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ZoneError;

pub(super) struct Connection {
    pub server: SocketAddr,
    stream: TcpStream,
    signer: TSigner,
    timeout: Duration,
}

/// The outcome of sending a message. The text contains the server and the reason.
pub(super) enum SendResult {
    Answered(ResponseCode, Problem),
    NotSent(String),
    /// It may have arrived.
    NoResponse(String),
}

impl Connection {
    pub(super) async fn open(
        servers: impl Iterator<Item = SocketAddr>,
        signer: TSigner,
        limit: Duration,
    ) -> Result<Self, String> {
        let mut errors = Vec::new();
        for server in servers {
            match timeout(QUERY_TIMEOUT.min(limit), TcpStream::connect(server)).await {
                Ok(Ok(stream)) => return Ok(Self { server, stream, signer, timeout: limit }),
                Ok(Err(error)) => errors.push(format!("{server}: {error}")),
                Err(_) => errors.push(format!("{server} did not accept a connection in time")),
            }
        }
        Err(errors.join("; "))
    }

    /// The records of `name` itself that the server answers.
    pub(super) async fn query(&mut self, name: &str, kind: RecordType) -> Result<Vec<Record>, ZoneError> {
        let owner = parse_name(name).map_err(|error| ZoneError::Refused(error.to_string().into()))?;
        let mut request = Message::query();
        request.metadata.recursion_desired = false;
        request.add_query(Query::query(owner.clone(), kind));
        let response = match self.exchange(request).await {
            Ok(response) => response,
            Err(SendResult::Answered(_, reason)) => return Err(ZoneError::Unavailable(reason.to_string())),
            Err(SendResult::NotSent(reason) | SendResult::NoResponse(reason)) => {
                return Err(ZoneError::Unavailable(reason));
            }
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "all other DNS response codes are treated alike")]
        match response.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => {
                Ok(response.answers.into_iter().filter(|record| record.name == owner).collect())
            }
            ResponseCode::ServFail => Err(ZoneError::Unavailable(self.explain(&response).to_string())),
            _ => Err(ZoneError::Refused(self.explain(&response))),
        }
    }

    pub(super) async fn send(&mut self, update: Message) -> SendResult {
        match self.exchange(update).await {
            Ok(response) => SendResult::Answered(response.metadata.response_code, self.explain(&response)),
            Err(result) => result,
        }
    }

    async fn exchange(&mut self, mut message: Message) -> Result<Message, SendResult> {
        let server = self.server;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let unsent = |error: String| SendResult::NotSent(format!("cannot encode the message to {server}: {error}"));
        let verifier = message.finalize(&self.signer, now).map_err(|error| unsent(error.to_string()))?;
        let bytes = message.to_vec().map_err(|error| unsent(error.to_string()))?;
        let length = u16::try_from(bytes.len()).map_err(|_| unsent("it is too long".to_owned()))?;
        let bytes = [length.to_be_bytes().as_slice(), &bytes].concat();
        let lost = |error: std::io::Error| SendResult::NoResponse(format!("{server}: {error}"));
        let exchanged = timeout(self.timeout, async {
            self.stream.write_all(&bytes).await.map_err(lost)?;
            let mut response = vec![0u8; usize::from(self.stream.read_u16().await.map_err(lost)?)];
            self.stream.read_exact(&mut response).await.map_err(lost)?;
            Ok::<_, SendResult>(response)
        });
        let bytes =
            exchanged.await.map_err(|_| SendResult::NoResponse(format!("{server} did not answer in time")))??;
        let response = answer::read(&message, &bytes)
            .ok_or_else(|| SendResult::NoResponse(format!("{server} sent a response that does not match the query")))?;
        if is_trusted(&response, &bytes, verifier) {
            return Ok(response);
        }
        Err(SendResult::NoResponse(format!(
            "{server} answered {} without a valid signature",
            response.metadata.response_code
        )))
    }

    fn explain(&self, response: &Message) -> Problem {
        let (server, code) = (self.server, response.metadata.response_code);
        let key = self.signer.signer_name().to_ascii();
        let key = key.trim_end_matches('.');
        match response.signature().and_then(|signature| signature.data.error) {
            Some(TsigError::BadTime) => Problem::new(
                format!("{server}: the clocks of this agent and of the server are too far apart"),
                "set both by NTP",
            ),
            Some(TsigError::BadKey) => {
                Problem::new(format!("{server} does not know the key {key}"), "add it to the server's configuration")
            }
            Some(TsigError::BadSig) => {
                Problem::new(format!("{server} has another secret for the key {key}"), "copy it from there")
            }
            _ => Problem { message: format!("{server} answered {code}"), hint: hint(code, key) },
        }
    }
}

/// A remedy for a response code. PowerDNS reports a wrong clock as a lack of permission.
fn hint(code: ResponseCode, key: &str) -> Option<String> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other DNS response codes are treated alike")]
    match code {
        ResponseCode::Refused => {
            Some(format!("let the key {key} update the zone, and check that both clocks are right"))
        }
        ResponseCode::NotAuth => Some(format!("name the zone's primary server, and check that it has the key {key}")),
        ResponseCode::NotImp => Some("allow dynamic updates at the server".to_owned()),
        _ => None,
    }
}

/// Whether to trust a response. It must be signed, unless it is a refusal: a server cannot sign when it refuses the key
/// itself.
fn is_trusted(response: &Message, bytes: &[u8], verifier: Option<TSigVerifier>) -> bool {
    let is_refusal = matches!(
        response.metadata.response_code,
        ResponseCode::Refused | ResponseCode::NotAuth | ResponseCode::NotImp | ResponseCode::FormErr
    );
    is_refusal || verifier.is_some_and(|mut verifier| verifier.verify(bytes).is_ok())
}
