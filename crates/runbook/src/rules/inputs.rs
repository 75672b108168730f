//! The output of one AWS command as the input of another, which expects another shape.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::session::Value;
use crate::words::{Words, is_one_of};

struct Pair {
    service: &'static str,
    producer: &'static str,
    consumer: &'static str,
    option: &'static str,
    /// A filter that converts the output has this key in its expression.
    key: &'static str,
    suggestion: &'static str,
}

const PAIRS: [Pair; 3] = [
    Pair {
        service: "route53",
        producer: "list-resource-record-sets",
        consumer: "change-resource-record-sets",
        option: "change-batch",
        key: "Changes",
        suggestion: "the listing through `jq '{Changes: [.ResourceRecordSets[] | {Action: \"UPSERT\", ResourceRecordSet: .}]}'`, \
                  limited to the records that shall change",
    },
    Pair {
        service: "cloudfront",
        producer: "get-distribution-config",
        consumer: "update-distribution",
        option: "distribution-config",
        key: "DistributionConfig",
        suggestion: "the output of `get-distribution-config --query DistributionConfig`, and its `ETag` in `--if-match`",
    },
    Pair {
        service: "ecs",
        producer: "describe-task-definition",
        consumer: "register-task-definition",
        option: "cli-input-json",
        key: "taskDefinition",
        suggestion: "only the `taskDefinition` of the output, without its read-only fields such as `revision` and `status`",
    },
];

pub fn outputs_as_inputs(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let pair = PAIRS.iter().find(|pair| step.is(pair.service, pair.consumer))?;
        let chain = origin(runbook, step, step.aws.as_ref()?.option(pair.option)?)?;
        let producer = chain.iter().find(|source| source.is(pair.service, pair.producer))?;
        let converts = |source: &&Step| {
            let is_plain = source.number == producer.number || is_one_of(source.program(), "cat|echo|jq|sed|tee");
            !is_plain || source.has("-f") || source.call.words.iter().any(|word| word.raw().contains(pair.key))
        };
        let between =
            runbook.document.prose.iter().filter(|text| (producer.call.line..step.call.line).contains(&text.line));
        let is_edited =
            between.into_iter().any(|text| Words::from_text(&text.text).has("convert|wrap|transform|reshape"));
        if is_edited || chain.iter().any(converts) {
            return None;
        }
        let problem = format!(
            "`--{}` gets the output of `{}` in line {}, which has another shape",
            pair.option, pair.producer, producer.call.line
        );
        let consequence = "the AWS command line refuses the command; nothing is done";
        Some(step.finding(Rule::OutputAsInput, problem, consequence, pair.suggestion.to_owned()))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

/// The commands that produce a value, or the file that it names. A backup is often restored in another scenario.
fn origin<'r>(runbook: &'r Runbook<'_>, step: &Step, value: &Value) -> Option<Vec<&'r Step>> {
    let Some(file) = value.raw().strip_prefix("file://") else {
        let sources = value.source_calls.iter().filter_map(|number| runbook.steps.get(*number));
        return value.literal_prefix().is_empty().then(|| sources.collect());
    };
    let is_file = |word: &Value| word.raw().trim_start_matches("./") == file.trim_start_matches("./");
    // An unknown program that gets the file may rewrite it.
    let touches = |earlier: &&Step| {
        let only_reads = earlier.aws.is_some() || is_one_of(earlier.program(), "cat|echo|grep|jq|less|ls|sed");
        earlier.call.writes.iter().any(is_file) || (!only_reads && earlier.call.words.iter().any(is_file))
    };
    let writer = runbook.steps.get(..step.number)?.iter().rev().find(touches)?;
    let piped = std::iter::successors(Some(writer), |step| runbook.steps.get(step.call.reads_from?));
    Some(piped.take(step.number).collect())
}
