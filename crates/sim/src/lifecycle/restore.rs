//! Every coordinator loses its disk, and the mesh continues from an older backup: `mesh-coordinator restore`, and what
//! docs/incident/restore.md asks of people after it.

use std::rc::Rc;

use mesh_core::model::ids::{AgentId, Hash32, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;

use super::{LifecycleEvent, RETIRED_AFTER};
use crate::event::{Entry, Event, Log};
use crate::fault::{Fault, ScheduledFault};
use crate::net::region_links;
use crate::people::{ANN, OperatorAction};
use crate::rng::Rng;
use crate::world::World;
use crate::{Micros, SECOND};

/// Whatever the old group had sent may arrive for ten minutes; then there is time for a move.
const RECOVERY_WINDOW: Micros = 800 * SECOND;
/// For people to find out which region's database accepts writes.
const INVESTIGATION_TIME: Micros = 45 * SECOND;
const RETRY_INTERVAL: Micros = 15 * SECOND;
const ENABLE: &str = "/mesh.v1.Operator/SetEnabled";

impl World {
    /// The first region is lost after the backup, so that the service moves. Then all coordinators are, and the region comes
    /// back to a mesh that knows nothing of the move.
    pub fn schedule_restore(&mut self, rng: &mut Rng, faults_end: Micros) {
        let backed_up = rng.between(40, 90) * SECOND;
        let region_lost = backed_up + rng.between(10, 40) * SECOND;
        let lost = region_lost + rng.between(100, 160) * SECOND;
        let restored = lost + rng.between(12, 60) * SECOND;
        if restored + RECOVERY_WINDOW > faults_end {
            return;
        }
        let returns_at = restored + rng.between(1, 60) * SECOND;
        self.at(backed_up, Event::Lifecycle(LifecycleEvent::BackUp));
        self.schedule_fault(ScheduledFault {
            fault: Fault::Cut(region_links(0, self.config.regions)),
            from: region_lost,
            until: returns_at,
        });
        self.at(lost, Event::Lifecycle(LifecycleEvent::LoseCoordinators));
        self.at(restored, Event::Lifecycle(LifecycleEvent::Restore));
        self.at(restored + INVESTIGATION_TIME, Event::Lifecycle(LifecycleEvent::DeclareWriter));
        // It was the wrong host, or the wrong configuration: all of it again, from the same backup.
        let (lost, restored) = (restored + 200 * SECOND, restored + 220 * SECOND);
        if restored + RECOVERY_WINDOW <= faults_end && rng.per_mille(400) {
            self.at(lost, Event::Lifecycle(LifecycleEvent::LoseCoordinators));
            self.at(restored, Event::Lifecycle(LifecycleEvent::Restore));
            self.at(restored + INVESTIGATION_TIME, Event::Lifecycle(LifecycleEvent::DeclareWriter));
        }
    }

    pub fn back_up(&mut self) {
        self.backup = Some(self.checker.committed.clone());
    }

    pub fn lose_coordinators(&mut self) {
        self.no_coordinators = true;
        for node in 0..self.nodes.len() {
            if self.nodes[node].alive {
                self.crash_node(node);
            }
        }
        *self.counts.faults.entry("all-coordinators-lost").or_default() += 1;
    }

    /// A new group begins with what the backup has. Its terms are above all that the old one can have had.
    pub fn restore(&mut self) {
        let Some(mut log) = self.backup.clone() else { return };
        let term = self.nodes.iter().map(|node| node.term).max().unwrap_or_default() + 1;
        let made_at = log.last().map(|entry| entry.at).unwrap_or_default();
        let at = self.median_clock().max(made_at);
        let (backup, by) = (Hash32([1; 32]), "ann".to_owned());
        let command = Command::Restored { backup, made_at, lost_at: at, by };
        log.push(Rc::new(Entry { term, at, command: Some(command) }));
        let log: Log = Rc::new(log);
        self.record_restore(&log);
        // Hosts that were replaced since the backup are known again by their former names.
        let registered = self.checker.cluster.agents.keys();
        let gone: Vec<AgentId> = registered.filter(|agent| self.names.agent(agent).is_none()).cloned().collect();
        for former in gone {
            self.after(RETIRED_AFTER, Event::Lifecycle(LifecycleEvent::Retire(former)));
        }
        self.people.reset(log.len());
        for node in 0..self.nodes.len() {
            self.restore_node(node, Rc::clone(&log), term);
        }
        self.no_coordinators = false;
        for node in 0..self.nodes.len() {
            self.start_node(node);
        }
        self.record_coverage("a mesh was restored");
    }

    /// The operator who restores compares several clocks.
    fn median_clock(&self) -> Timestamp {
        let mut clocks: Vec<_> = self.nodes.iter().map(|node| node.clocks.stamp(self.now).unix()).collect();
        clocks.sort_unstable();
        clocks[clocks.len() / 2]
    }

    /// An operator finds the database that accepts writes, fences any other, and designates its region as the writer.
    pub fn declare_writer(&mut self) {
        let waits = |id: &&ServiceId| {
            let service = &self.checker.cluster.services[*id];
            service.unconfirmed || !service.enabled
        };
        let waiting: Vec<ServiceId> = self.names.services.iter().filter(waits).cloned().collect();
        if waiting.is_empty() {
            return;
        }
        self.after(RETRY_INTERVAL, Event::Lifecycle(LifecycleEvent::DeclareWriter));
        let servers = &self.cloud.servers;
        let newest = (0..servers.len()).filter(|at| servers[*at].primary).max_by_key(|at| servers[*at].timeline);
        let (Some(leader), Some(writer)) = (self.leader(), newest) else { return };
        if servers.iter().any(|server| server.promoting) {
            return;
        }
        if waiting.contains(&self.names.service) {
            for (region, server) in self.cloud.servers.iter_mut().enumerate() {
                server.fenced = server.primary && region != writer;
            }
        }
        let region: RegionId = self.names.regions[writer].clone();
        for service in waiting {
            let writer = Some(region.clone()).filter(|_| self.nodes[leader].cluster.services[&service].unconfirmed);
            let command = Command::SetEnabled { service, enabled: true, writer, by: "ann".to_owned() };
            self.record_coverage("a person declared the writer");
            self.send_request(ANN, ENABLE, OperatorAction::Commit(Box::new(command)), leader);
        }
    }
}
