//! Could a standby take over?

use mesh_core::controller::readiness::{NotReadyCause, ServiceReadiness};

use super::prelude::*;

enums! {
    v1::NotReadyCause, "NotReadyCause" => NotReadyCause { Unfenced, Replica, Lag, Capacity, Dns, Manifest }
}

oneofs! {
    ServiceReadiness => service_readiness::State in ServiceReadiness.state {
        Ready(standby),
        NotReady { to, cause, text: COMPOSED },
        Unknown(text: COMPOSED),
    };
}
