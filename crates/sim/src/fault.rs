//! What goes wrong, from when until when; and whether it did.

use crate::config::AGENTS_PER_REGION;
use crate::consensus::HEARTBEAT;
use crate::event::{Event, Process};
use crate::net::Direction;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// A fault that met nothing is tried again after this time.
const RETRY_DELAY: Micros = 7 * SECOND;
/// A run that somebody begins makes a call within this time.
const RUN_WITHIN: Micros = 40 * SECOND;
/// A shorter fault would hit nothing.
const DURATION_MIN: Micros = 3 * SECOND;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    Cut(Vec<Direction>),
    Slow(Vec<Direction>, Micros),
    /// Packets that are lost, per thousand.
    Lossy(Vec<Direction>, u64),
    /// Unordered messages that are duplicated, and that are overtaken, per thousand.
    Duplicates(Vec<Direction>, u64),
    /// Alternates between cut and connected, for the given times.
    Flap(Vec<Direction>, Micros),
    /// A workload that is dead.
    Down(usize),
    /// A workload that fails this many checks per thousand.
    Flaky(usize, u64),
    /// A workload that answers late by up to this.
    SlowResponses(usize, Micros),
    /// A process that is paused while all clocks continue.
    Pause(Process),
    /// A machine that is suspended: its monotonic clock stops.
    Suspend(Process),
    /// A machine whose clocks all stop.
    Freeze(Process),
    Crash(Process),
    /// An agent dies at this point of its work, and is back after the given time.
    CrashAt(CrashPoint, Micros),
    /// An agent's host goes permanently. Another one takes its place, under another name and with an empty disk.
    Replaced(usize),
    /// An agent starts again with an empty disk under its name. Later its host gets another name.
    Wiped(usize),
    /// Clients hold connections to the region's lease endpoints open, and send nothing.
    SilentClients(usize),
    /// A coordinator that comes back without its disk.
    DiskLost(usize),
    /// The wall clock jumps, in milliseconds.
    ClockStep(Process, i64),
    /// All clocks of a machine run faster by this many parts per million.
    ClockDrift(Process, i64),
    DnsOutage(usize),
    SlowDisk(Process, Micros),
    RepliesLost(u64),
    CallsLate(u64),
    ProviderErrors(u64),
}

/// Between two of the things that an executor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// The intent is in the journal, nothing was checked.
    Accepted,
    /// The call is in the journal, and was not sent.
    Journalled,
    /// It was sent; nobody knows what becomes of it.
    Sent,
    /// The provider has carried it out; its answer is on the way.
    Applied,
    /// The call's end is in the journal.
    Ended,
    /// The outcome is in the journal, and was not reported.
    Finished,
}

pub const CRASH_POINTS: [CrashPoint; 6] = [
    CrashPoint::Accepted,
    CrashPoint::Journalled,
    CrashPoint::Sent,
    CrashPoint::Applied,
    CrashPoint::Ended,
    CrashPoint::Finished,
];

impl Fault {
    /// Whether the fault takes effect only on a call or a write.
    const fn needs_run(&self) -> bool {
        matches!(
            self,
            Self::Duplicates(..)
                | Self::CrashAt(..)
                | Self::SlowDisk(..)
                | Self::RepliesLost(_)
                | Self::CallsLate(_)
                | Self::ProviderErrors(_)
        )
    }

    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Cut(_) => "cut",
            Self::Slow(..) => "slow-link",
            Self::Lossy(..) => "lossy-link",
            Self::Duplicates(..) => "duplicates-and-reordering",
            Self::Flap(..) => "flap",
            Self::Down(_) => "workload-down",
            Self::Flaky(..) => "probe-failures",
            Self::SlowResponses(..) => "late-answers",
            Self::Pause(_) => "pause",
            Self::Suspend(_) => "suspend",
            Self::Freeze(_) => "freeze",
            Self::Crash(_) => "crash",
            Self::CrashAt(CrashPoint::Accepted, _) => "crash-after-intent",
            Self::CrashAt(CrashPoint::Journalled, _) => "crash-between-journal-and-call",
            Self::CrashAt(CrashPoint::Sent, _) => "crash-after-call",
            Self::CrashAt(CrashPoint::Applied, _) => "crash-before-answer",
            Self::CrashAt(CrashPoint::Ended, _) => "crash-after-answer",
            Self::CrashAt(CrashPoint::Finished, _) => "crash-after-outcome",
            Self::Replaced(_) => "agent-replaced",
            Self::Wiped(_) => "agent-without-its-journal",
            Self::SilentClients(_) => "silent-clients",
            Self::DiskLost(_) => "disk-lost",
            Self::ClockStep(..) => "clock-step",
            Self::ClockDrift(..) => "clock-rate",
            Self::DnsOutage(_) => "no-name-server",
            Self::SlowDisk(..) => "slow-disk",
            Self::RepliesLost(_) => "replies-lost",
            Self::CallsLate(_) => "calls-late",
            Self::ProviderErrors(_) => "provider-errors",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    pub fault: Fault,
    pub from: Micros,
    pub until: Micros,
}

