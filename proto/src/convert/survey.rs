use std::collections::BTreeMap;

use mesh_core::shift::measured::Measure;
use mesh_core::survey::{
    Answer, CLUSTERS_MAX, Cluster, DATABASES_MAX, DEPLOYMENTS_MAX, Database, Depth, Examination, FINDING_TEXT_MAX,
    FINDINGS_MAX, Finding, Inventory, Level, NAMES_MAX, NAMESPACES_MAX, NODE_GROUPS_MAX, NodeGroup, Question, SETS_MAX,
    Sight, TAGS_MAX, THINGS_MAX, TOPICS_MAX, Thing, ZONES_MAX, Zone, ZoneName,
};

use crate::DecodeError;
use crate::bounds::clip;
use crate::convert::kinds::{decode_keys, encode_keys};
use crate::convert::plan::read_shares;
use crate::fields::{Decoded, Fields};
use crate::v1;

/// A name, an ARN, a status of something found: AWS has none longer.
const FOUND_TEXT_MAX: usize = 2048;

by_value!(Question => v1::SurveyQuestion, Answer => v1::SurveyAnswer);

enums! {
    v1::SurveyDepth, "SurveyDepth" => Depth { Agent, Region }
    v1::FindingLevel, "FindingLevel" => Level { Ok, Warning, Problem, Unknown }
}

impl From<&Question> for v1::SurveyQuestion {
    fn from(question: &Question) -> Self {
        use v1::survey_question::Question as Wire;
        let question = match question {
            Question::Discover { names, service } => {
                Wire::Discover(v1::Discovery { names: *names, service: service.clone() })
            }
            Question::Examine(examination) => {
                let Examination { manifest, active, depth, names, armed, probe } = &**examination;
                Wire::Examine(v1::Examination {
                    manifest: Some(manifest.into()),
                    active: active.to_string(),
                    depth: v1::SurveyDepth::from(*depth).into(),
                    names: *names,
                    probe: *probe,
                    armed: *armed,
                })
            }
            Question::Measure(measure) => Wire::Measure(v1::Measure {
                manifest: Some((&measure.manifest).into()),
                shares: measure.shares.weights().clone(),
            }),
        };
        Self { question: Some(question) }
    }
}

impl TryFrom<v1::SurveyQuestion> for Question {
    type Error = DecodeError;

    fn try_from(wire: v1::SurveyQuestion) -> Result<Self, DecodeError> {
        use v1::survey_question::Question as Wire;
        const F: Fields = Fields("SurveyQuestion");
        match F.required("question", wire.question)? {
            Wire::Discover(v1::Discovery { names, service }) => {
                Ok(Self::Discover { names, service: Fields("Discovery").text("service", service)? })
            }
            Wire::Examine(v1::Examination { manifest, active, depth, names, probe, armed }) => {
                Ok(Self::Examine(Box::new(Examination {
                    manifest: F.message("examine.manifest", manifest)?,
                    active: F.name("examine.active", active)?,
                    depth: F.enumeration::<v1::SurveyDepth, _>("examine.depth", depth)?,
                    names,
                    armed,
                    probe,
                })))
            }
            Wire::Measure(v1::Measure { manifest, shares }) => Ok(Self::Measure(Box::new(Measure {
                manifest: F.message("measure.manifest", manifest)?,
                shares: read_shares(Fields("Measure"), shares)?,
            }))),
        }
    }
}

impl From<&Answer> for v1::SurveyAnswer {
    fn from(answer: &Answer) -> Self {
        use v1::survey_answer::Answer as Wire;
        let answer = match answer {
            Answer::Inventory(inventory) => Wire::Inventory((&**inventory).into()),
            Answer::Findings(findings) => Wire::Findings(v1::Findings { findings: all(findings) }),
        };
        Self { answer: Some(answer) }
    }
}

impl TryFrom<v1::SurveyAnswer> for Answer {
    type Error = DecodeError;

    fn try_from(wire: v1::SurveyAnswer) -> Result<Self, DecodeError> {
        use v1::survey_answer::Answer as Wire;
        const F: Fields = Fields("SurveyAnswer");
        match F.required("answer", wire.answer)? {
            Wire::Inventory(inventory) => Ok(Self::Inventory(Box::new(F.nested("inventory", inventory)?))),
            Wire::Findings(found) => Ok(Self::Findings(F.list_max("findings", found.findings, FINDINGS_MAX)?)),
        }
    }
}

impl From<&Finding> for v1::Finding {
    fn from(finding: &Finding) -> Self {
        let Finding { level, subject, text, mend } = finding;
        let short = |text: &String| clip(text, FINDING_TEXT_MAX).to_owned();
        Self {
            level: v1::FindingLevel::from(*level).into(),
            subject: short(subject),
            text: short(text),
            mend: short(mend),
        }
    }
}

