//! Which coordinator can be reached at all. All are asked at once, so that a dead region costs a person no time.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Attempt;
use crate::connect_error::ConnectError;
use crate::grpc::check_not_expired;
use crate::tls::Identities;

/// The time limit for the nearest coordinator to accept a TCP connection. That takes one round trip, and the longest
/// between two regions is about 300 ms; TLS and the answer itself have the limits of the call.
pub const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// A coordinator that is being restarted refuses connections for a moment.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The index in `addresses` of the first coordinator that accepts a connection, or the failure of each.
pub async fn nearest(addresses: &[&str], identities: &Identities) -> Result<usize, Vec<Attempt>> {
    let mut probes: FuturesUnordered<_> = addresses
        .iter()
        .enumerate()
        .map(|(index, address)| async move { (index, *address, probe(address, identities).await) })
        .collect();
    let mut attempts = Vec::new();
    while let Some((index, address, accepted)) = probes.next().await {
        match accepted {
            Ok(()) => return Ok(index),
            Err(error) => {
                let message = error.to_string();
                attempts.push(Attempt { address: address.to_owned(), message, connect: Some(error), responded: false });
            }
        }
    }
    attempts.sort_by_key(|attempt| addresses.iter().position(|address| *address == attempt.address));
    Err(attempts)
}

async fn probe(address: &str, identities: &Identities) -> Result<(), ConnectError> {
    check_not_expired(identities)?;
    let address = address.strip_prefix("https://").unwrap_or(address);
    let mut last = ConnectError::Timeout { address: address.to_owned(), after: REACHABILITY_TIMEOUT };
    let tries = async {
        while let Err(error) = identities.net().connect(address).await {
            last = ConnectError::from_io(address, &error);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let accepted = tokio::time::timeout(REACHABILITY_TIMEOUT, tries).await;
    accepted.map_err(|_| last)
}
