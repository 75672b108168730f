//! ColdStart: after a total power loss there is soon a leader with a session for every agent, reconnects respect the
//! backoff, and no healthy service fails over.

use crate::world::World;
use crate::{Micros, SECOND};

/// An attempt takes a round trip at least, and every third is followed by a pause of half a second.
const CONNECT_ATTEMPTS_MAX: u32 = 20;
/// The window in which attempts are counted.
const ATTEMPT_WINDOW: Micros = 10 * SECOND;

pub struct ColdStart {
    last: Micros,
    connect_attempts: Vec<u32>,
    ended: bool,
}

impl World {
    pub fn record_cold_start(&mut self, last: Micros) {
        self.record_coverage("a cold start");
        self.checker.cold_start = Some(ColdStart { last, connect_attempts: vec![0; self.agents.len()], ended: false });
    }

    pub fn check_connect_rate(&mut self, agent: usize) {
        let now = self.now;
        let Some(cold_start) =
            self.checker.cold_start.as_mut().filter(|cold_start| now < cold_start.last + ATTEMPT_WINDOW)
        else {
            return;
        };
        cold_start.connect_attempts[agent] += 1;
        if cold_start.connect_attempts[agent] == CONNECT_ATTEMPTS_MAX + 1 {
            self.record_violation(
                "ColdStart",
                format!("agent {agent} tried to connect {CONNECT_ATTEMPTS_MAX} times within seconds"),
            );
        }
    }

    pub fn check_cold_start_recovery(&mut self) {
        if self.leader().is_none() {
            self.record_violation("ColdStart", "there is no leader".to_owned());
        }
        let disconnected = (0..self.agents.len())
            .filter(|agent| self.agents[*agent].conn.as_ref().is_none_or(|conn| !conn.welcomed))
            .collect::<Vec<_>>();
        if !disconnected.is_empty() {
            self.record_violation("ColdStart", format!("agents {disconnected:?} have no session"));
        }
    }

    /// Something begins automatically.
    pub fn check_cold_start(&mut self) {
        if self.checker.cold_start.as_ref().is_some_and(|cold_start| !cold_start.ended) {
            self.record_violation("ColdStart", "a failover from a healthy region".to_owned());
        }
    }

    pub fn record_cold_start_end(&mut self) {
        if let Some(cold_start) = &mut self.checker.cold_start {
            cold_start.ended = true;
        }
    }
}
