use mesh_core::state::run::Approval;

use super::prelude::*;

/// Ed25519.
pub(super) const PUBLIC_KEY: Exactly<32> = Exactly;
const SIGNATURE: Exactly<64> = Exactly;

messages! {
    Approval => Approval { key, subject, expires_at, signature: SIGNATURE, at };
}
