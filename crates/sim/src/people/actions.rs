//! Operator actions: some are helpful, some are mistakes, and some are unauthorized.

use mesh_core::auth;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::Command;
use mesh_core::state::run::{Approval, RequiredAction, Run, RunState};

use super::{OperatorAction, PEOPLE, key, later};
use crate::world::World;

const STATUS: &str = "/mesh.v1.Operator/GetStatus";
pub const START: &str = "/mesh.v1.Operator/StartRun";
pub const CONTROL: &str = "/mesh.v1.Operator/ControlRun";
const APPROVE: &str = "/mesh.v1.Operator/Approve";
const ENROLL: &str = "/mesh.v1.Operator/EnrollKey";
const REVOKE: &str = "/mesh.v1.Operator/RevokeKey";
const MEMBERS: &str = "/mesh.v1.Operator/ChangeMembership";
const FREEZE: &str = "/mesh.v1.Operator/Freeze";
const UNFREEZE: &str = "/mesh.v1.Operator/Unfreeze";
const ACKNOWLEDGE: &str = "/mesh.v1.Operator/Acknowledge";
/// What nobody may call, or not those who try.
const FORBIDDEN_RPCS: [&str; 5] =
    ["/mesh.v1.Operator/Unheard", "/mesh.v1.Raft/Append", "/mesh.v1.AgentSession/Open", ENROLL, "/mesh.v1.Pki/Renew"];

pub const ANN: usize = 0;
pub const BOB: usize = 1;
const CYD: usize = 2;
pub const VIC: usize = 3;
const MAL: usize = 4;
pub const DAN: usize = 5;

