use mesh_core::auth::denied::{Denial, Principal};
use mesh_core::controller::schedule::TtlState;
use mesh_core::lease::LEASE_DEFAULT;
use mesh_core::model::ids::{AgentId, JournalId, KeyId, ServiceId};
use mesh_core::state::spent::{SpentApproval, SpentApprovals};
use mesh_core::state::{
    AgentRecord, Authority, AuthorityState, EnrolledKey, FenceRun, LostWrites, LostWritesResolution, MissingReports,
    NewerGeneration, OpenCall, Service,
};

use super::approval::PUBLIC_KEY;
use super::prelude::*;
use crate::DecodeError;

const NEGATED: Custom<bool, bool> = Custom { encode: |flag| !flag, decode: |flag, _| Ok(!flag) };

const TTLS: Custom<TtlState, (bool, bool)> = Custom {
    encode: |TtlState { short, unwritten }| (*short, *unwritten),
    decode: |(short, unwritten), _| Ok(TtlState { short, unwritten }),
};

const JOURNAL_OR_EMPTY: Custom<Option<JournalId>, Vec<u8>> = Custom {
    encode: |journal| journal.as_ref().map(Field::to_wire).unwrap_or_default(),
    decode: |wire, at| if wire.is_empty() { Ok(None) } else { PLAIN.decode(wire, at).map(Some) },
};

messages! {
    Service => ServiceEntity {
        manifest,
        version,
        source: SOURCE,
        applied_by,
        applied_at,
        checks_since,
        generation,
        intent,
        active,
        authority,
        current_run,
        procedure, workflows,
        fence_runs,
        lost_writes,
        unreplicated,
        rejoined,
        synchronous_standby,
        unconfirmed,
        writer_designated,
        newer_generation,
        missing_reports,
        open_calls: HISTORY,
        enabled as observing: NEGATED,
        lease_peers,
        merged_lease_peers,
        longest_lease as lease_longest_ms: ZeroFor(LEASE_DEFAULT),
        last_automatic_at,
        acknowledged_at,
        freeze,
        scheduled,
        alerts,
        shares,
        rollout,
        drills,
        ttls as short_ttls & unwritten_ttls: TTLS,
    };
    Authority => Authority { generation, state };
    FenceRun => FenceRun { run, since, is_refence };
    MissingReports => MissingReports { agents, ruled_out };
    SpentApprovals => SpentApprovals { approvals: HISTORY, last_membership };
    SpentApproval => SpentApproval { key, subject: COMPOSED, expires_at };
    NewerGeneration => NewerGeneration { agent, generation, local_generation };
    LostWrites => LostWrites { run, region, replicated_through, fenced_at, bytes, copies, data_directories, resolution };
    LostWritesResolution => LostWritesResolution { by, at, note };
    OpenCall => OpenCall { resource: COMPOSED, generation, until };
    AgentRecord => AgentEntity { region, registered_at, address, journal: JOURNAL_OR_EMPTY } wire_only(retired);
    EnrolledKey => KeyEntity { owner, public_key: PUBLIC_KEY, enrolled_by, enrolled_at };
    Denial => DenialEntity { reason, by, at };
}

oneofs! {
    AuthorityState => authority::State {
        Granted,
        Fenced(run),
        AssumedFenced { run, keys },
        Revoking(next_generation),
        Proven { run, proof },
    };
}

impl Field<Vec<u8>> for JournalId {
    fn to_wire(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn from_wire(wire: Vec<u8>, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        array(&wire, at).map(Self)
    }
}

/// An entity beside its name, as in snapshots and lists.
macro_rules! named {
    ($wire:ident { name, $field:ident } => $id:ty, $core:ty) => {
        impl From<(&$id, &$core)> for v1::$wire {
            fn from((name, entity): (&$id, &$core)) -> Self {
                Self { name: name.to_string(), $field: Some(entity.into()) }
            }
        }

        impl TryFrom<v1::$wire> for ($id, $core) {
            type Error = DecodeError;

            fn try_from(wire: v1::$wire) -> Result<Self, DecodeError> {
                let at = FieldPath::Message(stringify!($wire));
                let name = PLAIN.decode(wire.name, at.field("name"))?;
                Ok((name, PLAIN.decode(wire.$field, at.field(stringify!($field)))?))
            }
        }
    };
}

named!(NamedService { name, service } => ServiceId, Service);
named!(NamedAgent { name, agent } => AgentId, AgentRecord);
named!(NamedKey { name, key } => KeyId, EnrolledKey);
named!(NamedDenial { name, denial } => Principal, Denial);