impl TryFrom<v1::Finding> for Finding {
    type Error = DecodeError;

    fn try_from(wire: v1::Finding) -> Result<Self, DecodeError> {
        const F: Fields = Fields("Finding");
        let v1::Finding { level, subject, text, mend } = wire;
        Ok(Self {
            level: F.enumeration::<v1::FindingLevel, _>("level", level)?,
            subject: F.text_max("subject", subject, FINDING_TEXT_MAX)?,
            text: F.text_max("text", text, FINDING_TEXT_MAX)?,
            mend: F.text_max("mend", mend, FINDING_TEXT_MAX)?,
        })
    }
}

impl From<&Inventory> for v1::Inventory {
    fn from(inventory: &Inventory) -> Self {
        let Inventory { account, databases, clusters, topics, zones, declared, gaps } = inventory;
        let things = |(kind, things): (&String, &Sight<Vec<Thing>>)| {
            let found = v1::FoundThings { things: all(things.seen()), gap: things.gap().map(Into::into) };
            (kind.clone(), found)
        };
        Self {
            account: account.clone(),
            databases: all(databases.seen()),
            clusters: all(clusters.seen()),
            zones: all(zones.seen()),
            topics: topics.seen().clone(),
            gaps: all(gaps),
            databases_gap: databases.gap().map(Into::into),
            clusters_gap: clusters.gap().map(Into::into),
            zones_gap: zones.gap().map(Into::into),
            topics_gap: topics.gap().map(Into::into),
            declared: declared.iter().map(things).collect(),
        }
    }
}

impl TryFrom<v1::Inventory> for Inventory {
    type Error = DecodeError;

    fn try_from(wire: v1::Inventory) -> Result<Self, DecodeError> {
        const F: Fields = Fields("Inventory");
        let i = wire;
        F.len("declared", i.declared.len(), CLUSTERS_MAX)?;
        let things = |(kind, wire): (String, v1::FoundThings)| {
            let things = F.list_max("declared", wire.things, THINGS_MAX)?;
            Ok((found(F, "declared", kind)?, sight(things, wire.gap)?))
        };
        Ok(Self {
            declared: i.declared.into_iter().map(things).collect::<Decoded<_>>()?,
            account: found(F, "account", i.account)?,
            databases: sight(F.list_max("databases", i.databases, DATABASES_MAX)?, i.databases_gap)?,
            clusters: sight(F.list_max("clusters", i.clusters, CLUSTERS_MAX)?, i.clusters_gap)?,
            topics: sight(founds(F, "topics", i.topics, TOPICS_MAX)?, i.topics_gap)?,
            zones: sight(F.list_max("zones", i.zones, ZONES_MAX)?, i.zones_gap)?,
            gaps: F.list_max("gaps", i.gaps, FINDINGS_MAX)?,
        })
    }
}

impl From<&Database> for v1::FoundDatabase {
    fn from(database: &Database) -> Self {
        let Database {
            instance,
            arn,
            engine,
            db_cluster,
            tags,
            status,
            source,
            security_groups,
            endpoint,
            backup_retention_days,
        } = database.clone();
        Self {
            instance,
            arn,
            engine,
            db_cluster,
            tags: tags.into_iter().collect(),
            status,
            source,
            security_groups,
            endpoint,
            backup_retention_days,
        }
    }
}

impl TryFrom<v1::FoundDatabase> for Database {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundDatabase) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundDatabase");
        let v1::FoundDatabase {
            instance,
            arn,
            engine,
            db_cluster,
            tags,
            status,
            source,
            security_groups,
            endpoint,
            backup_retention_days,
        } = wire;
        F.len("tags", tags.len(), TAGS_MAX)?;
        let tag = |(key, value)| Ok((found(F, "tags", key)?, found(F, "tags", value)?));
        Ok(Self {
            instance: found(F, "instance", instance)?,
            arn: found(F, "arn", arn)?,
            engine: found(F, "engine", engine)?,
            db_cluster: db_cluster.map(|cluster| found(F, "db_cluster", cluster)).transpose()?,
            tags: tags.into_iter().map(tag).collect::<Decoded<_>>()?,
            status: found(F, "status", status)?,
            source: source.map(|source| found(F, "source", source)).transpose()?,
            security_groups: founds(F, "security_groups", security_groups, SETS_MAX)?,
            endpoint: endpoint.map(|endpoint| found(F, "endpoint", endpoint)).transpose()?,
            backup_retention_days,
        })
    }
}

