//! An operator who maintains the coordinators: replaces one that lost its disk, and during an outage requests a removal
//! that would destroy the quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_coordinator::consensus::Consensus;
use mesh_proto::v1;
use mesh_proto::v1::change_membership_request::Change;
use mesh_proto::v1::operator_client::OperatorClient;
use rand::Rng;
use tonic::Response;

use crate::checker::AUDIT_MAX;
use crate::harness::{REGIONS, SPARE, address, coordinator_region, now};
use crate::people::Person;

const RETRY_INTERVAL: Duration = Duration::from_millis(700);

impl Person {
    /// The spare one gets a vote first: at no time do fewer decide than before.
    pub async fn replace_coordinator(self, lost: u64) {
        let learner =
            v1::AddLearner { id: SPARE, address: address(SPARE), region: coordinator_region(SPARE).to_owned() };
        for change in [Change::AddLearner(learner), Change::Promote(SPARE), Change::Remove(lost)] {
            while !self.try_change(change.clone()).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        self.harness.checker().count("a coordinator was replaced");
    }

    /// Whenever one is down, another one is to go. The one that would be left could decide nothing.
    pub async fn request_unsafe_removals(mut self) {
        while !self.harness.is_healed() {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(300..1_500))).await;
            let all = 1..=REGIONS.len() as u64;
            let (down, healthy): (Vec<u64>, Vec<u64>) = all.partition(|id| self.harness.is_stopped(*id));
            let victim = healthy.into_iter().find(|id| !self.harness.is_leader(*id));
            let Some(victim) = victim.filter(|_| !down.is_empty()) else { continue };
            let (powered_off, recorded) = (self.long_powered_off(), self.removals_recorded());
            let is_removed = self.try_change(Change::Remove(victim)).await;
            // What is refused is not noted. After a first removal others may be right.
            let still_off: Vec<u64> = self.long_powered_off().intersection(&powered_off).map(|(id, _)| *id).collect();
            if recorded == 0 && self.removals_recorded() > 0 && !still_off.is_empty() {
                let text = format!("coordinator {victim} was to be removed while {still_off:?} had no power");
                self.harness.checker().violation(now(), "Majority", text);
            }
            if is_removed {
                self.harness.checker().count("a coordinator was removed");
                return;
            }
            self.harness.checker().count("a removal was refused");
        }
    }

    /// Coordinators that have had no power for long.
    fn long_powered_off(&self) -> BTreeSet<(u64, Duration)> {
        let mut powered_off = self.harness.checker().long_powered_off(now());
        powered_off.retain(|(id, _)| *id <= REGIONS.len() as u64);
        powered_off
    }

    /// Changes of the membership that were decided, as the history has them.
    fn removals_recorded(&self) -> usize {
        let recorded = |replica: &Consensus| {
            let history = replica.audit(0, AUDIT_MAX).unwrap_or_default();
            history.iter().filter(|record| record.kind == "membership" && !record.refused).count()
        };
        self.harness.coordinators().iter().map(|(_, replica)| recorded(replica)).max().unwrap_or_default()
    }

    async fn try_change(&self, change: Change) -> bool {
        let request = v1::ChangeMembershipRequest { change: Some(change), approvals: Vec::new() };
        let changed = self.client.call(|channel| {
            let request = request.clone();
            async move { OperatorClient::new(channel).change_membership(request).await.map(Response::into_inner) }
        });
        let changed = changed.await;
        if let Err(error) = &changed {
            self.record_error("change the membership", error);
        }
        changed.is_ok()
    }
}
