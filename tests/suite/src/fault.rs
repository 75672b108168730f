//! Faults of a network, or of the processes on it, that begin, do something that is counted, and end.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::wan_harness::{Direction, WanHarness};

type Links = fn() -> Vec<Direction>;

/// Between a slow link's delay and the jitter on top of it.
const JITTER_DIVISOR: u32 = 5;
/// Times that a flapping link is cut at least.
const FLAPS: u32 = 3;

#[derive(Clone, Copy)]
pub enum WanFault {
    /// Nothing passes.
    Cut(Links),
    /// Cut and repaired in turn, for so long each.
    Flapping(Links, Duration),
    /// So much more delay each way, and a little jitter.
    Slow(Links, Duration),
    /// So many of a thousand packets are lost.
    Lossy(Links, u16),
    /// Pauses the processes that the function selects, given the leader.
    Stopped(fn(&WanHarness, &str) -> Vec<String>),
    /// Steps the wall clocks of the processes that the function selects, given the leader, by this many seconds.
    ClockStep(fn(&WanHarness, &str) -> Vec<String>, i64),
}

/// A fault that has begun.
pub struct ActiveFault {
    fault: WanFault,
    links: Vec<Direction>,
    before: u64,
    processes: Vec<String>,
}

impl WanHarness {
    pub async fn inject(&self, fault: WanFault) -> ActiveFault {
        let mut active_fault = ActiveFault { fault, links: Vec::new(), before: 0, processes: Vec::new() };
        match fault {
            WanFault::Cut(links)
            | WanFault::Flapping(links, _)
            | WanFault::Slow(links, _)
            | WanFault::Lossy(links, _) => {
                active_fault.links = links();
            }
            WanFault::Stopped(processes) | WanFault::ClockStep(processes, _) => {
                active_fault.processes = processes(self, &self.harness.leader().await);
            }
        }
        active_fault.before = self.hits(&active_fault);
        self.set(&active_fault, true);
        active_fault
    }

    /// Keeps it up for at least so long. A flapping link ends cut.
    pub async fn sustain(&self, active_fault: &ActiveFault, time: Duration) {
        let WanFault::Flapping(_, period) = active_fault.fault else { return tokio::time::sleep(time).await };
        let started_at = Instant::now();
        let mut flaps = 1;
        while flaps < FLAPS || started_at.elapsed() < time {
            tokio::time::sleep(period).await;
            self.set(active_fault, false);
            tokio::time::sleep(period).await;
            self.set(active_fault, true);
            flaps += 1;
        }
    }

    /// What it has done until now: packets that it met, or processes that are paused.
    pub fn fired(&self, active_fault: &ActiveFault) -> u64 {
        self.hits(active_fault) - active_fault.before
    }

    pub fn heal(&self, active_fault: &ActiveFault) {
        self.set(active_fault, false);
    }

    fn set(&self, active_fault: &ActiveFault, on: bool) {
        for (from, to) in &active_fault.links {
            self.wan.set(from, to, |link| match active_fault.fault {
                WanFault::Cut(_) | WanFault::Flapping(..) => link.cut = on,
                WanFault::Slow(_, more) if on => (link.delay, link.jitter) = (link.delay + more, more / JITTER_DIVISOR),
                WanFault::Slow(_, more) => {
                    (link.delay, link.jitter) = (link.delay.saturating_sub(more), Duration::ZERO)
                }
                WanFault::Lossy(_, permille) => link.loss_permille = if on { permille } else { 0 },
                WanFault::Stopped(_) | WanFault::ClockStep(..) => {}
            });
        }
        for name in &active_fault.processes {
            match active_fault.fault {
                WanFault::ClockStep(_, seconds) => self.harness.step_clock(name, if on { seconds } else { 0 }),
                _ => self.harness.signal(name, if on { Signal::STOP } else { Signal::CONT }),
            }
        }
    }

    fn hits(&self, active_fault: &ActiveFault) -> u64 {
        match active_fault.fault {
            WanFault::Cut(_) | WanFault::Flapping(..) => self.sum(&active_fault.links, |counters| counters.cut),
            WanFault::Slow(..) => self.sum(&active_fault.links, |counters| counters.delayed),
            WanFault::Lossy(..) => self.sum(&active_fault.links, |counters| counters.lost),
            WanFault::Stopped(_) => count(&active_fault.processes, |name| self.harness.is_stopped(name)),
            WanFault::ClockStep(..) => count(&active_fault.processes, |name| self.harness.clock_is_stepped(name)),
        }
    }
}

fn count(processes: &[String], predicate: impl Fn(&str) -> bool) -> u64 {
    processes.iter().map(|name| u64::from(predicate(name))).sum()
}
