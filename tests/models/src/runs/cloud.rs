//! What the run acts on, as strict as the provider where it matters: a busy instance refuses, a second promotion is
//! refused, and so is an identifier that is taken, a replica needs backups of its source, a batch whose token is not there is refused, a FIFO topic drops a repeat, and a call that is older than its
//! signature's lifetime does not arrive.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::agent::execute::repeat;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::eks::{EksStep, NodeScaling};
use mesh_core::kinds::rds::RdsStep;
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::{StepId, Token};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};

pub const SECOND: u64 = 1_000;
/// SNS drops a repeat for five minutes.
const DEDUPLICATION_WINDOW: u64 = 300 * SECOND;
/// A repeat is sent within two minutes. One that needs longer than what is left may come when SNS has forgotten the first:
/// nobody can recall it.
const IN_FLIGHT_MAX: u64 = DEDUPLICATION_WINDOW - 120 * SECOND;

/// One resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceState {
    /// What of it has which value. Absent: as it always was.
    pub values: BTreeMap<&'static str, String>,
    pub busy_until: u64,
    pub token: Option<Token>,
    restarted_at: Option<u64>,
    /// When it was changed last.
    changed_at: u64,
}

/// A call that changed something.
#[derive(Clone, Debug)]
pub struct Effect {
    pub at: u64,
    pub key: String,
    pub resource: String,
    pub attribute: &'static str,
    pub token: Token,
    pub value: String,
    /// A repeat that the provider cannot tell from the first and that arrived late: another restart of an instance that is
    /// closed to everybody, or a notification that comes twice.
    pub harmless: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Cloud {
    pub resources: BTreeMap<String, ResourceState>,
    pub effects: Vec<Effect>,
    /// Key of each notification that was delivered, and when first.
    pub notifications: BTreeMap<String, u64>,
    /// Resources whose changes the provider refuses. Observations show this.
    pub refused: BTreeSet<String>,
    /// From the restart that ends the old writer's sessions until its replica has the last write.
    pub catch_up: u64,
    /// A planted bug: each call renames the old instance to an identifier of its own, so that RDS refuses no repeat.
    pub renames_uniquely: bool,
}

impl Cloud {
    pub fn resource_state(&self, job: &Job) -> ResourceState {
        self.resources.get(&job.action.resource(&job.region)).cloned().unwrap_or_default()
    }

    pub fn observe(&self, job: &Job, accepted: bool, now: u64) -> ResourceObservation {
        let resource_state = self.resource_state(job);
        if self.refused.contains(&job.action.resource(&job.region)) {
            return ResourceObservation::blocked("the provider would refuse it");
        }
        if let Action::SnsNotify { .. } = job.action {
            return match repeat::check_dedup_window(job, None, Timestamp::from_millis(now)) {
                _ if accepted => satisfied("published"),
                Ok(_) => ready("", false),
                Err(reason) => ResourceObservation::Ambiguous { reason },
            };
        }
        if let Action::RunProgram { program } = &job.action {
            let has_run = !program.check.is_empty() && resource_state.values.get("ran") == Some(&job.key);
            return if accepted || has_run || program.run.is_empty() { satisfied("{}") } else { ready("{}", false) };
        }
        if resource_state.busy_until > now {
            return ResourceObservation::Pending { note: "it is in change".to_owned() };
        }
        let Some((attribute, desired)) = desired_state(job) else {
            return self.observe_check(job, &resource_state, now);
        };
        let actual = resource_state.values.get(attribute).cloned().unwrap_or_else(|| initial_value(attribute));
        match job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => match resource_state.restarted_at {
                Some(at) if at > resource_state.changed_at => satisfied(&actual),
                _ => ready(&actual, accepted),
            },
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => match resource_state.token {
                Some(token) if token > job.token => ResourceObservation::Superseded { current: token.to_string() },
                Some(token) if token.generation == job.token.generation && actual == desired => satisfied(&actual),
                Some(token) if token.generation == job.token.generation => {
                    ResourceObservation::blocked("it was changed after this run had moved it")
                }
                Some(token) => ready(&token.to_string(), false),
                None => ResourceObservation::blocked("no token"),
            },
            _ if actual == desired => satisfied(&actual),
            _ => ready(&actual, accepted),
        }
    }

