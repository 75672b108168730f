//! How far a copy is, what it has done, and what differs.

use std::time::Duration;

use mesh_copy::plan::settings::Difference;
use mesh_copy::secrets::{Fate, Outcome};
use mesh_copy::{Progress, bucket, table};
use mesh_core::model::time::Timestamp;

use super::table::Table;
use super::text;
use crate::args::copy::{Bucket, Table as TableArgs};
use crate::output::Paint;

const RANGES_MAX: usize = 20;

/// `maip: 120,000 of about 1,000,000, 5,300 a second, 2 min 46 s left; 1,200 changes, 30 deletions`
pub fn progress(name: &str, progress: &Progress) -> String {
    let Progress { seen, about, changed, deleted, in_sync_until_ms, a_second, remaining_s, .. } = progress;
    let mut line = format!("{name}: {}", count(*seen));
    if let Some(about) = about.filter(|about| about > seen) {
        line += &format!(" of about {}", count(about));
        line += &a_second.map(|speed| format!(", {speed:.0} a second")).unwrap_or_default();
        let left = remaining_s.map(|seconds| format!(", {} left", text::duration(Duration::from_secs(seconds))));
        line += &left.unwrap_or_default();
    }
    if changed + deleted > 0 {
        line += &format!("; {} changes, {} deletions", count(*changed), count(*deleted));
    }
    line + &in_sync_until_ms
        .map(|ms| format!("; in sync until {}", text::time(Timestamp::from_millis(ms))))
        .unwrap_or_default()
}

