//! Renders the progress, result and verification of a copy.

use std::time::Duration;

use mesh_copy::plan::settings::Difference;
use mesh_copy::secrets::{SecretOutcome, SecretStatus};
use mesh_copy::{Progress, bucket, table};
use mesh_core::model::time::Timestamp;

use super::table::Table;
use super::text;
use crate::args::copy::{BucketPair, TablePair};
use crate::output::TextStyle;

const RANGES_MAX: usize = 20;

/// `shop: 120,000 of about 1,000,000, 5,300 a second, 2 min 46 s left; 1,200 changes, 30 deletions`
pub fn progress(name: &str, progress: &Progress) -> String {
    let Progress {
        processed: scanned,
        estimated_total,
        changed,
        deleted,
        in_sync_until_ms,
        per_second,
        remaining_s,
        ..
    } = progress;
    let mut line = format!("{name}: {}", format_count(*scanned));
    if let Some(estimated_total) = estimated_total.filter(|estimated_total| estimated_total > scanned) {
        line += &format!(" of about {}", format_count(estimated_total));
        line += &per_second.map(|speed| format!(", {speed:.0} a second")).unwrap_or_default();
        let remaining = remaining_s.map(|seconds| format!(", {} left", text::duration(Duration::from_secs(seconds))));
        line += &remaining.unwrap_or_default();
    }
    if changed + deleted > 0 {
        line += &format!("; {} changes, {} deletions", format_count(*changed), format_count(*deleted));
    }
    line + &in_sync_until_ms
        .map(|ms| format!("; in sync until {}", text::time(Timestamp::from_millis(ms))))
        .unwrap_or_default()
}

pub fn table_result(args: &TablePair, copied: &Progress) -> String {
    let TablePair { name, from, to, .. } = args;
    let Progress { copied, changed, deleted, in_sync_until_ms, .. } = copied;
    let (copied, changed, deleted) = (format_count(*copied), format_count(*changed), format_count(*deleted));
    let until = match in_sync_until_ms {
        Some(ms) => {
            format!("{to} has everything that was written in {from} before {}", text::time(Timestamp::from_millis(*ms)))
        }
        None => "changes made meanwhile were left out".to_owned(),
    };
    format!(
        "{name}: {copied} items copied, {changed} changed meanwhile, {deleted} deleted\n{until}\n\
         next: meshctl tools copy verify table {name} --from {from} --to {to}"
    )
}

pub fn bucket_result(args: &BucketPair, outcome: &bucket::BucketOutcome) -> String {
    let BucketPair { source, target, .. } = args;
    let Progress { copied, changed, deleted, in_sync_until_ms, .. } = &outcome.progress;
    let (copied, changed, deleted) = (format_count(*copied), format_count(*changed), format_count(*deleted));
    let mut lines = vec![format!("{source}: {copied} objects copied, {changed} changed meanwhile, {deleted} deleted")];
    let object = outcome.conflicts.iter().map(|object| ("skipped with the approval of", object));
    let object = object.chain(outcome.failed.iter().map(|object| ("not copied", object)));
    lines.extend(object.map(|(label, object)| format!("{label}: {}: {}", object.key, object.reason)));
    let is_complete = outcome.conflicts.is_empty() && outcome.failed.is_empty();
    match in_sync_until_ms {
        _ if outcome.still_changing > 0 => {
            let unsettled = outcome.still_changing;
            lines.push(format!(
                "{unsettled} objects change too often: run the command again when nobody writes to them"
            ));
        }
        Some(ms) if is_complete => {
            let time = text::time(Timestamp::from_millis(*ms));
            lines.push(format!("{target} has everything that was written in {source} before {time}"));
            lines.push(format!("next: meshctl tools copy verify bucket {source} {target}"));
        }
        Some(_) | None => {}
    }
    lines.join("\n")
}

