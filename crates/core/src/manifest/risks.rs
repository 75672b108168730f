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
    use crate::fixtures::{maip, steered};
    use crate::manifest::steps::{CustomStep, OnFailure, Place, STEP_TIMEOUT_DEFAULT, Side, Task};
    use crate::planner::validation::check;

    #[track_caller]
    fn needs(risk: Risk, mut manifest: Manifest, path: &str) {
        manifest.accepted_risks = Risk::ALL.iter().copied().filter(|other| *other != risk).collect();
        let found = check(&manifest);
        let [problem] = found.as_slice() else { panic!("{found:?}") };
        assert_eq!(problem.path, path);
        assert!(problem.hint.contains(&format!("`accepted-risks: [{}]`", risk.name())), "{}", problem.hint);
        manifest.accepted_risks = [risk].into();
        assert_eq!(check(&manifest), Vec::new());
    }

    #[test]
    fn every_risk_has_its_name_in_the_list_of_the_manifests_words() {
        for risk in Risk::ALL {
            assert_eq!(serde_json::json!(risk), risk.name());
        }
    }

    #[test]
    fn a_name_that_follows_health_checks_is_refused_unless_its_risk_is_accepted() {
        needs(Risk::Route53HealthFailOpen, steered(), "traffic[0].steer");
    }

    #[test]
    fn a_step_that_switches_routing_controls_is_refused_unless_its_risk_is_accepted() {
        for line in ["arc-switch {target}", "cloud route53-recovery-cluster update-routing-control-states"] {
            let task = Task {
                region: Side::Target,
                run: Some(line.to_owned()),
                check: Some("arc-switch --show".to_owned()),
                expect: None,
                undo: None,
                repeatable: true,
                save: None,
                timeout: STEP_TIMEOUT_DEFAULT,
                on_failure: OnFailure::Hold,
            };
            let step = CustomStep { name: "controls".to_owned(), place: Place::Before("traffic".to_owned()), task };
            needs(Risk::LateArcCall, Manifest { steps: vec![step], ..maip() }, "steps[0].run");
        }
    }
}
