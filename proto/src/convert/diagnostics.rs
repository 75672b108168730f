use std::collections::BTreeMap;

use mesh_core::diagnostics::shares::MeasureParams;
use mesh_core::diagnostics::{
    CLUSTERS_MAX, DATABASES_MAX, DEPLOYMENTS_MAX, DIAGNOSTIC_TEXT_MAX, DIAGNOSTICS_MAX, DiagnoseParams, Diagnostic,
    DiagnosticLevel, DiagnosticRequest, DiagnosticResponse, DiagnosticScope, DiscoveredCluster, DiscoveredDatabase,
    DiscoveredResource, Inventory, NAMES_MAX, NAMESPACES_MAX, NODE_GROUPS_MAX, NodeGroup, RESOURCES_MAX,
    ResourceListing, SETS_MAX, TAGS_MAX, TOPICS_MAX, ZONES_MAX, Zone, ZoneName,
};
use mesh_core::kinds::FieldMap;

use super::kinds::{decode_keys, encode_keys};
use super::prelude::*;
use crate::fields::Fields;

/// The longest name, ARN or status of a discovered resource. AWS has none longer.
const DISCOVERED: Limits = PLAIN.bytes(2048);
const FINDING: Truncated = Truncated(DIAGNOSTIC_TEXT_MAX);

const KEYS: Custom<FieldMap, BTreeMap<String, v1::KeyValue>> = Custom {
    encode: encode_keys,
    decode: |wire, at| {
        decode_keys(Fields("DiscoveredResource"), wire).map_err(|error| at.sibling(&error.path).refuse(error.reason))
    },
};

enums! {
    v1::DiagnosticsDepth, "DiagnosticsDepth" => DiagnosticScope { Agent, Region }
    v1::DiagnosticSeverity, "DiagnosticSeverity" => DiagnosticLevel { Ok, Warning, Problem, Unknown }
}

oneofs! {
    DiagnosticRequest => diagnostics_query::Query in DiagnosticsQuery.query {
        Discover { include_dns, service } in Discovery,
        Diagnose(0),
        Measure(0),
    };
    DiagnosticResponse => diagnostics_result::Result in DiagnosticsResult.result {
        Inventory(0),
        Diagnostics(0),
    };
}

messages! {
    DiagnoseParams => DiagnoseParams { manifest, active, scope, include_dns, enabled, probe };
    MeasureParams => MeasureParams { manifest, shares };
    Diagnostic => Diagnostic { level, subject: FINDING, text: FINDING, remediation: FINDING, is_dns_drift };
    Inventory => Inventory {
        account: DISCOVERED,
        databases as databases & databases_gap: PLAIN.entries(DATABASES_MAX),
        clusters as clusters & clusters_gap: PLAIN.entries(CLUSTERS_MAX),
        topics as topics & topics_gap: DISCOVERED.entries(TOPICS_MAX),
        zones as zones & zones_gap: PLAIN.entries(ZONES_MAX),
        resources: DISCOVERED.entries(CLUSTERS_MAX),
        gaps: PLAIN.entries(DIAGNOSTICS_MAX),
    };
    DiscoveredDatabase => DiscoveredDatabase {
        instance: DISCOVERED,
        arn: DISCOVERED,
        engine: DISCOVERED,
        db_cluster: DISCOVERED,
        tags: DISCOVERED.entries(TAGS_MAX),
        status: DISCOVERED,
        source: DISCOVERED,
        security_groups: DISCOVERED.entries(SETS_MAX),
        endpoint: DISCOVERED,
        backup_retention_days,
    };
    DiscoveredCluster => DiscoveredCluster {
        name: DISCOVERED,
        status: DISCOVERED,
        node_groups as node_groups & node_groups_gap: PLAIN.entries(NODE_GROUPS_MAX),
        namespaces as namespaces & namespaces_gap: DISCOVERED.entries(NAMESPACES_MAX),
    };
    NodeGroup => DiscoveredNodeGroup { name: DISCOVERED, status: DISCOVERED, min, max, desired };
    DiscoveredResource => DiscoveredResource { name: DISCOVERED, keys: KEYS };
    Zone => DiscoveredZone { id: DISCOVERED, name: DISCOVERED, private, names as names & names_gap: PLAIN.entries(NAMES_MAX) };
    ZoneName => DiscoveredName { record: DISCOVERED, sets: PLAIN.entries(SETS_MAX), unsupported: DISCOVERED.entries(SETS_MAX) };
}

impl<C: Field<W>, W> Field<(W, Option<v1::Diagnostic>)> for ResourceListing<C> {
    fn to_wire(&self) -> (W, Option<v1::Diagnostic>) {
        (self.items().to_wire(), self.gap().map(Into::into))
    }

    fn from_wire((items, gap): (W, Option<v1::Diagnostic>), at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
        Ok(Self::new(limits.decode(items, at)?, gap.map(Diagnostic::try_from).transpose()?))
    }
}

impl Field<v1::Diagnostics> for Vec<Diagnostic> {
    fn to_wire(&self) -> v1::Diagnostics {
        v1::Diagnostics { diagnostics: self.to_wire() }
    }

    fn from_wire(wire: v1::Diagnostics, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        PLAIN.entries(DIAGNOSTICS_MAX).decode(wire.diagnostics, at)
    }
}

impl Field<v1::DiscoveredResources> for ResourceListing<Vec<DiscoveredResource>> {
    fn to_wire(&self) -> v1::DiscoveredResources {
        let (resources, gap) = self.to_wire();
        v1::DiscoveredResources { resources, gap }
    }

    fn from_wire(wire: v1::DiscoveredResources, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        PLAIN.entries(RESOURCES_MAX).decode((wire.resources, wire.gap), at)
    }
}

impl Field<v1::DiscoveredDeployments> for BTreeMap<String, u32> {
    fn to_wire(&self) -> v1::DiscoveredDeployments {
        v1::DiscoveredDeployments { deployments: self.clone() }
    }

    fn from_wire(wire: v1::DiscoveredDeployments, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        DISCOVERED.entries(DEPLOYMENTS_MAX).decode(wire.deployments, at.field("deployments"))
    }
}
