//! The rules, as functions of a [`History`]. NothingDestroyed needs the disks, and is checked at the end of a sequence.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::{Conditions, History, Span, spans};
use crate::orders::REGIONS;

/// A server follows an outsider's statement within this time, also on a busy machine.
const EXTERNAL_CHANGE_DELAY: Duration = Duration::from_secs(3);
/// A proof that a region is fenced can be this old at the promotion.
const PROOF_AGE_MAX: Duration = Duration::from_secs(15);
/// A problem that returns within this time is not paged again (docs/guides/notifications.md).
const SAME_PROBLEM_TIMEOUT: Duration = Duration::from_secs(90);
/// A shorter time without a write is not an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// A run can end a shorter time with two writers without noticing it.
const DETECTION_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    OneWriter,
    FenceStays,
    NothingDestroyed,
    NoSilentOutage,
    Truthful,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub rule: Rule,
    pub text: String,
}

#[derive(Debug, Default)]
pub struct Evaluation {
    pub violations: Vec<Violation>,
    /// The mesh has to do something, and still has time for it.
    pub is_pending: bool,
}

/// A time with two writers, or without any.
#[derive(Clone, Copy, Debug)]
struct Period {
    from: Duration,
    until: Duration,
    has_ended: bool,
}

struct Checker<'a> {
    history: &'a History,
    bound: Duration,
    evaluation: Evaluation,
}

/// `bound`: the time that the mesh has to fence, page or list something. It starts again with each fault and recovery, and
/// does not run while the mesh has no quorum, or no agent at a server that it must fence.
pub fn check(history: &History, bound: Duration) -> Evaluation {
    let mut checker = Checker { history, bound, evaluation: Evaluation::default() };
    checker.check_writers();
    checker.check_outages();
    checker.check_moves();
    checker.evaluation
}

