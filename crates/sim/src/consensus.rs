//! A replicated log: elections with pre-vote, quorum commit, an isolated old leader that still believes, ReadIndex.
//!
//! Heartbeats are not events: a follower receives them as long as it and its leader run and are connected, so only a
//! topology change starts an election timer. Everything that a commit needs is a message.

use std::rc::Rc;

use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::{AppliedCommand, ClusterState, Command};

use crate::audit::Audit;
use crate::clock::Clocks;
use crate::config::{AGENTS_PER_REGION, REGIONS_MAX, offset_intent_seqs};
use crate::coordinator::LeaderState;
use crate::event::{Entry, Event, Log};
use crate::net::{Component, Endpoint};
use crate::plant::Bug;
use crate::plant::inject::inject_at_bootstrap;
use crate::rng::Rng;
use crate::world::World;
use crate::{MILLI, Micros};

/// Of what was committed before the world begins.
pub const BOOTSTRAP_TERM: u64 = 1;
pub const HEARTBEAT: Micros = 300 * MILLI;
const ELECTION_MIN: Micros = 1_000 * MILLI;
const ELECTION_MAX: Micros = 1_500 * MILLI;
/// A ReadIndex that takes longer is given up.
const READ_MAX: Micros = 3_000 * MILLI;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    Leader,
}

pub struct Node {
    pub alive: bool,
    pub paused: bool,
    pub resumes_at: Micros,
    pub epoch: u32,
    pub clocks: Clocks,
    pub term: u64,
    pub role: Role,
    /// False from the loss of its disk until a quorum has taken it up again, with a new name: it neither votes nor counts.
    pub voter: bool,
    /// Writes that it made.
    pub syncs: u64,
    pub leader: Option<usize>,
    pub log: Log,
    /// Entries that are on its disk.
    pub synced: usize,
    pub commit: usize,
    pub cluster: ClusterState,
    pub applied: usize,
    /// Of a leader: what each node has on disk.
    matched: Vec<usize>,
    known_commit: Vec<usize>,
    resending: bool,
    silent_since: Option<Micros>,
    election_timer: u32,
    /// Its time is that of its wall clock.
    pub clock_in_sync: bool,
    /// The last stamp and the steady clock then.
    last_stamp: Option<(u64, Micros)>,
    pub fsync: Micros,
    pub audit: Audit,
    /// Commands that its audit has seen.
    pub audited_commands: usize,
    pub leader_state: LeaderState,
}

impl Node {
    pub fn new(clocks: Clocks, log: Log, cluster: ClusterState, fsync: Micros, nodes: usize) -> Self {
        let len = log.len();
        Self {
            alive: true,
            paused: false,
            resumes_at: 0,
            epoch: 0,
            clocks,
            term: 1,
            role: Role::Follower,
            voter: true,
            syncs: 0,
            leader: None,
            log,
            synced: len,
            commit: len,
            cluster,
            applied: len,
            matched: vec![0; nodes],
            known_commit: vec![0; nodes],
            resending: false,
            silent_since: None,
            election_timer: 0,
            clock_in_sync: false,
            last_stamp: None,
            fsync,
            audit: Audit::default(),
            audited_commands: 0,
            leader_state: LeaderState::new(nodes * AGENTS_PER_REGION),
        }
    }

    pub fn is_running(&self) -> bool {
        self.alive && !self.paused
    }

    fn last(&self) -> (u64, usize) {
        (self.log.last().map_or(0, |entry| entry.term), self.log.len())
    }

    /// The mesh's time, as `coordinator/src/clock.rs` computes it.
    pub fn mesh_time(&mut self, now: Micros) -> Timestamp {
        let stamp = self.clocks.stamp(now);
        let wall = duration_micros(stamp.realtime);
        let monotonic = duration_micros(stamp.monotonic);
        let estimate = match self.last_stamp {
            None => wall,
            // Of a turn that is played late.
            Some((before, at)) if monotonic < at => return Timestamp::from_millis(before / 1_000),
            Some((before, at)) => {
                let elapsed = monotonic.saturating_sub(at);
                wall.clamp(before + elapsed / 2, before + elapsed + elapsed / 8)
            }
        };
        let estimate = estimate.max(self.cluster.now.as_millis() * 1_000);
        self.clock_in_sync = estimate == wall;
        self.last_stamp = Some((estimate, monotonic));
        Timestamp::from_millis(estimate / 1_000)
    }

