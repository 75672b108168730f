use std::time::Duration;

use mesh_core::kinds::api_gateway::{ApiStage, Throttle};
use mesh_core::lease::{FenceProof, LeaseAck, LeasePeers, MergedLeasePeers};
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
    ApiStage => ApiGatewayStage { api, stage, limits as rate & burst: THROTTLE };
    LeasePeers => LeasePeers { version, members };
    MergedLeasePeers => MergedLeasePeers { version, members, common, peers_unknown };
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
    FenceProof => fence_proof::Proof in FenceProof.proof {
        Fenced { agents } in FencedProof,
        LeaseExpired { waited as waited_ms, promises } in LeaseEndedProof,
        Accepted,
        Synchronous,
    };
}

/// Encodes an agent's lease status for the leader. `promise_remaining` is rounded up, and `promise_expired_for` down.
pub fn encode_status(service: String, ack: &LeaseAck) -> v1::LeaseStatus {
    let LeaseAck { min_generation, promise_remaining, promise_expired_for, writes, peers_version } = ack;
    let round_up = u64::from(promise_remaining.subsec_nanos() % 1_000_000 != 0);
    v1::LeaseStatus {
        service,
        min_generation: min_generation.0,
        promise_left_ms: duration_millis(*promise_remaining).saturating_add(round_up),
        writes: writes.map(|generation| generation.0),
        peers: *peers_version,
        promise_free_for_ms: duration_millis(*promise_expired_for),
        order: Vec::new(),
    }
}

/// Decodes an agent's lease status.
pub fn decode_ack(wire: &v1::LeaseStatus) -> LeaseAck {
    LeaseAck {
        min_generation: Generation(wire.min_generation),
        promise_remaining: Duration::from_millis(wire.promise_left_ms),
        writes: wire.writes.map(Generation),
        peers_version: wire.peers,
        promise_expired_for: Duration::from_millis(wire.promise_free_for_ms),
    }
}