/// Links that are named of many.
const LINKS_LISTED_MAX: usize = 3;

impl ScheduledFault {
    /// For people: of many links the first.
    pub fn summary(&self) -> String {
        let mut fault = self.fault.clone();
        let mut more = 0;
        if let Fault::Cut(links)
        | Fault::Slow(links, _)
        | Fault::Lossy(links, _)
        | Fault::Duplicates(links, _)
        | Fault::Flap(links, _) = &mut fault
        {
            more = links.len().saturating_sub(LINKS_LISTED_MAX);
            links.truncate(LINKS_LISTED_MAX);
        }
        let others = if more > 0 { format!(" and {more} links more") } else { String::new() };
        format!("{:>9} to {:>9} ms  {fault:?}{others}", self.from / MILLI, self.until / MILLI)
    }
}

impl World {
    pub fn schedule_fault(&mut self, scheduled: ScheduledFault) {
        let index = self.faults.len();
        self.at(scheduled.from, Event::Fault { index, begins: true });
        self.at(scheduled.until, Event::Fault { index, begins: false });
        self.faults.push(scheduled);
        self.hits_before.push(0);
        self.fired.push(false);
    }

    /// Reschedules a fault that had no effect while there is time, because every planned fault must fire.
    fn reschedule(&mut self, index: usize) -> bool {
        let ScheduledFault { fault, from, until } = self.faults[index].clone();
        if self.fired[index] || self.heals_at == Micros::MAX || matches!(fault, Fault::Flap(..)) {
            return false;
        }
        let needs_run = fault.needs_run();
        let begins = self.now + if needs_run { 1 } else { RETRY_DELAY };
        let duration = if needs_run { RUN_WITHIN } else { (until - from).max(RETRY_DELAY) };
        let ends = (begins + duration).min(self.heals_at);
        if ends < begins + DURATION_MIN {
            return false;
        }
        if needs_run {
            self.trigger_run();
        }
        if let (Fault::SlowDisk(Process::Agent(_), by), Some(leader)) = (fault, self.leader()) {
            // The leader writes whenever anything is decided.
            self.faults[index].fault = Fault::SlowDisk(Process::Node(leader), by);
        }
        (self.faults[index].from, self.faults[index].until) = (begins, ends);
        self.at(begins, Event::Fault { index, begins: true });
        self.at(ends, Event::Fault { index, begins: false });
        true
    }

