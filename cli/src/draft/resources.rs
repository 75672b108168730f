//! Databases, tables, clusters and topics that exist in both regions.

use std::collections::BTreeSet;

use mesh_core::diagnostics::matching::{self, NameMatch, ResourcePairs, name_match};
use mesh_core::diagnostics::{Diagnostic, DiscoveredCluster, Inventory, NodeGroup, ResourceListing};
use mesh_core::kinds::eks::Eks;
use mesh_core::kinds::rds::Rds;
use mesh_core::kinds::{KEYS, NOUNS_WITH_ARTICLE, ResourceKind};

use super::databases::{DatabasePair, Databases};
use super::declared::{self, MatchedResources};
use super::{DraftScope, text};

/// Entries of one list of a manifest.
const ITEMS_MAX: usize = 16;

pub struct ResourceSections {
    /// The line `writer`, with its comment.
    pub writer: String,
    pub yaml: String,
    pub checks: String,
}

/// The resources that do not belong to the service, by kind.
type UnrelatedResources<'a> = Vec<(&'static str, Vec<&'a str>)>;

pub fn resources(scope: &DraftScope<'_>) -> ResourceSections {
    let mut names = NameAllocator::default();
    let declared = MatchedResources::from_scope(scope);
    let databases = Databases::from_scope(scope, &declared);
    let mut others: UnrelatedResources<'_> = vec![(Rds::KEY, databases.unrelated.clone())];
    others.extend(declared.others.iter().cloned());
    let mut entries: Vec<String> = databases.entries.iter().map(|entry| database(scope, &mut names, entry)).collect();
    let mut notes = String::new();
    for kind in KEYS {
        // Its draft chooses among node groups and namespaces, and leaves placeholders where the user must choose.
        if *kind == Eks::KEY {
            let (matches, ambiguous) = clusters(scope, &mut names, &mut others);
            entries.extend(matches);
            notes.push_str(&ambiguous);
        }
        for entry in declared.entries.iter().filter(|entry| entry.resource.key() == *kind) {
            let short_name = strip_service_prefix(scope.service, entry.name.rsplit('/').next().unwrap_or(entry.name));
            let name = names.allocate(entry.resource.import_name().unwrap_or(short_name), kind);
            entries.push(declared::yaml(scope, &name, entry));
        }
    }
    notes.push_str(&declared.notes);
    let unreadable = unreadable(scope);
    let mut yaml = String::new();
    if entries.is_empty() && unreadable.is_empty() {
        yaml.push_str(&text::comment(
            0,
            &format!("resources: nothing of {} was found that exists in both regions.", scope.service),
        ));
    } else if entries.is_empty() {
        let reason: Vec<&str> = unreadable.iter().map(|unreadable| unreadable.reason.as_str()).collect();
        let note =
            format!("Not everything could be read: {}. Delete `resources` if the service has none.", reason.join("; "));
        yaml.push_str(&text::comment(0, &note));
        yaml.push_str(&format!("resources: {}\n", text::placeholder("what could not be read, if the service has any")));
    } else {
        yaml.push_str("resources:\n");
        yaml.extend(entries.iter().take(ITEMS_MAX).map(String::as_str));
        for UnreadableKind { description, reason } in &unreadable {
            let note = format!(
                "{reason}. Once it can be read, import again; or write the entry by hand, or delete this line."
            );
            yaml.push_str(&format!(
                "{}  - {}\n",
                text::comment(2, &note),
                text::placeholder(&format!("{description}, if the service has any"))
            ));
        }
        if entries.len() > ITEMS_MAX {
            yaml.push_str(&text::comment(
                2,
                &format!("{} more were found than a manifest allows.", entries.len() - ITEMS_MAX),
            ));
        }
    }
    yaml.push_str(&notes);
    yaml.push_str(&render_omitted(scope, &others));
    ResourceSections { writer: writer(&databases, &declared), checks: checks(scope, &databases.entries), yaml }
}

