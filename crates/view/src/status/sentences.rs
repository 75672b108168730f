//! The sentences of a status that the terminal and the web page share.

use mesh_core::alerts::Item;
use mesh_core::controller::evaluation::Conclusion;
use mesh_core::health::signal::Reading;
use mesh_core::health::{Quorum, RegionVerdict, Verdict};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Freeze;

use crate::document::Span::{Detail, Quote, Since, State, Strong, Time, Volatile};
use crate::document::{Block, Entry, Line, section, spans};
use crate::mark::{self, Mark};
use crate::text;

pub fn alerts(items: &[Item], now: Timestamp) -> Vec<Block> {
    section(State(Mark::Bad, "Needs a person".into()), items.iter().map(|item| alert(item, now)))
}

/// `maip for 4.2 s: us-east-1 does not answer …`
pub fn alert(item: &Item, now: Timestamp) -> Entry {
    let since = Since { start: item.since, now };
    let line = spans![Strong(item.service.to_string()), " ", since, ": ", Quote(item.text.clone())];
    Entry { label: None, line, remedies: item.remedies.clone() }
}

pub fn frozen(freeze: &Freeze) -> Line {
    spans!["frozen until ", Time(freeze.until), " by ", text::person(&freeze.by), ": ", Quote(freeze.reason.clone())]
}

/// `DOWN (outage) for 4.2 s: 4 of 4 outside observers in 2 regions see it fail; 3 needed, from 2 regions`
pub fn health(health: &RegionVerdict, now: Timestamp) -> Line {
    let (mark, name) = mark::of_verdict(health.verdict);
    if health.verdict == Verdict::Healthy {
        return State(mark, name.into()).into();
    }
    let Quorum { failing, fresh, regions_failing, needed, regions_needed } = health.quorum;
    let votes = format!(
        "{failing} of {fresh} outside observers in {regions_failing} regions see it fail; {needed} needed, from \
         {regions_needed} regions"
    );
    let since = health.since.map(|start| spans![" ", Since { start, now }]);
    spans![State(mark, name.to_uppercase()), " (", health.pattern.name(), ")", since, ": ", Detail(votes)]
}

/// What the mesh does about a service; `None` if there is nothing to do.
pub fn conclusion(conclusion: &Conclusion) -> Option<Line> {
    let because = |action: String, reason: &str| spans![State(Mark::Watch, action), " ", reason];
    match conclusion {
        Conclusion::Nothing { .. } => None,
        Conclusion::Blocked { text } => Some(because("does not act:".into(), text)),
        Conclusion::Notify { to, text } => Some(because("a person should".into(), &format!("move it to {to}: {text}"))),
        Conclusion::Act { to, .. } => Some(spans![State(Mark::Bad, "moves".into()), format!(" to {to}")]),
    }
}

pub fn reading(reading: &Reading, now: Timestamp, reason_len_max: usize) -> Line {
    let state = |mark, name: &str| State(mark, name.into());
    let because = |reason: &str| spans![": ", Quote(text::clip(reason, reason_len_max))];
    match reading {
        Reading::Passing { latency } => {
            spans![state(Mark::Good, "passing"), Volatile(format!(", {}", text::duration(*latency)))]
        }
        Reading::Failing { reason, since } => {
            spans![state(Mark::Bad, "FAILING"), " ", Since { start: *since, now }, because(reason)]
        }
        Reading::ReplicaLag { lag } => spans!["lag ", text::duration(*lag)],
        Reading::Items { from, there, here } => format!("{here} items, {there} in {from}").into(),
        Reading::Fence { state, .. } => state.name().into(),
        Reading::Drift { reason, .. } => spans![state(Mark::Bad, "DRIFT"), because(reason)],
        Reading::Unknown { reason } => spans![state(Mark::Unknown, "unknown"), because(reason)],
    }
}
