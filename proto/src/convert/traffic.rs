use mesh_core::manifest::{
    RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, StandbyServes, TrafficRecord, Variant,
};

use super::prelude::*;
use crate::path::PathStyle;

enums! {
    v1::RecordKind, "RecordKind" => RecordKind { A, Aaaa, Cname }
}

messages! {
    TrafficRecord => TrafficRecord { name, zone_id, record, active, variants, routing, health_endpoints, tracks_writer };
    Variant => Variant { region, answers };
    RecordSet => RecordSet { kind, set_identifier, routing as routing & weight, health_check_id, data };
}

oneofs! {
    RecordData => record_set::Data paths(PathStyle::Oneof) {
        Values { ttl_seconds, values } in RecordValues,
        Alias { zone_id, dns_name, evaluate_target_health } in RecordAlias,
    };
}

impl Field<v1::RecordSets> for Vec<RecordSet> {
    fn to_wire(&self) -> v1::RecordSets {
        v1::RecordSets { sets: self.to_wire() }
    }

    fn from_wire(wire: v1::RecordSets, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        limits.decode(wire.sets, at)
    }
}

impl Field<i32> for StandbyServes {
    fn to_wire(&self) -> i32 {
        i32::from(match self {
            Self::Nothing => v1::StandbyServes::Unspecified,
            Self::Reads => v1::StandbyServes::Reads,
            Self::Everything => v1::StandbyServes::Everything,
        })
    }

    fn from_wire(wire: i32, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        Ok(match decode_enum(wire, at)? {
            v1::StandbyServes::Unspecified => Self::Nothing,
            v1::StandbyServes::Reads => Self::Reads,
            v1::StandbyServes::Everything => Self::Everything,
        })
    }
}

/// The provider's name, as in a manifest.
impl Field<String> for Routing {
    fn to_wire(&self) -> String {
        serde_json::to_value(self).and_then(serde_json::from_value).unwrap_or_default()
    }

    fn from_wire(wire: String, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        serde_json::from_value(wire.into()).map_err(|_| at.refuse("is not a known DNS provider"))
    }
}

impl Field<(i32, u32)> for RoutingPolicy {
    fn to_wire(&self) -> (i32, u32) {
        let (routing, weight) = match self {
            Self::Simple => (v1::Routing::Simple, 0),
            Self::Weighted(weight) => (v1::Routing::Weighted, u32::from(*weight)),
            Self::FailoverPrimary => (v1::Routing::FailoverPrimary, 0),
            Self::FailoverSecondary => (v1::Routing::FailoverSecondary, 0),
        };
        (routing.into(), weight)
    }

    fn from_wire((routing, weight): (i32, u32), at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        let routing: v1::Routing = decode_enum(routing, at)?;
        if routing != v1::Routing::Weighted && weight != 0 {
            return Err(at.sibling("weight").refuse("is for weighted records only"));
        }
        match routing {
            v1::Routing::Unspecified => Err(at.refuse("is unspecified")),
            v1::Routing::Simple => Ok(Self::Simple),
            v1::Routing::Weighted => u8::try_from(weight)
                .map(Self::Weighted)
                .map_err(|_| at.sibling("weight").refuse(format!("is {weight}, at most 255 is accepted"))),
            v1::Routing::FailoverPrimary => Ok(Self::FailoverPrimary),
            v1::Routing::FailoverSecondary => Ok(Self::FailoverSecondary),
        }
    }
}