struct UnreadableKind {
    description: &'static str,
    reason: String,
}

/// The lists that could not be read, so that the service may have resources of that kind (invariant UnknownIsNotEmpty).
/// Databases are handled with the writer.
fn unreadable(scope: &DraftScope<'_>) -> Vec<UnreadableKind> {
    let (in_primary, in_standby) = (scope.in_primary, scope.in_standby);
    let gap = |inventory: &Inventory, kind: &str| match kind {
        Eks::KEY => inventory.clusters.gap().cloned(),
        _ => inventory.resources.get(kind).and_then(ResourceListing::gap).cloned(),
    };
    let kinds =
        KEYS.iter().zip(NOUNS_WITH_ARTICLE).map(|(kind, noun)| (*noun, [gap(in_primary, kind), gap(in_standby, kind)]));
    let to_unreadable = |(description, gaps): (&'static str, [Option<Diagnostic>; 2])| {
        let gaps: Vec<String> =
            gaps.iter().flatten().map(|gap| format!("{}: {} ({})", gap.subject, gap.text, gap.remediation)).collect();
        (!gaps.is_empty()).then(|| UnreadableKind { description, reason: gaps.join("; ") })
    };
    kinds.filter_map(to_unreadable).collect()
}

fn writer(databases: &Databases<'_>, declared: &MatchedResources<'_>) -> String {
    let ambiguities: Vec<&str> =
        databases.ambiguities.iter().chain(&declared.ambiguities).map(String::as_str).collect();
    if !ambiguities.is_empty() {
        let reason = format!(
            "`single`: one region may write, and a failover promotes the databases under `resources`. `multi`: every region \
             may write, and a failover moves traffic only. Resolve this before you choose: {}.",
            ambiguities.join("; ")
        );
        return format!("{}writer: {}\n", text::comment(0, &reason), text::placeholder("single or multi"));
    }
    let is_promoted = declared.entries.iter().any(|entry| entry.resource.is_promoted());
    match databases.entries.is_empty() && !is_promoted {
        false => "writer: single # one region may write: its database is promoted in a failover\n".to_owned(),
        true => "writer: multi # no database with a replica was found, so a failover moves traffic only\n".to_owned(),
    }
}

fn render_omitted(scope: &DraftScope<'_>, others: &UnrelatedResources<'_>) -> String {
    let listed: Vec<String> = others
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(kind, names)| format!("{kind} {}", text::abbreviate(names)))
        .collect();
    if listed.is_empty() {
        return String::new();
    }
    text::comment(
        0,
        &format!(
            "Left out, since neither name nor tags match {}: {}. To include one: meshctl import --service {} \
             --resource NAME",
            scope.service,
            listed.join("; "),
            scope.service
        ),
    )
}

/// Names that are taken already: each entry has its own.
#[derive(Default)]
struct NameAllocator(BTreeSet<String>);

impl NameAllocator {
    fn allocate(&mut self, preferred: &str, fallback: &str) -> String {
        let base = text::name(preferred, fallback);
        let mut name = base.clone();
        let mut n = 2;
        while !self.0.insert(name.clone()) {
            name = format!("{}-{n}", base.chars().take(28).collect::<String>());
            n += 1;
        }
        name
    }
}

