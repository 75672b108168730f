//! Interprets an agent's check of one step as the condition of a standby, outside an incident.
//!
//! A failover is more lenient: it waits for a replica that is being changed, and promotes one whose replication broke, since the
//! loss of its primary looks the same.

use mesh_core::controller::readiness::Seen;
use mesh_core::model::step_output::Findings;
use mesh_core::plan::Action;
use mesh_proto::v1::CheckVerdict;

pub fn interpret(look: &Action, verdict: CheckVerdict, detail: String) -> Seen {
    let is_replica = look.looks_at_replica();
    match verdict {
        CheckVerdict::Satisfied => trouble(look, &detail).map_or(Seen::Well, Seen::Stops),
        // The replica is being modified. A node group that is being modified keeps serving.
        CheckVerdict::Ready if is_replica => Seen::Stops(detail),
        CheckVerdict::Ready => Seen::Well,
        CheckVerdict::Blocked => Seen::Stops(detail),
        CheckVerdict::Denied | CheckVerdict::Unknown | CheckVerdict::Unspecified => Seen::Unknown(detail),
    }
}

/// Returns why a target that a failover would accept no longer receives the current writer's writes.
fn trouble(look: &Action, read_back: &str) -> Option<String> {
    look.as_resource()?.replication_problem(&Findings::read(read_back))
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
            closed_security_group: "sg-closed".to_owned(),
            standalone_ok: true,
        }))
    }

    fn nodes() -> Action {
        let here = "us-west-2".parse().expect("a region");
        let resource = eks::Eks { clusters: std::collections::BTreeMap::new() };
        Action::Resource(ResourceStep::Eks(StepParams::new(resource, eks::Step::CheckNodes, &here, &here)))
    }

    fn satisfied(look: &Action, read_back: &str) -> Seen {
        interpret(look, CheckVerdict::Satisfied, read_back.to_owned())
    }

    #[test]
    fn a_replica_protects_only_while_it_gets_the_writes_of_its_primary() {
        assert_eq!(satisfied(&rds(), r#"{"status":"available","source":"east-db"}"#), Seen::Well);
        let broken = satisfied(&rds(), r#"{"source":"east-db","replication_broken":"error: slot lost"}"#);
        assert!(matches!(broken, Seen::Stops(text) if text.contains("is broken (error: slot lost)")));
        let promoted = satisfied(&rds(), r#"{"status":"available","source":null,"standalone":true}"#);
        assert!(matches!(promoted, Seen::Stops(text) if text.contains("promoted by hand")));
    }

    #[test]
    fn what_is_being_changed_is_no_standby_if_it_holds_the_data() {
        let changing = |look: &Action| interpret(look, CheckVerdict::Ready, "a change is under way".to_owned());
        assert!(matches!(changing(&rds()), Seen::Stops(_)));
        assert_eq!(changing(&nodes()), Seen::Well);
    }

    #[test]
    fn a_denied_look_is_unknown_and_neither_well_nor_an_alarm() {
        let denied = "in any words".to_owned();
        assert!(matches!(interpret(&rds(), CheckVerdict::Denied, denied), Seen::Unknown(_)));
        assert!(matches!(interpret(&rds(), CheckVerdict::Blocked, "no such instance".to_owned()), Seen::Stops(_)));
        for verdict in [CheckVerdict::Unknown, CheckVerdict::Unspecified] {
            assert!(matches!(interpret(&nodes(), verdict, "throttled".to_owned()), Seen::Unknown(_)));
        }
    }
}
