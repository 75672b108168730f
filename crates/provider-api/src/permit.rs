//! The permission to call, which is checked again when a request is signed.
//!
//! A provider accepts a signed request for several minutes. The mesh waits out those minutes, starting when the issuer
//! of the permission may consider it ended. So nothing may be signed after that moment. But a renewal of credentials, a
//! busy machine or a stopped process can delay the signature long after the executor decided to call. A request that is
//! signed in time and sent late still expires with its signature.

use std::sync::Arc;

tokio::task_local! {
    static PERMIT: Arc<dyn Fn() -> bool + Send + Sync>;
}

/// The call was ready to be sent, and permission to send it had ended.
#[derive(Debug, thiserror::Error)]
#[error("permission ended before it was sent")]
pub struct PermitExpired;

/// Runs a future whose requests are sent only while `permit` returns true.
pub async fn while_permitted<F: Future>(permit: Arc<dyn Fn() -> bool + Send + Sync>, call: F) -> F::Output {
    PERMIT.scope(permit, call).await
}

/// Whether a request that was just signed may be sent. Always true outside [`while_permitted`].
pub fn is_valid() -> bool {
    PERMIT.try_with(|permit| permit()).unwrap_or(true)
}