fn database(
    scope: &DraftScope<'_>,
    names: &mut NameAllocator,
    DatabasePair { primary, replica, reason }: &DatabasePair<'_>,
) -> String {
    let mut out = format!(
        "{}  - name: {}\n    rds: # {}\n      backup-retention-days: {}\n      instances:\n",
        text::comment(2, &format!("{}: matched by {reason}.", primary.instance)),
        names.allocate("database", "database"),
        primary.engine.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', ""),
        primary.backup_retention_days.clamp(1, 35).max(if primary.backup_retention_days == 0 { 7 } else { 1 })
    );
    for (region, instance) in [(scope.primary, *primary), (scope.standby, *replica)] {
        let groups: Vec<String> = match instance.security_groups.as_slice() {
            [] => vec![text::placeholder(&format!("security groups of {}", instance.instance))],
            groups => groups.iter().map(|group| text::scalar(group)).collect(),
        };
        out.push_str(&format!(
            "        {region}:\n          instance: {}\n          # Its current security groups. Unfencing \
             restores exactly these.\n          security-groups: [{}]\n",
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
        let fence_group = text::placeholder(&format!("fence security group in {region}"));
        out.push_str(&format!("          fence-security-group: {fence_group}\n"));
    }
    out
}

/// Drafts checks of the databases' ports, which distinguish a dead network from a dead application.
fn checks(scope: &DraftScope<'_>, databases: &[DatabasePair<'_>]) -> String {
    let mut out = text::comment(
        0,
        "Check the application of each region directly, not via the public DNS name: an http check with the URL \
         of each region's load balancer detects more than these port checks (docs/reference/manifest.md).",
    );
    let in_both_regions = databases.iter().zip(1..).filter_map(|(DatabasePair { primary, replica, .. }, nth)| {
        let (in_primary, in_standby) = (primary.endpoint.as_ref()?, replica.endpoint.as_ref()?);
        let name = if nth == 1 { "database-port".to_owned() } else { format!("database-port-{nth}") };
        Some(format!(
            "  - name: {name}\n    tcp:\n      addresses:\n        {}: {}\n        {}: {}\n    interval: 10s\n    timeout: 2s\n    critical: false\n",
            scope.primary,
            text::quoted(in_primary),
            scope.standby,
            text::quoted(in_standby)
        ))
    });
    let in_both_regions: String = in_both_regions.take(ITEMS_MAX).collect();
    if !in_both_regions.is_empty() {
        out.push_str("checks:\n");
        out.push_str(&in_both_regions);
    }
    out
}

/// A name that extends the service's is enough here, because only databases are fenced or promoted on the basis of
/// their name.
fn is_named_after(service: &str, name: &str) -> bool {
    name_match(service, name) >= NameMatch::Prefix
}

/// `shop-prod-orders` of service `shop` is `prod-orders`.
fn strip_service_prefix<'a>(service: &str, name: &'a str) -> &'a str {
    name.strip_prefix(service).map_or(name, |rest| rest.trim_start_matches(['-', '_', '.']))
}

fn render_ambiguous(kind: &str, matches: &ResourcePairs<'_>) -> String {
    let line = |(name, counterparts): &(&str, Vec<&str>)| match counterparts.as_slice() {
        [] => text::comment(2, &format!("{kind} {name}: nothing in the standby region has a name like it")),
        candidates => {
            text::comment(2, &format!("{kind} {name}: which of these belongs to it? {}", candidates.join(", ")))
        }
    };
    matches.ambiguous.iter().map(line).collect()
}

fn clusters<'a>(
    scope: &DraftScope<'a>,
    names: &mut NameAllocator,
    others: &mut UnrelatedResources<'a>,
) -> (Vec<String>, String) {
    let (in_primary, in_standby) = (scope.in_primary.clusters.items(), scope.in_standby.clusters.items());
    // A shared cluster is not named after any one service, but its namespaces are.
    let hosts_service = |cluster: &&DiscoveredCluster| {
        cluster.namespaces.items().keys().any(|name| is_named_after(scope.service, name))
    };
    let mut explicit = scope.explicit.clone();
    explicit.extend(in_primary.iter().chain(in_standby).filter(hosts_service).map(|cluster| cluster.name.clone()));
    let names_of =
        |list: &'a [DiscoveredCluster]| list.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<&str>>();
    let matches = matching::pair_resources(scope.service, &explicit, &names_of(in_primary), &names_of(in_standby));
    others.push(("eks", matches.others.clone()));
    let by_name = |list: &'_ [DiscoveredCluster], name: &str| list.iter().position(|cluster| cluster.name == name);
    let entries = matches.pairs.iter().filter_map(|(first, other)| {
        let (first, other) =
            (in_primary.get(by_name(in_primary, first)?)?, in_standby.get(by_name(in_standby, other)?)?);
        Some(cluster(scope, names, first, other))
    });
    let entries = entries.collect();
    (entries, render_ambiguous("eks cluster", &matches))
}

