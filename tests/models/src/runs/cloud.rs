//! What the run acts on, as strict as the provider where it matters: a busy instance refuses, a second promotion is
//! refused, and so is an identifier that is taken, a replica needs backups of its source, a batch whose token is not there is refused, a FIFO topic drops a repeat, and a call that is older than its
//! signature's lifetime does not arrive.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::agent::execute::repeat;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::eks::{Nodes, Step};
use mesh_core::kinds::rds::RdsStep;
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::{StepId, Token};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, Observation};

pub const SECOND: u64 = 1_000;
/// SNS drops a repeat for five minutes.
const DEDUPLICATED: u64 = 300 * SECOND;
/// A repeat is sent within two minutes. One that needs longer than what is left may come when SNS has forgotten the first:
/// nobody can recall it.
const ON_THE_WAY: u64 = DEDUPLICATED - 120 * SECOND;

/// One resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Thing {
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
    pub aspect: &'static str,
    pub token: Token,
    pub value: String,
    /// A repeat that the provider cannot tell from the first and that arrived late: another restart of an instance that is
    /// closed to everybody, or a notice that comes twice.
    pub harmless: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Cloud {
    pub things: BTreeMap<String, Thing>,
    pub effects: Vec<Effect>,
    /// Key of each notice that was delivered, and when first.
    pub notices: BTreeMap<String, u64>,
    /// Resources of which it takes no change, and says so to whoever looks.
    pub refused: BTreeSet<String>,
    /// From the restart that ends the old writer's sessions until its replica has the last write.
    pub catch_up: u64,
    /// A planted bug: each call renames the old instance to an identifier of its own, so that RDS refuses no repeat.
    pub renames_anew: bool,
}

impl Cloud {
    pub fn thing(&self, job: &Job) -> Thing {
        self.things.get(&job.action.resource(&job.region)).cloned().unwrap_or_default()
    }

    pub fn observe(&self, job: &Job, accepted: bool, now: u64) -> Observation {
        let thing = self.thing(job);
        if self.refused.contains(&job.action.resource(&job.region)) {
            return Observation::blocked("the provider would refuse it");
        }
        if let Action::SnsNotify { .. } = job.action {
            return match repeat::within_reach(job, None, Timestamp::from_millis(now)) {
                _ if accepted => satisfied("published"),
                Ok(_) => ready("", false),
                Err(reason) => Observation::Ambiguous { reason },
            };
        }
        if let Action::RunProgram { program } = &job.action {
            let has_run = !program.check.is_empty() && thing.values.get("ran") == Some(&job.key);
            return if accepted || has_run || program.run.is_empty() { satisfied("{}") } else { ready("{}", false) };
        }
        if thing.busy_until > now {
            return Observation::Pending { note: "it is in change".to_owned() };
        }
        let Some((aspect, wanted)) = wanted(job) else { return self.look(job, &thing, now) };
        let is = thing.values.get(aspect).cloned().unwrap_or_else(|| initially(aspect));
        match job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => match thing.restarted_at {
                Some(at) if at > thing.changed_at => satisfied(&is),
                _ => ready(&is, accepted),
            },
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => match thing.token {
                Some(token) if token > job.token => Observation::Superseded { found: token.to_string() },
                Some(token) if token.generation == job.token.generation && is == wanted => satisfied(&is),
                Some(token) if token.generation == job.token.generation => {
                    Observation::blocked("it was changed after this run had moved it")
                }
                Some(token) => ready(&token.to_string(), false),
                None => Observation::blocked("no token"),
            },
            _ if is == wanted => satisfied(&is),
            _ => ready(&is, accepted),
        }
    }

    /// A step that only looks.
    fn look(&self, job: &Job, thing: &Thing, now: u64) -> Observation {
        match &job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))
                if self.catch_up > 0 && !self.has_caught_up(now) =>
            {
                Observation::Pending { note: "the replica is behind".to_owned() }
            }
            Action::Resource(ResourceStep::Eks(StepParams { step: Step::CheckNodes, .. })) => {
                satisfied(&value(thing, "nodes"))
            }
            Action::Resource(ResourceStep::Eks(StepParams { step: Step::CheckPods, .. })) => {
                satisfied(&value(thing, "replicas"))
            }
            Action::HttpVerify { .. } => {
                let moved = self.things.values().filter_map(|thing| thing.token);
                match moved.max().is_some_and(|token| token.generation == job.token.generation) {
                    true => satisfied("200"),
                    false => Observation::Pending { note: "the other region answers".to_owned() },
                }
            }
            _ => satisfied("{}"),
        }
    }

    /// Has the replica every write of the old writer at this time? That accepts writes until it restarts.
    pub fn has_caught_up(&self, at: u64) -> bool {
        let closed = self.effects.iter().find(|effect| effect.aspect == "restart");
        closed.is_some_and(|closed| closed.at.saturating_add(self.catch_up) <= at)
    }

    fn lacks_backups(&self, job: &Job) -> bool {
        let Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) = &job.action else { return false };
        let source = self.things.get(&format!("rds/{}/{}", former.source_region, former.source_instance));
        source.is_none_or(|source| !source.values.contains_key("retention"))
    }

    /// A call arrives that was signed at `signed`.
    pub fn carry_out(&mut self, job: &Job, before: &str, signed: u64, now: u64) -> CallResult {
        if now.saturating_sub(signed) > u64::try_from(job.action.call_lifetime().as_millis()).unwrap_or(u64::MAX) {
            return CallResult::NotApplied { reason: "the signature expired".to_owned() };
        }
        if let Action::SnsNotify { .. } = job.action {
            return self.publish(job, signed, now);
        }
        let resource = job.action.resource(&job.region);
        let Some((aspect, wanted)) = wanted(job) else {
            return CallResult::Rejected { reason: "it sends no call".to_owned() };
        };
        if self.lacks_backups(job) {
            return CallResult::Rejected { reason: "its source has no backups".to_owned() };
        }
        let thing = self.things.entry(resource.clone()).or_default();
        if thing.busy_until > now {
            return CallResult::NotApplied { reason: "it is in change".to_owned() };
        }
        let is = thing.values.get(aspect).cloned().unwrap_or_else(|| initially(aspect));
        let mut harmless = false;
        match job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) if is == wanted => {
                return CallResult::Rejected { reason: "it is no replica".to_owned() };
            }
            Action::Resource(ResourceStep::Rds(RdsStep::SetAside { .. })) if is == wanted && !self.renames_anew => {
                return CallResult::Rejected { reason: "the new identifier is taken".to_owned() };
            }
            // It renames whichever instance has the identifier now, the new replica too.
            Action::Resource(ResourceStep::Rds(RdsStep::SetAside { .. })) => {
                thing.values.remove("source");
            }
            Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { .. }))
                if is == wanted || !thing.values.contains_key("kept") =>
            {
                return CallResult::Rejected { reason: "the identifier is taken".to_owned() };
            }
            Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => {
                harmless = thing.restarted_at.is_some_and(|at| at > thing.changed_at);
                thing.restarted_at = Some(now + takes(aspect));
            }
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => {
                if thing.token.map(|token| token.to_string()).as_deref() != Some(before) {
                    return CallResult::NotApplied {
                        reason: "the token that is to be deleted is not there".to_owned(),
                    };
                }
                thing.token = Some(job.token);
            }
            // A command runs as often as it is started.
            Action::RunProgram { .. } => {}
            _ if is == wanted => return CallResult::Accepted { reference: "unchanged".to_owned() },
            _ => {}
        }
        thing.values.insert(aspect, wanted.clone());
        thing.busy_until = now + takes(aspect);
        if aspect == "groups" {
            thing.changed_at = now;
        }
        self.effects.push(Effect {
            at: now,
            key: job.key.clone(),
            resource,
            aspect,
            token: job.token,
            value: wanted,
            harmless,
        });
        CallResult::Accepted { reference: "changed".to_owned() }
    }

    fn publish(&mut self, job: &Job, signed: u64, now: u64) -> CallResult {
        let first = self.notices.get(&job.key).copied();
        if first.is_none_or(|at| now.saturating_sub(at) >= DEDUPLICATED) {
            self.notices.insert(job.key.clone(), now);
            let (key, resource) = (job.key.clone(), job.action.resource(&job.region));
            let value = String::new();
            let harmless = first.is_some() && now.saturating_sub(signed) > ON_THE_WAY;
            self.effects.push(Effect { at: now, key, resource, aspect: "notice", token: job.token, value, harmless });
        }
        CallResult::Accepted { reference: "published".to_owned() }
    }
}