    /// The latest that its mesh time can be.
    pub fn latest_time(&self, now: Micros) -> Timestamp {
        let stamp = self.clocks.stamp(now);
        let (wall, monotonic) = (duration_micros(stamp.realtime), duration_micros(stamp.monotonic));
        let last_stamp = self.last_stamp.map_or(0, |(before, at)| before + monotonic.saturating_sub(at) * 9 / 8);
        Timestamp::from_millis(wall.max(last_stamp) / 1_000).max(self.cluster.now)
    }

    pub fn reset_time(&mut self) {
        self.last_stamp = None;
    }
}

fn duration_micros(duration: std::time::Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or_else(|_| duration_millis(duration) * 1_000)
}

pub const fn coordinator(region: usize) -> Endpoint {
    Endpoint { region, component: Component::Coordinator }
}

impl World {
    pub fn quorum(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        self.net.is_connected(coordinator(one), coordinator(other))
    }

    fn receives_heartbeats(&self, node: usize) -> bool {
        let Some(leader) = self.nodes[node].leader else { return false };
        if leader == node {
            return self.nodes[node].role == Role::Leader;
        }
        let peer = &self.nodes[leader];
        peer.is_running()
            && peer.role == Role::Leader
            && peer.term >= self.nodes[node].term
            && self.is_linked(node, leader)
    }

    /// After a change of links or processes, finds followers that lost their leader and old leaders that learn of a
    /// newer one.
    pub fn handle_topology_change(&mut self) {
        self.record_quorum();
        for node in 0..self.nodes.len() {
            if !self.nodes[node].alive || self.nodes[node].role == Role::Leader {
                continue;
            }
            if self.receives_heartbeats(node) {
                self.nodes[node].silent_since = None;
            } else if self.nodes[node].silent_since.is_none() {
                if let Some(leader) = self.nodes[node].leader {
                    // What the cut kept from it were heartbeats.
                    self.net.try_connect(coordinator(leader), coordinator(node));
                }
                self.nodes[node].silent_since = Some(self.now);
                self.nodes[node].election_timer += 1;
                self.start_election_timer(node);
            }
        }
        for old in 0..self.nodes.len() {
            let term = self.nodes[old].term;
            if !self.nodes[old].is_running() || self.nodes[old].role != Role::Leader {
                continue;
            }
            let newer = (0..self.nodes.len()).filter(|other| {
                self.nodes[*other].is_running() && self.nodes[*other].term > term && self.is_linked(old, *other)
            });
            if let Some(newer) = newer.map(|other| self.nodes[other].term).max() {
                let delay = self.rng.below(HEARTBEAT) + self.config.latency * 2;
                self.after(delay, Event::StepDown { node: old, term, newer });
            }
        }
    }

    fn start_election_timer(&mut self, node: usize) {
        let delay = self.rng.between(ELECTION_MIN, ELECTION_MAX);
        let (epoch, election_timer) = (self.nodes[node].epoch, self.nodes[node].election_timer);
        self.after(delay, Event::ElectionTimeout { node, epoch, election_timer });
    }

    pub fn election_timeout(&mut self, node: usize, epoch: u32, election_timeout: u32) {
        let state = &self.nodes[node];
        if !state.alive
            || !state.voter
            || state.epoch != epoch
            || state.election_timer != election_timeout
            || state.role == Role::Leader
            || self.receives_heartbeats(node)
        {
            return;
        }
        self.start_election_timer(node);
        let votes = self.votes_for(node);
        if votes.len() < self.quorum() {
            return;
        }
        let term = votes.iter().map(|voter| self.nodes[*voter].term).max().unwrap_or_default() + 1;
        for voter in votes {
            self.nodes[voter].term = term;
            if self.nodes[voter].role == Role::Leader {
                self.resign(voter);
            }
        }
        let delay = self.config.latency * 2 + self.nodes[node].fsync;
        let epoch = self.nodes[node].epoch;
        self.after(delay, Event::Elected { node, epoch, term });
    }

