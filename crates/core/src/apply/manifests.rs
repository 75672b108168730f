//! Commands that change the mesh's name, its services and its agents.

use std::collections::BTreeMap;

use super::synchronous::check_no_blocked_commits;
use super::{AGENTS_MAX, ApplyResult, SERVICES_MAX, StateChange, conflict, invalid, not_found, precondition};
use crate::auth::AccessRole;
use crate::auth::denied::Principal;
use crate::controller::rollout::{Rollout, RolloutSpec};
use crate::controller::routing;
use crate::kinds::dns::RoutingMechanism;
use crate::manifest::{Manifest, Resource, TrafficRecord, WriterMode};
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::plan::shift;
use crate::plan::workflow::Workflow;
use crate::planner::validation;
use crate::state::run::{Run, RunState};
use crate::state::{
    AgentRecord, Authority, AuthorityState, ClusterState, Entity, Refusal, RemovedWatermarks, Reply, Service,
};

impl ClusterState {
    pub(super) fn name_mesh(&mut self, mesh: &str) -> ApplyResult {
        if !self.mesh.is_empty() && self.mesh != mesh {
            return Err(conflict(format!("the mesh is named {:?} already", self.mesh)));
        }
        RegionId::new(mesh).map_err(|error| invalid(format!("mesh name: {}", error.rule)))?;
        self.mesh = mesh.to_owned();
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Mesh], text: format!("the mesh is named {mesh}") })
    }

    pub(super) fn apply_manifest(
        &mut self,
        manifest: &Manifest,
        source: &str,
        by: &str,
        expected_version: u64,
    ) -> ApplyResult {
        if let Some(problem) = validation::check(manifest).first() {
            return Err(invalid(format!("{}: {} ({})", problem.path, problem.message, problem.hint)));
        }
        let id = manifest.service.clone();
        let current = self.services.get(&id);
        let version = current.map_or(0, |service| service.version);
        // The reply to an earlier, equal request may have been lost.
        if current.is_some_and(|service| service.source == source && service.manifest == *manifest) {
            let text = format!("{id}: version {version} is already this manifest");
            return Ok(StateChange { reply: Reply::ManifestApplied { version }, touched: Vec::new(), text });
        }
        if version != expected_version {
            return Err(conflict(format!(
                "{id} is now at version {version}, but you were shown the difference to version {expected_version}: \
                 run the command again"
            )));
        }
        if let Some((record, other)) = self.conflicting_dns_name(manifest) {
            return Err(precondition(format!(
                "{record} already belongs to {other}: correct `record`. To give the name to {id}, remove it from the \
                 manifest of {other} first; until this manifest is applied, clients cannot resolve it"
            )));
        }
        self.check_exclusive(manifest)?;
        let checks_since = match current {
            Some(previous) if has_same_checks(&previous.manifest, manifest) => previous.checks_since,
            Some(_) | None => self.now,
        };
        let service = match current {
            Some(service) => {
                self.check_migration_compatible(service, manifest)?;
                self.check_failback_target(service, manifest)?;
                check_no_blocked_commits(service, manifest)?;
                updated_service(service, manifest, self.mutating_run(service))?
            }
            None if self.services.len() >= SERVICES_MAX => {
                return Err(precondition(format!("a mesh keeps at most {SERVICES_MAX} services")));
            }
            None => new_service(manifest, self.removed)?,
        };
        let version = service.version + 1;
        let had_leases = service.manifest.fence.is_leased();
        let mut service = Service {
            manifest: manifest.clone(),
            version,
            source: source.to_owned(),
            applied_by: by.to_owned(),
            applied_at: self.now,
            checks_since,
            synchronous_standby: service
                .synchronous_standby
                .clone()
                .filter(|_| service.manifest.resources == manifest.resources),
            longest_lease: service.longest_lease.max(manifest.fence.length),
            ..service
        };
        if !had_leases && !service.unconfirmed {
            // Agents that have executed a run refuse a lease of an older generation.
            service.advance_writer_generation(service.generation);
        }
        let draining_run = service.current_run.clone();
        self.services.insert(id.clone(), service);
        let text = format!("{id}: version {version} of the manifest");
        let mut touched = vec![Entity::Service(id)];
        // The steps that watch clients were planned from the previous manifest.
        let reason = format!("version {version} of the manifest was stored");
        touched.extend(draining_run.into_iter().flat_map(|run| self.stop_draining(&run, &reason)));
        Ok(StateChange { reply: Reply::ManifestApplied { version }, touched, text })
    }

    /// A failback targets the region that was the primary when it was requested.
    fn check_failback_target(&self, service: &Service, manifest: &Manifest) -> Result<(), Refusal> {
        let is_outdated = |run: &&Run| {
            matches!(run.plan.workflow, Some(Workflow::Failback { .. })) && manifest.primary() != Some(&run.plan.to)
        };
        self.workflows(service).find(is_outdated).map_or(Ok(()), |Run { id, plan, .. }| {
            Err(conflict(format!(
                "the new manifest has another primary region, but failback {id} still targets {}: wait for it, or run \
                 `meshctl run abort {id} --reason \"new primary\"`",
                plan.to
            )))
        })
    }

    /// A migration plans its cutover and its rollback from the newest manifest, weeks after its own plan. So what they move
    /// and copy must stay as it is.
    fn check_migration_compatible(&self, service: &Service, manifest: &Manifest) -> Result<(), Refusal> {
        let procedure = service.procedure.as_ref().and_then(|run| self.runs.get(run));
        let Some(run) = procedure.filter(|run| run.plan.is_migration()) else { return Ok(()) };
        let (id, previous) = (&manifest.service, &service.manifest);
        let has_resource = |old: &Resource| manifest.resources.iter().any(|new| new.name == old.name);
        let has_name = |old: &TrafficRecord| manifest.traffic.iter().any(|new| new.record == old.record);
        let changes = [
            (manifest.migration != previous.migration, "changes `migration`"),
            (manifest.regions != previous.regions, "changes `regions`"),
            (manifest.fence != previous.fence, "changes `fence`"),
            (!previous.resources.iter().all(has_resource), "removes an entry of `resources`"),
            (!previous.traffic.iter().all(has_name), "removes a record of `traffic`"),
        ];
        changes.into_iter().find(|(differs, _)| *differs).map_or(Ok(()), |(_, change)| {
            Err(conflict(format!(
                "the new manifest {change}, but migration {} of {id} still needs it for its cutover or rollback: apply \
                 the manifest when the migration has ended (`meshctl status {id} --migration`)",
                run.id
            )))
        })
    }

    /// A DNS name of the manifest that agents already answer for another service, and that service.
    fn conflicting_dns_name(&self, manifest: &Manifest) -> Option<(&str, &ServiceId)> {
        let others = self.services.values().map(|service| &service.manifest);
        others
            .filter(|other| other.service != manifest.service)
            .flat_map(|other| agent_dns_names(other).map(move |record| (record, &other.service)))
            .find(|(record, _)| agent_dns_names(manifest).any(|own| own == *record))
    }

    pub(super) fn set_enabled(&mut self, id: &ServiceId, enabled: bool, writer: Option<&RegionId>) -> ApplyResult {
        let service =
            self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))?;
        if let (false, Some(run)) = (enabled, service.current_run.as_ref().or(service.procedure.as_ref())) {
            return Err(conflict(format!(
                "run {run} of {id} is still in progress: pause or abort it, then disable the service"
            )));
        }
        if enabled && service.unconfirmed {
            return self.designate_writer(id, writer);
        }
        if let Some(writer) = writer.filter(|_| enabled && service.missing_reports.is_some()) {
            return self.rule_out_emergency_failover(id, writer);
        }
        // The reply to an earlier, equal request may have been lost.
        if let Some(writer) = writer.filter(|writer| **writer != service.active) {
            return Err(precondition(format!(
                "the mesh already knows that {} writes {id}. To move it: `meshctl failover {id} --to {writer}`",
                service.active
            )));
        }
        service.enabled = enabled;
        service.synchronous_standby.take_if(|_| !enabled);
        service.writer_designated = false;
        let text = if enabled { format!("{id} is enabled") } else { format!("{id} is only observed") };
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text })
    }

    pub(super) fn register_agent(&mut self, agent: &AgentId, region: &RegionId) -> ApplyResult {
        if self.retired.contains_key(agent) {
            return Err(precondition(format!("agent {agent} was retired: give the new agent another name")));
        }
        if let Some(existing) = self.agents.get(agent) {
            if existing.region != *region {
                return Err(conflict(format!(
                    "agent {agent} is registered in {}, and an agent cannot change its region: give the new agent \
                     another name",
                    existing.region
                )));
            }
            let text = format!("agent {agent} is registered already");
            return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
        }
        if self.agents.len() >= AGENTS_MAX {
            return Err(precondition(format!("a mesh keeps at most {AGENTS_MAX} agents")));
        }
        let record = AgentRecord { region: region.clone(), registered_at: self.now, address: None, journal: None };
        self.agents.insert(agent.clone(), record);
        let text = format!("agent {agent} of {region}");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Agent(agent.clone())], text })
    }

    pub(super) fn retire_agent(&mut self, agent: &AgentId, by: &str) -> ApplyResult {
        if self.retired.contains_key(agent) {
            let text = format!("agent {agent} is retired already");
            return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
        }
        self.check_has_no_step(agent)?;
        let record =
            self.agents.remove(agent).ok_or_else(|| not_found(format!("no agent {agent}: see `meshctl status`")))?;
        let text = format!("agent {agent} of {} is retired", record.region);
        self.retired.insert(agent.clone(), record);
        let denied =
            self.deny(Principal::with_role(AccessRole::Agent, agent), format!("agent {agent} was retired"), by);
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Agent(agent.clone()), denied], text })
    }
}

