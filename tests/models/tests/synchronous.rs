//! Managed synchronous replication, in every interleaving: one primary, two standbys and three changes of the setting.
//!
//! The rule: once a standby is promoted without approvals, it has every commit that the old primary has confirmed or
//! will ever confirm. Any action may be delayed forever, which covers partitions, crashes and leader changes. Calls
//! outlive their runs, which covers aborts and preemption. Cancelled waits are outside the promise.

#![allow(clippy::indexing_slicing, reason = "a wrong index fails the test")]

use std::collections::BTreeSet;

/// A violation is about one commit, which may be written at any moment.
const COMMITS: u8 = 1;
const CHANGES: usize = 3;
const STANDBYS: [u8; 2] = [0, 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weakening {
    ChangeBeforeCommit,
    NoToken,
    OlderSessionsSurvive,
    TrustShow,
    IgnoreOtherSenders,
    NoCatchUp,
    AcceptLateReport,
    PromoteAnyStandby,
    RebuildKeepsProtection,
    RestoreKeepsProtection,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Over,
    Offered,
    TokenWritten,
    Exclusive,
    Applied,
    Probed {
        position: u8,
    },
    CaughtUp,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    standby: Option<u8>,
    phase: Phase,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The replicated state.
    protected_by: Option<u8>,
    backup: Option<u8>,
    granted: Option<u8>,
    changes: usize,
    is_change_current: bool,
    /// A call's index is its token.
    calls: [Call; CHANGES],
    token: usize,
    setting: Option<u8>,
    /// The checkpointer and each WAL sender reload the setting on their own.
    commits_wait: bool,
    may_confirm: [bool; 2],
    written: u8,
    confirmed: u8,
    flushed: [u8; 2],
    promoted: Option<u8>,
}

struct Model(Option<Weakening>);

impl State {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }
}

impl Model {
    fn has(&self, weakening: Weakening) -> bool {
        self.0 == Some(weakening)
    }

    /// Returns whether a commit can be lost, and whether a promotion with all commits was reached.
    fn explore(&self) -> (bool, bool) {
        let (mut seen, mut queue, mut has_failed_over) = (BTreeSet::new(), vec![State::default()], false);
        while let Some(state) = queue.pop() {
            if let Some(promoted) = state.promoted {
                if state.confirmed > state.flushed[usize::from(promoted)] {
                    return (true, has_failed_over);
                }
                has_failed_over |= state.confirmed == COMMITS;
            }
            let calls = (0..state.changes).filter_map(|token| self.advance_call(state, token));
            let next = servers(state).into_iter().chain(calls).chain(self.coordinators(state));
            queue.extend(next.filter(|next| *next != state && seen.insert(*next)));
        }
        (false, has_failed_over)
    }

    fn coordinators(&self, state: State) -> Vec<State> {
        if state.granted.is_some() {
            let abort = State { granted: state.promoted, ..state };
            return vec![abort, State { promoted: state.granted, ..state }];
        }
        let kept = |weakening| state.protected_by.filter(|_| self.has(weakening));
        let restored = State { protected_by: state.backup, is_change_current: false, ..state };
        let mut next = vec![restored, State { backup: kept(Weakening::RestoreKeepsProtection), ..state }];
        for standby in [None, Some(0), Some(1)].into_iter().filter(|_| state.changes < CHANGES) {
            next.push(state.with(|next| {
                next.calls[state.changes] = Call { standby, phase: Phase::Offered };
                (next.changes, next.is_change_current) = (state.changes + 1, true);
                next.protected_by = kept(Weakening::ChangeBeforeCommit);
            }));
        }
        for standby in STANDBYS {
            let protects = state.protected_by == Some(standby);
            if protects || kept(Weakening::PromoteAnyStandby).is_some() {
                next.push(State { granted: Some(standby), is_change_current: false, ..state });
            }
            next.push(state.with(|next| {
                (next.flushed[usize::from(standby)], next.is_change_current) = (0, false);
                next.protected_by.take_if(|_| protects && !self.has(Weakening::RebuildKeepsProtection));
            }));
        }
        next
    }

    fn advance_call(&self, mut state: State, token: usize) -> Option<State> {
        let Call { standby, phase } = state.calls[token];
        let may_report =
            (state.is_change_current && token + 1 == state.changes) || self.has(Weakening::AcceptLateReport);
        let phase = match phase {
            Phase::Over => return None,
            Phase::Offered if token < state.token && !self.has(Weakening::NoToken) => Phase::Over,
            Phase::Offered => {
                state.token = token;
                Phase::TokenWritten
            }
            Phase::TokenWritten => {
                let has_session = |call: &&mut Call| matches!(call.phase, Phase::TokenWritten | Phase::Exclusive);
                if !self.has(Weakening::OlderSessionsSurvive) {
                    state.calls[..token].iter_mut().filter(has_session).for_each(|call| *call = Call::default());
                }
                Phase::Exclusive
            }
            Phase::Exclusive => {
                state.setting = standby;
                if may_report && standby.is_some() { Phase::Applied } else { Phase::Over }
            }
            Phase::Applied | Phase::Probed { .. } | Phase::CaughtUp if !may_report => Phase::Over,
            Phase::Applied => {
                let waits = state.commits_wait || self.has(Weakening::TrustShow);
                let is_alone = !state.may_confirm[usize::from(1 - standby?)] || self.has(Weakening::IgnoreOtherSenders);
                (state.setting == standby && waits && is_alone).then_some(Phase::Probed { position: state.written })?
            }
            Phase::Probed { position } => {
                let has_all = state.flushed[usize::from(standby?)] >= position;
                (has_all || self.has(Weakening::NoCatchUp)).then_some(Phase::CaughtUp)?
            }
            Phase::CaughtUp => {
                (state.protected_by, state.is_change_current) = (standby, false);
                Phase::Over
            }
        };
        state.calls[token] = Call { standby: standby.filter(|_| phase != Phase::Over), phase };
        Some(state)
    }
}

/// The old primary is never fenced.
fn servers(state: State) -> Vec<State> {
    let mut next = vec![
        State { written: COMMITS.min(state.written + 1), ..state },
        State { commits_wait: state.setting.is_some(), ..state },
    ];
    if !state.commits_wait {
        next.push(State { confirmed: state.written, ..state });
    }
    for (nth, standby) in STANDBYS.into_iter().enumerate() {
        next.push(state.with(|next| next.may_confirm[nth] = state.setting == Some(standby)));
        if state.promoted != Some(standby) {
            next.push(state.with(|next| next.flushed[nth] = state.written.min(state.flushed[nth] + 1)));
        }
        // A reply may arrive after the promotion.
        if state.may_confirm[nth] {
            next.push(State { confirmed: state.confirmed.max(state.flushed[nth]), ..state });
        }
    }
    next
}

#[test]
fn the_promoted_standby_has_every_confirmed_commit() {
    assert_eq!(Model(None).explore(), (false, true));
}

#[test]
fn every_weaker_protocol_loses_a_commit() {
    for weakening in [
        Weakening::ChangeBeforeCommit,
        Weakening::NoToken,
        Weakening::OlderSessionsSurvive,
        Weakening::TrustShow,
        Weakening::IgnoreOtherSenders,
        Weakening::NoCatchUp,
        Weakening::AcceptLateReport,
        Weakening::PromoteAnyStandby,
        Weakening::RebuildKeepsProtection,
        Weakening::RestoreKeepsProtection,
    ] {
        assert!(Model(Some(weakening)).explore().0, "{weakening:?}");
    }
}
