//! Configurations with a known risk that the mesh cannot remove. Each is refused unless `accepted-risks` names it.

use super::{Manifest, Risk};

impl Manifest {
    pub fn accepts(&self, risk: Risk) -> bool {
        self.accepted_risks.contains(&risk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{health_routed, shop};
    use crate::manifest::steps::{CustomStep, OnFailure, STEP_TIMEOUT_DEFAULT, StepPosition, Task, TaskRegion};
    use crate::planner::validation::check;

    #[track_caller]
    fn assert_requires(risk: Risk, mut manifest: Manifest, path: &str) {
        manifest.accepted_risks = Risk::ALL.iter().copied().filter(|other| *other != risk).collect();
        let problems = check(&manifest);
        let [problem] = problems.as_slice() else { panic!("{problems:?}") };
        assert_eq!(problem.path, path);
        assert!(problem.hint.contains(&format!("`accepted-risks: [{}]`", risk.name())), "{}", problem.hint);
        manifest.accepted_risks = [risk].into();
        assert_eq!(check(&manifest), Vec::new());
    }

    #[test]
    fn every_risk_serializes_as_its_manifest_name() {
        for risk in Risk::ALL {
            assert_eq!(serde_json::json!(risk), risk.name());
        }
    }

    #[test]
    fn a_name_that_follows_health_checks_is_refused_unless_its_risk_is_accepted() {
        assert_requires(Risk::Route53HealthFailOpen, health_routed(), "traffic[0].routing");
    }

    #[test]
    fn a_step_that_switches_routing_controls_is_refused_unless_its_risk_is_accepted() {
        for line in ["arc-switch {target}", "cloud route53-recovery-cluster update-routing-control-states"] {
            let task = Task {
                region: TaskRegion::Target,
                run: Some(line.to_owned()),
                check: Some("arc-switch --show".to_owned()),
                expect: None,
                undo: None,
                repeatable: true,
                save: None,
                timeout: STEP_TIMEOUT_DEFAULT,
                on_failure: OnFailure::Block,
            };
            let step =
                CustomStep { name: "controls".to_owned(), position: StepPosition::Before("traffic".to_owned()), task };
            assert_requires(Risk::LateArcCall, Manifest { steps: vec![step], ..shop() }, "steps[0].run");
        }
    }
}