type RequestParams = (usize, &'static str, OperatorAction);

impl World {
    /// The last faults are over.
    pub fn is_healing(&self) -> bool {
        self.now >= self.healing_from()
    }

    pub fn sample_action(&mut self, node: usize) -> Option<RequestParams> {
        let services = self.names.services.len();
        let service = if self.rng.per_mille(600) { 0 } else { self.rng.index(services) };
        let service = self.names.services[service].clone();
        let cluster = &self.nodes[node].cluster;
        let run = cluster.services[&service].current_run.as_ref().and_then(|run| cluster.runs.get(run)).cloned();
        let frozen = cluster.active_freeze(&service, cluster.now).is_some();
        if self.is_healing() {
            return self.repair_action(node);
        }
        if frozen && self.rng.per_mille(400) {
            return Some((ANN, UNFREEZE, commit(Command::Unfreeze { service: Some(service), by: by(ANN) })));
        }
        match run {
            Some(run) => self.run_action(node, &run),
            None => self.service_action(node, service),
        }
    }

    /// Whatever is paused because of people continues.
    fn repair_action(&mut self, node: usize) -> Option<RequestParams> {
        let cluster = &self.nodes[node].cluster;
        let stuck = |run: &&Run| run.paused.is_some() || matches!(run.state, RunState::Blocked { .. });
        let run = crate::coordinator::running(cluster).find(stuck).cloned();
        let frozen =
            self.names.services.iter().find(|service| cluster.active_freeze(service, cluster.now).is_some()).cloned();
        match (run, frozen) {
            (Some(run), _) if run.paused.is_some() => Some((ANN, CONTROL, commit(resume(&run)))),
            (Some(run), _) => self.run_action(node, &run),
            (None, Some(service)) => {
                Some((BOB, UNFREEZE, commit(Command::Unfreeze { service: Some(service), by: by(BOB) })))
            }
            (None, None) => Some((VIC, STATUS, OperatorAction::Read { stale: false })),
        }
    }

    fn run_action(&mut self, node: usize, run: &Run) -> Option<RequestParams> {
        if run.paused.is_some() {
            return Some((ANN, CONTROL, commit(resume(run))));
        }
        let sample = self.rng.below(100);
        let abort = || Command::Abort { run: run.id.clone(), by: by(BOB), reason: "operator request".to_owned() };
        let retry = || Command::Retry { run: run.id.clone(), by: by(ANN) };
        let pause = || Command::Pause { run: run.id.clone(), by: by(ANN) };
        match &run.state {
            RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. } => match sample {
                0..60 => Some(self.approval(node, run, "accept-loss")),
                60..80 => Some((ANN, CONTROL, commit(retry()))),
                _ => Some((BOB, CONTROL, commit(abort()))),
            },
            RunState::Blocked { need: RequiredAction::Approval { .. }, .. } => match sample {
                0..75 => Some(self.approval(node, run, "proceed")),
                _ => Some((BOB, CONTROL, commit(abort()))),
            },
            RunState::Blocked {
                need: RequiredAction::Decision { step } | RequiredAction::Discard { step, .. },
                ..
            } => match sample {
                0..45 if !self.is_healing() => Some((ANN, CONTROL, commit(retry()))),
                0..70 => {
                    let subject = auth::skip_subject(&run.id, step, &run.plan_hash);
                    Some(self.signed_approval(node, run, subject))
                }
                _ => Some((BOB, CONTROL, commit(abort()))),
            },
            _ => match sample {
                0..35 => Some((ANN, CONTROL, commit(pause()))),
                35..45 => Some((BOB, CONTROL, commit(abort()))),
                45..60 => Some(self.freeze(node, &run.plan.service.clone())),
                60..70 => Some(self.approval(node, run, "accept-loss")),
                70..80 => Some(self.move_action(node, run.plan.service.clone())),
                _ => Some(self.read()),
            },
        }
    }

    /// Something is to be called: what is paused continues, or the first service is moved, if there is anybody.
    pub fn trigger_run(&mut self) {
        let up = self.leader().or_else(|| (0..self.nodes.len()).find(|node| self.nodes[*node].is_running()));
        let Some(node) = up.filter(|_| self.config.features.people.is_some()) else { return };
        let (cluster, service) = (&self.nodes[node].cluster, self.names.service.clone());
        if cluster.active_freeze(&service, cluster.now).is_some() {
            let all = [None, Some(service.clone())];
            for service in all {
                self.send_request(ANN, UNFREEZE, commit(Command::Unfreeze { service, by: by(ANN) }), node);
            }
        }
        let cluster = &self.nodes[node].cluster;
        let run = cluster.services[&service].current_run.as_ref().and_then(|run| cluster.runs.get(run));
        let (person, path, action) = match run {
            Some(run) if run.paused.is_some() => (ANN, CONTROL, commit(resume(run))),
            // Vary the action, because one that failed once may always fail.
            Some(run @ Run { state: RunState::Blocked { .. }, .. }) => {
                let run = run.clone();
                let Some(request) = self.run_action(node, &run) else { return };
                request
            }
            Some(_) => return,
            None => self.move_action(node, service),
        };
        self.send_request(person, path, action, node);
    }

    pub fn read_as_viewer(&mut self, node: usize) {
        self.send_request(VIC, STATUS, OperatorAction::Read { stale: false }, node);
    }

    fn service_action(&mut self, node: usize, service: ServiceId) -> Option<RequestParams> {
        match self.rng.below(100) {
            0..30 => Some(self.move_action(node, service)),
            30..38 => Some(self.freeze(node, &service)),
            38..48 => {
                let command = Command::Acknowledge { service, by: by(ANN) };
                Some((ANN, ACKNOWLEDGE, commit(command)))
            }
            48..56 => Some(self.key_change(node)),
            56..60 => Some(self.membership(node)),
            60..66 => {
                let path = self.rng.pick(&FORBIDDEN_RPCS);
                Some((self.rng.pick(&[VIC, CYD, MAL]), path, OperatorAction::Unauthorized))
            }
            _ => Some(self.read()),
        }
    }

    fn read(&mut self) -> RequestParams {
        let stale = self.rng.per_mille(300);
        (VIC, STATUS, OperatorAction::Read { stale })
    }

    fn freeze(&mut self, node: usize, service: &ServiceId) -> RequestParams {
        let duration = self.rng.between(5, 60);
        let until = later(&self.nodes[node].cluster, duration);
        let all = self.rng.per_mille(200);
        let service = (!all).then(|| service.clone());
        (ANN, FREEZE, commit(Command::Freeze { service, until, by: by(ANN), reason: "a release".to_owned() }))
    }

    fn move_action(&mut self, node: usize, service: ServiceId) -> RequestParams {
        let cluster = &self.nodes[node].cluster;
        let active = self.names.region(&cluster.services[&service].active);
        let other = (active + 1 + self.rng.index(self.config.workloads - 1)) % self.config.workloads;
        let is_first = service == self.names.service;
        let planned = self.config.features.lifecycle.switchovers;
        // `meshctl failback`.
        let other = if planned && active != 0 && self.rng.per_mille(600) { 0 } else { other };
        // A former primary is no target before it has been made a replica again.
        let kind = match (is_first && self.cloud.servers[other].primary, planned) {
            (true, false) => PlanKind::Rejoin,
            (true, true) => PlanKind::Reprotect,
            (false, true) if self.rng.per_mille(700) => PlanKind::Switchover,
            (false, _) => PlanKind::Failover,
        };
        let overridden = self.config.features.safety_rule && is_first && self.rng.per_mille(500);
        let approvals = if overridden { self.signatures(node, "") } else { Vec::new() };
        let override_freeze = self.rng.per_mille(200);
        let to: RegionId = self.names.regions[other].clone();
        (ANN, START, OperatorAction::Move { service, to, kind, approvals, override_freeze })
    }

    fn approval(&mut self, node: usize, run: &Run, verb: &str) -> RequestParams {
        let bound = if self.rng.per_mille(150) { "at-most-1ms".to_owned() } else { run.loss.bound() };
        let hash = match self.rng.per_mille(100) {
            true => mesh_core::model::ids::Hash32([9; 32]),
            false => run.plan_hash,
        };
        self.signed_approval(node, run, format!("{verb} {} {hash} {bound}", run.id))
    }

    fn signed_approval(&mut self, node: usize, run: &Run, subject: String) -> RequestParams {
        let person = self.rng.pick(&[ANN, ANN, BOB, CYD, MAL]);
        let approval = self.approval_of(node, person, subject);
        let command = Command::Approve { run: run.id.clone(), approval, by: by(person) };
        (person, APPROVE, commit(command))
    }

    /// Signs with the person's own key, or with one that they attribute to another person.
    fn approval_of(&mut self, node: usize, person: usize, subject: String) -> Approval {
        let duration = self.rng.pick(&[3, 60, 600]);
        let expires_at = later(&self.nodes[node].cluster, duration);
        let own = self.rng.pick(PEOPLE[person].keys);
        let name = if person == MAL { self.rng.pick(&["ann-1", "bob-1", "mal-1"]) } else { own };
        signed(name, subject, expires_at, person)
    }

    /// Mostly of two people; sometimes of one, or of one with two keys.
    fn signatures(&mut self, node: usize, subject: &str) -> Vec<Approval> {
        let signers: &[(usize, &str)] = match self.rng.below(10) {
            0 => &[(ANN, "ann-1")],
            1 | 2 => &[(ANN, "ann-1"), (ANN, "ann-2")],
            3 => &[(ANN, "ann-1"), (MAL, "bob-1")],
            _ => &[(ANN, "ann-1"), (BOB, "bob-1")],
        };
        let duration = self.rng.pick(&[1, 60, 600]);
        let until = later(&self.nodes[node].cluster, duration);
        signers.iter().map(|(person, key)| signed(key, subject.to_owned(), until, *person)).collect()
    }

    fn key_change(&mut self, node: usize) -> RequestParams {
        let cluster = &self.nodes[node].cluster;
        let extra = key("eve-1");
        if cluster.keys.contains_key(&extra) {
            let approvals = self.signatures(node, &auth::revoke_subject(&extra));
            return (BOB, REVOKE, commit(Command::RevokeKey { key: extra, approvals, by: by(BOB) }));
        }
        let public_key = vec![77; 32];
        let hex: String = public_key.iter().map(|byte| format!("{byte:02x}")).collect();
        let approvals = self.signatures(node, &auth::enroll_subject(&extra, "eve", &hex));
        let command = Command::EnrollKey { key: extra, owner: "eve".to_owned(), public_key, approvals, by: by(BOB) };
        (BOB, ENROLL, commit(command))
    }

    fn membership(&mut self, node: usize) -> RequestParams {
        let text = "remove 9".to_owned();
        let approvals = self.signatures(node, &auth::membership_subject(&text));
        (ANN, MEMBERS, commit(Command::RecordMembership { text, approvals, by: by(ANN) }))
    }
}