fn cluster(
    scope: &DraftScope<'_>,
    names: &mut NameAllocator,
    in_primary: &DiscoveredCluster,
    in_standby: &DiscoveredCluster,
) -> String {
    let mut out = format!("  - name: {}\n    eks:\n      clusters:\n", names.allocate("cluster", "cluster"));
    let group = largest(in_primary.node_groups.items());
    let groups = in_standby.node_groups.items();
    let other = group.and_then(|group| most_similar(group, groups)).or_else(|| largest(groups));
    let namespace = namespace(scope, in_primary, in_standby);
    for (region, cluster, regional_group) in [(scope.primary, in_primary, group), (scope.standby, in_standby, other)] {
        out.push_str(&format!("        {region}:\n          cluster: {}\n", text::scalar(&cluster.name)));
        if cluster.node_groups.items().len() > 1 {
            let all: Vec<&str> = cluster.node_groups.items().iter().map(|group| group.name.as_str()).collect();
            out.push_str(&text::comment(10, &format!("Node groups here: {}", all.join(", "))));
        }
        match regional_group {
            None if group.is_none() && cluster.node_groups.gap().is_none() => {
                out.push_str(&text::comment(
                    10,
                    "No managed node group here: whatever adds nodes today (Karpenter, scaling groups) does so in a failover.",
                ));
                out.push_str(&workload(&namespace, in_primary));
                continue;
            }
            Some(group) => out.push_str(&format!("          node-group: {}\n", text::scalar(&group.name))),
            None => out.push_str(&format!(
                "          node-group: {}\n",
                text::placeholder(&format!("node group of {}", cluster.name))
            )),
        }
        out.push_str(&nodes(scope, group));
        out.push_str(&workload(&namespace, in_primary));
    }
    out
}

/// Drafts the node counts. The standby needs as many nodes as the active region has now.
fn nodes(scope: &DraftScope<'_>, primary_group: Option<&NodeGroup>) -> String {
    let note =
        text::comment(10, &format!("While this region is active; the numbers are those of {} now.", scope.primary));
    match primary_group {
        Some(NodeGroup { min, max, desired, .. }) => {
            format!("{note}          nodes: {{ min: {min}, max: {max}, desired: {desired} }}\n")
        }
        None => {
            let number = |description: &str| text::placeholder(description);
            format!(
                "{note}          nodes: {{ min: {}, max: {}, desired: {} }}\n",
                number("minimum nodes"),
                number("maximum nodes"),
                number("nodes")
            )
        }
    }
}

enum Namespace {
    Resolved(String),
    /// Several are possible, or no candidate was found.
    Ambiguous(Vec<String>),
}

fn namespace(scope: &DraftScope<'_>, in_primary: &DiscoveredCluster, in_standby: &DiscoveredCluster) -> Namespace {
    let others = &in_standby.namespaces;
    let in_both_regions: Vec<&String> = in_primary
        .namespaces
        .items()
        .keys()
        .filter(|name| others.gap().is_some() || others.items().contains_key(*name))
        .collect();
    let matching: Vec<&String> =
        in_both_regions.iter().copied().filter(|name| is_named_after(scope.service, name)).collect();
    let is_complete = in_primary.namespaces.gap().is_none();
    match (matching.as_slice(), in_both_regions.as_slice()) {
        ([only], _) => Namespace::Resolved((*only).clone()),
        ([], [only]) if is_complete => Namespace::Resolved((*only).clone()),
        _ => Namespace::Ambiguous(in_both_regions.into_iter().cloned().collect()),
    }
}

