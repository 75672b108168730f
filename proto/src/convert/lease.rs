use std::time::Duration;

use mesh_core::kinds::api_gateway::{ApiStage, Throttle};
use mesh_core::lease::{Ack, AskList, MergedAsks, Proof};
use mesh_core::manifest::{Fence, Fencing};
use mesh_core::model::ids::Generation;
use mesh_core::model::time::duration_millis;

use super::prelude::*;

/// Absent where there are no fences, whatever the terms of leases would be.
pub(super) const IF_FENCED: Custom<Fencing, Option<v1::Fencing>> = Custom {
    encode: |fencing| (!fencing.fences.is_empty()).then(|| fencing.into()),
    decode: |wire, at| wire.map_or_else(|| Ok(Fencing::default()), |wire| PLAIN.decode(wire, at)),
};

const THROTTLE: Custom<Throttle, (u32, u32)> = Custom {
    encode: |Throttle { rate, burst }| (*rate, *burst),
    decode: |(rate, burst), _| Ok(Throttle { rate, burst }),
};

messages! {
    Fencing => Fencing { fences, length as length_ms, margin as margin_ms };
    ApiStage => ApiGatewayStage { api, stage, open as rate & burst: THROTTLE };
    AskList => AskList { version, members };
    MergedAsks => MergedAsks { version, members, common, anybody };
}

oneofs! {
    Fence => fence::Fence in Fence.fence {
        LeaseEndpoint as LeaseEndpointMs(reaction),
        Watchdog as WatchdogMs(reaction),
        PostgresqlReadOnly,
        Hook(name),
        ApiGatewayThrottle { name, stages },
        Unfenced,
    };
    Proof => proof::Proof in Proof.proof {
        Fenced { agents } in FencedProof,
        LeaseEnded { waited as waited_ms, promises } in LeaseEndedProof,
        Accepted,
    };
}

/// Encodes an agent's standing for the leader. `promise_left` is rounded up, and `free_for` down.
pub fn standing(service: String, ack: &Ack) -> v1::LeaseStanding {
    let Ack { floor, promise_left, free_for, writes, asks } = ack;
    let round_up = u64::from(promise_left.subsec_nanos() % 1_000_000 != 0);
    v1::LeaseStanding {
        service,
        floor: floor.0,
        promise_left_ms: duration_millis(*promise_left).saturating_add(round_up),
        writes: writes.map(|generation| generation.0),
        asks: *asks,
        promise_free_for_ms: duration_millis(*free_for),
        order: Vec::new(),
    }
}

/// Decodes an agent's standing.
pub fn ack(wire: &v1::LeaseStanding) -> Ack {
    Ack {
        floor: Generation(wire.floor),
        promise_left: Duration::from_millis(wire.promise_left_ms),
        writes: wire.writes.map(Generation),
        asks: wire.asks,
        free_for: Duration::from_millis(wire.promise_free_for_ms),
    }
}
