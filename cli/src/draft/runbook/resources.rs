//! Resources and notices of a failover.

use std::collections::BTreeMap;

use mesh_runbook::import::{Import, Inventory, Named, Said, Scaling, TaskService};

use super::{ITEMS_MAX, Pair, at};
use crate::draft::text;

pub fn resources(found: &Inventory, pair: &Pair) -> String {
    let mut entries: Vec<String> =
        found.databases.iter().zip(1..).map(|(named, nth)| database(found, named, nth, pair)).collect();
    let last = |table: &Said| text::name(table.text.rsplit(['-', '_', '.']).next().unwrap_or_default(), "global");
    entries.extend(found.tables.iter().map(|table| {
        let is_single = found.tables.iter().filter(|other| last(other) == last(table)).count() == 1;
        let name = if is_single { format!("{}-table", last(table)) } else { text::name(&table.text, "table") };
        global_table(&text::name(&name, "table"), table, pair)
    }));
    entries.extend(clusters(&found.clusters, pair));
    entries.extend(task_services(&found.task_services, pair));
    if !found.kafka.is_empty() {
        let cluster = |region: &String| {
            format!("        {region}: {}\n", named(found.kafka.get(region), "name of the MSK cluster", region))
        };
        entries.push(format!(
            "  - name: kafka\n    msk:\n      clusters:\n{}{}",
            cluster(&pair.primary),
            cluster(&pair.standby)
        ));
    }
    if entries.is_empty() {
        String::new()
    } else {
        format!("resources:\n{}", entries.into_iter().take(ITEMS_MAX).collect::<String>())
    }
}

/// The name that the runbook uses, or a blank.
fn named(said: Option<&Said>, what: &str, region: &str) -> String {
    match said {
        Some(said) => format!("{}{}", text::scalar(&said.text), at(said.line)),
        None => text::blank(&format!("{what} in {}", region.trim_matches(['"', '<', '>']))),
    }
}

fn database(found: &Inventory, instances: &Named, nth: usize, pair: &Pair) -> String {
    let name = if nth == 1 { "database".to_owned() } else { format!("database-{nth}") };
    let mut out = format!("  - name: {name}\n    rds:\n      instances:\n");
    for region in [&pair.primary, &pair.standby] {
        out.push_str(&format!(
            "        {region}:\n          instance: {}\n",
            named(instances.get(region), "DB instance", region)
        ));
        let plain = region.trim_matches(['"', '<', '>']);
        out.push_str(&format!(
            "          security-groups: [{}]\n",
            text::blank(&format!("security group of the instance in {plain}"))
        ));
        if !found.closed_groups.contains_key(region) && region == &pair.primary {
            out.push_str(&text::comment(
                10,
                "A group without ingress rules: a fence puts it in place of those above. Make one in each region: aws ec2 \
                 create-security-group --group-name mesh-closed --description closed --vpc-id VPC",
            ));
        }
        let closed = named(found.closed_groups.get(region), "closed security group", region);
        out.push_str(&format!("          closed-security-group: {closed}\n"));
    }
    out
}

fn global_table(name: &str, table: &Said, pair: &Pair) -> String {
    format!(
        "  - name: {name}\n    dynamodb-global-table:\n      table: {}{}\n      regions: [{}, {}]\n",
        text::scalar(&table.text),
        at(table.line),
        pair.primary,
        pair.standby
    )
}

/// The region that is scaled in the document is the model for the other one.
fn clusters(found: &BTreeMap<String, Scaling>, pair: &Pair) -> Option<String> {
    let model = found.get(&pair.standby).or(found.values().next())?;
    let mut out = "  - name: cluster\n    eks:\n      clusters:\n".to_owned();
    for region in [&pair.primary, &pair.standby] {
        let own = found.get(region);
        let cluster = own.map(|own| &own.cluster).filter(|cluster| !cluster.text.is_empty());
        out.push_str(&format!("        {region}:\n          cluster: {}\n", named(cluster, "EKS cluster", region)));
        if let (Some(group), [min, max, desired]) = (&model.node_group, &model.nodes) {
            let group = own.and_then(|own| own.node_group.as_ref()).or(Some(group).filter(|_| region == &pair.standby));
            let size = |size: &Option<String>, which: &str| {
                size.clone().unwrap_or_else(|| text::blank(&format!("{which} number of nodes")))
            };
            out.push_str(&format!("          node-group: {}\n", named(group, "node group", region)));
            out.push_str(&format!(
                "          nodes: {{ min: {}, max: {}, desired: {} }}\n",
                size(min, "smallest"),
                size(max, "largest"),
                size(desired, "usual")
            ));
        }
        let namespace = own.and_then(|own| own.namespace.as_ref()).or(model.namespace.as_ref());
        out.push_str(&format!("          namespace: {}\n", named(namespace, "namespace", region)));
        let counted = |said: &Said| format!("{}{}", said.text, at(said.line));
        let least = model.deployments.values().min_by_key(|said| said.text.parse::<u32>().unwrap_or(u32::MAX));
        if let Some(all) = model.replicas.as_ref().filter(|_| region == &pair.primary) {
            let note = format!(
                "Line {} gives all deployments the same number. Name them under `deployments` where that is wrong.",
                all.line
            );
            out.push_str(&text::comment(10, &note));
        }
        let replicas = model.replicas.as_ref().or(least).map_or(text::blank("replicas of each deployment"), counted);
        out.push_str(&format!("          replicas: {replicas}\n"));
        if !model.deployments.is_empty() {
            out.push_str("          deployments:\n");
            out.extend(
                model
                    .deployments
                    .iter()
                    .map(|(name, said)| format!("            {}: {}\n", text::scalar(name), counted(said))),
            );
        }
    }
    Some(out)
}

fn task_services(found: &BTreeMap<String, TaskService>, pair: &Pair) -> Option<String> {
    let model = found.get(&pair.standby).or(found.values().next())?;
    let mut out = "  - name: tasks\n    ecs:\n      services:\n".to_owned();
    for region in [&pair.primary, &pair.standby] {
        let own = found.get(region);
        let tasks = own.and_then(|own| own.tasks.as_ref()).or(model.tasks.as_ref());
        let tasks = tasks.map_or(text::blank("number of tasks"), |said| format!("{}{}", said.text, at(said.line)));
        out.push_str(&format!(
            "        {region}:\n          cluster: {}\n          service: {}\n          tasks: {tasks}\n",
            named(own.map(|own| &own.cluster), "ECS cluster", region),
            named(own.map(|own| &own.service), "ECS service", region)
        ));
    }
    Some(out)
}

pub fn notices(import: &Import, pair: &Pair) -> String {
    let found = &import.inventory;
    let line = import.notice_line.map_or(String::new(), |line| format!(" (line {line})"));
    let note =
        format!("Who is notified of a failover{line}: an SNS topic in each region. Delete `notices` to notify nobody.");
    let topic =
        |region: &String| format!("      {region}: {}\n", named(found.topics.get(region), "ARN of the topic", region));
    format!(
        "{}notices:\n  - name: oncall\n    sns:\n{}{}",
        text::comment(0, &note),
        topic(&pair.primary),
        topic(&pair.standby)
    )
}
