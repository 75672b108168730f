use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleRecord, RuleState};
use mesh_core::health::{FailurePattern, HealthStatus, ObservedResult, ObserverReport, Quorum, RegionHealth};

use super::prelude::*;

enums! {
    v1::HealthStatus, "HealthStatus" => HealthStatus { Healthy, Suspect, Down, Unknown }
    v1::FailurePattern, "FailurePattern" => FailurePattern {
        Healthy, Outage, LocalOnly, OutsideOnly, Asymmetric, GrayFailure, Flapping, NoData, MostRegionsDown
    }
    v1::RuleState, "RuleState" => RuleState { Passed, Blocking, Missing, NotApplicable }
}

messages! {
    EvaluationRecord => FailoverEvaluation { service, at, regions, rules, conclusion, next_evaluation_at };
    RegionHealth => RegionHealth { health, pattern, since, quorum, reports, missing: COMPOSED } core_only(observers_missing);
    Quorum => HealthQuorum { needed, fresh, failing, regions_failing, regions_needed };
    ObserverReport => ObserverReport { observer, region, subject, result, has_vote, reason: COMPOSED };
    RuleRecord => RuleResult { rule, state, text: COMPOSED };
}

oneofs! {
    ObservedResult => observer_report::Result {
        Passing,
        Failing { since, reason: COMPOSED } in ObservedFailure,
        Unknown(reason: COMPOSED),
    };
    Conclusion => conclusion::Conclusion in Conclusion.conclusion {
        NoAction(text: COMPOSED),
        Blocked(text: COMPOSED),
        Notify { to, text: COMPOSED } in ConcludedNotify,
        Failover { to, mode } in ConcludedFailover,
    };
}
