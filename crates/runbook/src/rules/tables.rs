//! Data: counts and lags that are misinterpreted, and secrets that are left on disk.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::session::Value;

/// Everybody on the host can read what is written there.
const SHARED_DIRECTORIES: [&str; 2] = ["/tmp/", "/var/tmp/"];
const TESTS: [&str; 3] = ["[", "[[", "test"];

/// The steps whose output goes into one of this step's words.
fn sources<'r>(runbook: &'r Runbook<'_>, step: &'r Step) -> impl Iterator<Item = &'r Step> {
    let numbers = step.call.words.iter().flat_map(|word| word.source_calls.iter());
    numbers.filter_map(|number| runbook.steps.get(*number))
}

/// The DynamoDB developer guide: `ItemCount` is updated about every six hours.
pub fn stale_counts(runbook: &Runbook<'_>) -> Vec<Finding> {
    let decisions =
        runbook.steps.iter().filter(|step| TESTS.contains(&step.program()) && step.call.context.is_condition);
    let describe = |step: &Step| {
        let describes_table = |source: &&Step| source.is("dynamodb", "describe-table");
        let counts =
            sources(runbook, step).any(|source| source.call.words.iter().any(|word| word.raw().contains("ItemCount")));
        let source = sources(runbook, step).find(describes_table).filter(|_| counts)?;
        let problem = format!("the `ItemCount` of line {} is up to six hours old", source.call.line);
        let consequence = "equal numbers do not prove a complete copy, and different ones do not prove a loss";
        let suggestion =
            "the `Count` of `aws dynamodb scan --select COUNT --consistent-read`, in both regions".to_owned();
        Some(step.finding(Rule::StaleCount, problem, consequence, suggestion))
    };
    decisions.filter_map(describe).collect()
}

/// `ReplicationLatency` is published by the region that sends.
pub fn lag_regions(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let aws = step.aws.as_ref().filter(|aws| aws.is("cloudwatch", "get-metric-statistics"))?;
        aws.text("metric-name").filter(|name| *name == "ReplicationLatency")?;
        let dimensions = aws.options.get("dimensions")?.iter().filter_map(Value::literal);
        let receiving =
            dimensions.filter_map(|dimension| dimension.strip_prefix("Name=ReceivingRegion,Value=")).next()?;
        step.region().filter(|region| *region == receiving)?;
        let problem = format!(
            "the command goes to {receiving}, and the lag towards {receiving} is measured in the region that sends"
        );
        let suggestion = "`--region` with the other region of the table".to_owned();
        Some(step.finding(
            Rule::LagRegion,
            problem,
            "the command returns no data points, whatever the lag is",
            suggestion,
        ))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

pub fn legacy_global_tables(runbook: &Runbook<'_>) -> Vec<Finding> {
    let old = ["create-global-table", "update-global-table"];
    let steps = runbook.steps.iter().filter(|step| old.iter().any(|command| step.is("dynamodb", command)));
    let describe = |step: &Step| {
        let problem = "this makes a global table of version 2017.11.29, which AWS advises against".to_owned();
        let consequence = "it needs an empty table with a stream in each region, and fails without";
        let suggestion =
            "aws dynamodb update-table --table-name NAME --replica-updates 'Create={RegionName=REGION}'".to_owned();
        step.finding(Rule::LegacyGlobalTable, problem, consequence, suggestion)
    };
    steps.map(describe).collect()
}

/// Does it print a secret?
fn reads_secret(step: &Step) -> bool {
    let decrypts = |step: &Step| {
        step.aws.as_ref().is_some_and(|aws| aws.service == "ssm" && aws.options.contains_key("with-decryption"))
    };
    let of_kubernetes = step.program() == "kubectl" && step.has("get") && (step.has("secret") || step.has("secrets"));
    step.is("secretsmanager", "get-secret-value") || step.is("kms", "decrypt") || decrypts(step) || of_kubernetes
}

pub fn secrets_in_tmp(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for secret in runbook.steps.iter().filter(|step| reads_secret(step)) {
        let is_private = runbook
            .possibly_before(secret)
            .any(|step| step.program() == "umask" && step.call.words.iter().any(|word| word.raw().ends_with("77")));
        // The output can go through other commands before it is written.
        let mut last = secret;
        while let Some(next) =
            runbook.steps.get(last.number + 1).filter(|next| next.call.reads_from == Some(last.number))
        {
            last = next;
        }
        let chain = runbook.steps.get(secret.number..=last.number).unwrap_or_default();
        let files = chain.iter().flat_map(|step| &step.call.writes).map(Value::display);
        let mut shared = files.filter(|file| SHARED_DIRECTORIES.iter().any(|directory| file.starts_with(directory)));
        let Some(file) = shared.next().filter(|_| !is_private) else { continue };
        let problem = format!("the secret is written to `{file}`");
        let consequence =
            "everybody on this host can read it, and it stays there if the runbook stops before the file is removed";
        let suggestion = if secret.is("secretsmanager", "get-secret-value") {
            "`aws secretsmanager replicate-secret-to-regions`, which copies it without a file"
        } else {
            "a pipe to the command that needs it, or a file after `umask 077` in a directory of your own"
        };
        findings.push(secret.finding(Rule::SecretInTmp, problem, consequence, suggestion.to_owned()));
    }
    findings
}