fn by(person: usize) -> String {
    PEOPLE[person].name.to_owned()
}

pub fn commit(command: Command) -> OperatorAction {
    OperatorAction::Commit(Box::new(command))
}

fn resume(run: &Run) -> Command {
    Command::Resume { run: run.id.clone(), by: by(ANN) }
}

/// A simulated signature: the signer, and a checksum of the signed content.
pub fn signed(key_name: &str, subject: String, expires_at: Timestamp, signer: usize) -> Approval {
    let mut signature = vec![u8::try_from(signer).unwrap_or(u8::MAX)];
    signature.extend(checksum(&subject, expires_at).to_le_bytes());
    Approval { key: key(key_name), subject, expires_at, signature, at: Timestamp::default() }
}

pub fn signer(approval: &Approval) -> usize {
    approval.signature.first().map_or(usize::MAX, |signer| usize::from(*signer))
}

pub fn covers(approval: &Approval) -> bool {
    approval.signature.get(1..) == Some(checksum(&approval.subject, approval.expires_at).to_le_bytes().as_slice())
}

fn checksum(subject: &str, expires_at: Timestamp) -> u64 {
    let mixed = |checksum: u64, byte: u8| (checksum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    subject.bytes().fold(0xcbf2_9ce4_8422_2325 ^ expires_at.as_millis(), mixed)
}
