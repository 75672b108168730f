//! Findings that depend on the text around a command: its scenario, and the outage that it is written for.

use mesh_runbook::{Rule, lint};

const INTRO: &str = "# Orders\n\nThe service runs in eu-west-1. The standby is in eu-north-1.\n\n";
const MOVE: &str = "aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch file://to-standby.json";
const SCALE: &str = "aws ecs update-service --region eu-north-1 --service web --desired-count 9";
const FENCE: &str = "aws rds stop-db-instance --region eu-west-1 --db-instance-identifier a";
const PROMOTE: &str = "aws rds promote-read-replica --region eu-north-1 --db-instance-identifier b";
const INVOKE: &str = "aws lambda invoke --region eu-west-1 --function-name f out.json";
const CLUSTER: &str = "--global-cluster-identifier g --target-db-cluster-identifier arn:aws:rds:eu-north-1:1:cluster:b";

/// Each part is a text, and the commands after it.
fn document(parts: &[(&str, &str)]) -> String {
    let parts = parts.iter().map(|(text, commands)| format!("{text}\n\n```bash\n{commands}\n```\n\n"));
    format!("{INTRO}{}", parts.collect::<String>())
}

#[track_caller]
fn assert_found(rule: Rule, is_expected: bool, text: &str) {
    let report = lint(text);
    assert!(report.unparsed.is_empty() && report.commands > 0, "{text}\n{report:?}");
    assert_eq!(report.findings.iter().any(|finding| finding.rule == rule), is_expected, "{text}\n{report:?}");
}

#[test]
fn commands_of_two_scenarios_have_no_order() {
    for (first, second) in [
        ("## Scenario 1: the region is lost", "## Scenario 2: more clients"),
        ("## 1. Region outage", "## 2. Black Friday"),
        ("## Move to Stockholm", "## Handle a traffic spike"),
        ("## If the database is corrupt", "## When the queue grows"),
        ("## Move the name", "## Rollback"),
        ("## Failover procedure", "## Capacity"),
        ("## Moves\n\n### Manual failover", "## Replication\n\n### Repair it"),
        ("## Evacuation\n\n### Step 1: DNS", "## Growth\n\n### Step 1: tasks"),
        ("### Option A: by DNS", "### Option B: in place"),
        ("**Scenario A: fire**", "**Scenario B: flood**"),
        ("## Evacuation", "## Growth\n\nUse this when the queue is long."),
        ("# Evacuation", "# Growth"),
    ] {
        assert_found(Rule::TrafficBeforeCapacity, false, &document(&[(first, MOVE), (second, SCALE)]));
        assert_found(Rule::TrafficBeforePromotion, false, &document(&[(first, MOVE), (second, PROMOTE)]));
    }
    let comments = format!("# Scenario 1: fire\n{MOVE}\n# Scenario 2: flood\n{SCALE}");
    assert_found(Rule::TrafficBeforeCapacity, false, &document(&[("", &comments)]));
}

#[test]
fn the_steps_of_one_scenario_have_an_order() {
    for (first, second) in [
        ("## Move the name", "## Start the tasks"),
        ("## 1. DNS", "## 2. Capacity"),
        ("# Step 1: DNS", "# Step 2: tasks"),
        ("## Scenario 1: outage\n\n### DNS", "### Tasks"),
        ("## Step 1: end the outage", "## Step 2: survive the peak"),
        ("## Step 1\n\n### Option A: by DNS", "## Step 2"),
        ("## Failover", "## After the failover"),
        ("## Failback\n\n### Step 1: DNS failback", "### Step 2: tasks"),
    ] {
        assert_found(Rule::TrafficBeforeCapacity, true, &document(&[(first, MOVE), (second, SCALE)]));
    }
}

#[test]
fn a_fence_counts_from_a_common_section_and_not_from_another_scenario() {
    let common = document(&[("## First of all", FENCE), ("## Scenario 1: fire", PROMOTE)]);
    assert_found(Rule::PromotionWithoutFence, false, &common);
    let other = document(&[("## Scenario 1: fire\n\nFence it.", FENCE), ("## Scenario 2: flood", PROMOTE)]);
    assert_found(Rule::PromotionWithoutFence, true, &other);
}

#[test]
fn a_function_belongs_to_the_scenario_that_calls_it() {
    let define = format!("move() {{ {MOVE}; }}\nscale() {{ {SCALE}; }}");
    let apart = document(&[("## Tools", &define), ("## Scenario 1", "move"), ("## Scenario 2", "scale")]);
    assert_found(Rule::TrafficBeforeCapacity, false, &apart);
    assert_found(
        Rule::TrafficBeforeCapacity,
        true,
        &document(&[("## Tools", &define), ("## Scenario 1", "move; scale")]),
    );
}

#[test]
fn branches_of_a_script_have_no_order() {
    for (script, is_expected) in [
        (format!("case $1 in\n  move) {MOVE} ;;\n  grow) {SCALE} ;;\nesac"), false),
        (format!("if [ -n \"$A\" ]; then {MOVE}; else {SCALE}; fi"), false),
        (format!("if [ -n \"$A\" ]; then {MOVE}; exit 0; fi\n{SCALE}"), false),
        (format!("move() {{ {MOVE}; }}\ngrow() {{ {SCALE}; }}\n\"$@\""), false),
        (format!("if [ -n \"$A\" ]; then {MOVE}; fi\n{SCALE}"), true),
        (format!("move() {{ {MOVE}; {SCALE}; }}\n\"$@\""), true),
    ] {
        assert_found(Rule::TrafficBeforeCapacity, is_expected, &format!("#!/bin/sh\n{script}\n"));
    }
}