    /// Observes a read-only step.
    fn observe_check(&self, job: &Job, resource_state: &ResourceState, now: u64) -> ResourceObservation {
        match &job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))
                if self.catch_up > 0 && !self.has_caught_up(now) =>
            {
                ResourceObservation::Pending { note: "the replica is behind".to_owned() }
            }
            Action::Resource(ResourceStep::Eks(StepParams { step: EksStep::CheckNodes, .. })) => {
                satisfied(&value(resource_state, "nodes"))
            }
            Action::Resource(ResourceStep::Eks(StepParams { step: EksStep::CheckPods, .. })) => {
                satisfied(&value(resource_state, "replicas"))
            }
            Action::HttpVerify { .. } => {
                let moved = self.resources.values().filter_map(|resource_state| resource_state.token);
                match moved.max().is_some_and(|token| token.generation == job.token.generation) {
                    true => satisfied("200"),
                    false => ResourceObservation::Pending { note: "the other region answers".to_owned() },
                }
            }
            _ => satisfied("{}"),
        }
    }

    /// Has the replica every write of the old writer at this time? That accepts writes until it restarts.
    pub fn has_caught_up(&self, at: u64) -> bool {
        let fence = self.effects.iter().find(|effect| effect.attribute == "restart");
        fence.is_some_and(|fence| fence.at.saturating_add(self.catch_up) <= at)
    }

    fn lacks_backups(&self, job: &Job) -> bool {
        let Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) = &job.action else { return false };
        let source = self.resources.get(&format!("rds/{}/{}", former.source_region, former.source_instance));
        source.is_none_or(|source| !source.values.contains_key("retention"))
    }

    /// A call arrives that was signed at `signed`.
    pub fn execute(&mut self, job: &Job, before: &str, signed: u64, now: u64) -> CallResult {
        if now.saturating_sub(signed) > u64::try_from(job.action.call_lifetime().as_millis()).unwrap_or(u64::MAX) {
            return CallResult::NotApplied { reason: "the signature expired".to_owned() };
        }
        if let Action::SnsNotify { .. } = job.action {
            return self.publish(job, signed, now);
        }
        let resource = job.action.resource(&job.region);
        let Some((attribute, desired)) = desired_state(job) else {
            return CallResult::Rejected { reason: "it sends no call".to_owned() };
        };
        if self.lacks_backups(job) {
            return CallResult::Rejected { reason: "its source has no backups".to_owned() };
        }
        let resource_state = self.resources.entry(resource.clone()).or_default();
        if resource_state.busy_until > now {
            return CallResult::NotApplied { reason: "it is in change".to_owned() };
        }
        let actual = resource_state.values.get(attribute).cloned().unwrap_or_else(|| initial_value(attribute));
        let mut harmless = false;
        match job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) if actual == desired => {
                return CallResult::Rejected { reason: "it is no replica".to_owned() };
            }
            Action::Resource(ResourceStep::Rds(RdsStep::Rename { .. }))
                if actual == desired && !self.renames_uniquely =>
            {
                return CallResult::Rejected { reason: "the new identifier is taken".to_owned() };
            }
            // It renames whichever instance has the identifier now, the new replica too.
            Action::Resource(ResourceStep::Rds(RdsStep::Rename { .. })) => {
                resource_state.values.remove("source");
            }
            Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { .. }))
                if actual == desired || !resource_state.values.contains_key("kept") =>
            {
                return CallResult::Rejected { reason: "the identifier is taken".to_owned() };
            }
            Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => {
                harmless = resource_state.restarted_at.is_some_and(|at| at > resource_state.changed_at);
                resource_state.restarted_at = Some(now + duration_of(attribute));
            }
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => {
                if resource_state.token.map(|token| token.to_string()).as_deref() != Some(before) {
                    return CallResult::NotApplied {
                        reason: "the token that is to be deleted is not there".to_owned(),
                    };
                }
                resource_state.token = Some(job.token);
            }
            // A command runs as often as it is started.
            Action::RunProgram { .. } => {}
            _ if actual == desired => return CallResult::Accepted { reference: "unchanged".to_owned() },
            _ => {}
        }
        resource_state.values.insert(attribute, desired.clone());
        resource_state.busy_until = now + duration_of(attribute);
        if attribute == "groups" {
            resource_state.changed_at = now;
        }
        self.effects.push(Effect {
            at: now,
            key: job.key.clone(),
            resource,
            attribute,
            token: job.token,
            value: desired,
            harmless,
        });
        CallResult::Accepted { reference: "changed".to_owned() }
    }

    fn publish(&mut self, job: &Job, signed: u64, now: u64) -> CallResult {
        let first = self.notifications.get(&job.key).copied();
        if first.is_none_or(|at| now.saturating_sub(at) >= DEDUPLICATION_WINDOW) {
            self.notifications.insert(job.key.clone(), now);
            let (key, resource) = (job.key.clone(), job.action.resource(&job.region));
            let value = String::new();
            let harmless = first.is_some() && now.saturating_sub(signed) > IN_FLIGHT_MAX;
            self.effects.push(Effect {
                at: now,
                key,
                resource,
                attribute: "notification",
                token: job.token,
                value,
                harmless,
            });
        }
        CallResult::Accepted { reference: "published".to_owned() }
    }
}