impl ClusterState {
    /// Refuses if the agent has an open intent in an unfinished run. Ended runs do not count: an agent that is
    /// permanently gone never reports the outcome of a step whose run was overridden.
    pub(super) fn check_has_no_step(&self, agent: &AgentId) -> Result<(), Refusal> {
        let has_step =
            |run: &&Run| !run.state.is_terminal() && run.open_intents().any(|(_, _, intent)| intent.agent == *agent);
        self.runs.values().find(has_step).map_or(Ok(()), |run| {
            Err(conflict(format!(
                "agent {agent} is executing a step of run {}: try again when the step has ended",
                run.id
            )))
        })
    }
}

/// Whether both manifests have the same checks on the same resources.
fn has_same_checks(previous: &Manifest, manifest: &Manifest) -> bool {
    let checked_resources = |manifest: &Manifest| -> Vec<Resource> {
        let is_checked = |resource: &&Resource| {
            manifest.checks.iter().any(|check| check.probe.resource() == Some(resource.name.as_str()))
        };
        manifest.resources.iter().filter(is_checked).cloned().collect()
    };
    previous.checks == manifest.checks && checked_resources(previous) == checked_resources(manifest)
}

fn agent_dns_names(manifest: &Manifest) -> impl Iterator<Item = &str> {
    manifest
        .traffic
        .iter()
        .filter(|record| record.routing.mechanism() == RoutingMechanism::AgentAnswers)
        .map(|record| record.record.as_str())
}

