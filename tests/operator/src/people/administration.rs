//! The commands that change manifests, agents, keys and coordinators.

use std::collections::BTreeSet;

use mesh_core::auth::denied::Principal;
use mesh_core::auth::{self, AccessRole};
use mesh_core::lease::LEASE_MAX;
use mesh_core::model::ids::{Hash32, KeyId};
use mesh_core::model::time::duration_millis;
use mesh_core::state::Command;

use super::{BY, Line};
use crate::agent::Agent;
use crate::setup::{FRONT, REGIONS, region_id, service_id};
use crate::simulation::Simulation;

impl Simulation {
    pub(super) fn administer(&mut self, verb: &str, line: &Line<'_>) -> Result<(), String> {
        let (service, by) = (service_id(line.service), BY.to_owned());
        let name = line.words.get(3).copied().unwrap_or("eve");
        let key = || KeyId::new(name).expect("a name");
        let command = match verb {
            "apply" => return self.apply(line),
            "service enable" => return self.enable(line),
            "admin cluster retire-agent" | "admin cluster replace-agent" => {
                return self.replace_agent(line, verb == "admin cluster retire-agent");
            }
            "service disable" => Command::SetEnabled { service, enabled: false, writer: None, by },
            "service delete" => Command::RemoveService { service, by },
            "admin key enroll" => {
                let public_key = format!("{name:.<32}").into_bytes();
                let hex: String = public_key.iter().map(|byte| format!("{byte:02x}")).collect();
                let approvals = self.signatures(&auth::enroll_subject(&key(), name, &hex));
                Command::EnrollKey { key: key(), owner: name.to_owned(), public_key, approvals, by }
            }
            "admin key revoke" => {
                Command::RevokeKey { key: key(), approvals: self.signatures(&auth::revoke_subject(&key())), by }
            }
            "admin pki revoke" => Command::DenyIdentity {
                principal: Principal::with_role(AccessRole::Operator, name),
                reason: "left".to_owned(),
                by,
            },
            "admin audit erase" => {
                let records = BTreeSet::from([1]);
                let approvals = self.signatures(&auth::erase_subject(&records));
                Command::Erase { records, runs: BTreeSet::new(), approvals, by }
            }
            "admin cluster remove" => {
                let text = "remove 4".to_owned();
                let approvals = self.signatures(&auth::membership_subject(&text));
                self.commit(Command::RecordCoordinator { id: 4, name: "fourth".to_owned() })?;
                self.commit(Command::RecordMembership { text, approvals, by: by.clone() })?;
                Command::RetireCoordinator { id: 4, by }
            }
            "backup" => {
                self.leader.as_ref().ok_or("no coordinator answers")?;
                self.people.backup = Some(self.cluster.clone());
                return Ok(());
            }
            "restore" => return self.restore(),
            _ => panic!("the model does not know `meshctl {}`: play it, or list it as read-only", line.words.join(" ")),
        };
        self.commit(command)
    }

    /// Further words change the manifest: `apply orders no-migration`.
    fn apply(&mut self, line: &Line<'_>) -> Result<(), String> {
        let current = self.people.manifests[line.service];
        let setup = line.words.iter().skip(2).fold(current, |setup, word| setup.with(word).unwrap_or(setup));
        self.commit(Command::ApplyManifest {
            manifest: Box::new(setup.manifest(line.service)),
            source: setup.to_string(),
            by: BY.to_owned(),
            expected_version: self.service(line.service).map_or(0, |service| service.version),
        })?;
        self.people.manifests[line.service] = setup;
        Ok(())
    }

    /// The leader accepts a named writer if its databases, and no others, accept writes, or if two people sign.
    fn enable(&mut self, line: &Line<'_>) -> Result<(), String> {
        let (service, by, setup) = (service_id(line.service), BY.to_owned(), self.world.setup);
        let decides = |writer: &usize| {
            let current = self
                .service(line.service)
                .filter(|current| line.service != FRONT && setup.has_data() && current.awaits_writer());
            current.is_some_and(|current| current.unconfirmed || current.active == region_id(*writer))
        };
        let Some(named) = line.region.filter(decides) else {
            return self.commit(Command::SetEnabled { service, enabled: true, writer: line.region.map(region_id), by });
        };
        let writer = region_id(named);
        if line.has("--force") {
            let approvals = self.signatures(&auth::writer_subject(&service, &writer));
            self.commit(Command::AcceptWriter { service, writer, approvals, by })?;
            self.world.regions.iter_mut().enumerate().for_each(|(region, state)| state.loss_approved = region != named);
        } else {
            let is_observed = |region: usize| {
                self.agents_of(region).any(|agent| self.is_connected(agent))
                    && self.world.regions[region].database.is_running()
            };
            if !(0..setup.regions())
                .all(|region| is_observed(region) && self.world.is_writable(region) == (region == named))
            {
                return Err(format!(
                    "two people can name it: `meshctl service enable {service} --writer {writer} --force`"
                ));
            }
            self.commit(Command::SetEnabled { service, enabled: true, writer: Some(writer), by })?;
        }
        self.world.regions[named].manually_unfenced = false;
        Ok(())
    }

    /// A new host takes the place of a killed agent: under a new name, or under the old one with an empty journal.
    fn replace_agent(&mut self, line: &Line<'_>, retires: bool) -> Result<(), String> {
        let is_gone =
            |agent: &Agent| agent.killed && self.world.now - agent.last_seen >= 2 * duration_millis(LEASE_MAX);
        let region = line.region.ok_or("no agent is named")?;
        let gone = self.agents_of(region).find(|agent| is_gone(&self.agents[*agent])).ok_or("it may have a lease")?;
        let (agent, by) = (self.agents[gone].id.clone(), BY.to_owned());
        let name = if retires {
            format!("{}-{}", REGIONS[region], self.world.now / 1000 % 100_000)
        } else {
            agent.to_string()
        };
        self.commit(if retires { Command::RetireAgent { agent, by } } else { Command::ForgetJournal { agent, by } })?;
        self.agents[gone] = Agent::new(&name, region);
        self.register(gone);
        Ok(())
    }

    /// New coordinators start from the backup.
    fn restore(&mut self) -> Result<(), String> {
        if (0..3).filter(|region| self.world.is_up(*region)).count() < 2 {
            return Err("too few regions for a quorum".to_owned());
        }
        self.cluster = self.people.backup.clone().ok_or("there is no backup")?;
        (self.leader, self.coordinators_stopped) = (None, false);
        self.elect();
        let (made_at, lost_at) = (self.cluster.now, self.now());
        self.commit(Command::Restored { backup: Hash32::default(), made_at, lost_at, by: BY.to_owned() })?;
        (0..self.agents.len()).for_each(|agent| self.register(agent));
        Ok(())
    }
}