/// The attribute and value that a job sets; `None` if it is read-only.
pub fn desired_state(job: &Job) -> Option<(&'static str, String)> {
    let recorded = |step: &StepId| job.evidence.get(step).cloned().unwrap_or_else(|| "nothing recorded".to_owned());
    Some(match &job.action {
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { security_groups, .. })) => {
            ("groups", joined(security_groups))
        }
        Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => ("restart", format!("by {}", job.key)),
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) => ("source", "none".to_owned()),
        Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { days, .. })) => {
            ("retention", days.to_string())
        }
        Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { snapshot, .. })) => ("snapshot", snapshot.clone()),
        Action::Resource(ResourceStep::Rds(RdsStep::Rename { former })) => ("kept", former.retained_name.clone()),
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => {
            ("source", former.source_instance.clone())
        }
        Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former })) => {
            ("parameters", format!("as those of {}", former.retained_name))
        }
        Action::HookFence { .. } => ("gate", "closed".to_owned()),
        Action::HookUnfence { .. } => ("gate", "open".to_owned()),
        Action::RunProgram { .. } => ("ran", job.key.clone()),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) => ("sets", format!("{sets:?}")),
        Action::Resource(ResourceStep::Eks(params)) => {
            let cluster = params.resource.clusters.get(&params.to)?;
            match params.step {
                EksStep::ScaleNodes => cluster
                    .group()
                    .map(|(_, NodeScaling { min, max, desired })| ("nodes", format!("{min}/{max}/{desired}")))?,
                EksStep::ScalePods => ("replicas", cluster.replicas.to_string()),
                EksStep::RestoreNodes => ("nodes", recorded(params.baseline_step.as_ref()?)),
                EksStep::RestorePods => ("replicas", recorded(params.baseline_step.as_ref()?)),
                EksStep::CheckNodes | EksStep::CheckPods => return None,
            }
        }
        _ => return None,
    })
}

pub fn joined(groups: &BTreeSet<String>) -> String {
    groups.iter().cloned().collect::<Vec<_>>().join(",")
}

fn value(resource_state: &ResourceState, attribute: &'static str) -> String {
    resource_state.values.get(attribute).cloned().unwrap_or_else(|| initial_value(attribute))
}

fn initial_value(attribute: &str) -> String {
    format!("initial {attribute}")
}

/// How long the provider needs.
fn duration_of(attribute: &str) -> u64 {
    match attribute {
        "source" => 20 * SECOND,
        "ran" => 0,
        "nodes" => 10 * SECOND,
        "restart" => 30 * SECOND,
        _ => 2 * SECOND,
    }
}

fn satisfied(read_back: &str) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: read_back.to_owned() }
}

/// As the providers have it: what was accepted is in flight, and a second call would be one too many.
fn ready(before: &str, accepted: bool) -> ResourceObservation {
    match accepted {
        true => ResourceObservation::Pending { note: "accepted, and not to be seen yet".to_owned() },
        false => ResourceObservation::Ready { before: before.to_owned() },
    }
}
