//! How the value of one field is encoded and checked. The types on both sides choose the conversion ([`Field`]); a
//! declaration in [`crate::convert`] names a [`Codec`] only for other limits, or where the types do not say enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::auth::denied::Principal;
use mesh_core::manifest::{Predicate, Window};
use mesh_core::model::ids::{
    AgentId, Generation, Hash32, IntentSeq, KeyId, PrincipalName, RegionId, RunId, ServiceId, StepId,
};
use mesh_core::model::time::{Timestamp, duration_millis};

use crate::bounds::{
    COMPOSED_BYTES_MAX, DOCUMENT_BYTES_MAX, DURATION_MAX, HISTORY_LEN_MAX, LIST_LEN_MAX, SOURCE_BYTES_MAX,
    TEXT_BYTES_MAX, truncate,
};
use crate::error::Decoded;
use crate::path::FieldPath;

/// For a field whose declaration names no codec.
pub(crate) const PLAIN: Limits = Limits { bytes: TEXT_BYTES_MAX, entries: LIST_LEN_MAX, duration: DURATION_MAX };
pub(crate) const COMPOSED: Limits = PLAIN.bytes(COMPOSED_BYTES_MAX);
pub(crate) const DOCUMENT: Limits = PLAIN.bytes(DOCUMENT_BYTES_MAX);
pub(crate) const SOURCE: Limits = PLAIN.bytes(SOURCE_BYTES_MAX);
pub(crate) const HISTORY: Limits = PLAIN.entries(HISTORY_LEN_MAX);
/// A duration that was measured, not declared: any length is accepted.
pub(crate) const MEASURED: Limits = Limits { duration: Duration::MAX, ..PLAIN };

pub(crate) const HTTP_STATUS: Custom<u16, u32> = Custom {
    encode: |status| u32::from(*status),
    decode: |wire, at| {
        let status = u16::try_from(wire).ok().filter(|status| (100..=599).contains(status));
        status.ok_or_else(|| at.refuse(format!("{wire} is no HTTP status (100 to 599)")))
    },
};

/// Converts one field between `C` in the core and `W` on the wire.
pub(crate) trait Codec<C, W> {
    fn encode(self, core: &C) -> W;
    fn decode(self, wire: W, at: FieldPath<'_>) -> Decoded<C>;
}

/// A core type that is encoded as `W`. If it takes several fields on the wire, `W` is a tuple and `at` is the first.
pub(crate) trait Field<W>: Sized {
    /// An error in a list of messages names the index.
    const IS_MESSAGE: bool = false;
    /// Free text may hold control characters, so an error never shows it as the key of a map.
    const IS_FREE_TEXT: bool = false;

    fn to_wire(&self) -> W;
    fn from_wire(wire: W, at: FieldPath<'_>, limits: Limits) -> Decoded<Self>;
}

/// The most that one field may hold. Limits apply to the members of a list or map, but not inside another message.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    bytes: usize,
    entries: usize,
    duration: Duration,
}

impl Limits {
    pub const fn bytes(self, bytes: usize) -> Self {
        Self { bytes, ..self }
    }

    pub const fn entries(self, entries: usize) -> Self {
        Self { entries, ..self }
    }

    pub fn check_len(self, len: usize, at: FieldPath<'_>) -> Decoded<()> {
        if len > self.entries {
            return Err(at.refuse(format!("has {len} entries, at most {} are accepted", self.entries)));
        }
        Ok(())
    }
}

impl<C: Field<W>, W> Codec<C, W> for Limits {
    fn encode(self, core: &C) -> W {
        core.to_wire()
    }

    fn decode(self, wire: W, at: FieldPath<'_>) -> Decoded<C> {
        C::from_wire(wire, at, self)
    }
}

/// Both directions, written by hand.
pub(crate) struct Custom<C, W> {
    pub encode: fn(&C) -> W,
    pub decode: fn(W, FieldPath<'_>) -> Decoded<C>,
}

impl<C, W> Codec<C, W> for Custom<C, W> {
    fn encode(self, core: &C) -> W {
        (self.encode)(core)
    }

    fn decode(self, wire: W, at: FieldPath<'_>) -> Decoded<C> {
        (self.decode)(wire, at)
    }
}

/// A text that the sender truncates to this many bytes, so that the receiver does not refuse it.
pub(crate) struct Truncated(pub usize);

impl Codec<String, String> for Truncated {
    fn encode(self, text: &String) -> String {
        truncate(text, self.0).to_owned()
    }

    fn decode(self, wire: String, at: FieldPath<'_>) -> Decoded<String> {
        PLAIN.bytes(self.0).decode(wire, at)
    }
}

/// A duration that is 0 on the wire when it has this default.
pub(crate) struct ZeroFor(pub Duration);

impl Codec<Duration, u64> for ZeroFor {
    fn encode(self, duration: &Duration) -> u64 {
        if *duration == self.0 { 0 } else { duration_millis(*duration) }
    }

    fn decode(self, wire: u64, at: FieldPath<'_>) -> Decoded<Duration> {
        if wire == 0 { Ok(self.0) } else { PLAIN.decode(wire, at) }
    }
}

/// Exactly `N` bytes.
pub(crate) struct Exactly<const N: usize>;

impl<const N: usize> Codec<Vec<u8>, Vec<u8>> for Exactly<N> {
    fn encode(self, bytes: &Vec<u8>) -> Vec<u8> {
        bytes.clone()
    }