    fn votes_for(&self, node: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|voter| self.would_vote(*voter, node)).collect()
    }

    /// Will this silence end in an election?
    pub fn may_be_elected(&self, node: usize, epoch: u32, election_timer: u32) -> bool {
        let state = &self.nodes[node];
        state.alive
            && state.epoch == epoch
            && state.election_timer == election_timer
            && self.votes_for(node).len() >= self.quorum()
    }

    /// Pre-vote: a node that receives a leader's heartbeats refuses.
    fn would_vote(&self, voter: usize, node: usize) -> bool {
        if voter == node {
            return true;
        }
        let state = &self.nodes[voter];
        let waited = state.silent_since.is_some_and(|since| self.now - since >= ELECTION_MIN);
        state.is_running()
            && state.voter
            && self.is_linked(voter, node)
            && state.role != Role::Leader
            && waited
            && !self.receives_heartbeats(voter)
            && (self.nodes[node].last() >= state.last() || self.bug(Bug::ShorterLogWins))
    }

    pub fn handle_elected(&mut self, node: usize, epoch: u32, term: u64) {
        if self.nodes[node].epoch != epoch || self.nodes[node].term != term || self.nodes[node].role == Role::Leader {
            return;
        }
        self.become_leader(node, term);
    }

    pub fn become_leader(&mut self, node: usize, term: u64) {
        let nodes = self.nodes.len();
        self.counts.elections += 1;
        let now = self.now;
        let monotonic = self.nodes[node].clocks.stamp(now).monotonic;
        let state = &mut self.nodes[node];
        state.role = Role::Leader;
        state.term = term;
        state.leader = Some(node);
        state.silent_since = None;
        state.matched = vec![0; nodes];
        state.known_commit = vec![0; nodes];
        let elected = if self.planted_bug == Some(Bug::ElectedForgets) { Default::default() } else { monotonic };
        state.leader_state.begin(term, elected);
        for other in 0..nodes {
            let peer = &mut self.nodes[other];
            if other != node && peer.term == term {
                peer.leader = Some(node);
            }
        }
        self.propose(node, None);
        self.handle_topology_change();
        self.checker.leader_since = now;
        self.read_from_new_leader(node);
    }

    fn resign(&mut self, node: usize) {
        self.nodes[node].role = Role::Follower;
        self.nodes[node].leader = None;
        self.end_leadership(node);
    }

    pub fn step_down(&mut self, node: usize, term: u64, newer: u64) {
        if self.nodes[node].role != Role::Leader || self.nodes[node].term != term {
            return;
        }
        self.nodes[node].term = newer;
        self.resign(node);
        let leader = (0..self.nodes.len())
            .find(|other| self.nodes[*other].role == Role::Leader && self.nodes[*other].term == newer);
        self.nodes[node].leader = leader;
        self.handle_topology_change();
    }

    /// Appends to the leader's log. The index at which the command will be applied, if it ever is.
    pub fn propose(&mut self, node: usize, command: Option<Command>) -> usize {
        let now = self.now;
        let state = &mut self.nodes[node];
        let at = state.mesh_time(now);
        let last = state.log.last().map_or(at, |entry| entry.at);
        let entry = Rc::new(Entry { term: state.term, at: at.max(last), command });
        Rc::make_mut(&mut state.log).push(entry);
        let len = state.log.len();
        self.sync(node, len, None);
        self.replicate(node);
        len
    }

    fn sync(&mut self, node: usize, len: usize, reply: Option<(usize, u64)>) {
        let fsync = self.nodes[node].fsync;
        let delay = fsync / 2 + self.rng.below(fsync + 1);
        let epoch = self.nodes[node].epoch;
        self.nodes[node].syncs += 1;
        self.after(delay, Event::Synced { node, epoch, len, reply });
    }

    fn replicate(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.send_log(node, other);
        }
        if !self.nodes[node].resending {
            self.nodes[node].resending = true;
            let term = self.nodes[node].term;
            self.after(HEARTBEAT, Event::Resend { node, term });
        }
    }

    fn send_log(&mut self, node: usize, other: usize) {
        if !self.net.try_connect(coordinator(node), coordinator(other)) {
            return;
        }
        let (a, b) = (coordinator(node), coordinator(other));
        let delay = self.net.delay(a, b, &mut self.rng) + self.net.reorder_delay(a, b, &mut self.rng);
        let state = &self.nodes[node];
        let (term, log, commit) = (state.term, Rc::clone(&state.log), state.commit);
        if let Some(later) = self.net.duplicate_delay(a, b, &mut self.rng) {
            self.after(delay + later, Event::Append { to: other, from: node, term, log: Rc::clone(&log), commit });
        }
        self.after(delay, Event::Append { to: other, from: node, term, log, commit });
    }

    pub fn resend(&mut self, node: usize, term: u64) {
        self.nodes[node].resending = false;
        if self.bug(Bug::NoResend) {
            return;
        }
        let state = &self.nodes[node];
        if !state.alive || state.role != Role::Leader || state.term != term {
            return;
        }
        let behind: Vec<usize> = (0..self.nodes.len())
            .filter(|other| *other != node)
            .filter(|other| state.matched[*other] < state.log.len() || state.known_commit[*other] < state.commit)
            .collect();
        if behind.is_empty() {
            return;
        }
        for other in behind {
            self.send_log(node, other);
        }
        self.nodes[node].resending = true;
        self.after(HEARTBEAT, Event::Resend { node, term });
    }

    pub fn append(&mut self, to: usize, from: usize, term: u64, log: Log, commit: usize) {
        if !self.nodes[to].alive || term < self.nodes[to].term {
            return;
        }
        if self.nodes[to].role == Role::Leader {
            if term == self.nodes[to].term {
                return;
            }
            self.resign(to);
        }
        let state = &mut self.nodes[to];
        state.term = term;
        if state.leader != Some(from) {
            state.leader = Some(from);
            state.silent_since = None;
            self.handle_topology_change();
        }
        let state = &mut self.nodes[to];
        let has_entries =
            log.last().is_none_or(|last| state.log.get(log.len() - 1).is_some_and(|own| Rc::ptr_eq(own, last)));
        let len = log.len();
        if !has_entries {
            let agreed = log.iter().zip(state.log.iter()).take_while(|(a, b)| Rc::ptr_eq(a, b)).count();
            state.synced = state.synced.min(agreed);
            state.log = log;
        }
        let commit = commit.min(len);
        let announced = commit.max(state.commit);
        let unsynced = state.synced < len;
        if unsynced && self.planted_bug == Some(Bug::AckBeforeFsync) {
            self.acknowledge(to, from, term, len, announced);
            self.sync(to, len, Some((from, term)));
        } else if unsynced {
            self.sync(to, len, Some((from, term)));
        } else {
            self.acknowledge(to, from, term, len, announced);
        }
        self.commit(to, commit);
    }

    /// Whether the node is an up-to-date follower of this leader.
    pub fn follows(&self, node: usize, leader: usize, term: u64) -> bool {
        let state = &self.nodes[node];
        state.role == Role::Follower && state.term == term && state.leader == Some(leader)
    }

    /// Can this reply of a follower commit an entry, or readmit the follower?
    pub fn may_commit(&self, leader: usize, follower: usize) -> bool {
        let state = &self.nodes[leader];
        state.role == Role::Leader && (state.commit < state.log.len() || !self.nodes[follower].voter)
    }

    pub fn handle_synced(&mut self, node: usize, epoch: u32, len: usize, reply: Option<(usize, u64)>) {
        let state = &mut self.nodes[node];
        if state.epoch != epoch || state.log.len() < len {
            return;
        }
        state.synced = state.synced.max(len);
        match reply {
            Some((leader, term)) if state.term == term => {
                let announced = state.commit;
                self.acknowledge(node, leader, term, len, announced);
            }
            Some(_) => {}
            None => {
                let (term, announced) = (state.term, state.commit);
                self.handle_append_reply(node, node, term, len, announced);
            }
        }
    }

    /// `announced`: what it knows to be committed.
    fn acknowledge(&mut self, node: usize, leader: usize, term: u64, len: usize, announced: usize) {
        if !self.net.try_connect(coordinator(node), coordinator(leader)) {
            return;
        }
        let (a, b) = (coordinator(node), coordinator(leader));
        let delay = self.net.delay(a, b, &mut self.rng) + self.net.reorder_delay(a, b, &mut self.rng);
        if let Some(later) = self.net.duplicate_delay(a, b, &mut self.rng) {
            self.after(delay + later, Event::Appended { to: leader, from: node, term, len, announced });
        }
        self.after(delay, Event::Appended { to: leader, from: node, term, len, announced });
    }

    pub fn handle_append_reply(&mut self, to: usize, from: usize, term: u64, len: usize, announced: usize) {
        let state = &mut self.nodes[to];
        if !state.alive || state.role != Role::Leader || state.term != term {
            return;
        }
        state.matched[from] = state.matched[from].max(len);
        self.readmit(to, from);
        let state = &mut self.nodes[to];
        state.known_commit[from] = state.known_commit[from].max(announced);
        let counts = |node: usize, len: usize| if self.nodes[node].voter { len } else { 0 };
        let mut matched: Vec<usize> =
            (0..).zip(&self.nodes[to].matched).map(|(node, len)| counts(node, *len)).collect();
        matched.sort_unstable_by(|a, b| b.cmp(a));
        let quorum = if self.bug(Bug::CommitByOne) { 0 } else { self.quorum() - 1 };
        let commit = matched[quorum];
        if commit > self.nodes[to].commit && self.nodes[to].log[commit - 1].term == term {
            self.commit(to, commit);
            self.replicate(to);
        }
    }

    fn commit(&mut self, node: usize, commit: usize) {
        let state = &mut self.nodes[node];
        // What was cut off is committed no more by this node; the checker sees that it never was.
        state.commit = state.commit.max(commit.min(state.log.len()));
        while self.nodes[node].applied < self.nodes[node].commit {
            self.apply_next(node);
        }
    }

    fn apply_next(&mut self, node: usize) {
        let index = self.nodes[node].applied;
        let entry = Rc::clone(&self.nodes[node].log[index]);
        self.nodes[node].applied += 1;
        self.check_commit(node, index, &entry);
        let mut cluster = std::mem::take(&mut self.nodes[node].cluster);
        let at = if self.bug(Bug::OwnClock) { self.nodes[node].latest_time(self.now) } else { entry.at };
        let applied = self.apply_entry(&mut cluster, &entry, at);
        self.nodes[node].cluster = cluster;
        self.check_applied(node, index, applied.as_ref());
        if let Some(applied) = &applied {
            self.audit_applied(node, index, &entry, applied);
        }
        self.handle_applied(node, index + 1, &entry, applied);
    }

    /// What an entry does to a replica.
    pub fn apply_entry(&self, cluster: &mut ClusterState, entry: &Entry, at: Timestamp) -> Option<AppliedCommand> {
        let Some(command) = &entry.command else {
            self.inject_at_new_term(cluster);
            return None;
        };
        Some(self.apply_with_bug(cluster, command, at))
    }

    /// The time until a quorum has answered a question that leaves now, if it does.
    pub fn read_index(&mut self, node: usize, rng: &mut Rng) -> Option<Micros> {
        let term = self.nodes[node].term;
        // A leader that has committed nothing of its term does not know what was.
        let committed_in_term = self.nodes[node].log.get(self.nodes[node].commit.checked_sub(1)?)?.term == term;
        if self.nodes[node].role != Role::Leader || !(committed_in_term || self.bug(Bug::NewLeaderKnows)) {
            return None;
        }
        if self.bug(Bug::LeaseRead) {
            return Some(1);
        }
        let mut round_trips = [Micros::MAX; REGIONS_MAX];
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let peer = &self.nodes[other];
            if !peer.is_running()
                || !peer.voter
                || peer.term > term
                || !self.net.try_connect(coordinator(node), coordinator(other))
            {
                continue;
            }
            let outbound = self.net.delay(coordinator(node), coordinator(other), rng);
            round_trips[other] = outbound + self.net.delay(coordinator(other), coordinator(node), rng);
        }
        round_trips.sort_unstable();
        let needed = if self.bug(Bug::FewAnswer) { 0 } else { self.quorum() - 2 };
        Some(round_trips[needed]).filter(|elapsed| *elapsed <= READ_MAX)
    }

    pub fn crash_node(&mut self, node: usize) {
        let now = self.now;
        let state = &mut self.nodes[node];
        state.alive = false;
        state.epoch += 1;
        state.role = Role::Follower;
        state.leader = None;
        state.silent_since = None;
        let synced = state.synced;
        Rc::make_mut(&mut state.log).truncate(synced);
        // Applied state is rebuilt from the log; what was applied had been committed, and so was on disk here or comes again.
        let retained = state.commit.min(synced);
        if retained < state.applied {
            self.rebuild(node, retained);
        }
        let reapplies = self.bug(Bug::AppliedTwice) && self.nodes[node].applied == retained && retained > 30;
        let state = &mut self.nodes[node];
        state.applied -= usize::from(reapplies);
        state.commit = retained;
        state.reset_time();
        state.leader_state = LeaderState::new(state.matched.len() * AGENTS_PER_REGION);
        state.resending = false;
        let _ = now;
        self.end_leadership(node);
        self.handle_topology_change();
    }

    /// The state that the first `kept` entries make, and their audit.
    fn rebuild(&mut self, node: usize, retained: usize) {
        let log = Rc::clone(&self.nodes[node].log);
        let (mut cluster, mut audit, mut commands) = (ClusterState::default(), Audit::default(), 0);
        let bootstrap_len = log.iter().take_while(|entry| entry.term == BOOTSTRAP_TERM).count();
        for (index, entry) in log[..retained].iter().enumerate() {
            if index == bootstrap_len {
                offset_intent_seqs(&mut cluster, &self.names);
                inject_at_bootstrap(self.planted_bug, &mut cluster);
            }
            let Some(applied) = self.apply_entry(&mut cluster, entry, entry.at) else { continue };
            if index < bootstrap_len {
                continue;
            }
            commands += 1;
            if let Some(command) = entry.command.as_ref().filter(|_| self.is_audited(&applied)) {
                let existing = self.checker.chain.canonical.records.get(audit.records.len());
                audit.append(index + 1, entry.at, command, &applied, existing);
            }
        }
        if retained <= bootstrap_len {
            offset_intent_seqs(&mut cluster, &self.names);
            inject_at_bootstrap(self.planted_bug, &mut cluster);
        }
        let state = &mut self.nodes[node];
        (state.cluster, state.audit, state.audited_commands, state.applied) = (cluster, audit, commands, retained);
    }

    /// A node without a disk comes back with nothing, and has to be taken up again.
    pub fn lose_disk(&mut self, node: usize) {
        self.crash_node(node);
        let state = &mut self.nodes[node];
        state.voter = false;
        let bootstrap_len = state.log.iter().take_while(|entry| entry.term == BOOTSTRAP_TERM).count();
        state.log = Rc::new(state.log[..bootstrap_len].to_vec());
        (state.synced, state.commit, state.term) = (bootstrap_len, bootstrap_len, BOOTSTRAP_TERM);
        self.rebuild(node, bootstrap_len);
        for leader in &mut self.nodes {
            leader.matched[node] = 0;
            leader.known_commit[node] = 0;
        }
        self.record_coverage("a disk was lost");
    }

    /// Retries nodes that had caught up but could not be readmitted.
    pub fn readmit_all(&mut self, leader: usize) {
        for node in (0..self.nodes.len()).filter(|node| *node != leader) {
            self.readmit(leader, node);
        }
    }

    /// By the leader, once it has everything and a quorum without it still follows.
    fn readmit(&mut self, leader: usize, node: usize) {
        let state = &self.nodes[leader];
        let has_all = self.nodes[node].synced >= state.log.len() && state.matched[node] >= state.log.len();
        if self.nodes[node].voter || !has_all || state.commit < state.log.len() {
            return;
        }
        let mut rng = self.rng.split();
        if self.read_index(leader, &mut rng).is_some() {
            self.nodes[node].voter = true;
            self.nodes[node].term = self.nodes[leader].term;
            self.record_coverage("a node without a disk was taken up again");
        }
    }

    /// A coordinator of a new group, whose disk has this and nothing else.
    pub fn restore_node(&mut self, node: usize, log: Log, term: u64) {
        let len = log.len();
        let state = &mut self.nodes[node];
        (state.log, state.term, state.voter) = (log, term, true);
        (state.synced, state.commit) = (len, len);
        self.rebuild(node, len);
    }

    pub fn start_node(&mut self, node: usize) {
        if self.no_coordinators {
            return;
        }
        self.nodes[node].alive = true;
        self.nodes[node].paused = false;
        self.handle_topology_change();
        if let Some(leader) = self.leader().filter(|_| !self.nodes[node].voter) {
            self.replicate(leader);
        }
    }
}
