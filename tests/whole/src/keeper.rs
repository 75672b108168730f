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

use crate::judge::AUDIT_MAX;
use crate::people::Person;
use crate::site::{REGIONS, SPARE, address, home, now};

const AGAIN: Duration = Duration::from_millis(700);

impl Person {
    /// The spare one gets a vote first: at no time do fewer decide than before.
    pub async fn replace_coordinator(self, lost: u64) {
        let learner = v1::AddLearner { id: SPARE, address: address(SPARE), region: home(SPARE).to_owned() };
        for change in [Change::AddLearner(learner), Change::Promote(SPARE), Change::Remove(lost)] {
            while !self.changes(change.clone()).await {
                tokio::time::sleep(AGAIN).await;
            }
        }
        self.site.judge().count("a coordinator was replaced");
    }

    /// Whenever one is down, another one is to go. The one that would be left could decide nothing.
    pub async fn remove_the_wrong_one(mut self) {
        while !self.site.heals() {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(300..1_500))).await;
            let all = 1..=REGIONS.len() as u64;
            let (down, well): (Vec<u64>, Vec<u64>) = all.partition(|id| self.site.is_gone(*id));
            let wrong = well.into_iter().find(|id| !self.site.leads(*id));
            let Some(wrong) = wrong.filter(|_| !down.is_empty()) else { continue };
            let (dark, noted) = (self.long_dark(), self.removals_noted());
            let is_removed = self.changes(Change::Remove(wrong)).await;
            // What is refused is not noted. After a first removal others may be right.
            let still_dark: Vec<u64> = self.long_dark().intersection(&dark).map(|(id, _)| *id).collect();
            if noted == 0 && self.removals_noted() > 0 && !still_dark.is_empty() {
                let text = format!("coordinator {wrong} was to be removed while {still_dark:?} had no power");
                self.site.judge().violated(now(), "Majority", text);
            }
            if is_removed {
                self.site.judge().count("a coordinator was removed");
                return;
            }
            self.site.judge().count("a removal was refused");
        }
    }

    /// Coordinators that have had no power for long.
    fn long_dark(&self) -> BTreeSet<(u64, Duration)> {
        let mut dark = self.site.judge().long_dark(now());
        dark.retain(|(id, _)| *id <= REGIONS.len() as u64);
        dark
    }

    /// Changes of the membership that were decided, as the history has them.
    fn removals_noted(&self) -> usize {
        let noted = |replica: &Consensus| {
            let history = replica.audit(0, AUDIT_MAX).unwrap_or_default();
            history.iter().filter(|record| record.kind == "membership" && !record.refused).count()
        };
        self.site.coordinators().iter().map(|(_, replica)| noted(replica)).max().unwrap_or_default()
    }

    async fn changes(&self, change: Change) -> bool {
        let request = v1::ChangeMembershipRequest { change: Some(change), approvals: Vec::new() };
        let changed = self.client.call(|channel| {
            let request = request.clone();
            async move { OperatorClient::new(channel).change_membership(request).await.map(Response::into_inner) }
        });
        let changed = changed.await;
        if let Err(error) = &changed {
            self.note("change the membership", error);
        }
        changed.is_ok()
    }
}