/// The initial state of a new service: its primary region is active and, for a `single` service, has write authority.
fn new_service(manifest: &Manifest, removed: RemovedWatermarks) -> Result<Service, Refusal> {
    let primary = manifest.primary().cloned().ok_or_else(|| invalid("no region is the primary"))?;
    let authority = match manifest.writer {
        WriterMode::Single => {
            let authority = Authority { generation: removed.generation, state: AuthorityState::Granted };
            BTreeMap::from([(primary.clone(), authority)])
        }
        WriterMode::Multi => BTreeMap::new(),
    };
    Ok(Service {
        manifest: manifest.clone(),
        version: removed.version,
        source: String::new(),
        applied_by: String::new(),
        applied_at: crate::model::time::Timestamp::default(),
        checks_since: crate::model::time::Timestamp::default(),
        generation: removed.generation,
        intent: removed.intent,
        active: primary,
        authority,
        current_run: None,
        procedure: None,
        workflows: Default::default(),
        fence_runs: BTreeMap::new(),
        lost_writes: Vec::new(),
        unreplicated: BTreeMap::new(),
        rejoined: Default::default(),
        synchronous_standby: None,
        unconfirmed: false,
        missing_reports: None,
        writer_designated: false,
        newer_generation: None,
        open_calls: Vec::new(),
        enabled: false,
        last_automatic_at: None,
        acknowledged_at: None,
        freeze: None,
        scheduled: None,
        ttls: Default::default(),
        alerts: Default::default(),
        shares: Default::default(),
        rollout: None,
        drills: Vec::new(),
        lease_peers: Vec::new(),
        merged_lease_peers: None,
        longest_lease: manifest.fence.length,
    })
}