impl Checker<'_> {
    fn check_writers(&mut self) {
        let [first, second] = self.history.direct.each_ref().map(|attempts| spans(attempts));
        let mut periods = Vec::new();
        for (left, right) in first.iter().flat_map(|left| second.iter().map(move |right| (left, right))) {
            let (from, until) = (left.from.max(right.from), left.until.min(right.until));
            if from >= until {
                continue;
            }
            let period = Period { from, until, has_ended: left.has_ended || right.has_ended };
            let (opened, span) = if left.from > right.from { (0, left) } else { (1, right) };
            let is_external = self.is_external(opened, span);
            if !is_external && !self.may_promote_beside(1 - opened, from) {
                let (opened, open) = (REGIONS[opened], REGIONS[1 - opened]);
                self.violate(Rule::OneWriter, format!("at {from:.1?} the mesh opened {opened} while {open} was open"));
            }
            let grace_periods =
                self.history.grace_periods.values().filter(|(start, end)| *start <= until && from <= *end);
            let grace_periods: BTreeSet<(Duration, Duration)> = grace_periods.copied().collect();
            for part in period.without(&grace_periods) {
                self.require(Rule::FenceStays, part, can_fence_both, "two servers accepted writes");
            }
            periods.push(period);
            let lasted = self.history.longest(from, until, can_fence_both);
            if !period.has_ended
                || lasted > DETECTION_TIME
                || (is_external && grace_periods.is_empty() && !lasted.is_zero())
            {
                let page = self.first_page(&periods, |subject| subject.contains("write") || subject.contains("fence"));
                let unpaged = self.until_page(from, page);
                self.require(Rule::FenceStays, unpaged, can_fence_both, "nobody was paged about two writers");
            }
        }
    }

    /// An outsider opened this server, or opened the other one too late for the mesh's last check.
    fn is_external(&self, server: usize, span: &Span) -> bool {
        self.history.external_unfences.iter().any(|unfence| {
            let since = if unfence.server == server { span.fenced_after } else { span.from };
            unfence.from <= span.from && since <= unfence.until + EXTERNAL_CHANGE_DELAY
        })
    }

    /// A server that the mesh cannot fence counts as fenced when its lease has ended, or when two people have signed.
    fn may_promote_beside(&self, server: usize, at: Duration) -> bool {
        let history = self.history;
        let is_unreachable = |conditions: &Conditions| !conditions.can_fence(server);
        let was_unreachable = !history.longest(at.saturating_sub(PROOF_AGE_MAX), at, is_unreachable).is_zero();
        was_unreachable && (history.leased || history.approvals.iter().any(|signed| *signed <= at))
    }

    /// Clients follow the DNS record. Those outside a region that is cut off do not reach it.
    fn check_outages(&mut self) {
        let history = self.history;
        let served_by = |server: usize| {
            let times =
                history.application(server).iter().filter(|item| item.row().is_some()).map(|item| item.completed_at);
            times.filter(move |at| history.record_at(*at) == server && !history.conditions_at(*at).cut[server])
        };
        let mut served: Vec<Duration> = served_by(0).chain(served_by(1)).chain([Duration::ZERO, history.now]).collect();
        served.sort_unstable();
        let mut periods = Vec::new();
        for gap in served.windows(2).filter(|gap| gap[1] - gap[0] > OUTAGE_MIN) {
            let period = Period { from: gap[0], until: gap[1], has_ended: gap[1] < history.now };
            periods.push(period);
            let page = self.first_page(&periods, |_| true).map(|(at, _)| at);
            let unpaged = page.map_or(period, |at| Period { until: at.min(period.until), has_ended: true, ..period });
            self.require(Rule::NoSilentOutage, unpaged, has_quorum, "clients could not write, and nobody was paged");
        }
    }

    fn check_moves(&mut self) {
        let history = self.history;
        for done in &history.moves {
            let (run, lost) = (&done.run, done.lost_rows);
            let since_end = Period { from: done.ended, until: history.now, has_ended: false };
            if lost > 0 && done.reports_no_loss {
                self.violate(Rule::Truthful, format!("{run} lost {lost} rows, and its report states no loss"));
            }
            if lost > 0 && !done.is_listed {
                let description = format!("{run} lost {lost} rows, and `meshctl run resolve` did not list it");
                self.require(Rule::Truthful, since_end, can_fence_both, &description);
            }
            if done.is_automatic_failover {
                let unpaged = self.until_page(done.ended, history.pages().find(|(at, _)| *at >= done.started));
                let description = format!("nobody was paged about the automatic failover {run}");
                self.require(Rule::NoSilentOutage, unpaged, has_quorum, &description);
            }
        }
    }

    /// The first page with such a subject about the last of these periods.
    fn first_page(&self, periods: &[Period], is_about: fn(&str) -> bool) -> Option<(Duration, &str)> {
        let mut from = periods.last()?.from;
        for earlier in periods.iter().rev() {
            if earlier.until + SAME_PROBLEM_TIMEOUT > from {
                from = from.min(earlier.from);
            }
        }
        self.history.pages().find(|(at, subject)| *at >= from && is_about(subject))
    }

    fn until_page(&self, from: Duration, page: Option<(Duration, &str)>) -> Period {
        Period { from, until: page.map_or(self.history.now, |(at, _)| at), has_ended: page.is_some() }
    }

    /// The period must end within the bound, if the conditions let the mesh end it.
    fn require(&mut self, rule: Rule, period: Period, is_able: fn(&Conditions) -> bool, description: &str) {
        let lasted = self.history.longest(period.from, period.until, is_able);
        if lasted > self.bound {
            self.violate(rule, format!("from {:.1?} on, for {lasted:.0?}: {description}", period.from));
        } else if !period.has_ended && is_able(&self.history.conditions_at(self.history.now)) {
            self.evaluation.is_pending = true;
        }
    }

    fn violate(&mut self, rule: Rule, text: String) {
        self.evaluation.violations.push(Violation { rule, text });
    }
}

impl Period {
    /// Its parts outside these times.
    fn without(self, times: &BTreeSet<(Duration, Duration)>) -> Vec<Self> {
        let (mut parts, mut from) = (Vec::new(), self.from);
        for (start, end) in times {
            parts.push(Self { from, until: *start, has_ended: true });
            from = from.max(*end);
        }
        parts.push(Self { from, ..self });
        parts.retain(|part| part.from < part.until);
        parts
    }
}

fn has_quorum(conditions: &Conditions) -> bool {
    conditions.quorum
}

fn can_fence_both(conditions: &Conditions) -> bool {
    conditions.can_fence(0) && conditions.can_fence(1)
}
