//! A program renews its own certificate: at two thirds of the lifetime, retrying until it succeeds.
//!
//! Certificate and key are two files. The new key goes to `KEY.next` first, then the certificate is renamed into
//! place, then the key. [`crate::tls`] serves a certificate with the key in `KEY.next` where that is the matching one,
//! so a crash at any point leaves a usable pair: the old one before the certificate's rename, the new one after it.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::model::time::Timestamp;
use mesh_proto::v1::RenewRequest;
use mesh_proto::v1::pki_client::PkiClient;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::backoff::{Backoff, jittered, os_seed};
use crate::client::MeshClient;
use crate::clock::unix_now;
use crate::files;
use crate::identity::Subject;
use crate::pki::{self, PkiError, is_overdue, issued_at, lifetime};
use crate::tls::{Identities, TlsError, TlsFiles, pending_key};

/// Longest wait for one renewal's answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The interval between checks of the expiry, because the wall clock may be set and the files may be replaced by hand.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest interval between renewals, even for short-lived certificates.
const PAUSE_MIN: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error("no coordinator renewed it: {0}")]
    Call(String),
    #[error("no answer within {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the answer is not usable: {0}")]
    InvalidResponse(String),
    #[error("writing the files: {0}")]
    Write(#[from] std::io::Error),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Load(#[from] TlsError),
}

/// Renews until `shutdown`. `renewer` gets a PKCS#10 request (DER) and returns the chain as PEM, leaf first.
pub async fn run<F, Fut>(identities: Arc<Identities>, files: TlsFiles, renewer: F, shutdown: CancellationToken)
where
    F: Fn(Vec<u8>) -> Fut,
    Fut: Future<Output = Result<String, RenewError>>,
{
    let mut rng = StdRng::seed_from_u64(os_seed());
    let mut backoff = Backoff::seeded_by_os(RETRY_MIN, RETRY_MAX);
    let mut jitter = None;
    loop {
        let subject = identities.current().subject.clone();
        // Programs that were started together must not renew together.
        let early_by = *jitter.get_or_insert_with(|| jittered(lifetime(&subject) / 20, &mut rng));
        let wait = renewal_time(&subject).since(unix_now()).saturating_sub(early_by);
        if !wait.is_zero() {
            if pause(wait.min(POLL_INTERVAL), &shutdown).await {
                return;
            }
            continue;
        }
        match renew_once(&identities, &files, &renewer).await {
            Ok(not_after) => {
                let identity = &subject.identity;
                tracing::info!(%identity, not_after_ms = not_after.as_millis(), "certificate renewed");
                backoff.reset();
                jitter = None;
                if pause(PAUSE_MIN, &shutdown).await {
                    return;
                }
            }
            Err(err) => {
                let retry_in = backoff.next_delay();
                report(&subject, &err, retry_in);
                if pause(retry_in, &shutdown).await {
                    return;
                }
            }
        }
    }
}

/// Asks the coordinators, through `Pki.Renew`, until one signs: not every coordinator has an issuing key.
pub async fn via_coordinators(client: &MeshClient, csr: Vec<u8>) -> Result<String, RenewError> {
    let renewed = client.call(|channel| {
        let request = RenewRequest { csr: csr.clone() };
        async move { PkiClient::new(channel).renew(request).await.map_err(make_retryable) }
    });
    let renewed = renewed.await.map_err(|err| RenewError::Call(err.to_string()))?;
    Ok(renewed.into_inner().chain)
}

fn make_retryable(status: Status) -> Status {
    if status.code() == Code::FailedPrecondition { Status::unavailable(status.message()) } else { status }
}

/// One renewal, now. Returns the end of the new certificate, which is in use for the next handshake.
pub async fn renew_once<F, Fut>(identities: &Identities, files: &TlsFiles, renewer: F) -> Result<Timestamp, RenewError>
where
    F: FnOnce(Vec<u8>) -> Fut,
    Fut: Future<Output = Result<String, RenewError>>,
{
    let request = pki::request()?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, renewer(request.csr_der)).await;
    let chain = response.map_err(|_| RenewError::Timeout)??;
    check(&identities.current().subject, &chain, &request.key_pem)?;
    store(files, &chain, &request.key_pem)?;
    identities.reload()?;
    Ok(identities.not_after())
}

