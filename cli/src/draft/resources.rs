//! Databases, tables, clusters and topics that exist in both regions.

use std::collections::BTreeSet;

use mesh_core::diagnostics::alike::{self, Kinship, Matches, kinship};
use mesh_core::diagnostics::{Cluster, Finding, Inventory, NodeGroup, Sight};
use mesh_core::kinds::eks::Eks;
use mesh_core::kinds::rds::Rds;
use mesh_core::kinds::{KEYS, ONES, ResourceKind};

use super::databases::{Databases, Entry};
use super::declared::{self, Found};
use super::{Pair, text};

/// Entries of one list of a manifest.
const ITEMS_MAX: usize = 16;

pub struct Resources {
    /// The line `writer`, with its comment.
    pub writer: String,
    pub yaml: String,
    pub checks: String,
}

/// The resources that do not belong to the service, by kind.
type Others<'a> = Vec<(&'static str, Vec<&'a str>)>;

pub fn resources(pair: &Pair<'_>) -> Resources {
    let mut names = Names::default();
    let declared = Found::from_pair(pair);
    let databases = Databases::from_pair(pair, &declared);
    let mut others: Others<'_> = vec![(Rds::KEY, databases.others.clone())];
    others.extend(declared.others.iter().cloned());
    let mut entries: Vec<String> = databases.entries.iter().map(|entry| database(pair, &mut names, entry)).collect();
    let mut notes = String::new();
    for kind in KEYS {
        // Its draft chooses among node groups and namespaces, and leaves blanks where a person must choose.
        if *kind == Eks::KEY {
            let (found, unsure) = clusters(pair, &mut names, &mut others);
            entries.extend(found);
            notes.push_str(&unsure);
        }
        for entry in declared.entries.iter().filter(|entry| entry.resource.key() == *kind) {
            let own = without(pair.service, entry.name.rsplit('/').next().unwrap_or(entry.name));
            let name = names.take(entry.resource.drafted_as().unwrap_or(own), kind);
            entries.push(declared::yaml(pair, &name, entry));
        }
    }
    notes.push_str(&declared.notes);
    let unread = unread(pair);
    let mut yaml = String::new();
    if entries.is_empty() && unread.is_empty() {
        yaml.push_str(&text::comment(
            0,
            &format!("resources: nothing of {} was found that exists in both regions.", pair.service),
        ));
    } else if entries.is_empty() {
        let why: Vec<&str> = unread.iter().map(|unread| unread.why.as_str()).collect();
        let note =
            format!("Not everything could be read: {}. Delete `resources` if the service has none.", why.join("; "));
        yaml.push_str(&text::comment(0, &note));
        yaml.push_str(&format!("resources: {}\n", text::blank("what could not be read, if the service has any")));
    } else {
        yaml.push_str("resources:\n");
        yaml.extend(entries.iter().take(ITEMS_MAX).map(String::as_str));
        for Unread { what, why } in &unread {
            let note =
                format!("{why}. Once it can be read, import again; or write the entry by hand, or delete this line.");
            yaml.push_str(&format!(
                "{}  - {}\n",
                text::comment(2, &note),
                text::blank(&format!("{what}, if the service has any"))
            ));
        }
        if entries.len() > ITEMS_MAX {
            yaml.push_str(&text::comment(
                2,
                &format!("{} more were found than a manifest holds.", entries.len() - ITEMS_MAX),
            ));
        }
    }
    yaml.push_str(&notes);
    yaml.push_str(&left_out(pair, &others));
    Resources { writer: writer(&databases, &declared), checks: checks(pair, &databases.entries), yaml }
}

struct Unread {
    what: &'static str,
    why: String,
}

/// The lists that could not be read, so that the service may have resources of that kind (invariant UnknownIsNotEmpty).
/// Databases are handled with the writer.
fn unread(pair: &Pair<'_>) -> Vec<Unread> {
    let (here, there) = (pair.here, pair.there);
    let gap = |of: &Inventory, kind: &str| match kind {
        Eks::KEY => of.clusters.gap().cloned(),
        _ => of.declared.get(kind).and_then(Sight::gap).cloned(),
    };
    let kinds = KEYS.iter().zip(ONES).map(|(kind, one)| (*one, [gap(here, kind), gap(there, kind)]));
    let of = |(what, gaps): (&'static str, [Option<Finding>; 2])| {
        let gaps: Vec<String> =
            gaps.iter().flatten().map(|gap| format!("{}: {} ({})", gap.subject, gap.text, gap.mend)).collect();
        (!gaps.is_empty()).then(|| Unread { what, why: gaps.join("; ") })
    };
    kinds.filter_map(of).collect()
}

