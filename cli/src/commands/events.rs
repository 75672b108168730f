//! `generate aws-health`: the commands that bring AWS Health events of several regions to the agents.

use std::process::{Command, Stdio};

use mesh_core::model::aws::partition;
use mesh_core::model::ids::RegionId;
use serde_json::json;

use super::Context;
use crate::args::generate::AwsHealthArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};

/// Needs no mesh, because the mesh holds no credentials that could create rules and queues.
pub fn setup(context: &Context, args: &AwsHealthArgs) -> CommandResult {
    let regions = &args.regions;
    if regions.len() < 2 {
        return Err(Failure::usage("a single region cannot report its own loss")
            .hint("name two: meshctl generate aws-health us-east-1 us-west-2"));
    }
    let script = script(regions, &args.queue, args.table.as_deref());
    let config = config(&args.queue, args.table.as_deref());
    let cost = cost(regions.len(), args.table.is_some());
    let warnings = coverage_warnings(regions);
    warnings.iter().for_each(|warning| context.output.note(&format!("warning: {warning}")));
    if args.apply {
        apply(&script)?;
    }
    let value = json!({ "script": script, "agent_config": config, "warnings": warnings, "usd_a_month": cost, "applied": args.apply });
    context.output.emit(&value, || match args.apply {
        true => format!(
            "Done. Give the agents of these regions the policy deploy/iam/agent-events.json, add this to their \
             configuration, and restart them:\n\n{config}"
        ),
        false => script.clone(),
    })?;
    Ok(Exit::Ok)
}

/// Runs the script. Errors of `aws` go to stderr; its stdout is dropped, because it would corrupt `--json`.
fn apply(script: &str) -> Result<(), Failure> {
    let status = Command::new("sh").args(["-c", script]).stdin(Stdio::null()).stdout(Stdio::null()).status();
    match status.map_err(|error| Failure::failed(format!("cannot run sh: {error}")))?.success() {
        true => Ok(()),
        false => Err(Failure::failed("an `aws` command failed, and the set-up is not complete")
            .hint("fix the error above, then run this command again: it keeps what exists")),
    }
}

/// The number of agents per region that the cost estimate assumes.
const AGENTS_PER_REGION: u32 = 2;
const EVENTS_PER_MONTH: u32 = 1_000;
/// An agent's polling interval while its queue is empty.
const POLL_SECONDS: u32 = 20;
/// Prices in us-east-1 in 2026, in dollars per million.
const SQS_REQUEST_PRICE: f64 = 0.40;
const SNS_REQUEST_PRICE: f64 = 0.50;
const TABLE_WRITE_PRICE: f64 = 0.625;
const TABLE_READ_PRICE: f64 = 0.125;

/// Dollars a month, rounded up to cents, for everything that the script makes and the notifications to one topic.
fn cost(regions: usize, has_table: bool) -> f64 {
    let regions = f64::from(u32::try_from(regions).unwrap_or(u32::MAX));
    let (agents, events) = (f64::from(AGENTS_PER_REGION), f64::from(EVENTS_PER_MONTH));
    let polls = regions * agents * f64::from(30 * 24 * 3600 / POLL_SECONDS);
    // In each region a message is sent and deleted, and the event looked up and written; each write reaches every replica.
    let (messages, reads, writes) = (regions * events * 2.0, regions * events, regions * regions * events);
    let table = if has_table { reads * TABLE_READ_PRICE + writes * TABLE_WRITE_PRICE } else { 0.0 };
    let millionths = (polls + messages) * SQS_REQUEST_PRICE + table + events * SNS_REQUEST_PRICE;
    (millionths / 10_000.0).ceil() / 100.0
}