/// The certificate must be for this identity and the new key, and must expire later than the current one.
fn check(current: &Subject, chain: &str, key_pem: &str) -> Result<(), RenewError> {
    let refuse = |reason: &str| Err(RenewError::InvalidResponse(reason.to_owned()));
    let renewed = pki::inspect(chain).map_err(|err| RenewError::InvalidResponse(err.to_string()))?;
    if renewed.identity != current.identity {
        return refuse(&format!("it is for {}", renewed.identity));
    }
    if !pki::is_for_key(chain, key_pem)? {
        return refuse("it is for another key");
    }
    if renewed.not_after <= current.not_after {
        return refuse("it expires no later than the current one; check whether the issuing CA expires");
    }
    Ok(())
}

/// Replaces the pair so that it is usable at every moment.
fn store(files: &TlsFiles, chain: &str, key_pem: &str) -> Result<(), RenewError> {
    let pending = pending_key(&files.key);
    finish_interrupted(files, &pending)?;
    files::replace(&pending, key_pem.as_bytes(), files::MODE_PRIVATE)?;
    files::replace(&files.certificate, chain.as_bytes(), files::MODE_PUBLIC)?;
    files::rename(&pending, &files.key)?;
    Ok(())
}

/// A key that an earlier, interrupted renewal left in `KEY.next` may be the only one for the certificate in place.
fn finish_interrupted(files: &TlsFiles, pending: &std::path::Path) -> Result<(), RenewError> {
    let Ok(key) = files::read_small(pending) else { return Ok(()) };
    let chain = files::read_small(&files.certificate)?;
    let (key, chain) = (String::from_utf8_lossy(&key), String::from_utf8_lossy(&chain));
    if pki::is_for_key(&chain, &key).unwrap_or(false) {
        files::rename(pending, &files.key)?;
    }
    Ok(())
}

fn report(subject: &Subject, err: &RenewError, retry_in: Duration) {
    let now = unix_now();
    let left = subject.not_after.since(now);
    let (identity, left_s, retry_ms) = (&subject.identity, left.as_secs(), retry_in.as_millis());
    if is_overdue(subject, now) {
        tracing::warn!(%identity, left_s, retry_ms, error = %err, "certificate expires soon and cannot be renewed");
    } else {
        tracing::info!(%identity, left_s, retry_ms, error = %err, "certificate not renewed yet");
    }
}

fn renewal_time(subject: &Subject) -> Timestamp {
    issued_at(subject).plus(lifetime(subject) * 2 / 3)
}

/// `true` when the shutdown came first.
async fn pause(duration: Duration, shutdown: &CancellationToken) -> bool {
    tokio::select! {
        () = shutdown.cancelled() => true,
        () = tokio::time::sleep(duration) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::BACKDATE;

    #[test]
    fn a_renewal_is_overdue_with_a_sixth_of_the_lifetime_left_however_long_that_is() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        let issued = Timestamp::from_millis(1_700_000_000_000);
        for lifetime in [6, 60, 24 * 60, 30 * 24 * 60].map(minutes) {
            let subject = Subject {
                identity: "spiffe://demo/region/us-east-1/agent/use1-a".parse().expect("an identity"),
                names: Vec::new(),
                not_before: issued.minus(BACKDATE),
                not_after: issued.plus(lifetime),
            };
            let last = issued.plus(lifetime * 5 / 6);
            assert!(!is_overdue(&subject, renewal_time(&subject)) && !is_overdue(&subject, last), "{lifetime:?}");
            assert!(is_overdue(&subject, last.plus(Duration::from_secs(1))), "{lifetime:?}");
            assert!(is_overdue(&subject, subject.not_after.plus(lifetime)), "{lifetime:?}");
        }
    }
}
