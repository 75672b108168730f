//! Committed commands, applied: none of them ends the process, and what they made of the state stands in the store so
//! that it is read back as the same.

use mesh_coordinator::store::entities;
use mesh_coordinator::store::machine::{AppliedState, Changes, decode_command};
use mesh_core::controller::engine;
use mesh_core::model::ids::{AgentId, KeyId, RegionId, RunId, ServiceId};
use mesh_core::planner::{self, LossEvidence};
use mesh_core::state::ClusterState;
use mesh_core::state::run::Run;
use mesh_proto::v1::raft_entry::Payload;
use mesh_proto::{log_command, v1};
use prost::Message;

use super::mesh::{HISTORIES, view};
use super::{domain, values};
use crate::target::{InputFormat, Target};

/// A failover of the largest example is shorter.
const COMMANDS_MAX: usize = 512;

pub fn target() -> Target {
    let description = "committed commands in any order: applied, stored, read back, and what the leader would do next";
    let target = Target::new("apply", description, InputFormat::Messages, seeds, check);
    target.inputs(400).dictionary(domain::DICTIONARY).bytes_max(256 * 1024).allocates(16 * 1024 * 1024, 256)
}

fn seeds() -> Vec<Vec<u8>> {
    let history = |commands: &Vec<(mesh_core::model::time::Timestamp, mesh_core::state::Command)>| {
        commands.iter().flat_map(|(at, command)| log_command(*at, command).encode_length_delimited_to_vec()).collect()
    };
    let mut seeds: Vec<Vec<u8>> = HISTORIES.iter().map(history).collect();
    let all = values::commands();
    seeds.push(
        all.iter()
            .flat_map(|(_, command)| {
                log_command(values::at(1_700_000_000_123), command).encode_length_delimited_to_vec()
            })
            .collect(),
    );
    seeds
}

fn check(input: &[u8]) -> bool {
    let (mut machine, mut stored) = (AppliedState::default(), ClusterState::default());
    let (mut rest, mut accepted) = (input, false);
    for index in 1..=COMMANDS_MAX as u64 {
        let Some(command) = next(&mut rest) else { break };
        // A command that this version cannot read stops the node before anything is applied.
        if decode_command(&command).is_err() {
            continue;
        }
        let log_id = v1::RaftLogId { leader_id: Some(v1::RaftLeaderId { term: 1, node: 1 }), index };
        let entry = v1::RaftEntry { log_id: Some(log_id), payload: Some(Payload::Command(command)) };
        let mut changes = Changes::default();
        machine.apply(entry, &mut changes).expect("a command that can be read can be applied");
        store(&mut stored, changes);
        accepted = true;
    }
    assert_eq!(stored, machine.cluster, "what was stored is not what was applied");
    run_leader(&machine.cluster);
    accepted
}

pub fn next(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = prost::decode_length_delimiter(&mut *rest).ok()?;
    let (message, remainder) = rest.split_at_checked(length)?;
    *rest = remainder;
    Some(message.to_vec())
}

/// As the store of applied state does it, and a snapshot.
fn store(stored: &mut ClusterState, changes: Changes) {
    for (key, value) in changes.entities {
        match value {
            Some(bytes) => {
                entities::insert(stored, &key, &bytes)
                    .unwrap_or_else(|error| panic!("what was applied cannot be read back: {error}"));
            }
            None => remove(stored, &key),
        }
    }
    for (_, run) in changes.retired {
        Run::try_from(run).expect("a run that has left the state can be read back");
    }
}

fn remove(stored: &mut ClusterState, key: &str) {
    let (kind, name) = key.split_once('/').expect("the mesh itself stays");
    let removed = match kind {
        "service" => stored.services.remove(&name.parse::<ServiceId>().expect("a name")).is_some(),
        "run" => stored.runs.remove(&name.parse::<RunId>().expect("a name")).is_some(),
        "agent" => stored.agents.remove(&name.parse::<AgentId>().expect("a name")).is_some(),
        "key" => stored.keys.remove(&name.parse::<KeyId>().expect("a name")).is_some(),
        _ => false,
    };
    assert!(removed, "{key} was not there");
}

/// Runs the queries that a leader makes on the state in each round.
fn run_leader(cluster: &ClusterState) {
    let view = view(cluster);
    engine::next_wakeup(cluster, &view);
    for command in engine::next(cluster, &view) {
        let mut next = cluster.clone();
        next.apply(cluster.now, &command);
    }
    for run in cluster.runs.values() {
        for (step, direction, _) in run.open_intents() {
            engine::job(cluster, &run.id, &step.id, direction, cluster.now);
        }
    }
    for service in cluster.services.values() {
        let regions: Vec<&RegionId> = service.manifest.regions.keys().collect();
        for to in regions {
            if let Ok(plan) = planner::plan_failover(service, to, &LossEvidence::default()) {
                let wire = v1::Plan::decode(v1::Plan::from(&plan).encode_to_vec().as_slice()).expect("it is parsed");
                assert_eq!(mesh_core::plan::Plan::try_from(wire), Ok(plan), "a plan that was made cannot be stored");
            }
        }
    }
}