/// A blocked run may need a fix that only a new manifest can bring. Its plan does not change, so the resources that it
/// fences and promotes must not change either.
fn updated_service(service: &Service, manifest: &Manifest, run: Option<&Run>) -> Result<Service, Refusal> {
    let (id, previous) = (&manifest.service, &service.manifest);
    let is_blocked = run.is_some_and(|run| matches!(run.state, RunState::Blocked { .. }));
    let is_compatible = manifest.regions == previous.regions
        && manifest.resources == previous.resources
        && manifest.fence == previous.fence
        && manifest.writer == previous.writer
        && (manifest.copies_data() || !previous.copies_data());
    match run.map(|run| &run.id) {
        Some(run) if !is_blocked => {
            return Err(conflict(format!(
                "run {run} of {id} is still in progress: apply the manifest when it has ended \
                 (`meshctl run watch {run}`)"
            )));
        }
        Some(run) if !is_compatible => {
            return Err(conflict(format!(
                "run {run} of {id} is blocked: until it ends, `regions`, `resources` and `fence` cannot change, \
                 and `migration.data` cannot be removed. `meshctl run show {run}` shows what it waits for"
            )));
        }
        Some(_) | None => {}
    }
    if !manifest.regions.contains_key(&service.active) {
        return Err(precondition(format!(
            "{id} is active in {}, which is missing in the new manifest",
            service.active
        )));
    }
    if manifest.writer != service.manifest.writer {
        return Err(precondition(format!("the `writer` of {id} cannot change: give the service a new name")));
    }
    if !routing::is_health_routed(manifest)
        && let Some(reason) = routing::needs_agents(service, run)
    {
        return Err(precondition(reason));
    }
    if let Some((rollout, spec)) = service.active_rollout() {
        let shares = |spec: &RolloutSpec| spec.steps.iter().map(|stage| stage.percent).collect::<Vec<_>>();
        let has_same_stages = |new: &RolloutSpec| new.to == spec.to && shares(new) == shares(spec);
        if !manifest.rollout(&rollout.name).is_some_and(has_same_stages) {
            return Err(conflict(format!(
                "rollout {name} of {id} is still in progress: only its soak times, gates and rollback checks can \
                 change now. A rollback ends it: `{command}`",
                command = rollout.rollback_command("new manifest"),
                name = rollout.name
            )));
        }
        if !has_same_rollback(rollout, service, manifest) {
            return Err(conflict(format!(
                "rollout {name} of {id} is still in progress, and with the new manifest it could not be rolled back: \
                 the records for {before} cannot change until it ends. A rollback ends it: `{command}`",
                command = rollout.rollback_command("new manifest"),
                name = rollout.name,
                before = rollout.before
            )));
        }
    }
    if let Err(reason) = shift::check(manifest, &service.active, &service.current_shares()) {
        return Err(precondition(format!(
            "the traffic of {id} goes to {}, which the new manifest does not allow: {reason}. \
             `meshctl traffic shift {id} {}=100` sends it to the active region again",
            service.current_shares(),
            service.active
        )));
    }
    Ok(service.clone())
}

/// Does a rollback restore the same records with the new manifest?
fn has_same_rollback(rollout: &Rollout, service: &Service, manifest: &Manifest) -> bool {
    let (previous, before) = (&service.manifest, &rollout.before);
    let is_unchanged = |record: &TrafficRecord| {
        let is_same = |new: &&TrafficRecord| new.zone_id == record.zone_id && new.record == record.record;
        let new = manifest.traffic.iter().find(is_same);
        new.is_some_and(|new| shift::answers(manifest, new, before) == shift::answers(previous, record, before))
    };
    shift::check(manifest, &service.active, before).is_ok() && previous.traffic.iter().all(is_unchanged)
}