/// What a job makes of which aspect of its thing; `None` if it only looks.
pub fn wanted(job: &Job) -> Option<(&'static str, String)> {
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
        Action::Resource(ResourceStep::Rds(RdsStep::SetAside { former })) => ("kept", former.aside.clone()),
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => {
            ("source", former.source_instance.clone())
        }
        Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former })) => {
            ("parameters", format!("as those of {}", former.aside))
        }
        Action::HookFence { .. } => ("gate", "closed".to_owned()),
        Action::HookUnfence { .. } => ("gate", "open".to_owned()),
        Action::RunProgram { .. } => ("ran", job.key.clone()),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) => ("sets", format!("{sets:?}")),
        Action::Resource(ResourceStep::Eks(params)) => {
            let own = params.resource.clusters.get(&params.to)?;
            match params.step {
                Step::ScaleNodes => {
                    own.group().map(|(_, Nodes { min, max, desired })| ("nodes", format!("{min}/{max}/{desired}")))?
                }
                Step::ScalePods => ("replicas", own.replicas.to_string()),
                Step::RestoreNodes => ("nodes", recorded(params.as_of.as_ref()?)),
                Step::RestorePods => ("replicas", recorded(params.as_of.as_ref()?)),
                Step::CheckNodes | Step::CheckPods => return None,
            }
        }
        _ => return None,
    })
}

pub fn joined(groups: &BTreeSet<String>) -> String {
    groups.iter().cloned().collect::<Vec<_>>().join(",")
}

fn value(thing: &Thing, aspect: &'static str) -> String {
    thing.values.get(aspect).cloned().unwrap_or_else(|| initially(aspect))
}

fn initially(aspect: &str) -> String {
    format!("initial {aspect}")
}

/// How long the provider needs.
fn takes(aspect: &str) -> u64 {
    match aspect {
        "source" => 20 * SECOND,
        "ran" => 0,
        "nodes" => 10 * SECOND,
        "restart" => 30 * SECOND,
        _ => 2 * SECOND,
    }
}

fn satisfied(read_back: &str) -> Observation {
    Observation::Satisfied { read_back: read_back.to_owned() }
}

/// As the providers have it: what was accepted is on its way, and a second call would be one too many.
fn ready(before: &str, accepted: bool) -> Observation {
    match accepted {
        true => Observation::Pending { note: "accepted, and not to be seen yet".to_owned() },
        false => Observation::Ready { before: before.to_owned() },
    }
}
