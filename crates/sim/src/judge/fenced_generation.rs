//! FencedGeneration: nothing outside goes from a newer mutation to an older one.

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::lease::Proof;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::AuthorityState;

use crate::event::Call;
use crate::world::World;
use crate::zone::Mark;

impl World {
    pub fn judge_effect(&mut self, call: &Call, region: usize) {
        let generation = call.job.token.generation;
        let server = &self.cloud.servers[region];
        let touched = server.touched;
        // A failover ends a planned move that was closing the same server: whose fence comes last makes no difference.
        let changes = !server.fenced
            || !matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })));
        if generation < touched && changes {
            let text = format!("{} at {generation} after {touched}", call.job.action.name());
            self.violated("FencedGeneration", text);
        }
        self.judge.effects.insert(call.job.token.intent, generation);
        self.judge_arrival(&call.job.key);
        self.judge_not_refused(call);
        self.judge_fence(call);
        if call.job.action.lets_write() {
            let service = &self.judge.fleet.services[&self.names.service];
            // What opens the old region again after an abort may arrive when the next run has begun to close it.
            let reopens =
                matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })));
            let granted = service.authority.get(&call.job.region).is_some_and(|authority| {
                let may = match &authority.state {
                    AuthorityState::Granted => true,
                    AuthorityState::Ending { .. }
                    | AuthorityState::ClosedByConsent { .. }
                    | AuthorityState::Proven { proof: Proof::LeaseEnded { .. }, .. } => reopens,
                    AuthorityState::Closed { .. } | AuthorityState::Proven { .. } => false,
                };
                may && authority.generation == generation
            });
            if !granted {
                let text = format!("{} without authority at {generation}", call.job.action.name());
                self.violated("OneWriter", text);
            }
        }
        if matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. }))) {
            self.reached("a promotion was called");
        }
        if call.reply_lost {
            self.reached("applied, and the reply was lost");
        }
    }

    /// A batch is applied, or a notice arrives.
    pub fn judge_outside(&mut self, call: &Call, thing: &str) {
        let (job, generation) = (&call.job, call.job.token.generation);
        self.judge.effects.insert(job.token.intent, generation);
        self.judge_arrival(&job.key);
        self.judge_not_refused(call);
        if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) = &job.action {
            if let Mark::One(token) = self.zone.names[thing].mark
                && token > job.token
            {
                self.violated("FencedGeneration", format!("{thing}: {:?} after {token:?}", job.token));
            }
            self.judge_guarded(call, thing);
            self.judge_once(&job.key, "a batch was applied");
        }
    }
}
