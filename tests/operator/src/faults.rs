//! The lines of a script that are not commands: outages, killed processes, outsiders, and the passing of time.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::apply::aws_event_command;
use mesh_core::state::Command;
use mesh_core::state::aws_event::AwsEventDetails;

use crate::agent::CallFault;
use crate::setup::{Engine, ORDERS, SERVICES, region_id, region_in};
use crate::simulation::Simulation;
use crate::world::{DnsName, Gate, Link, Membership, Resource, SECOND};

impl Simulation {
    /// Returns an error if the fault hits nothing in this state.
    pub fn fault(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split(' ').collect();
        let service = SERVICES.iter().position(|service| words.contains(service)).unwrap_or(ORDERS);
        let application = &mut self.world.applications[service];
        match (words[0], region_in(line)) {
            ("wait", _) => self.wait(words[1].trim_end_matches('s').parse::<u64>().expect("seconds") * SECOND),
            ("kill-leader", _) => drop(self.leader.take().ok_or("there is no leader")?),
            ("stop-coordinators", _) => (self.coordinators_stopped, self.leader) = (true, None),
            ("start-coordinators", _) => self.coordinators_stopped = false,
            ("lose-next-reply", _) => self.call_fault = Some(CallFault::LoseReply),
            ("reject-next-call", _) => self.call_fault = Some(CallFault::Reject),
            ("kill-before-next-call", _) => self.call_fault = Some(CallFault::KillBefore),
            ("kill-after-next-call", _) => self.call_fault = Some(CallFault::KillAfter),
            ("gate-passes", _) => (application.gate, application.has_errors) = (Gate::Passes, false),
            ("gate-fails", _) => application.gate = Gate::Fails,
            ("gate-has-no-data", _) => application.gate = Gate::NoData,
            ("errors-rise", _) => application.has_errors = true,
            ("stop-application", Some(region)) => application.stopped[region] = true,
            ("start-application", Some(region)) => application.stopped[region] = false,
            ("move-record", _) if self.world.setup.routing(service) == "mesh-dns" => {
                return Err("the name has no records in a zone".to_owned());
            }
            ("reopen" | "fence", Some(region)) if self.world.setup.engine() == Some(Engine::Aurora) => {
                self.switch_over_manually(region)?;
            }
            ("move-record", Some(region)) => {
                let shares = [0, 1, 2].map(|other| if other == region { 100 } else { 0 });
                application.name = DnsName { shares, changed_at: self.world.now, edited: true, ..application.name };
            }
            (verb @ ("turn-on" | "turn-off" | "open-part" | "reject-part" | "stall" | "unstall"), Some(region)) => {
                self.resource_fault(verb, words[1], region)?;
            }
            (verb, Some(region)) => self.fault_in(verb, region)?,
            (verb, None) => self.report_problem(verb)?,
        }
        Ok(())
    }

