//! ReplicaAgreement: what an entry does on one replica it does on every replica, and at the end their states are equal.

use mesh_core::state::{AppliedCommand, ClusterState};

use crate::people::digest_of;
use crate::world::World;

/// By index: what was noted of the entry, and the state after it.
#[derive(Default)]
pub struct ApplyResults(Vec<(u64, u64)>);

impl ApplyResults {
    pub fn after(bootstrap_len: usize) -> Self {
        Self(vec![(0, 0); bootstrap_len])
    }

    pub fn add(&mut self, applied: Option<&AppliedCommand>, cluster: &ClusterState) {
        self.0.push((checksum(applied), digest_of(cluster)));
    }

    pub fn digest(&self, index: usize) -> Option<u64> {
        self.0.get(index.checked_sub(1)?).map(|(_, digest)| *digest)
    }
}

impl World {
    pub fn check_applied(&mut self, node: usize, index: usize, applied: Option<&AppliedCommand>) {
        let Some(expected) = self.checker.results.0.get(index).copied() else { return };
        let actual = (checksum(applied), self.digest(node));
        if actual != expected {
            let text = format!("node {node} applies entry {index} with a different result than the others");
            self.record_violation("ReplicaAgreement", text);
        }
    }

    pub fn check_states(&mut self) {
        for node in 0..self.nodes.len() {
            let state = &self.nodes[node];
            if state.alive && state.applied == self.checker.committed.len() && state.cluster != self.checker.cluster {
                self.record_violation(
                    "ReplicaAgreement",
                    format!("the final state of node {node} differs from the others"),
                );
            }
        }
    }
}

fn checksum(applied: Option<&AppliedCommand>) -> u64 {
    let Some(applied) = applied else { return 0 };
    let mixed = |checksum: u64, byte: u8| (checksum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let note = &applied.summary;
    let text = note.kind.bytes().chain(note.text.bytes()).fold(0xcbf2_9ce4_8422_2325, mixed);
    text ^ u64::from(note.refused) << 63
}