    fn decode(self, wire: Vec<u8>, at: FieldPath<'_>) -> Decoded<Vec<u8>> {
        Ok(array::<N>(&wire, at)?.to_vec())
    }
}

pub(crate) fn array<const N: usize>(wire: &[u8], at: FieldPath<'_>) -> Decoded<[u8; N]> {
    wire.try_into().map_err(|_| at.refuse(format!("has {} bytes, {N} are needed", wire.len())))
}

pub(crate) fn required<W>(wire: Option<W>, at: FieldPath<'_>) -> Decoded<W> {
    wire.ok_or_else(|| at.refuse("is missing"))
}

pub(crate) fn decode_enum<W: TryFrom<i32>>(wire: i32, at: FieldPath<'_>) -> Decoded<W> {
    W::try_from(wire).map_err(|_| at.refuse(format!("has the unknown value {wire}")))
}

/// Types for which every value on the wire is valid.
macro_rules! unchecked {
    ($($core:ty => $wire:ty: $encode:expr, $decode:expr;)+) => {
        $(impl Field<$wire> for $core {
            fn to_wire(&self) -> $wire {
                let encode: fn(Self) -> $wire = $encode;
                encode(*self)
            }

            fn from_wire(wire: $wire, _: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                let decode: fn($wire) -> Self = $decode;
                Ok(decode(wire))
            }
        })+
    };
}

unchecked! {
    bool => bool: |flag| flag, |flag| flag;
    u32 => u32: |number| number, |number| number;
    u64 => u64: |number| number, |number| number;
    usize => u32: |count| u32::try_from(count).unwrap_or(u32::MAX), |count| usize::try_from(count).unwrap_or(usize::MAX);
    Generation => u64: |generation| generation.0, Generation;
    IntentSeq => u64: |seq| seq.0, IntentSeq;
    Timestamp => u64: Timestamp::as_millis, Timestamp::from_millis;
}

/// Types that the core parses from a text.
macro_rules! parsed {
    ($($core:ty),+) => {
        $(impl Field<String> for $core {
            fn to_wire(&self) -> String {
                self.to_string()
            }

            fn from_wire(wire: String, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                Self::try_from(wire).map_err(|error| at.refuse(error.to_string()))
            }
        })+
    };
}

parsed!(AgentId, Principal, PrincipalName, KeyId, Predicate, RegionId, RunId, ServiceId, StepId, Window);

impl Field<String> for String {
    const IS_FREE_TEXT: bool = true;

    fn to_wire(&self) -> String {
        self.clone()
    }

    fn from_wire(wire: String, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        if wire.len() > limits.bytes {
            return Err(at.refuse(format!("has {} bytes, at most {} are accepted", wire.len(), limits.bytes)));
        }
        Ok(wire)
    }
}

impl Field<u64> for Duration {
    fn to_wire(&self) -> u64 {
        duration_millis(*self)
    }

    fn from_wire(millis: u64, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        let duration = Self::from_millis(millis);
        if duration > limits.duration {
            return Err(at.refuse(format!("is {millis} ms, longer than 366 days")));
        }
        Ok(duration)
    }
}

impl Field<Vec<u8>> for Hash32 {
    fn to_wire(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn from_wire(wire: Vec<u8>, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        array(&wire, at).map(Self)
    }
}

impl<C: Field<W>, W> Field<W> for Box<C> {
    const IS_MESSAGE: bool = C::IS_MESSAGE;

    fn to_wire(&self) -> W {
        C::to_wire(self)
    }

    fn from_wire(wire: W, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        C::from_wire(wire, at, limits).map(Self::new)
    }
}

impl<C: Field<W>, W> Field<Option<W>> for Option<C> {
    fn to_wire(&self) -> Option<W> {
        self.as_ref().map(C::to_wire)
    }

    fn from_wire(wire: Option<W>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        wire.map(|wire| C::from_wire(wire, at, limits)).transpose()
    }
}

impl<C: Field<W>, W> Field<Vec<W>> for Vec<C> {
    fn to_wire(&self) -> Vec<W> {
        self.iter().map(C::to_wire).collect()
    }

    fn from_wire(wire: Vec<W>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        limits.check_len(wire.len(), at)?;
        let mut list = Self::with_capacity(wire.len());
        for (index, member) in wire.into_iter().enumerate() {
            list.push(C::from_wire(member, if C::IS_MESSAGE { FieldPath::Index(&at, index) } else { at }, limits)?);
        }
        Ok(list)
    }
}

impl<C: Field<W> + Ord, W> Field<Vec<W>> for BTreeSet<C> {
    fn to_wire(&self) -> Vec<W> {
        self.iter().map(C::to_wire).collect()
    }

    fn from_wire(wire: Vec<W>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        let len = wire.len();
        let set: Self = Vec::<C>::from_wire(wire, at, limits)?.into_iter().collect();
        if set.len() == len { Ok(set) } else { Err(at.refuse("holds a member twice")) }
    }
}

impl<K: Field<String> + Ord, C: Field<W>, W> Field<BTreeMap<String, W>> for BTreeMap<K, C> {
    fn to_wire(&self) -> BTreeMap<String, W> {
        self.iter().map(|(key, value)| (key.to_wire(), value.to_wire())).collect()
    }

    fn from_wire(wire: BTreeMap<String, W>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        limits.check_len(wire.len(), at)?;
        let mut map = Self::new();
        for (key, value) in wire {
            let value_at = if K::IS_FREE_TEXT { at } else { at.field(&key) };
            map.insert(K::from_wire(key.clone(), at, limits)?, C::from_wire(value, value_at, limits)?);
        }
        Ok(map)
    }
}