fn workload(namespace: &Namespace, in_primary: &DiscoveredCluster) -> String {
    match namespace {
        Namespace::Resolved(name) => {
            let deployments = in_primary.namespaces.items().get(name).cloned().unwrap_or_default();
            let replicas = deployments.values().copied().max().unwrap_or(1).max(1);
            let listed: Vec<String> =
                deployments.iter().map(|(name, replicas)| format!("{}: {replicas}", text::scalar(name))).collect();
            let mut out = format!("          namespace: {}\n          replicas: {replicas}\n", text::scalar(name));
            // List the deployments only if their numbers differ. Without a list, deployments added later are scaled
            // too.
            if deployments.values().any(|count| *count != replicas) {
                out.push_str(&format!("          deployments: {{ {} }}\n", listed.join(", ")));
            }
            out
        }
        Namespace::Ambiguous(candidates) => {
            let choices = match candidates.as_slice() {
                [] => "The cluster's Kubernetes API could not be queried.".to_owned(),
                names => format!("One of: {}", names.join(", ")),
            };
            format!(
                "{}          namespace: {}\n          replicas: {}\n",
                text::comment(
                    10,
                    &format!(
                        "The namespace of the service's deployments, and how many replicas each has while it serves. {choices}"
                    )
                ),
                text::placeholder("namespace of the deployments"),
                text::placeholder("replicas of each deployment")
            )
        }
    }
}

fn largest(groups: &[NodeGroup]) -> Option<&NodeGroup> {
    groups.iter().max_by_key(|group| (group.desired, group.max))
}

fn most_similar<'a>(group: &NodeGroup, others: &'a [NodeGroup]) -> Option<&'a NodeGroup> {
    others.iter().max_by_key(|other| matching::score(&group.name, &other.name))
}

/// The topic that both regions have under one name.
pub fn notifications(scope: &DraftScope<'_>) -> String {
    fn topic_name(arn: &str) -> &str {
        arn.rsplit(':').next().unwrap_or(arn)
    }
    let in_both_regions: Vec<(&String, &String)> = scope
        .in_primary
        .topics
        .items()
        .iter()
        .filter_map(|arn| {
            Some((arn, scope.in_standby.topics.items().iter().find(|other| topic_name(other) == topic_name(arn))?))
        })
        .collect();
    let belongs_to_service =
        |arn: &str| scope.explicit.contains(topic_name(arn)) || is_named_after(scope.service, topic_name(arn));
    let matching: Vec<_> = in_both_regions.iter().copied().filter(|(arn, _)| belongs_to_service(arn)).collect();
    let selected = match matching.as_slice() {
        [only] => Some(*only),
        _ => None,
    };
    let (reason, in_primary, in_standby) = match selected {
        Some((in_primary, in_standby)) => (
            "Who is notified of a failover: the one topic of the service that both regions have. The target region sends the notification.".to_owned(),
            text::scalar(in_primary),
            text::scalar(in_standby),
        ),
        None => {
            let choices = in_both_regions.iter().map(|(arn, _)| topic_name(arn)).take(ITEMS_MAX).collect::<Vec<_>>().join(", ");
            let unreadable = [scope.in_primary.topics.gap(), scope.in_standby.topics.gap()].into_iter().flatten().next();
            let choices = match (choices.is_empty(), unreadable) {
                (false, _) => choices,
                (true, Some(gap)) => format!("unknown, since {} could not be read", gap.subject),
                (true, None) => "none that both regions have".to_owned(),
            };
            (
                format!(
                    "Who is notified of a failover: an SNS topic in each region, preferably FIFO. Found: {choices}. Delete `notifications` to \
                     notify nobody."
                ),
                text::placeholder(&format!("ARN of the topic in {}", scope.primary)),
                text::placeholder(&format!("ARN of the topic in {}", scope.standby)),
            )
        }
    };
    format!(
        "{}notifications:\n  - name: oncall\n    sns:\n      {}: {in_primary}\n      {}: {in_standby}\n",
        text::comment(0, &reason),
        scope.primary,
        scope.standby
    )
}
