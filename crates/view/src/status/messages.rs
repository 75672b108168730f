//! The sentences of a status that the terminal and the web page share.

use mesh_core::alerts::AlertCondition;
use mesh_core::controller::evaluation::Conclusion;
use mesh_core::health::signal::{COMMIT_FAULT_PREFIX, FenceState, Reading, Signal};
use mesh_core::health::{HealthStatus, Quorum, RegionHealth};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Freeze;

use crate::document::Span::{Detail, Quote, Since, State, Strong, Time, Volatile};
use crate::document::{Block, Line, ListItem, section, spans};
use crate::indicator::{self, Indicator};
use crate::text;

pub fn alerts(conditions: &[AlertCondition], now: Timestamp) -> Vec<Block> {
    section(
        State(Indicator::Critical, "Action required".into()),
        conditions.iter().map(|condition| alert(condition, now)),
    )
}

/// `shop for 4.2 s: us-east-1 does not answer …`
pub fn alert(condition: &AlertCondition, now: Timestamp) -> ListItem {
    let since = Since { start: condition.since, now };
    let line = spans![Strong(condition.service.to_string()), " ", since, ": ", Quote(condition.text.clone())];
    ListItem { label: None, line, remediations: condition.remediations.clone() }
}

pub fn frozen(freeze: &Freeze) -> Line {
    spans!["frozen until ", Time(freeze.until), " by ", text::person(&freeze.by), ": ", Quote(freeze.reason.clone())]
}

/// `DOWN (outage) for 4.2 s: 4 of 4 outside observers in 2 regions see it fail; 3 needed, from 2 regions`
pub fn health(health: &RegionHealth, now: Timestamp) -> Line {
    let (indicator, name) = indicator::for_health(health.health);
    if health.health == HealthStatus::Healthy {
        return State(indicator, name.into()).into();
    }
    let Quorum { failing, fresh, regions_failing, needed, regions_needed } = health.quorum;
    let votes = format!(
        "{failing} of {fresh} outside observers in {regions_failing} regions see it fail; {needed} needed, from \
         {regions_needed} regions"
    );
    let since = health.since.map(|start| spans![" ", Since { start, now }]);
    spans![State(indicator, name.to_uppercase()), " (", health.pattern.name(), ")", since, ": ", Detail(votes)]
}

/// What the mesh does about a service; `None` if there is nothing to do.
pub fn conclusion(conclusion: &Conclusion) -> Option<Line> {
    let with_reason = |action: String, reason: &str| spans![State(Indicator::Warning, action), " ", reason];
    match conclusion {
        Conclusion::NoAction { .. } => None,
        Conclusion::Blocked { text } => Some(with_reason("does not act:".into(), text)),
        Conclusion::Notify { to, text } => {
            Some(with_reason("an operator should".into(), &format!("move it to {to}: {text}")))
        }
        Conclusion::Failover { to, .. } => {
            Some(spans![State(Indicator::Critical, "moves".into()), format!(" to {to}")])
        }
    }
}

pub fn reading(signal: &Signal, now: Timestamp, reason_len_max: usize) -> Line {
    let state = |indicator, name: &str| State(indicator, name.into());
    let with_reason = |reason: &str| spans![": ", Quote(text::truncate(reason, reason_len_max))];
    match &signal.reading {
        Reading::Passing { latency } => {
            spans![state(Indicator::Ok, "passing"), Volatile(format!(", {}", text::duration(*latency)))]
        }
        Reading::Failing { reason, since } => {
            spans![state(Indicator::Critical, "FAILING"), " ", Since { start: *since, now }, with_reason(reason)]
        }
        Reading::ReplicaLag { lag } => spans!["lag ", text::duration(*lag)],
        Reading::Items { from, source_count, target_count } => {
            format!("{target_count} items, {source_count} in {from}").into()
        }
        Reading::Fence { state: fault, .. } if signal.subject.starts_with(COMMIT_FAULT_PREFIX) => match fault {
            FenceState::Fenced => "no".into(),
            FenceState::Partial | FenceState::Unfenced => "yes".into(),
            FenceState::Unknown => fault.name().into(),
        },
        Reading::Fence { state, .. } => state.name().into(),
        Reading::Drift { reason, .. } => spans![state(Indicator::Critical, "DRIFT"), with_reason(reason)],
        Reading::Unknown { reason } => spans![state(Indicator::Unknown, "unknown"), with_reason(reason)],
    }
}
