//! IntentBeforeEffect: no mutating call without a committed intent for this agent that its journal has on disk.

use mesh_core::plan::job::Job;

use crate::nemesis::Failpoint;
use crate::world::World;

impl World {
    pub fn check_call(&mut self, agent: usize, job: &Job) {
        self.check_fail_static(job);
        self.check_human_wins(job);
        self.check_declared(agent, job);
        self.inject_at(Failpoint::Called { agent }, &job.run);
        let run = self.checker.cluster.runs.get(&job.run);
        let work = run.and_then(|run| run.work(&job.step, job.direction));
        let intent = work.and_then(|work| work.intents.iter().find(|intent| intent.seq == job.token.intent));
        let committed = intent.is_some_and(|intent| intent.agent == self.names.agents[agent]);
        let finished = intent.is_some_and(|intent| intent.outcome.is_some());
        if !committed {
            self.record_violation("IntentBeforeEffect", format!("{}: its intent is not committed", job.action.name()));
        }
        let entry = self.agents[agent].disk.entry(job.token.intent);
        if entry.is_none_or(|entry| entry.progress.calls == 0) {
            self.record_violation(
                "IntentBeforeEffect",
                format!("{}: the journal does not have the call", job.action.name()),
            );
        }
        if finished {
            self.record_violation(
                "IntentBeforeEffect",
                format!("{}: its intent had already finished", job.action.name()),
            );
        }
        if job.action.enables_writes() && self.config.is_leased() {
            let lease = self.agents[agent].holder.active_lease(self.stamp(agent));
            if lease.is_none_or(|lease| lease.generation != job.token.generation) {
                self.record_violation("OneWriter", format!("{} without a lease", job.action.name()));
            }
        }
    }
}
