//! Fences that are the operator's own commands.

use std::collections::BTreeSet;

use super::{Builder, PlanError};
use crate::kinds::StepDraft;
use crate::model::ids::StepId;
use crate::plan::Action;

impl Builder<'_> {
    pub(super) fn fence_by_hook(&mut self, hook: &str, after: &BTreeSet<StepId>) -> Result<StepId, PlanError> {
        let (action, undo) = hook_actions(hook);
        let draft = StepDraft { title: format!("fence {} with the hook {hook}", self.from), action, undo: Some(undo) };
        self.add_step(hook, draft, self.from, after.clone(), self.manifest.policy.fence_timeout)
    }

    /// Unfences the target by a hook. An earlier failover may have fenced it, or it was fenced from the start.
    pub(super) fn unfence_by_hook(&mut self, hook: &str, after: &BTreeSet<StepId>) -> Result<StepId, PlanError> {
        let (undo, action) = hook_actions(hook);
        let draft = StepDraft { title: format!("unfence {} with the hook {hook}", self.to), action, undo: Some(undo) };
        self.add_step(hook, draft, self.to, after.clone(), self.manifest.policy.promote_timeout)
    }
}

fn hook_actions(hook: &str) -> (Action, Action) {
    (Action::HookFence { hook: hook.to_owned() }, Action::HookUnfence { hook: hook.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
    use crate::manifest::{Fence, Fencing, Manifest};
    use crate::model::ids::StepId;
    use crate::plan::{Plan, Reversibility, Step};
    use crate::planner::validation::check;
    use crate::planner::{LossEvidence, plan_failover};
    use crate::state::Service;

    fn manifest(hook: &str) -> Manifest {
        let fences = vec![Fence::Hook { name: hook.to_owned() }];
        Manifest { fence: Fencing { fences, ..Fencing::default() }, ..shop() }
    }

    fn plan() -> Plan {
        let before = cluster().services[&service("shop")].clone();
        let service = Service { manifest: manifest("writers"), ..before };
        plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan")
    }

    fn step<'p>(plan: &'p Plan, id: &str) -> &'p Step {
        plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"))
    }

    fn names(steps: &BTreeSet<StepId>) -> Vec<&str> {
        steps.iter().map(StepId::as_str).collect()
    }

    #[test]
    fn the_source_is_fenced_before_the_grant_and_the_target_unfenced_after_the_promotion() {
        let plan = plan();
        let (fence, unfence) = (step(&plan, "hook-fence-writers"), step(&plan, "hook-unfence-writers"));
        assert_eq!((&fence.region, &unfence.region), (&region(EAST), &region(WEST)));
        assert!(names(&step(&plan, "grant").after).contains(&"hook-fence-writers"));
        assert_eq!(names(&unfence.after), ["grant", "rds-promote-database"]);
        assert!(step(&plan, "route53-replace-api").after.contains(&unfence.id), "traffic waits for it");
        assert!(unfence.action.enables_writes() && !fence.action.enables_writes());
        assert_eq!(
            (fence.reversibility, unfence.reversibility),
            (Reversibility::Reversible, Reversibility::Reversible)
        );
    }

    #[test]
    fn a_hook_is_named_as_a_step_can_be() {
        assert_eq!(check(&manifest("stop-writers")), Vec::new());
        for bad in ["", "Stop", "/bin/sh -c x", &"x".repeat(41)] {
            let paths: Vec<String> = check(&manifest(bad)).into_iter().map(|problem| problem.path).collect();
            assert_eq!(paths, ["fence[0].hook"], "{bad:?}");
        }
    }
}