fn writer(databases: &Databases<'_>, declared: &Found<'_>) -> String {
    let doubts: Vec<&str> = databases.doubts.iter().chain(&declared.doubts).map(String::as_str).collect();
    if !doubts.is_empty() {
        let why = format!(
            "`single`: one region may write, and a failover promotes the databases under `resources`. `multi`: every region \
             may write, and a failover moves traffic only. Resolve this before you choose: {}.",
            doubts.join("; ")
        );
        return format!("{}writer: {}\n", text::comment(0, &why), text::blank("single or multi"));
    }
    let is_promoted = declared.entries.iter().any(|entry| entry.resource.is_promoted());
    match databases.entries.is_empty() && !is_promoted {
        false => "writer: single # one region may write: its database is promoted in a failover\n".to_owned(),
        true => "writer: multi # no database with a replica was found, so a failover moves traffic only\n".to_owned(),
    }
}

fn left_out(pair: &Pair<'_>, others: &Others<'_>) -> String {
    let listed: Vec<String> = others
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(kind, names)| format!("{kind} {}", text::some(names)))
        .collect();
    if listed.is_empty() {
        return String::new();
    }
    text::comment(
        0,
        &format!(
            "Left out, since neither name nor tags say that it belongs to {}: {}. If some of it does: meshctl import --service {} \
             --resource NAME",
            pair.service,
            listed.join("; "),
            pair.service
        ),
    )
}

/// Names that are taken already: each entry has its own.
#[derive(Default)]
struct Names(BTreeSet<String>);

impl Names {
    fn take(&mut self, wanted: &str, otherwise: &str) -> String {
        let base = text::name(wanted, otherwise);
        let mut name = base.clone();
        let mut n = 2;
        while !self.0.insert(name.clone()) {
            name = format!("{}-{n}", base.chars().take(28).collect::<String>());
            n += 1;
        }
        name
    }
}

fn database(pair: &Pair<'_>, names: &mut Names, Entry { primary, replica, why }: &Entry<'_>) -> String {
    let mut out = format!(
        "{}  - name: {}\n    rds: # {}\n      backup-retention-days: {}\n      instances:\n",
        text::comment(2, &format!("{}: taken by {why}.", primary.instance)),
        names.take("database", "database"),
        primary.engine.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', ""),
        primary.backup_retention_days.clamp(1, 35).max(if primary.backup_retention_days == 0 { 7 } else { 1 })
    );
    for (region, instance) in [(pair.primary, *primary), (pair.standby, *replica)] {
        let groups: Vec<String> = match instance.security_groups.as_slice() {
            [] => vec![text::blank(&format!("security groups of {}", instance.instance))],
            groups => groups.iter().map(|group| text::scalar(group)).collect(),
        };
        out.push_str(&format!(
            "        {region}:\n          instance: {}\n          # What it has now. Un-fence restores exactly these.\n          security-groups: [{}]\n",
            text::scalar(&instance.instance),
            groups.join(", ")
        ));
        out.push_str(&text::comment(
            10,
            &format!(
                "A security group of the instance's own VPC without any ingress rule: a fence puts it in place of those \
                 above. Make one: aws ec2 create-security-group --region {region} --group-name mesh-closed \
                 --description closed --vpc-id VPC"
            ),
        ));
        let closed = text::blank(&format!("closed security group in {region}"));
        out.push_str(&format!("          closed-security-group: {closed}\n"));
    }
    out
}

/// Drafts checks of the databases' ports, which distinguish a dead network from a dead application.
fn checks(pair: &Pair<'_>, databases: &[Entry<'_>]) -> String {
    let mut out = text::comment(
        0,
        "Check the application of each region directly, not via the public name: an http check with the URL of each \
         region's load balancer says more than these ports do (docs/manifest.md).",
    );
    let both = databases.iter().zip(1..).filter_map(|(Entry { primary, replica, .. }, nth)| {
        let (here, there) = (primary.endpoint.as_ref()?, replica.endpoint.as_ref()?);
        let name = if nth == 1 { "database-port".to_owned() } else { format!("database-port-{nth}") };
        Some(format!(
            "  - name: {name}\n    tcp:\n      addresses:\n        {}: {}\n        {}: {}\n    interval: 10s\n    timeout: 2s\n    critical: false\n",
            pair.primary,
            text::quoted(here),
            pair.standby,
            text::quoted(there)
        ))
    });
    let both: String = both.take(ITEMS_MAX).collect();
    if !both.is_empty() {
        out.push_str("checks:\n");
        out.push_str(&both);
    }
    out
}

