//! Could a standby take over?

use mesh_core::controller::readiness::{Cause, Protection};

use super::prelude::*;

enums! {
    v1::ProtectionCause, "ProtectionCause" => Cause { Unclosed, Replica, Lag, Capacity, Names, Manifest }
}

oneofs! {
    Protection => protection::State in Protection.state {
        Protected as ProtectedBy(by),
        Unprotected { to, cause, text: COMPOSED },
        Unknown(text: COMPOSED),
    };
}
