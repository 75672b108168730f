//! One call to one coordinator, and what of its outcome is known. Nothing is asked twice here: a repetition is an operation of
//! its own.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::connect_error::connect_error;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Longer than an election, so that an old leader that is woken still finds requests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

pub type CoordinatorClient = OperatorClient<Channel>;

/// A client of each coordinator, in the order of their numbers.
#[derive(Clone)]
pub struct Connections(Vec<CoordinatorClient>);

pub enum CallResult<T> {
    Ok(T),
    /// No connection occurred: nothing was sent.
    NotSent,
    /// It may be carried out, or have been, or not.
    Unknown,
    /// The call was not applied, or was reported as not applied.
    Rejected(Status),
}

impl Connections {
    /// To these addresses, as the person of the profile.
    pub fn open(profile: &Path, addresses: &[String]) -> Self {
        let profile = meshctl::profile::load(Some(profile)).expect("the profile was written");
        let identities = Identities::load(&profile.tls, &profile.mesh).expect("its certificate is good");
        let channel = |address: &String| grpc::connect(address, &identities).expect("an address");
        let clients = addresses.iter().map(channel).map(OperatorClient::new);
        Self(clients.map(|client| client.max_decoding_message_size(grpc::MESSAGE_MAX)).collect())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn at(&self, nth: usize) -> CoordinatorClient {
        self.0[nth % self.0.len()].clone()
    }
}

pub async fn call_once<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> CallResult<T> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, call).await {
        Err(_) => CallResult::Unknown,
        Ok(Ok(response)) => CallResult::Ok(response.into_inner()),
        Ok(Err(status)) if connect_error(&status).is_some() => CallResult::NotSent,
        Ok(Err(status)) => match status.code() {
            // tonic reports a connection that closed during the call as one of these.
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal => {
                CallResult::Unknown
            }
            _ => CallResult::Rejected(status),
        },
    }
}