pub fn table_copied(args: &TableArgs, copied: &Progress) -> String {
    let TableArgs { name, from, to, .. } = args;
    let Progress { copied, changed, deleted, in_sync_until_ms, .. } = copied;
    let (copied, changed, deleted) = (count(*copied), count(*changed), count(*deleted));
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

pub fn bucket_copied(args: &Bucket, outcome: &bucket::Outcome) -> String {
    let Bucket { source, target, .. } = args;
    let Progress { copied, changed, deleted, in_sync_until_ms, .. } = &outcome.progress;
    let (copied, changed, deleted) = (count(*copied), count(*changed), count(*deleted));
    let mut lines = vec![format!("{source}: {copied} objects copied, {changed} changed meanwhile, {deleted} deleted")];
    let left = outcome.conflicts.iter().map(|left| ("left as it is", left));
    let left = left.chain(outcome.failed.iter().map(|left| ("not copied", left)));
    lines.extend(left.map(|(what, left)| format!("{what}: {}: {}", left.key, left.reason)));
    let is_whole = outcome.conflicts.is_empty() && outcome.failed.is_empty();
    match in_sync_until_ms {
        _ if outcome.unsettled > 0 => {
            let unsettled = outcome.unsettled;
            lines.push(format!(
                "{unsettled} objects change too often: run the command again when nobody writes to them"
            ));
        }
        Some(ms) if is_whole => {
            let time = text::time(Timestamp::from_millis(*ms));
            lines.push(format!("{target} has everything that was written in {source} before {time}"));
            lines.push(format!("next: meshctl tools copy verify bucket {source} {target}"));
        }
        Some(_) | None => {}
    }
    lines.join("\n")
}

pub fn table_compared(args: &TableArgs, compared: &table::verify::Comparison) -> String {
    let TableArgs { name, from, to, .. } = args;
    let (one, other) = (count(compared.source_items), count(compared.target_items));
    let settings = settings(compared.settings.as_deref(), from.as_str(), to.as_str());
    if compared.equal && settings.is_empty() {
        return format!("{name} is equal in {from} and {to}: {one} items");
    }
    if compared.ranges.is_empty() {
        return [vec![format!("{name} has the same {one} items in {from} and {to}")], settings].concat().join("\n");
    }
    let mut lines = vec![format!("{name} differs: {one} items in {from}, {other} in {to}")];
    for item in &compared.items {
        let how = match (item.in_source, item.in_target) {
            (true, false) => format!("missing in {to}"),
            (false, _) => format!("only in {to}"),
            (true, true) => "another content".to_owned(),
        };
        lines.push(format!("  {}: {how}", item.key));
    }
    let ranges = compared.ranges.iter().take(RANGES_MAX);
    let range = |one: &table::verify::Differing| format!("{} ({}, {})", one.range, one.source_items, one.target_items);
    let more = compared.ranges.len().saturating_sub(RANGES_MAX);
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
    let line = |one: &Difference| {
        let [here, there] = [&one.source, &one.target].map(|value| value.as_deref().unwrap_or("none"));
        format!("{} differs: {here} in {source}; {there} in {target}", one.setting)
    };
    let next = format!("correct the settings in {target}; if the differences are intended, add --ignore-settings");
    differing.iter().map(line).chain((!differing.is_empty()).then_some(next)).collect()
}

pub fn bucket_compared(args: &Bucket, compared: &bucket::verify::Comparison) -> String {
    let Bucket { source, target, .. } = args;
    let (one, other) = (count(compared.source_objects), count(compared.target_objects));
    let settings = settings(compared.settings.as_deref(), source, target);
    let mut lines = vec![match (compared.differing, compared.unproven) {
        (0, 0) if settings.is_empty() => {
            format!("{source} and {target} are equal: {one} objects, {} bytes", count(compared.source_bytes))
        }
        (0, 0) => format!("{source} and {target} have the same {one} objects"),
        (0, _) => format!("{source} and {target} have {one} objects with the same keys and sizes"),
        (differing, _) => format!("{} objects differ: {one} in {source}, {other} in {target}", count(differing)),
    }];
    lines.extend(compared.objects.iter().map(|left| format!("  {}: {}", left.key, left.reason)));
    if compared.unproven > 0 {
        let unproven = count(compared.unproven);
        lines.push(format!(
            "the content of {unproven} objects is not checked: S3 has no checksum of them. Name the directory of their \
             copy with --state"
        ));
    }
    lines.extend(settings);
    lines.join("\n")
}

pub fn secrets(outcomes: &[Outcome], paint: Paint) -> String {
    if outcomes.is_empty() {
        return "no secret has such a name".to_owned();
    }
    let mut table = Table::new(&["secret", "in the target"]);
    for Outcome { name, fate } in outcomes {
        let said = match fate {
            Fate::Created => "created",
            Fate::Updated => "updated",
            Fate::Replica => "a replica: AWS keeps it in sync",
            Fate::Equal => "equal",
            Fate::Differs => "has a value that was not copied, which stays; --replace replaces it",
            Fate::Missing => "missing",
            Fate::Empty => "has no value in the source",
            Fate::Managed => "left out: it is managed by another AWS service",
            Fate::Deleted => "waits for its deletion: aws secretsmanager restore-secret",
            Fate::Removed => "deleted, as in the source; aws secretsmanager restore-secret undoes this for 30 days",
            Fate::Surplus => "is still there, but deleted in the source",
            Fate::Changed => "stays: it is deleted in the source, but somebody has changed it here. Delete it yourself",
            Fate::Orphaned => "stays: the source has lost most of its secrets. Delete it yourself if it is not needed",
        };
        table.row(vec![name.clone(), said.to_owned()]);
    }
    table.render("", paint.width)
}

/// `1,234,567`
fn count(number: u64) -> String {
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
    fn progress_says_how_much_is_left_and_up_to_when_the_target_is_in_sync() {
        let copying = Progress {
            seen: 120_000,
            about: Some(1_000_000),
            changed: 1200,
            deleted: 30,
            a_second: Some(5300.4),
            remaining_s: Some(166),
            ..Progress::default()
        };
        let said = "maip: 120,000 of about 1,000,000, 5300 a second, 2 min 46 s left; 1,200 changes, 30 deletions";
        assert_eq!(progress("maip", &copying), said);
        let following =
            Progress { seen: 7, about: Some(7), in_sync_until_ms: Some(1_767_323_045_000), ..Progress::default() };
        assert_eq!(progress("maip", &following), "maip: 7; in sync until 2026-01-02 03:04:05.000Z");
    }
}