pub fn table_comparison(args: &TablePair, comparison: &table::verify::TableComparison) -> String {
    let TablePair { name, from, to, .. } = args;
    let (source_count, target_count) = (format_count(comparison.source_items), format_count(comparison.target_items));
    let settings = settings(comparison.settings.as_deref(), from.as_str(), to.as_str());
    if comparison.equal && settings.is_empty() {
        return format!("{name} is equal in {from} and {to}: {source_count} items");
    }
    if comparison.ranges.is_empty() {
        return [vec![format!("{name} has the same {source_count} items in {from} and {to}")], settings]
            .concat()
            .join("\n");
    }
    let mut lines = vec![format!("{name} differs: {source_count} items in {from}, {target_count} in {to}")];
    for item in &comparison.items {
        let status = match (item.in_source, item.in_target) {
            (true, false) => format!("missing in {to}"),
            (false, _) => format!("only in {to}"),
            (true, true) => "different content".to_owned(),
        };
        lines.push(format!("  {}: {status}", item.key));
    }
    let ranges = comparison.ranges.iter().take(RANGES_MAX);
    let range = |difference: &table::verify::DifferingRange| {
        format!("{} ({}, {})", difference.range, difference.source_items, difference.target_items)
    };
    let more = comparison.ranges.len().saturating_sub(RANGES_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    lines.push(format!(
        "differing ranges (items in {from}, in {to}): {}{more}",
        ranges.map(range).collect::<Vec<_>>().join(", ")
    ));
    lines.extend(settings);
    lines.join("\n")
}

/// No line if the settings were compared and are equal.
fn settings(differing: Option<&[Difference]>, source: &str, target: &str) -> Vec<String> {
    let Some(differing) = differing else { return vec!["the settings were not compared".to_owned()] };
    let line = |difference: &Difference| {
        let [source_value, target_value] =
            [&difference.source, &difference.target].map(|value| value.as_deref().unwrap_or("none"));
        format!("{} differs: {source_value} in {source}; {target_value} in {target}", difference.setting)
    };
    let next = format!("correct the settings in {target}; if the differences are intended, add --ignore-settings");
    differing.iter().map(line).chain((!differing.is_empty()).then_some(next)).collect()
}

pub fn bucket_comparison(args: &BucketPair, comparison: &bucket::verify::BucketComparison) -> String {
    let BucketPair { source, target, .. } = args;
    let (source_count, target_count) =
        (format_count(comparison.source_objects), format_count(comparison.target_objects));
    let settings = settings(comparison.settings.as_deref(), source, target);
    let mut lines = vec![match (comparison.differing, comparison.unverified) {
        (0, 0) if settings.is_empty() => {
            format!(
                "{source} and {target} are equal: {source_count} objects, {} bytes",
                format_count(comparison.source_bytes)
            )
        }
        (0, 0) => format!("{source} and {target} have the same {source_count} objects"),
        (0, _) => format!("{source} and {target} have {source_count} objects with the same keys and sizes"),
        (differing, _) => format!(
            "{} objects differ: {source_count} in {source}, {target_count} in {target}",
            format_count(differing)
        ),
    }];
    lines.extend(comparison.objects.iter().map(|object| format!("  {}: {}", object.key, object.reason)));
    if comparison.unverified > 0 {
        let unproven = format_count(comparison.unverified);
        lines.push(format!(
            "the content of {unproven} objects is not checked: S3 has no checksum of them. Name the directory of their \
             copy with --state"
        ));
    }
    lines.extend(settings);
    lines.join("\n")
}

pub fn secrets(outcomes: &[SecretOutcome], style: TextStyle) -> String {
    if outcomes.is_empty() {
        return "no secret has such a name".to_owned();
    }
    let mut table = Table::new(&["secret", "in the target"]);
    for SecretOutcome { name, status } in outcomes {
        let message = match status {
            SecretStatus::Created => "created",
            SecretStatus::Updated => "updated",
            SecretStatus::Replica => "a replica: AWS keeps it in sync",
            SecretStatus::Equal => "equal",
            SecretStatus::Differs => "has a value that was not copied, which stays; --replace replaces it",
            SecretStatus::Missing => "missing",
            SecretStatus::Empty => "has no value in the source",
            SecretStatus::Managed => "left out: it is managed by another AWS service",
            SecretStatus::Deleted => "waits for its deletion: aws secretsmanager restore-secret",
            SecretStatus::Removed => {
                "deleted, as in the source; aws secretsmanager restore-secret undoes this for 30 days"
            }
            SecretStatus::Extraneous => "is still there, but deleted in the source",
            SecretStatus::Changed => {
                "stays: it is deleted in the source, but somebody has changed it here. Delete it yourself"
            }
            SecretStatus::Orphaned => {
                "stays: the source has lost most of its secrets. Delete it yourself if it is not needed"
            }
        };
        table.row(vec![name.clone(), message.to_owned()]);
    }
    table.render("", style.width)
}

/// `1,234,567`
fn format_count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_the_remaining_time_and_the_sync_point() {
        let copying = Progress {
            processed: 120_000,
            estimated_total: Some(1_000_000),
            changed: 1200,
            deleted: 30,
            per_second: Some(5300.4),
            remaining_s: Some(166),
            ..Progress::default()
        };
        let message = "shop: 120,000 of about 1,000,000, 5300 a second, 2 min 46 s left; 1,200 changes, 30 deletions";
        assert_eq!(progress("shop", &copying), message);
        let following = Progress {
            processed: 7,
            estimated_total: Some(7),
            in_sync_until_ms: Some(1_767_323_045_000),
            ..Progress::default()
        };
        assert_eq!(progress("shop", &following), "shop: 7; in sync until 2026-01-02 03:04:05.000Z");
    }
}