/// A name that extends the service's is enough here, because only databases are closed or promoted on the basis of
/// their name.
fn is_named_after(service: &str, name: &str) -> bool {
    kinship(service, name) >= Kinship::Longer
}

/// `maip-prod-orders` of service `maip` is `prod-orders`.
fn without<'a>(service: &str, name: &'a str) -> &'a str {
    name.strip_prefix(service).map_or(name, |rest| rest.trim_start_matches(['-', '_', '.']))
}

fn unsure(kind: &str, found: &Matches<'_>) -> String {
    let line = |(name, partners): &(&str, Vec<&str>)| match partners.as_slice() {
        [] => text::comment(2, &format!("{kind} {name}: nothing in the standby region has a name like it")),
        several => text::comment(2, &format!("{kind} {name}: which of these belongs to it? {}", several.join(", "))),
    };
    found.unsure.iter().map(line).collect()
}

fn clusters<'a>(pair: &Pair<'a>, names: &mut Names, others: &mut Others<'a>) -> (Vec<String>, String) {
    let (here, there) = (pair.here.clusters.seen(), pair.there.clusters.seen());
    // A shared cluster is not named after any one service, but its namespaces are.
    let holds_own =
        |cluster: &&Cluster| cluster.namespaces.seen().keys().any(|name| is_named_after(pair.service, name));
    let mut named = pair.named.clone();
    named.extend(here.iter().chain(there).filter(holds_own).map(|cluster| cluster.name.clone()));
    let of = |list: &'a [Cluster]| list.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<&str>>();
    let found = alike::matches(pair.service, &named, &of(here), &of(there));
    others.push(("eks", found.others.clone()));
    let by_name = |list: &'_ [Cluster], name: &str| list.iter().position(|cluster| cluster.name == name);
    let entries = found.pairs.iter().filter_map(|(one, other)| {
        let (one, other) = (here.get(by_name(here, one)?)?, there.get(by_name(there, other)?)?);
        Some(cluster(pair, names, one, other))
    });
    let entries = entries.collect();
    (entries, unsure("eks cluster", &found))
}

fn cluster(pair: &Pair<'_>, names: &mut Names, here: &Cluster, there: &Cluster) -> String {
    let mut out = format!("  - name: {}\n    eks:\n      clusters:\n", names.take("cluster", "cluster"));
    let group = largest(here.node_groups.seen());
    let groups = there.node_groups.seen();
    let other = group.and_then(|group| nearest(group, groups)).or_else(|| largest(groups));
    let namespace = namespace(pair, here, there);
    for (region, cluster, own) in [(pair.primary, here, group), (pair.standby, there, other)] {
        out.push_str(&format!("        {region}:\n          cluster: {}\n", text::scalar(&cluster.name)));
        if cluster.node_groups.seen().len() > 1 {
            let all: Vec<&str> = cluster.node_groups.seen().iter().map(|group| group.name.as_str()).collect();
            out.push_str(&text::comment(10, &format!("Node groups here: {}", all.join(", "))));
        }
        match own {
            None if group.is_none() && cluster.node_groups.gap().is_none() => {
                out.push_str(&text::comment(
                    10,
                    "No managed node group here: whatever adds nodes today (Karpenter, scaling groups) does so in a failover.",
                ));
                out.push_str(&workload(&namespace, here));
                continue;
            }
            Some(group) => out.push_str(&format!("          node-group: {}\n", text::scalar(&group.name))),
            None => out.push_str(&format!(
                "          node-group: {}\n",
                text::blank(&format!("node group of {}", cluster.name))
            )),
        }
        out.push_str(&nodes(pair, group));
        out.push_str(&workload(&namespace, here));
    }
    out
}

/// Drafts the node counts. The standby needs as many nodes as the active region has now.
fn nodes(pair: &Pair<'_>, of_primary: Option<&NodeGroup>) -> String {
    let note =
        text::comment(10, &format!("While this region is active; the numbers are those of {} now.", pair.primary));
    match of_primary {
        Some(NodeGroup { min, max, desired, .. }) => {
            format!("{note}          nodes: {{ min: {min}, max: {max}, desired: {desired} }}\n")
        }
        None => {
            let number = |what: &str| text::blank(what);
            format!(
                "{note}          nodes: {{ min: {}, max: {}, desired: {} }}\n",
                number("least nodes"),
                number("most nodes"),
                number("nodes")
            )
        }
    }
}