/// The backup region to which AWS also sends a region's public events (AWS Health user guide, "Creating EventBridge
/// rules for AWS Region coverage"). None: the guide names no such region.
fn backup_region(region: &str) -> Option<&'static str> {
    match (partition::of_region(region).id, region) {
        ("aws", "us-west-2") => Some("us-east-1"),
        ("aws", _) => Some("us-west-2"),
        ("aws-cn", "cn-north-1") => Some("cn-northwest-1"),
        ("aws-cn", _) => Some("cn-north-1"),
        _ => None,
    }
}

/// Warns about regions whose events would not reach the mesh through any other named region.
fn coverage_warnings(regions: &[RegionId]) -> Vec<String> {
    let is_named = |name: &str| regions.iter().any(|region| region.as_str() == name);
    let uncovered = regions.iter().filter_map(|region| Some((region, backup_region(region.as_str())?)));
    let uncovered = uncovered.filter(|(_, backup)| !is_named(backup));
    uncovered
        .map(|(region, backup)| {
            format!(
                "if {region} is lost, AWS reports it in {backup} only. Name {backup}, too, and run an agent there, or the \
                 mesh does not get the event"
            )
        })
        .collect()
}

/// Builds the script. It is idempotent: existing resources are kept or updated.
fn script(regions: &[RegionId], queue: &str, table: Option<&str>) -> String {
    let mut out = format!(
        "#!/bin/sh\n# AWS Health events of {} for the mesh. It can be run again.\n#   meshctl generate aws-health … --apply\n\
         # It costs about ${:.2} a month, with {AGENTS_PER_REGION} agents in each region and {EVENTS_PER_MONTH} events.\nset -eu\n\
         export AWS_PAGER=\n\
         account=$(aws sts get-caller-identity --region {} --query Account --output text)\nfile=$(mktemp)\n\
         trap 'rm -f \"$file\"' EXIT\n",
        regions.iter().map(RegionId::as_str).collect::<Vec<_>>().join(" and "),
        cost(regions.len(), table.is_some()),
        regions.first().map_or("us-east-1", RegionId::as_str),
    );
    // A backup region gets the events of every other region as well.
    let event_regions: String = regions.iter().map(|region| format!("\"{region}\",")).collect();
    for region in regions {
        let partition = partition::of_region(region.as_str()).id;
        out.push_str(&format!(
            r#"
# {region}
url=$(aws sqs create-queue --region {region} --queue-name {queue} --query QueueUrl --output text)
queue=arn:{partition}:sqs:{region}:$account:{queue}
rule=arn:{partition}:events:{region}:$account:rule/{queue}
aws events put-rule --region {region} --name {queue} \
  --event-pattern '{{"source":["aws.health"],"detail":{{"eventRegion":[{event_regions}"global"]}}}}'
cat > "$file" <<END
{{"Policy": "{{\"Version\":\"2012-10-17\",\"Statement\":[{{\"Effect\":\"Allow\",\"Principal\":{{\"Service\":\"events.amazonaws.com\"}},\"Action\":\"sqs:SendMessage\",\"Resource\":\"$queue\",\"Condition\":{{\"ArnEquals\":{{\"aws:SourceArn\":\"$rule\"}}}}}}]}}"}}
END
aws sqs set-queue-attributes --region {region} --queue-url "$url" --attributes "file://$file"
aws events put-targets --region {region} --rule {queue} --targets "Id=mesh,Arn=$queue"
"#
        ));
    }
    if let (Some(table), [first, others @ ..]) = (table, regions) {
        out.push_str(&format!(
            r#"
# The table for other consumers, with a replica in each region.
if ! aws dynamodb describe-table --region {first} --table-name {table} >/dev/null 2>&1; then
  aws dynamodb create-table --region {first} --table-name {table} --billing-mode PAY_PER_REQUEST \
    --attribute-definitions AttributeName=communicationId,AttributeType=S \
    --key-schema AttributeName=communicationId,KeyType=HASH \
    --stream-specification StreamEnabled=true,StreamViewType=NEW_AND_OLD_IMAGES
fi
aws dynamodb wait table-exists --region {first} --table-name {table}
case $(aws dynamodb describe-time-to-live --region {first} --table-name {table} \
  --query TimeToLiveDescription.TimeToLiveStatus --output text) in
  ENABL*) ;;
  *) aws dynamodb update-time-to-live --region {first} --table-name {table} \
    --time-to-live-specification Enabled=true,AttributeName=expirationTime ;;
esac
"#
        ));
        for other in others {
            out.push_str(&format!(
                r#"if ! aws dynamodb describe-table --region {other} --table-name {table} >/dev/null 2>&1; then
  aws dynamodb wait table-exists --region {first} --table-name {table}
  aws dynamodb update-table --region {first} --table-name {table} --replica-updates 'Create={{RegionName={other}}}'
  aws dynamodb wait table-exists --region {other} --table-name {table}
fi
"#
            ));
        }
    }
    out.push_str("\n# Then, in the configuration of every agent of these regions (restart them):\n");
    for line in config(queue, table).lines() {
        out.push_str(&format!("#   {line}\n"));
    }
    out.push_str("# Their role needs deploy/iam/agent-events.json.\n");
    out
}

