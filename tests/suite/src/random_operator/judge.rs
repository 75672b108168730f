//! The rules, as functions of a [`History`]. NothingDestroyed needs the disks, and is checked at the end of a sequence.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::{Conditions, History, Span, spans};
use crate::orders::REGIONS;

/// A server follows an outsider's statement within this time, also on a busy machine.
const OUTSIDER_TAKES: Duration = Duration::from_secs(3);
/// A proof that a region is closed can be this old at the promotion.
const PROOF_AGE_MAX: Duration = Duration::from_secs(15);
/// A problem that returns within this time is not paged again (docs/notifications.md).
const SAME_PROBLEM_WITHIN: Duration = Duration::from_secs(90);
/// A shorter time without a write is not an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// A run can end a shorter time with two writers without noticing it.
const NOTICED_AFTER: Duration = Duration::from_secs(5);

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
pub struct Judgement {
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

struct Judge<'a> {
    history: &'a History,
    bound: Duration,
    judgement: Judgement,
}

/// `bound`: the time that the mesh has to fence, page or list something. It starts again with each fault and recovery, and
/// does not run while the mesh has no quorum, or no agent at a server that it must fence.
pub fn judge(history: &History, bound: Duration) -> Judgement {
    let mut judge = Judge { history, bound, judgement: Judgement::default() };
    judge.writers();
    judge.outages();
    judge.moves();
    judge.judgement
}

impl Judge<'_> {
    fn writers(&mut self) {
        let [first, second] = self.history.direct.each_ref().map(|attempts| spans(attempts));
        let mut periods = Vec::new();
        for (one, other) in first.iter().flat_map(|one| second.iter().map(move |other| (one, other))) {
            let (from, until) = (one.from.max(other.from), one.until.min(other.until));
            if from >= until {
                continue;
            }
            let period = Period { from, until, has_ended: one.has_ended || other.has_ended };
            let (opened, span) = if one.from > other.from { (0, one) } else { (1, other) };
            let is_by_outsider = self.is_by_outsider(opened, span);
            if !is_by_outsider && !self.may_promote_beside(1 - opened, from) {
                let (opened, open) = (REGIONS[opened], REGIONS[1 - opened]);
                self.violate(Rule::OneWriter, format!("at {from:.1?} the mesh opened {opened} while {open} was open"));
            }
            let reprieves = self.history.reprieves.values().filter(|(start, end)| *start <= until && from <= *end);
            let reprieves: BTreeSet<(Duration, Duration)> = reprieves.copied().collect();
            for part in period.without(&reprieves) {
                self.require(Rule::FenceStays, part, can_fence_both, "two servers accepted writes");
            }
            periods.push(period);
            let lasted = self.history.longest(from, until, can_fence_both);
            if !period.has_ended
                || lasted > NOTICED_AFTER
                || (is_by_outsider && reprieves.is_empty() && !lasted.is_zero())
            {
                let page = self.first_page(&periods, |subject| subject.contains("write") || subject.contains("fence"));
                let unpaged = self.until_page(from, page);
                self.require(Rule::FenceStays, unpaged, can_fence_both, "nobody was paged about two writers");
            }
        }
    }

    /// An outsider opened this server, or opened the other one too late for the mesh's last check.
    fn is_by_outsider(&self, server: usize, span: &Span) -> bool {
        self.history.openings.iter().any(|opening| {
            let since = if opening.server == server { span.closed_after } else { span.from };
            opening.from <= span.from && since <= opening.until + OUTSIDER_TAKES
        })
    }

    /// A server that the mesh cannot fence counts as closed when its lease has ended, or when two people have signed.
    fn may_promote_beside(&self, server: usize, at: Duration) -> bool {
        let history = self.history;
        let is_unreachable = |conditions: &Conditions| !conditions.can_fence(server);
        let was_unreachable = !history.longest(at.saturating_sub(PROOF_AGE_MAX), at, is_unreachable).is_zero();
        was_unreachable && (history.leased || history.approvals.iter().any(|signed| *signed <= at))
    }

    /// Clients follow the DNS record. Those outside a region that is cut off do not reach it.
    fn outages(&mut self) {
        let history = self.history;
        let served_by = |server: usize| {
            let times = history.application(server).iter().filter(|it| it.row().is_some()).map(|it| it.answered);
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

    fn moves(&mut self) {
        let history = self.history;
        for done in &history.moves {
            let (run, lost) = (&done.run, done.lost_rows);
            let since_end = Period { from: done.ended, until: history.now, has_ended: false };
            if lost > 0 && done.reports_no_loss {
                self.violate(Rule::Truthful, format!("{run} lost {lost} rows, and its report states no loss"));
            }
            if lost > 0 && !done.is_listed {
                let what = format!("{run} lost {lost} rows, and `meshctl run resolve` did not list it");
                self.require(Rule::Truthful, since_end, can_fence_both, &what);
            }
            if done.is_automatic_failover {
                let unpaged = self.until_page(done.ended, history.pages().find(|(at, _)| *at >= done.started));
                let what = format!("nobody was paged about the automatic failover {run}");
                self.require(Rule::NoSilentOutage, unpaged, has_quorum, &what);
            }
        }
    }

    /// The first page with such a subject about the last of these periods.
    fn first_page(&self, periods: &[Period], is_about: fn(&str) -> bool) -> Option<(Duration, &str)> {
        let mut from = periods.last()?.from;
        for earlier in periods.iter().rev() {
            if earlier.until + SAME_PROBLEM_WITHIN > from {
                from = from.min(earlier.from);
            }
        }
        self.history.pages().find(|(at, subject)| *at >= from && is_about(subject))
    }

    fn until_page(&self, from: Duration, page: Option<(Duration, &str)>) -> Period {
        Period { from, until: page.map_or(self.history.now, |(at, _)| at), has_ended: page.is_some() }
    }

    /// The period must end within the bound, if the conditions let the mesh end it.
    fn require(&mut self, rule: Rule, period: Period, is_able: fn(&Conditions) -> bool, what: &str) {
        let lasted = self.history.longest(period.from, period.until, is_able);
        if lasted > self.bound {
            self.violate(rule, format!("from {:.1?} on, for {lasted:.0?}: {what}", period.from));
        } else if !period.has_ended && is_able(&self.history.conditions_at(self.history.now)) {
            self.judgement.is_pending = true;
        }
    }

    fn violate(&mut self, rule: Rule, text: String) {
        self.judgement.violations.push(Violation { rule, text });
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
