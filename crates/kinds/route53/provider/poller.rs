//! Decides when to poll Route 53 for a change's sync status. Its API allows few requests, but its name servers have no
//! limit. So the name servers are polled often, and Route 53 as soon as one of them returns the token.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The interval between requests to Route 53 while the name servers show the old token.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between requests to Route 53 when the token is shown, or when the name servers do not answer.
const POLL_INTERVAL: Duration = Duration::from_millis(350);
/// A pause is at least the time already spent divided by this.
const BACKOFF_DIVISOR: u32 = 50;
/// After this many failed queries in a row, the name servers are no longer queried for this change.
const DNS_FAILURES_MAX: u32 = 3;
/// Maximum number of changes that are tracked, and of zones whose name server is cached.
const ENTRIES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct ChangePoller {
    changes: Mutex<BTreeMap<String, PollState>>,
    servers: Mutex<BTreeMap<String, SocketAddr>>,
}

#[derive(Debug)]
struct PollState {
    since: Instant,
    polled_at: Instant,
    is_visible: bool,
    dns_failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PollAction {
    Wait,
    /// Poll Route 53 for the change's status.
    Poll,
    /// The change is probably in sync: poll, and list the records at the same time.
    PollAndList,
}

impl ChangePoller {
    pub(super) fn needs_dns_query(&self, change: &str) -> bool {
        lock(&self.changes).get(change).is_some_and(|state| !state.is_visible && state.dns_failures < DNS_FAILURES_MAX)
    }

    /// The next action for `change`. `is_visible`: whether a name server returned its token, if one responded.
    pub(super) fn next_action(&self, change: &str, is_visible: Option<bool>, now: Instant) -> PollAction {
        let mut changes = lock(&self.changes);
        let Some(state) = changes.get_mut(change) else {
            evict_if_full(&mut changes);
            changes.insert(
                change.to_owned(),
                PollState { since: now, polled_at: now, is_visible: false, dns_failures: 0 },
            );
            return PollAction::Poll;
        };
        match is_visible {
            Some(is_visible) => (state.is_visible, state.dns_failures) = (is_visible, 0),
            None if !state.is_visible => state.dns_failures = state.dns_failures.saturating_add(1),
            None => {}
        }
        if is_visible == Some(true) {
            state.polled_at = now;
            return PollAction::PollAndList;
        }
        let is_dns_unavailable = state.dns_failures >= DNS_FAILURES_MAX;
        let interval = if state.is_visible || is_dns_unavailable { POLL_INTERVAL } else { SLOW_POLL_INTERVAL };
        let pause = interval.max(now.saturating_duration_since(state.since) / BACKOFF_DIVISOR);
        if now.saturating_duration_since(state.polled_at) < pause {
            return PollAction::Wait;
        }
        state.polled_at = now;
        PollAction::Poll
    }

    pub(super) fn server(&self, zone: &str) -> Option<SocketAddr> {
        lock(&self.servers).get(zone).copied()
    }

    pub(super) fn cache_server(&self, zone: &str, server: SocketAddr) {
        let mut servers = lock(&self.servers);
        if servers.len() >= ENTRIES_MAX {
            servers.clear();
        }
        servers.insert(zone.to_owned(), server);
    }
}

fn evict_if_full(changes: &mut BTreeMap<String, PollState>) {
    if changes.len() >= ENTRIES_MAX {
        let oldest = changes.iter().min_by_key(|(_, state)| state.since).map(|(change, _)| change.clone());
        oldest.map(|change| changes.remove(&change));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_polled_slowly_until_its_token_is_visible_and_then_at_once() {
        let (poller, start) = (ChangePoller::default(), Instant::now());
        let next_action = |ms: u64, is_visible| poller.next_action("C1", is_visible, start + Duration::from_millis(ms));
        assert!(!poller.needs_dns_query("C1"), "it is asked for in any case");
        assert_eq!(next_action(0, None), PollAction::Poll);
        assert!(poller.needs_dns_query("C1"));
        let polls = (1..150).filter(|n| next_action(n * 10, Some(false)) == PollAction::Poll).count();
        assert_eq!(polls, 0);
        assert_eq!(next_action(1_510, Some(true)), PollAction::PollAndList);
        assert!(!poller.needs_dns_query("C1"), "it was seen");
        assert_eq!(next_action(1_600, None), PollAction::Wait, "the other name servers lag");
        assert_eq!(next_action(1_860, None), PollAction::Poll);
    }

    #[test]
    fn without_name_servers_a_change_is_polled_at_a_steady_rate() {
        let (poller, start) = (ChangePoller::default(), Instant::now());
        let next_action = |ms: u64, is_visible| poller.next_action("C1", is_visible, start + Duration::from_millis(ms));
        assert_eq!(next_action(0, None), PollAction::Poll);
        assert_eq!([next_action(10, None), next_action(20, None), next_action(30, None)], [PollAction::Wait; 3]);
        assert!(!poller.needs_dns_query("C1"), "three failures are enough");
        let polls: Vec<u64> =
            (4..=210).map(|n| n * 10).filter(|ms| next_action(*ms, None) == PollAction::Poll).collect();
        assert_eq!(polls, [350, 700, 1_050, 1_400, 1_750, 2_100]);
        assert_eq!(next_action(60_000, None), PollAction::Poll);
        assert_eq!(
            [next_action(60_900, None), next_action(61_250, None)],
            [PollAction::Wait, PollAction::Poll],
            "a fiftieth of the time spent"
        );
    }

    #[test]
    fn the_number_of_tracked_changes_is_bounded() {
        let (poller, start) = (ChangePoller::default(), Instant::now());
        for n in 0..2 * ENTRIES_MAX {
            let millis = u64::try_from(n).expect("it is small");
            poller.next_action(&format!("C{n}"), None, start + Duration::from_millis(millis));
        }
        assert_eq!(lock(&poller.changes).len(), ENTRIES_MAX);
        assert!(poller.needs_dns_query(&format!("C{}", 2 * ENTRIES_MAX - 1)), "the newest are kept");
    }
}