fn config(queue: &str, table: Option<&str>) -> String {
    let table = table.map(|table| format!("table = \"{table}\"\n")).unwrap_or_default();
    format!("[aws_events]\nqueue = \"{queue}\"\n{table}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regions() -> Vec<RegionId> {
        ["us-east-1", "us-west-2"].map(|region| RegionId::new(region).expect("a region")).to_vec()
    }

    #[test]
    fn a_region_without_its_backup_region_gets_a_warning() {
        let warnings = |names: &[&str]| {
            let regions: Vec<_> = names.iter().map(|name| RegionId::new(*name).expect("a region")).collect();
            super::coverage_warnings(&regions)
        };
        assert_eq!(warnings(&["us-east-1", "us-west-2"]), [""; 0]);
        assert_eq!(warnings(&["cn-north-1", "cn-northwest-1"]), [""; 0]);
        let both = warnings(&["eu-central-1", "us-east-1"]);
        assert!(both.len() == 2 && both.iter().all(|warning| warning.contains("in us-west-2 only")), "{both:?}");
        assert!(
            warnings(&["eu-central-1", "us-west-2"])[0].contains("if us-west-2 is lost"),
            "its backup is us-east-1"
        );
    }

    /// docs/guides/notifications.md has the sum in parts; the runbook that this replaces has a limit of $15.
    #[test]
    fn the_script_states_its_cost() {
        assert!(script(&regions(), "mesh-aws-health", Some("seen")).contains("about $0.22 a month"));
        assert!(cost(2, false) < cost(2, true) && cost(20, true) < 15.0);
    }

    #[test]
    fn a_rule_matches_only_events_of_the_specified_regions() {
        let pattern = r#"{"source":["aws.health"],"detail":{"eventRegion":["us-east-1","us-west-2","global"]}}"#;
        assert_eq!(script(&regions(), "mesh-aws-health", None).matches(pattern).count(), 2);
    }

    #[test]
    fn each_region_has_its_own_rule_and_queue_and_the_table_is_optional() {
        let script = script(&regions(), "mesh-aws-health", Some("seen"));
        for region in ["us-east-1", "us-west-2"] {
            for command in ["sqs create-queue", "events put-rule", "events put-targets", "sqs set-queue-attributes"] {
                assert!(
                    script.contains(&format!("aws {command} --region {region} ")),
                    "{command} in {region}:\n{script}"
                );
            }
        }
        assert!(script.contains("AttributeName=communicationId,KeyType=HASH"));
        let existence_check = "if ! aws dynamodb describe-table --region us-west-2 --table-name seen ";
        assert!(script.contains(existence_check), "a replica that an earlier run did not get to is made:\n{script}");
        assert!(!super::script(&regions(), "mesh-aws-health", None).contains("dynamodb"));
    }
}