#[test]
fn a_lost_region_is_recognized_in_many_wordings() {
    for text in [
        "## eu-west-1 is down",
        "## Loss of eu-west-1",
        "Use this when eu-west-1 is lost.\n\n## Start the workers",
        "## Regional outage",
        "## Scenario 2: complete region failure",
        "Use this when eu-west-1\ndoesn't respond.",
        "Follow these steps during an outage in eu-west-1.",
        "## When to use\n\n- The primary region is unavailable\n\n## Steps",
        "Use this when eu-west-1 is unreachable.\n\n## Emergency failover",
    ] {
        assert_found(Rule::LostRegion, true, &document(&[(text, INVOKE)]));
    }
    let script = format!("#!/bin/bash\n# Run this when eu-west-1 is down.\nfailover() {{ {INVOKE}; }}\nfailover\n");
    assert_found(Rule::LostRegion, true, &script);
    assert_found(Rule::LostRegion, false, &script.replace("failover", "failback"));
}

#[test]
fn a_region_that_works_may_be_called() {
    for text in [
        "## Move to Stockholm",
        "## The database in eu-west-1 is down",
        "## eu-north-1 is down",
        "## Drill: simulate an outage of eu-west-1",
        "How does the name move when eu-west-1 is lost?",
        "Backups matter if eu-west-1 is lost.\n\n## Rotate the keys",
        "# Disaster recovery\n\n## Alerts\n\n- eu-west-1 is down\n\n## Backups",
        "eu-west-1 is down.\n\n## Failover\n\n### Return to the primary",
        "This setup protects against a regional outage.",
        "eu-west-1 is down.\n\n## Failback",
        "eu-west-1 is down.\n\n## Prerequisites",
        "eu-west-1 is down.\n\nWhen eu-west-1 is back:",
        "eu-west-1 is down.\n\nIf it is still reachable:",
        "## Scenario 1: eu-west-1 is down\n\n## Scenario 2: a bad release",
        "It covers a regional outage and corrupt data.\n\n## Data corruption",
    ] {
        assert_found(Rule::LostRegion, false, &document(&[(text, INVOKE)]));
    }
}

#[test]
fn only_what_the_procedure_depends_on_needs_the_lost_region() {
    for (commands, is_expected) in [
        ("export AWS_REGION=eu-west-1\naws ssm put-parameter --name a --value b", true),
        ("aws secretsmanager get-secret-value --secret-id a --region eu-west-1", true),
        (
            "S=$(aws rds describe-db-snapshots --region eu-west-1)\naws sns publish --region eu-north-1 --message \"$S\"",
            true,
        ),
        ("aws s3 sync s3://a s3://b --source-region eu-west-1 --region eu-north-1", true),
        ("kubectl --context prod-eu-west-1 apply -f a.yaml", true),
        ("aws eks update-kubeconfig --name a --region eu-west-1\nkubectl apply -f a.yaml", true),
        ("pg_dump -h a.b.eu-west-1.rds.amazonaws.com shop\naws s3 ls", true),
        ("curl -X POST https://a.execute-api.eu-west-1.amazonaws.com/failover", true),
        ("aws lambda invoke --region eu-west-1 --function-name f out || exit 1", true),
        ("aws lambda invoke --region eu-west-1 --function-name f out || true", false),
        ("aws rds describe-db-instances --region eu-west-1", false),
        ("curl https://a.execute-api.eu-west-1.amazonaws.com/health", false),
        ("kubectl --context prod-eu-west-1 get nodes", false),
        ("aws route53 update-health-check --region eu-west-1 --health-check-id a --inverted", false),
        (FENCE, false),
    ] {
        assert_found(Rule::LostRegion, is_expected, &document(&[("## eu-west-1 is down", commands)]));
    }
}

#[test]
fn a_switchover_is_a_mistake_only_where_the_old_primary_may_be_lost() {
    for (text, command, is_expected) in [
        ("## The primary is down", "rds switchover-global-cluster", true),
        ("## Unplanned failover", "rds failover-global-cluster --switchover", true),
        ("## Region outage", "docdb failover-global-cluster", true),
        ("## Region outage", "rds failover-global-cluster --no-allow-data-loss", true),
        ("## Region outage", "rds failover-global-cluster --allow-data-loss --switchover", true),
        ("## Region outage", "neptune failover-global-cluster --allow-data-loss", false),
        ("## Region outage", "rds failover-global-cluster $FLAGS", false),
        ("## Planned failover", "rds failover-global-cluster", false),
        ("## Region outage\n\n### Failback", "rds switchover-global-cluster", false),
        ("## Move", "rds switchover-global-cluster", false),
    ] {
        assert_found(Rule::SwitchoverInOutage, is_expected, &document(&[(text, &format!("aws {command} {CLUSTER}"))]));
    }
}

#[test]
fn a_health_check_may_be_disabled_for_maintenance() {
    let disable = "aws route53 update-health-check --health-check-id a --disabled";
    assert_found(Rule::DisabledHealthCheck, false, &document(&[("## Maintenance", disable)]));
    let delete = "aws route53 delete-health-check --health-check-id a";
    assert_found(Rule::DisabledHealthCheck, true, &document(&[("To force the failover:", delete)]));
    assert_found(Rule::DisabledHealthCheck, false, &document(&[("## Cleanup", delete)]));
}

#[test]
fn a_replica_of_a_database_of_the_primary_region_needs_an_arn_elsewhere() {
    let create = "aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier a";
    assert_found(Rule::ReplicaSource, true, &document(&[("", &format!("{create} --region eu-north-1"))]));
    assert_found(Rule::ReplicaSource, false, &document(&[("", &format!("{create} --region eu-west-1"))]));
}
