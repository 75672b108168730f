//! FencedGeneration: nothing outside goes from a newer mutation to an older one.

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::lease::FenceProof;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::AuthorityState;

use crate::event::Call;
use crate::world::World;
use crate::zone::TokenRecord;

impl World {
    pub fn check_effect(&mut self, call: &Call, region: usize) {
        let generation = call.job.token.generation;
        let server = &self.cloud.servers[region];
        let last_generation = server.last_generation;
        // A failover ends a planned move that was fencing the same server: whose fence comes last makes no difference.
        let changes = !server.fenced
            || !matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })));
        if generation < last_generation && changes {
            let text = format!("{} at {generation} after {last_generation}", call.job.action.name());
            self.record_violation("FencedGeneration", text);
        }
        self.checker.effects.insert(call.job.token.intent, generation);
        self.record_arrival(&call.job.key);
        self.check_not_refused(call);
        self.check_fence(call);
        if call.job.action.enables_writes() {
            let service = &self.checker.cluster.services[&self.names.service];
            // The unfence after an abort may arrive when the next run has begun to fence the old region.
            let unfences =
                matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })));
            let granted = service.authority.get(&call.job.region).is_some_and(|authority| {
                let permitted = match &authority.state {
                    AuthorityState::Granted => true,
                    AuthorityState::Revoking { .. }
                    | AuthorityState::AssumedFenced { .. }
                    | AuthorityState::Proven { proof: FenceProof::LeaseExpired { .. }, .. } => unfences,
                    AuthorityState::Fenced { .. } | AuthorityState::Proven { .. } => false,
                };
                permitted && authority.generation == generation
            });
            if !granted {
                let text = format!("{} without authority at {generation}", call.job.action.name());
                self.record_violation("OneWriter", text);
            }
        }
        if matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. }))) {
            self.record_coverage("a promotion was called");
        }
        if call.reply_lost {
            self.record_coverage("applied, and the reply was lost");
        }
    }

    /// A batch is applied, or a notification arrives.
    pub fn check_external_effect(&mut self, call: &Call, resource: &str) {
        let (job, generation) = (&call.job, call.job.token.generation);
        self.checker.effects.insert(job.token.intent, generation);
        self.record_arrival(&job.key);
        self.check_not_refused(call);
        if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) = &job.action {
            if let TokenRecord::Valid(token) = self.zone.names[resource].token_record
                && token > job.token
            {
                self.record_violation("FencedGeneration", format!("{resource}: {:?} after {token:?}", job.token));
            }
            self.check_guarded(call, resource);
            self.check_single_effect(&job.key, "a batch was applied");
        }
    }
}