impl From<&Cluster> for v1::FoundCluster {
    fn from(cluster: &Cluster) -> Self {
        let Cluster { name, status, node_groups, namespaces } = cluster;
        let deployments = |(namespace, deployments): (&String, &BTreeMap<String, u32>)| {
            (namespace.clone(), v1::FoundDeployments { deployments: deployments.clone() })
        };
        Self {
            name: name.clone(),
            status: status.clone(),
            node_groups: all(node_groups.seen()),
            namespaces: namespaces.seen().iter().map(deployments).collect(),
            node_groups_gap: node_groups.gap().map(Into::into),
            namespaces_gap: namespaces.gap().map(Into::into),
        }
    }
}

impl TryFrom<v1::FoundCluster> for Cluster {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundCluster) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundCluster");
        let v1::FoundCluster { name, status, node_groups, namespaces, node_groups_gap, namespaces_gap } = wire;
        F.len("namespaces", namespaces.len(), NAMESPACES_MAX)?;
        let deployments = |(namespace, wire): (String, v1::FoundDeployments)| {
            F.len("namespaces.deployments", wire.deployments.len(), DEPLOYMENTS_MAX)?;
            let deployment = |(name, replicas)| Ok((found(F, "namespaces.deployments", name)?, replicas));
            let deployments = wire.deployments.into_iter().map(deployment).collect::<Decoded<_>>()?;
            Ok((found(F, "namespaces", namespace)?, deployments))
        };
        Ok(Self {
            name: found(F, "name", name)?,
            status: found(F, "status", status)?,
            node_groups: sight(F.list_max("node_groups", node_groups, NODE_GROUPS_MAX)?, node_groups_gap)?,
            namespaces: sight(namespaces.into_iter().map(deployments).collect::<Decoded<_>>()?, namespaces_gap)?,
        })
    }
}

impl From<&NodeGroup> for v1::FoundNodeGroup {
    fn from(group: &NodeGroup) -> Self {
        let NodeGroup { name, status, min, max, desired } = group;
        Self { name: name.clone(), status: status.clone(), min: *min, max: *max, desired: *desired }
    }
}

impl TryFrom<v1::FoundNodeGroup> for NodeGroup {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundNodeGroup) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundNodeGroup");
        let v1::FoundNodeGroup { name, status, min, max, desired } = wire;
        Ok(Self { name: found(F, "name", name)?, status: found(F, "status", status)?, min, max, desired })
    }
}

impl From<&Thing> for v1::FoundThing {
    fn from(thing: &Thing) -> Self {
        let Thing { name, keys } = thing;
        Self { name: name.clone(), keys: encode_keys(keys) }
    }
}

impl TryFrom<v1::FoundThing> for Thing {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundThing) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundThing");
        let v1::FoundThing { name, keys } = wire;
        Ok(Self { name: found(F, "name", name)?, keys: decode_keys(F, keys)? })
    }
}

impl From<&Zone> for v1::FoundZone {
    fn from(zone: &Zone) -> Self {
        let Zone { id, name, private, names } = zone;
        Self {
            id: id.clone(),
            name: name.clone(),
            private: *private,
            names: all(names.seen()),
            names_gap: names.gap().map(Into::into),
        }
    }
}

impl TryFrom<v1::FoundZone> for Zone {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundZone) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundZone");
        let v1::FoundZone { id, name, private, names, names_gap } = wire;
        Ok(Self {
            id: found(F, "id", id)?,
            name: found(F, "name", name)?,
            private,
            names: sight(F.list_max("names", names, NAMES_MAX)?, names_gap)?,
        })
    }
}

impl From<&ZoneName> for v1::FoundName {
    fn from(name: &ZoneName) -> Self {
        let ZoneName { record, sets, foreign } = name;
        Self { record: record.clone(), sets: all(sets), foreign: foreign.clone() }
    }
}

impl TryFrom<v1::FoundName> for ZoneName {
    type Error = DecodeError;

    fn try_from(wire: v1::FoundName) -> Result<Self, DecodeError> {
        const F: Fields = Fields("FoundName");
        let v1::FoundName { record, sets, foreign } = wire;
        Ok(Self {
            record: found(F, "record", record)?,
            sets: F.list_max("sets", sets, SETS_MAX)?,
            foreign: founds(F, "foreign", foreign, SETS_MAX)?,
        })
    }
}

fn all<'a, C, W: From<&'a C>>(values: &'a [C]) -> Vec<W> {
    values.iter().map(W::from).collect()
}

fn sight<C>(seen: C, gap: Option<v1::Finding>) -> Decoded<Sight<C>> {
    Ok(Sight::new(seen, gap.map(Finding::try_from).transpose()?))
}

fn found(fields: Fields, field: &str, given: String) -> Decoded<String> {
    fields.text_max(field, given, FOUND_TEXT_MAX)
}

fn founds(fields: Fields, field: &str, given: Vec<String>, len_max: usize) -> Decoded<Vec<String>> {
    fields.len(field, given.len(), len_max)?;
    given.into_iter().map(|text| found(fields, field, text)).collect()
}
