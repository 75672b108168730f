//! FenceOnReturn: consent promotes the target, it does not close the old region. With the faults over, that region is
//! closed, and until then every view says that it may write.

use std::collections::BTreeSet;

use mesh_core::state::{AuthorityState, Service};

use crate::SECOND;
use crate::event::Event;
use crate::life::Step;
use crate::world::World;

impl World {
    /// A region that people gave up counts as closed from now on. Is it?
    pub fn judge_given_up(&mut self) {
        let authority = &self.judge.fleet.services[&self.names.service].authority;
        let by_consent = |state: &AuthorityState| matches!(state, AuthorityState::ClosedByConsent { .. });
        let of = |which: &dyn Fn(&AuthorityState) -> bool| -> BTreeSet<usize> {
            let those = authority.iter().filter(|(_, authority)| which(&authority.state));
            those.map(|(region, _)| self.names.region(region)).collect()
        };
        let (given_up, closed) = (of(&by_consent), of(&|state| matches!(state, AuthorityState::Closed { .. })));
        let before = std::mem::replace(&mut self.judge.given_up, given_up);
        if self.set.mix.life.second_thoughts && !self.judge.given_up.is_subset(&before) {
            self.after(3 * SECOND, Event::Life(Step::MoveOnceMore));
        }
        for region in before.intersection(&closed) {
            let server = &self.cloud.servers[*region];
            if server.primary && !server.fenced {
                self.violated("FenceOnReturn", format!("region {region} counts as closed, and nothing has closed it"));
            }
        }
    }

    /// Two servers that both take writes: is that on record?
    pub fn judge_open_secret(&mut self, writing: &[usize]) {
        let region = |server: &usize| &self.names.regions[*server];
        let service = &self.judge.fleet.services[&self.names.service];
        let reported = |server: &&usize| service.unclosed().any(|(unclosed, _)| unclosed == region(server));
        let unreported = writing.iter().filter(|server| !reported(server)).count();
        if writing.len() > 1 && unreported > 1 {
            self.violated("FenceOnReturn", format!("{writing:?} take writes, and no view says so"));
        }
    }

    /// With the faults over.
    pub fn judge_returned(&mut self) {
        let service = &self.judge.fleet.services[&self.names.service];
        let open: Vec<String> =
            service.unclosed().map(|(region, closing)| format!("{region} ({})", closing.run)).collect();
        if closed_before(service) {
            self.reached("a region that was given up is closed");
        }
        if !open.is_empty() {
            self.violated("FenceOnReturn", format!("{} may still accept writes at the end", open.join(", ")));
        }
        let writing: Vec<usize> =
            (0..self.cloud.servers.len()).filter(|region| self.cloud.primary_writes(*region)).collect();
        if writing.len() > 1 {
            self.violated("FenceOnReturn", format!("{writing:?} take writes at the end"));
        }
    }
}

fn closed_before(service: &Service) -> bool {
    service.left_behind.iter().any(|left| !left.copies.is_empty() || left.closed_at.is_some())
}
