use std::collections::BTreeMap;

use mesh_core::diagnostics::shares::Measure;
use mesh_core::diagnostics::{
    Answer, CLUSTERS_MAX, Cluster, DATABASES_MAX, DEPLOYMENTS_MAX, Database, Depth, Examination, FINDING_TEXT_MAX,
    FINDINGS_MAX, Finding, Inventory, Level, NAMES_MAX, NAMESPACES_MAX, NODE_GROUPS_MAX, NodeGroup, Question, SETS_MAX,
    Sight, TAGS_MAX, THINGS_MAX, TOPICS_MAX, Thing, ZONES_MAX, Zone, ZoneName,
};
use mesh_core::kinds::Keys;

use super::kinds::{decode_keys, encode_keys};
use super::prelude::*;
use crate::fields::Fields;

/// The longest name, ARN or status of a discovered resource. AWS has none longer.
const FOUND: Limits = PLAIN.bytes(2048);
const FINDING: Clipped = Clipped(FINDING_TEXT_MAX);

const KEYS: Custom<Keys, BTreeMap<String, v1::KeyValue>> = Custom {
    encode: encode_keys,
    decode: |wire, at| {
        decode_keys(Fields("FoundThing"), wire).map_err(|error| at.beside(&error.path).refuse(error.reason))
    },
};

enums! {
    v1::SurveyDepth, "SurveyDepth" => Depth { Agent, Region }
    v1::FindingLevel, "FindingLevel" => Level { Ok, Warning, Problem, Unknown }
}

oneofs! {
    Question => survey_question::Question in SurveyQuestion.question {
        Discover { names, service } in Discovery,
        Examine(0),
        Measure(0),
    };
    Answer => survey_answer::Answer in SurveyAnswer.answer {
        Inventory(0),
        Findings(0),
    };
}

messages! {
    Examination => Examination { manifest, active, depth, names, armed, probe };
    Measure => Measure { manifest, shares };
    Finding => Finding { level, subject: FINDING, text: FINDING, mend: FINDING, is_dns_drift };
    Inventory => Inventory {
        account: FOUND,
        databases as databases & databases_gap: PLAIN.entries(DATABASES_MAX),
        clusters as clusters & clusters_gap: PLAIN.entries(CLUSTERS_MAX),
        topics as topics & topics_gap: FOUND.entries(TOPICS_MAX),
        zones as zones & zones_gap: PLAIN.entries(ZONES_MAX),
        declared: FOUND.entries(CLUSTERS_MAX),
        gaps: PLAIN.entries(FINDINGS_MAX),
    };
    Database => FoundDatabase {
        instance: FOUND,
        arn: FOUND,
        engine: FOUND,
        db_cluster: FOUND,
        tags: FOUND.entries(TAGS_MAX),
        status: FOUND,
        source: FOUND,
        security_groups: FOUND.entries(SETS_MAX),
        endpoint: FOUND,
        backup_retention_days,
    };
    Cluster => FoundCluster {
        name: FOUND,
        status: FOUND,
        node_groups as node_groups & node_groups_gap: PLAIN.entries(NODE_GROUPS_MAX),
        namespaces as namespaces & namespaces_gap: FOUND.entries(NAMESPACES_MAX),
    };
    NodeGroup => FoundNodeGroup { name: FOUND, status: FOUND, min, max, desired };
    Thing => FoundThing { name: FOUND, keys: KEYS };
    Zone => FoundZone { id: FOUND, name: FOUND, private, names as names & names_gap: PLAIN.entries(NAMES_MAX) };
    ZoneName => FoundName { record: FOUND, sets: PLAIN.entries(SETS_MAX), foreign: FOUND.entries(SETS_MAX) };
}

impl<C: Field<W>, W> Field<(W, Option<v1::Finding>)> for Sight<C> {
    fn to_wire(&self) -> (W, Option<v1::Finding>) {
        (self.seen().to_wire(), self.gap().map(Into::into))
    }

    fn from_wire((seen, gap): (W, Option<v1::Finding>), at: At<'_>, limits: Limits) -> Decoded<Self> {
        Ok(Self::new(limits.decode(seen, at)?, gap.map(Finding::try_from).transpose()?))
    }
}

impl Field<v1::Findings> for Vec<Finding> {
    fn to_wire(&self) -> v1::Findings {
        v1::Findings { findings: self.to_wire() }
    }

    fn from_wire(wire: v1::Findings, at: At<'_>, _: Limits) -> Decoded<Self> {
        PLAIN.entries(FINDINGS_MAX).decode(wire.findings, at)
    }
}

impl Field<v1::FoundThings> for Sight<Vec<Thing>> {
    fn to_wire(&self) -> v1::FoundThings {
        let (things, gap) = self.to_wire();
        v1::FoundThings { things, gap }
    }

    fn from_wire(wire: v1::FoundThings, at: At<'_>, _: Limits) -> Decoded<Self> {
        PLAIN.entries(THINGS_MAX).decode((wire.things, wire.gap), at)
    }
}

impl Field<v1::FoundDeployments> for BTreeMap<String, u32> {
    fn to_wire(&self) -> v1::FoundDeployments {
        v1::FoundDeployments { deployments: self.clone() }
    }

    fn from_wire(wire: v1::FoundDeployments, at: At<'_>, _: Limits) -> Decoded<Self> {
        FOUND.entries(DEPLOYMENTS_MAX).decode(wire.deployments, at.field("deployments"))
    }
}
