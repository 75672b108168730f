//! Interprets an agent's check of one step as the condition of a standby, outside an incident.
//!
//! A failover is more lenient: it waits for a replica that is being changed, and promotes one whose replication broke, since the
//! loss of its primary looks the same.

use mesh_core::controller::readiness::PreflightResult;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::Action;
use mesh_proto::v1::CheckResult;

pub fn interpret(action: &Action, result: CheckResult, detail: String) -> PreflightResult {
    let is_replica = action.is_replica_preflight();
    match result {
        CheckResult::Satisfied => {
            replication_problem(action, &detail).map_or(PreflightResult::Passed, PreflightResult::Failed)
        }
        // The replica is being modified. A node group that is being modified keeps serving.
        CheckResult::Ready if is_replica => PreflightResult::Failed(detail),
        CheckResult::Ready => PreflightResult::Passed,
        CheckResult::Blocked => PreflightResult::Failed(detail),
        CheckResult::Denied | CheckResult::Unknown | CheckResult::Unspecified => PreflightResult::Unknown(detail),
    }
}

/// Returns why a target that a failover would accept no longer receives the current writer's writes.
fn replication_problem(action: &Action, read_back: &str) -> Option<String> {
    action.as_resource()?.replication_problem(&StepOutput::parse(read_back))
}

#[cfg(test)]
mod tests {
    use mesh_core::kinds::rds::RdsStep;
    use mesh_core::kinds::{ResourceStep, StepParams, eks};

    use super::*;

    fn rds() -> Action {
        Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
            instance: "west-db".to_owned(),
            source_instance: "east-db".to_owned(),
            source_region: "us-east-1".parse().expect("a region"),
            fence_security_group: "sg-closed".to_owned(),
            standalone_ok: true,
        }))
    }

    fn nodes() -> Action {
        let here = "us-west-2".parse().expect("a region");
        let resource = eks::Eks { clusters: std::collections::BTreeMap::new() };
        Action::Resource(ResourceStep::Eks(StepParams::new(resource, eks::EksStep::CheckNodes, &here, &here)))
    }

    fn satisfied(action: &Action, read_back: &str) -> PreflightResult {
        interpret(action, CheckResult::Satisfied, read_back.to_owned())
    }

    #[test]
    fn a_replica_is_ready_only_while_it_replicates_from_its_primary() {
        assert_eq!(satisfied(&rds(), r#"{"status":"available","source":"east-db"}"#), PreflightResult::Passed);
        let broken = satisfied(&rds(), r#"{"source":"east-db","replication_broken":"error: slot lost"}"#);
        assert!(matches!(broken, PreflightResult::Failed(text) if text.contains("is broken (error: slot lost)")));
        let promoted = satisfied(&rds(), r#"{"status":"available","source":null,"standalone":true}"#);
        assert!(matches!(promoted, PreflightResult::Failed(text) if text.contains("promoted manually")));
    }

    #[test]
    fn a_standby_with_warnings_is_ready() {
        assert_eq!(satisfied(&rds(), r#"{"warnings":[{"message":"no backups"}]}"#), PreflightResult::Passed);
    }

    #[test]
    fn a_database_that_is_being_modified_is_not_ready() {
        let changing = |action: &Action| interpret(action, CheckResult::Ready, "a change is under way".to_owned());
        assert!(matches!(changing(&rds()), PreflightResult::Failed(_)));
        assert_eq!(changing(&nodes()), PreflightResult::Passed);
    }

    #[test]
    fn a_denied_check_is_unknown_and_neither_passes_nor_alerts() {
        let denied = "in any words".to_owned();
        assert!(matches!(interpret(&rds(), CheckResult::Denied, denied), PreflightResult::Unknown(_)));
        assert!(matches!(
            interpret(&rds(), CheckResult::Blocked, "no such instance".to_owned()),
            PreflightResult::Failed(_)
        ));
        for result in [CheckResult::Unknown, CheckResult::Unspecified] {
            assert!(matches!(interpret(&nodes(), result, "throttled".to_owned()), PreflightResult::Unknown(_)));
        }
    }
}
