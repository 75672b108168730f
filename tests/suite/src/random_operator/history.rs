//! What was observed from outside the mesh. Times count from the start of the clients. Arrays of two and numbers of
//! servers are in the order of the manifest's regions.

use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Debug, Default)]
pub struct History {
    pub now: Duration,
    pub leased: bool,
    /// Of the clients that connect to the servers directly, as cron jobs and people do.
    pub direct: [Vec<Attempt>; 2],
    /// Of the clients of the proxies, if the service is leased.
    pub proxied: [Vec<Attempt>; 2],
    /// Each change of the server that the DNS record names.
    pub record: Vec<(Duration, usize)>,
    pub notifications: Vec<Notification>,
    /// Each change.
    pub conditions: Vec<(Duration, Conditions)>,
    pub external_unfences: Vec<ExternalUnfence>,
    /// When two people signed something.
    pub approvals: Vec<Duration>,
    pub moves: Vec<Move>,
    /// From and until when the mesh only pages about a second writer, and leaves the decision to people or to a run
    /// (docs/concepts/fencing.md): by the freeze, the run or the promotion by hand that causes it.
    pub grace_periods: BTreeMap<String, (Duration, Duration)>,
}

/// One INSERT, or the connection for it.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub sent_at: Duration,
    pub completed_at: Duration,
    pub outcome: WriteOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    Acknowledged(i64),
    Refused,
    /// A timeout or a broken session: on a busy machine, also from a server that accepts writes.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Notification {
    pub at: Duration,
    pub is_page: bool,
    pub subject: String,
}

/// What the faults have left of the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// A majority of the coordinators runs and is connected, and so is an agent.
    pub quorum: bool,
    pub cut: [bool; 2],
    pub has_agent: [bool; 2],
}

/// An outsider promoted a server, reopened its fence, or started it.
#[derive(Clone, Copy, Debug)]
pub struct ExternalUnfence {
    pub server: usize,
    pub from: Duration,
    pub until: Duration,
}

/// A failover or switchover that is done.
#[derive(Clone, Debug, Default)]
pub struct Move {
    pub run: String,
    pub started: Duration,
    pub ended: Duration,
    pub is_automatic_failover: bool,
    /// Rows that the old server had acknowledged, and that the new one lacks.
    pub lost_rows: usize,
    pub reports_no_loss: bool,
    /// `meshctl run resolve` has named the run, or a person has resolved it.
    pub is_listed: bool,
}

/// A time in which a server certainly refused no write.
#[derive(Clone, Debug)]
pub struct Span {
    /// The server was fenced at some time after this.
    pub fenced_after: Duration,
    pub from: Duration,
    pub until: Duration,
    pub has_ended: bool,
    pub rows: Vec<i64>,
}

impl Conditions {
    pub const NO_FAULT: Self = Self { quorum: true, cut: [false; 2], has_agent: [true; 2] };

    pub fn can_fence(&self, server: usize) -> bool {
        self.quorum && !self.cut[server] && self.has_agent[server]
    }
}

impl History {
    /// The application's attempts in a region.
    pub fn application(&self, server: usize) -> &[Attempt] {
        if self.leased { &self.proxied[server] } else { &self.direct[server] }
    }

    pub fn rows(&self) -> impl Iterator<Item = i64> {
        self.direct.iter().chain(&self.proxied).flatten().filter_map(Attempt::row)
    }

    /// A missing standby is paged after every failover. That page reports no outage and no second writer, and is left out.
    pub fn pages(&self) -> impl Iterator<Item = (Duration, &str)> {
        let pages = self.notifications.iter().filter(|notification| notification.is_page);
        pages
            .filter(|page| !page.subject.contains("NOT READY") && !page.subject.contains("ready for failover again"))
            .map(|page| (page.at, page.subject.as_str()))
    }

    pub fn conditions_at(&self, at: Duration) -> Conditions {
        last_before(&self.conditions, at).unwrap_or(Conditions::NO_FAULT)
    }

    pub fn record_at(&self, at: Duration) -> usize {
        last_before(&self.record, at).unwrap_or_default()
    }

    /// The longest part of this time without a new fault or recovery in which the conditions were as expected.
    pub fn longest(&self, from: Duration, until: Duration, predicate: impl Fn(&Conditions) -> bool) -> Duration {
        let changes = self.conditions.iter().map(|(at, _)| *at).filter(|at| from < *at && *at < until);
        let bounds: Vec<Duration> = std::iter::once(from).chain(changes).chain([until]).collect();
        let parts = bounds.windows(2).filter(|part| predicate(&self.conditions_at(part[0])));
        parts.map(|part| part[1].saturating_sub(part[0])).max().unwrap_or_default()
    }
}

impl Attempt {
    pub fn row(&self) -> Option<i64> {
        if let WriteOutcome::Acknowledged(row) = self.outcome { Some(row) } else { None }
    }
}

/// From the answer to the first write until the sending of the last one, so that a late client cannot lengthen a span.
pub fn spans(attempts: &[Attempt]) -> Vec<Span> {
    let (mut spans, mut fenced_after) = (Vec::<Span>::new(), Duration::ZERO);
    for attempt in attempts {
        match (attempt.outcome, spans.last_mut().filter(|span| !span.has_ended)) {
            (WriteOutcome::Acknowledged(row), Some(span)) => {
                span.until = attempt.sent_at;
                span.rows.push(row);
            }
            (WriteOutcome::Acknowledged(row), None) => {
                let (from, until) = (attempt.completed_at, attempt.sent_at);
                spans.push(Span { fenced_after, from, until, has_ended: false, rows: vec![row] });
            }
            (WriteOutcome::Refused, open) => {
                fenced_after = attempt.sent_at;
                if let Some(span) = open {
                    span.has_ended = true;
                }
            }
            (WriteOutcome::Unknown, _) => {}
        }
    }
    spans
}

fn last_before<T: Copy>(changes: &[(Duration, T)], at: Duration) -> Option<T> {
    changes.iter().rev().find(|(since, _)| *since <= at).map(|(_, value)| *value)
}
