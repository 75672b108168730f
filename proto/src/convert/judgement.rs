use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, RuleRecord, RuleState};
use mesh_core::health::{Pattern, Quorum, RegionVerdict, Sees, Verdict, View};

use super::prelude::*;

enums! {
    v1::Verdict, "Verdict" => Verdict { Healthy, Suspect, Down, Unknown }
    v1::Pattern, "Pattern" => Pattern {
        Well, Outage, LocalOnly, OutsideOnly, Asymmetric, Grey, Flapping, Blind, MostRegionsDown
    }
    v1::RuleState, "RuleState" => RuleState { Held, Blocks, Missing, NotApplicable }
}

messages! {
    JudgementRecord => Judgement { service, at, regions, rules, conclusion, next_look };
    RegionVerdict => RegionVerdict { verdict, pattern, since, quorum, views, missing: COMPOSED } core_only(short);
    Quorum => VerdictQuorum { needed, fresh, failing, regions_failing, regions_needed };
    View => ObserverView { observer, region, subject, sees, counts, because: COMPOSED };
    RuleRecord => RuleResult { rule, state, text: COMPOSED };
}

oneofs! {
    Sees => observer_view::Sees {
        Passing,
        Failing { since, reason: COMPOSED } in ViewFailing,
        Unknown(reason: COMPOSED),
    };
    Conclusion => conclusion::Conclusion in Conclusion.conclusion {
        Nothing(text: COMPOSED),
        Blocked(text: COMPOSED),
        Notify { to, text: COMPOSED } in ConcludedNotify,
        Act { to, mode } in ConcludedAct,
    };
}