enum Namespace {
    Known(String),
    /// Several are possible, or no candidate was found.
    Open(Vec<String>),
}

fn namespace(pair: &Pair<'_>, here: &Cluster, there: &Cluster) -> Namespace {
    let others = &there.namespaces;
    let both: Vec<&String> = here
        .namespaces
        .seen()
        .keys()
        .filter(|name| others.gap().is_some() || others.seen().contains_key(*name))
        .collect();
    let own: Vec<&String> = both.iter().copied().filter(|name| is_named_after(pair.service, name)).collect();
    let is_whole = here.namespaces.gap().is_none();
    match (own.as_slice(), both.as_slice()) {
        ([one], _) => Namespace::Known((*one).clone()),
        ([], [one]) if is_whole => Namespace::Known((*one).clone()),
        _ => Namespace::Open(both.into_iter().cloned().collect()),
    }
}

fn workload(namespace: &Namespace, here: &Cluster) -> String {
    match namespace {
        Namespace::Known(name) => {
            let deployments = here.namespaces.seen().get(name).cloned().unwrap_or_default();
            let replicas = deployments.values().copied().max().unwrap_or(1).max(1);
            let listed: Vec<String> =
                deployments.iter().map(|(name, replicas)| format!("{}: {replicas}", text::scalar(name))).collect();
            let mut out = format!("          namespace: {}\n          replicas: {replicas}\n", text::scalar(name));
            // List the deployments only if their numbers differ. Without a list, deployments added later are scaled
            // too.
            if deployments.values().any(|own| *own != replicas) {
                out.push_str(&format!("          deployments: {{ {} }}\n", listed.join(", ")));
            }
            out
        }
        Namespace::Open(possible) => {
            let known = match possible.as_slice() {
                [] => "The cluster's own API could not be asked.".to_owned(),
                names => format!("One of: {}", names.join(", ")),
            };
            format!(
                "{}          namespace: {}\n          replicas: {}\n",
                text::comment(
                    10,
                    &format!(
                        "The namespace of the service's deployments, and how many replicas each has while it serves. {known}"
                    )
                ),
                text::blank("namespace of the deployments"),
                text::blank("replicas of each deployment")
            )
        }
    }
}

fn largest(groups: &[NodeGroup]) -> Option<&NodeGroup> {
    groups.iter().max_by_key(|group| (group.desired, group.max))
}

fn nearest<'a>(group: &NodeGroup, others: &'a [NodeGroup]) -> Option<&'a NodeGroup> {
    others.iter().max_by_key(|other| alike::score(&group.name, &other.name))
}

/// The topic that both regions have under one name.
pub fn notices(pair: &Pair<'_>) -> String {
    fn last(arn: &str) -> &str {
        arn.rsplit(':').next().unwrap_or(arn)
    }
    let both: Vec<(&String, &String)> = pair
        .here
        .topics
        .seen()
        .iter()
        .filter_map(|arn| Some((arn, pair.there.topics.seen().iter().find(|other| last(other) == last(arn))?)))
        .collect();
    let is_own = |arn: &str| pair.named.contains(last(arn)) || is_named_after(pair.service, last(arn));
    let own: Vec<_> = both.iter().copied().filter(|(arn, _)| is_own(arn)).collect();
    let chosen = match own.as_slice() {
        [one] => Some(*one),
        _ => None,
    };
    let (why, here, there) = match chosen {
        Some((here, there)) => (
            "Who is notified of a failover: the one topic of the service that both regions have. The target region sends the notice.".to_owned(),
            text::scalar(here),
            text::scalar(there),
        ),
        None => {
            let known = both.iter().map(|(arn, _)| last(arn)).take(ITEMS_MAX).collect::<Vec<_>>().join(", ");
            let unread = [pair.here.topics.gap(), pair.there.topics.gap()].into_iter().flatten().next();
            let known = match (known.is_empty(), unread) {
                (false, _) => known,
                (true, Some(gap)) => format!("unknown, since {} could not be read", gap.subject),
                (true, None) => "none that both regions have".to_owned(),
            };
            (
                format!(
                    "Who is notified of a failover: an SNS topic in each region, preferably FIFO. Found: {known}. Delete `notices` to \
                     notify nobody."
                ),
                text::blank(&format!("ARN of the topic in {}", pair.primary)),
                text::blank(&format!("ARN of the topic in {}", pair.standby)),
            )
        }
    };
    format!(
        "{}notices:\n  - name: oncall\n    sns:\n      {}: {here}\n      {}: {there}\n",
        text::comment(0, &why),
        pair.primary,
        pair.standby
    )
}