    /// A process that is dead or is paused already does not pause or die once more.
    fn has_no_target(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Pause(process) | Fault::Suspend(process) | Fault::Freeze(process) => match process {
                Process::Agent(agent) => !self.agents[*agent].alive || self.agents[*agent].paused,
                Process::Node(node) => !self.nodes[*node].is_running(),
            },
            Fault::Crash(Process::Agent(agent)) | Fault::Replaced(agent) | Fault::Wiped(agent) => {
                !self.agents[*agent].alive
            }
            Fault::Crash(Process::Node(node)) => !self.nodes[*node].alive,
            _ => false,
        }
    }

    /// It did what it was planned for.
    pub fn mark_fired(&mut self, index: usize) {
        if !std::mem::replace(&mut self.fired[index], true) {
            *self.counts.faults.entry(self.faults[index].fault.kind()).or_default() += 1;
        }
    }

    pub fn toggle_fault(&mut self, index: usize, begins: bool) {
        let ScheduledFault { fault, from, until } = self.faults[index].clone();
        // It was put off.
        if self.now != if begins { from } else { until }
            || begins && self.has_no_target(&fault) && self.reschedule(index)
        {
            return;
        }
        if begins {
            self.hits_before[index] = self.hits(&fault);
            // A coordinator misses the heartbeats, which are no events.
            if let Fault::Pause(Process::Node(_)) | Fault::Suspend(Process::Node(_)) | Fault::Freeze(Process::Node(_)) =
                fault
                && until - from >= HEARTBEAT
            {
                self.mark_fired(index);
            }
        } else if self.hits(&fault) > self.hits_before[index] {
            self.mark_fired(index);
        }
        match &fault {
            Fault::Cut(directions) => self.cut(directions, begins),
            Fault::Slow(directions, by) => {
                let by = i64::try_from(*by).unwrap_or(i64::MAX);
                directions.iter().for_each(|direction| self.net.slow(*direction, if begins { by } else { -by }));
            }
            Fault::Lossy(directions, rate) => {
                let rate = i64::try_from(*rate).unwrap_or(i64::MAX);
                directions.iter().for_each(|direction| self.net.lose(*direction, if begins { rate } else { -rate }));
            }
            Fault::Duplicates(directions, rate) => {
                let rate = i64::try_from(*rate).unwrap_or(i64::MAX);
                directions
                    .iter()
                    .for_each(|direction| self.net.duplicate(*direction, if begins { rate } else { -rate }));
            }
            Fault::Flap(directions, half_period) => {
                self.count(begins, |world| &mut world.flapping);
                if begins {
                    self.cut(directions, true);
                    self.flapped.insert(index);
                    self.after(*half_period, Event::Flip { index, cut: false });
                } else if self.flapped.remove(&index) {
                    self.cut(directions, false);
                }
            }
            Fault::Down(region) => self.count(begins, |world| &mut world.cloud.servers[*region].down),
            Fault::Flaky(region, rate) => self.cloud.servers[*region].failure_rate = if begins { *rate } else { 0 },
            Fault::SlowResponses(region, delay) => {
                self.cloud.servers[*region].max_delay = if begins { *delay } else { 0 }
            }
            Fault::Pause(process) | Fault::Suspend(process) | Fault::Freeze(process) => {
                if begins {
                    self.pause_process(*process, until);
                } else {
                    self.resume_process(*process, &fault);
                }
            }
            Fault::Crash(process) => self.crash(index, *process, begins),
            Fault::Replaced(agent) => self.replace(index, *agent, begins),
            Fault::Wiped(agent) => self.wipe(index, *agent, begins),
            Fault::SilentClients(region) => {
                self.count(begins, |world| &mut world.cloud.servers[*region].clients);
                if self.cloud.servers[*region].proxy_open {
                    self.mark_fired(index);
                }
            }
            Fault::DiskLost(node) => self.toggle_disk_loss(index, *node, begins),
            Fault::ClockStep(process, by) => {
                self.clocks(*process).wall_offset +=
                    if begins { *by } else { -*by } * i64::try_from(MILLI).unwrap_or(1);
                self.mark_fired(index);
            }
            Fault::ClockDrift(process, by) => {
                let now = self.now;
                self.clocks(*process).drift(now, if begins { *by } else { -*by });
                self.mark_fired(index);
            }
            Fault::DnsOutage(region) => {
                for agent in self.agents_in(*region) {
                    self.count(begins, |world| &mut world.agents[agent].dns_faults);
                }
            }
            Fault::SlowDisk(process, by) => {
                let fsync = if begins { *by } else { self.config.fsync };
                match process {
                    Process::Agent(agent) => self.agents[*agent].fsync = fsync,
                    Process::Node(node) => self.nodes[*node].fsync = fsync,
                }
            }
            Fault::RepliesLost(rate) => self.cloud.replies_lost = if begins { *rate } else { 0 },
            Fault::CallsLate(rate) => self.cloud.calls_late = if begins { *rate } else { 0 },
            Fault::ProviderErrors(rate) => self.cloud.errors = if begins { *rate } else { 0 },
            Fault::CrashAt(..) if begins => self.pending_crashes.push(index),
            Fault::CrashAt(..) => self.pending_crashes.retain(|other| *other != index),
        }
        self.handle_topology_change();
        if !begins {
            self.reschedule(index);
        }
    }

    /// What the fault has met so far, where that can be counted.
    fn hits(&self, fault: &Fault) -> u64 {
        match fault {
            Fault::Cut(links)
            | Fault::Slow(links, _)
            | Fault::Lossy(links, _)
            | Fault::Duplicates(links, _)
            | Fault::Flap(links, _) => self.net.hits_on(links),
            Fault::Down(region) | Fault::Flaky(region, _) | Fault::SlowResponses(region, _) => {
                self.cloud.servers[*region].fault_hits
            }
            Fault::Pause(process) | Fault::Suspend(process) | Fault::Freeze(process) => {
                self.deferred[self.process_index(*process)]
            }
            Fault::DnsOutage(region) => {
                let agents = region * AGENTS_PER_REGION..(region + 1) * AGENTS_PER_REGION;
                self.agents[agents].iter().map(|agent| agent.failed_lookups).sum()
            }
            Fault::SlowDisk(Process::Agent(agent), _) => self.agents[*agent].writes,
            Fault::SlowDisk(Process::Node(node), _) => self.nodes[*node].syncs,
            Fault::RepliesLost(_) => self.counts.replies_lost,
            Fault::CallsLate(_) => self.counts.calls_late,
            Fault::ProviderErrors(_) => self.counts.provider_errors,
            Fault::Crash(_)
            | Fault::CrashAt(..)
            | Fault::Replaced(_)
            | Fault::Wiped(_)
            | Fault::SilentClients(_)
            | Fault::DiskLost(_)
            | Fault::ClockStep(..)
            | Fault::ClockDrift(..) => 0,
        }
    }

    fn count(&mut self, begins: bool, counter: impl Fn(&mut Self) -> &mut u32) {
        let count = counter(self);
        *count = if begins { *count + 1 } else { count.saturating_sub(1) };
    }

    fn cut(&mut self, directions: &[Direction], cut: bool) {
        for direction in directions {
            if cut { self.net.cut(*direction) } else { self.net.heal(*direction) }
        }
    }

    pub fn flip(&mut self, index: usize, cut: bool) {
        let ScheduledFault { fault: Fault::Flap(directions, half_period), until, .. } = self.faults[index].clone()
        else {
            return;
        };
        if self.now >= until {
            return;
        }
        let changes = if cut { self.flapped.insert(index) } else { self.flapped.remove(&index) };
        if changes {
            self.cut(&directions, cut);
        }
        self.after(half_period, Event::Flip { index, cut: !cut });
        self.handle_topology_change();
    }

    fn pause_process(&mut self, process: Process, until: Micros) {
        match process {
            Process::Agent(agent) => {
                self.agents[agent].paused = true;
                self.agents[agent].resumes_at = self.agents[agent].resumes_at.max(until);
            }
            Process::Node(node) => {
                self.nodes[node].paused = true;
                self.nodes[node].resumes_at = self.nodes[node].resumes_at.max(until);
            }
        }
    }

    fn resume_process(&mut self, process: Process, fault: &Fault) {
        let paused_for = self
            .faults
            .iter()
            .find(|scheduled| scheduled.fault == *fault && scheduled.until == self.now)
            .map_or(0, |scheduled| scheduled.until - scheduled.from);
        let (resumes_at, now) = match process {
            Process::Agent(agent) => (self.agents[agent].resumes_at, self.now),
            Process::Node(node) => (self.nodes[node].resumes_at, self.now),
        };
        match fault {
            Fault::Suspend(_) => self.clocks(process).suspended += paused_for,
            Fault::Freeze(_) => self.clocks(process).frozen += paused_for,
            _ => {}
        }
        if let (Process::Agent(agent), Fault::Pause(_) | Fault::Suspend(_)) = (process, fault) {
            self.record_pause(agent, now - paused_for);
        }
        if resumes_at > now {
            return;
        }
        match process {
            Process::Agent(agent) => self.agents[agent].paused = false,
            Process::Node(node) => self.nodes[node].paused = false,
        }
    }

    fn crash(&mut self, index: usize, process: Process, begins: bool) {
        match (process, begins) {
            (Process::Agent(agent), true) if self.agents[agent].alive => self.crash_agent(agent),
            // A process that was dead before is not brought back by this.
            (_, false) if !self.fired[index] => return,
            (Process::Agent(agent), false) if !self.agents[agent].alive => self.start_agent(agent),
            (Process::Node(node), true) if self.nodes[node].alive => self.crash_node(node),
            (Process::Node(node), false) if !self.nodes[node].alive => self.start_node(node),
            _ => return,
        }
        self.mark_fired(index);
    }

    fn replace(&mut self, index: usize, agent: usize, begins: bool) {
        if begins && self.agents[agent].alive {
            self.rename_agent(agent);
            self.crash_agent(agent);
            self.wipe_disk(agent);
            self.mark_fired(index);
        } else if !begins && self.fired[index] && !self.agents[agent].alive {
            self.start_agent(agent);
        }
    }

    fn wipe(&mut self, index: usize, agent: usize, begins: bool) {
        if begins && !self.agents[agent].alive || !begins && !self.fired[index] {
            return;
        }
        if !begins {
            self.rename_agent(agent);
        }
        self.crash_agent(agent);
        self.wipe_disk(agent);
        self.start_agent(agent);
        self.mark_fired(index);
    }

    fn toggle_disk_loss(&mut self, index: usize, node: usize, begins: bool) {
        if !begins {
            if self.fired[index] {
                self.start_node(node);
            }
        } else if self.nodes[node].alive && self.nodes.iter().all(|node| node.voter) {
            self.lose_disk(node);
            self.mark_fired(index);
        }
    }

    /// Whether a pending crash fires at this point.
    pub fn crashes_here(&mut self, agent: usize, at: CrashPoint) -> bool {
        let matches_point =
            |index: &&usize| matches!(self.faults[**index].fault, Fault::CrashAt(point, _) if point == at);
        let Some(index) = self.pending_crashes.iter().find(matches_point).copied().filter(|_| self.agents[agent].alive)
        else {
            return false;
        };
        let Fault::CrashAt(_, downtime) = self.faults[index].fault else { return false };
        self.pending_crashes.retain(|other| *other != index);
        self.mark_fired(index);
        self.crash_agent(agent);
        let epoch = self.agents[agent].epoch;
        self.after(downtime, Event::Restart { agent, epoch });
        true
    }

    pub fn restart(&mut self, agent: usize, epoch: u32) {
        if !self.agents[agent].alive && self.agents[agent].epoch == epoch {
            self.start_agent(agent);
        }
    }

    fn clocks(&mut self, process: Process) -> &mut crate::clock::Clocks {
        match process {
            Process::Agent(agent) => &mut self.agents[agent].clocks,
            Process::Node(node) => &mut self.nodes[node].clocks,
        }
    }

    /// Kinds of planned faults that never did anything.
    pub fn unfired(&self) -> impl Iterator<Item = &'static str> {
        let scheduled = self.faults.iter().zip(&self.fired);
        scheduled
            .filter(|(scheduled, fired)| !**fired && scheduled.until <= self.now)
            .map(|(scheduled, _)| scheduled.fault.kind())
    }
}

/// Long enough for everybody to be back: sessions, an election, a run.
pub const RECOVERY_TIME: Micros = 150 * SECOND;
