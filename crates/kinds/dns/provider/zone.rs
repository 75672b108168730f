//! A DNS zone as plain values: its records for a name, and the changes in a batch. The clients of Route 53 and of RFC
//! 2136 read and send them; the steps decide on them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::Token;
use serde::{Deserialize, Serialize};

/// Records by which browsers find a service without its A record (RFC 9460).
pub(crate) const SERVICE_BINDING_TYPES: [&str; 2] = ["HTTPS", "SVCB"];

/// A zone's records for one DNS name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordListing {
    pub tokens: Vec<TxtSet>,
    pub sets: Vec<RecordSet>,
    /// Record sets of the name that a manifest cannot express, in words.
    pub unsupported: Vec<String>,
    /// Types of the name's other records. They direct no clients, or direct them by other means (HTTPS, SVCB).
    pub other_types: BTreeSet<String>,
    /// Type and name of the HTTPS and SVCB records for the name that may have a target or an address of their own.
    pub bindings: BTreeSet<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TxtSet {
    pub ttl_seconds: u32,
    /// As Route 53 writes them, in quotes.
    pub values: Vec<String>,
    pub is_simple: bool,
}

impl TxtSet {
    pub(crate) fn token(&self) -> Option<Token> {
        match self.values.as_slice() {
            [value] if self.is_simple => value.trim_matches('"').parse().ok(),
            _ => None,
        }
    }
}

/// The properties of a hosted zone that decide whether its records can be changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ZoneInfo {
    pub name: String,
    pub is_private: bool,
    /// The zone's name servers, without the final dot. Empty for a private zone.
    pub name_servers: BTreeSet<String>,
    /// Regions of the VPCs that a private zone answers in.
    pub vpc_regions: BTreeSet<String>,
    /// The AWS service that created the zone. Only that service may change it.
    pub owner: Option<String>,
    /// Route 53 is copying the zone and accepts no changes until it has finished.
    pub is_locked: bool,
}

/// Things that a set refers to, but that do not exist in the zone or the account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MissingReferences {
    pub health_checks: BTreeSet<String>,
    /// Names in the same zone that an alias points at.
    pub alias_targets: BTreeSet<String>,
    /// Load balancers that are gone or could not be looked up, by DNS name.
    pub load_balancers: BTreeMap<String, LoadBalancerLookup>,
    /// Name and type of the protected records among the name's and its token's; `None`: not known.
    pub protected: Option<BTreeSet<(String, String)>>,
}

impl MissingReferences {
    /// Load balancers that could not be looked up, each with the reason.
    pub(crate) fn failed_lookups(&self) -> impl Iterator<Item = (&str, &str)> {
        self.load_balancers.iter().filter_map(|(name, target)| match target {
            LoadBalancerLookup::Unknown(reason) => Some((name.as_str(), reason.as_str())),
            LoadBalancerLookup::NotFound => None,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LoadBalancerLookup {
    NotFound,
    /// No resolver gave an answer; holds the reason.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordChange<'a> {
    Delete { name: String, item: ChangeItem<'a> },
    Create { name: String, item: ChangeItem<'a> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChangeItem<'a> {
    Token { ttl_seconds: u32, values: Vec<String> },
    Set(&'a RecordSet),
}