    fn fault_in(&mut self, verb: &str, region: usize) -> Result<(), String> {
        let (now, agents) = (self.world.now, self.agents_of(region).collect::<Vec<_>>());
        // A hook is a fence only in a region that the mesh has left.
        let has_hook = self.world.setup.engine().is_none() && self.orders().authority.contains_key(&region_id(region));
        let local = &mut self.world.regions[region];
        match verb {
            "cut" if local.link == Link::Up => local.link = Link::Cut,
            "lose" if local.link != Link::Lost => (local.link, local.database.old_sessions) = (Link::Lost, false),
            "return" if local.link != Link::Up => {
                if std::mem::take(&mut local.link) == Link::Lost {
                    local.pool.paused = false;
                    agents.into_iter().for_each(|agent| self.agents[agent].restart(now));
                }
            }
            "block-health-checks" if self.world.setup.follows_health_checks(ORDERS) => {
                local.blocks_health_checks = true
            }
            "allow-health-checks" if local.blocks_health_checks => local.blocks_health_checks = false,
            "kill-agent" => {
                let agent = agents.into_iter().find(|agent| !self.agents[*agent].killed).ok_or("none runs")?;
                self.agents[agent].killed = true;
            }
            "kill-host-agent" => {
                let agent = agents.last().filter(|agent| !self.agents[**agent].killed).ok_or("it does not run")?;
                self.agents[*agent].killed = true;
            }
            "stop-pool" if !local.pool.stopped => local.pool.stopped = true,
            "restart-pool" => (local.pool.stopped, local.pool.paused) = (false, false),
            "start-agents" => {
                let killed: Vec<usize> = agents.into_iter().filter(|agent| self.agents[*agent].killed).collect();
                killed.into_iter().for_each(|agent| self.agents[agent].restart(now));
            }
            "stop-database" if local.database.is_running() => {
                (local.database.stopped, local.database.old_sessions) = (true, false);
            }
            "start-database" if local.database.stopped => local.database.stopped = false,
            "pause-replication" if local.database.source.is_some() => local.database.replication_paused = true,
            "resume-replication" if local.database.replication_paused => local.database.replication_paused = false,
            "promote" if local.link != Link::Lost && local.database.is_running() && local.database.source.is_some() => {
                local.database.promote();
                local.database.membership = Membership::Detached;
                self.record_manual_unfence(region);
            }
            "reopen" if local.link != Link::Lost && local.database.is_running() && local.database.fenced => {
                (local.database.fenced, local.database.demoted, local.database.old_sessions) = (false, false, false);
                self.record_manual_unfence(region);
            }
            "reopen" if local.link != Link::Lost && has_hook && local.hook_fenced && local.table.is_some() => {
                local.hook_fenced = false;
                self.record_manual_unfence(region);
            }
            "fence" if local.link != Link::Lost && local.database.accepts_writes() => {
                (local.database.fenced, local.database.old_sessions) = (true, false);
            }
            "deploy" if self.world.applications[ORDERS].destroyed[region] => self.world.deploy(region),
            _ => return Err(format!("nothing to {verb}")),
        }
        self.elect();
        Ok(())
    }

    /// Capacity that is turned on gets larger than the manifest asks.
    fn resource_fault(&mut self, verb: &str, name: &str, region: usize) -> Result<(), String> {
        let (resource, _) = Resource::ALL.into_iter().find(|(_, existing)| *existing == name).expect("a resource");
        let world = &mut self.world;
        let exists = world.setup.declares(resource.option()) && !world.applications[ORDERS].destroyed[region];
        if !exists || world.regions[region].link == Link::Lost {
            return Err("nothing to change".to_owned());
        }
        let (now, size) = (world.now, 1 + u32::from(resource.is_capacity()));
        let state = &mut world.regions[region].resources[resource as usize];
        match verb {
            "turn-on" if state.size != size => world.resize(resource, region, size, true),
            "turn-off" if state.size > 0 || state.is_partial => world.resize(resource, region, 0, true),
            "open-part" if !state.is_partial => world.open_in_part(resource, region, true),
            "reject-part" if !state.rejects_part => state.rejects_part = true,
            "stall" if state.stalled_since.is_none() => state.stalled_since = Some(now),
            "unstall" if state.stalled_since.is_some() => state.stalled_since = None,
            _ => return Err("nothing to change".to_owned()),
        }
        Ok(())
    }

    /// Aurora has no fence of its own: an outsider opens a region by making it the writer, which fences another.
    fn switch_over_manually(&mut self, region: usize) -> Result<(), String> {
        self.world.switch_global_cluster(region)?;
        self.record_manual_unfence(region);
        Ok(())
    }

    /// The outsider connects directly, not through a proxy, and writes at once.
    fn record_manual_unfence(&mut self, region: usize) {
        self.world.regions[region].manually_unfenced = true;
        if self.world.is_writable(region) {
            self.world.write(region);
        }
    }

    /// Problems of the mesh itself, and of AWS. They only cause notifications.
    fn report_problem(&mut self, verb: &str) -> Result<(), String> {
        self.leader.as_ref().ok_or("there is no leader")?;
        self.commit(match verb {
            "aws-event" => {
                let event = (format!("event-{}", self.world.now), AwsEventDetails::default());
                aws_event_command(&self.cluster, &self.view(), region_id(0), event, None)
            }
            "certificate-expires" => {
                let until = Some(self.now().plus(Duration::from_secs(3600)));
                Command::RecordCertificateExpiry { until, components: Vec::new() }
            }
            "replica-differs" => Command::RecordDivergence { diverged: BTreeSet::from([3]), no_majority: false },
            _ => panic!("no such line: {verb}"),
        })
    }
}
