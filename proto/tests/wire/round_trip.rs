use std::fmt::Debug;

use mesh_core::manifest::{Manifest, Routing, TrafficRecord};
use mesh_core::model::ids::{AgentId, IntentSeq, KeyId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::CallResult;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::run::StepExecution;
use mesh_core::state::{AgentRecord, Command, EnrolledKey, Service};
use mesh_proto::{DecodeError, call_ended, log_command, plan_hash, v1};
use prost::Message;

use crate::values::kinds;
use crate::values::{self, id};

/// Encodes, sends through bytes, decodes.
fn round_trip<C, W>(core: &C)
where
    C: TryFrom<W, Error = DecodeError> + PartialEq + Debug,
    W: Message + Default + for<'a> From<&'a C>,
{
    let bytes = W::from(core).encode_to_vec();
    let wire = W::decode(bytes.as_slice()).expect("what was encoded can be parsed");
    let decoded = C::try_from(wire).expect("what was encoded is accepted");
    assert_eq!(*core, decoded);
    assert_eq!(W::from(&decoded).encode_to_vec(), bytes, "equal values have equal bytes");
}

#[test]
fn a_manifest_round_trips() {
    round_trip::<_, v1::Manifest>(&values::manifest());
    round_trip::<_, v1::Manifest>(&values::with_commands());
    round_trip::<_, v1::Manifest>(&values::with_clients());
    round_trip::<_, v1::Manifest>(&Manifest { resources: kinds::resources(), ..values::manifest() });
}

#[test]
fn every_action_plan_and_loss_round_trips() {
    let accepted_risks = mesh_core::manifest::Risk::ALL.iter().copied().collect();
    round_trip::<_, v1::Manifest>(&Manifest { accepted_risks, ..values::manifest() });
    round_trip::<_, v1::TrafficRecord>(&values::health_routed_record());
    for routing in [Routing::Rfc2136, Routing::MeshDns] {
        round_trip::<_, v1::TrafficRecord>(&TrafficRecord { routing, ..values::health_routed_record() });
    }
    values::actions().iter().for_each(round_trip::<_, v1::Action>);
    values::dns_actions().iter().for_each(round_trip::<_, v1::Action>);
    values::hook_actions().iter().for_each(round_trip::<_, v1::Action>);
    values::gateway_actions().iter().for_each(round_trip::<_, v1::Action>);
    values::custom_actions().iter().for_each(round_trip::<_, v1::Action>);
    values::reprotect_actions().iter().for_each(round_trip::<_, v1::Action>);
    values::postgres_host_actions().iter().for_each(round_trip::<_, v1::Action>);
    kinds::actions().iter().for_each(round_trip::<_, v1::Action>);
    round_trip::<_, v1::Fence>(&values::throttle());
    round_trip::<_, v1::Run>(&values::freeze_override_run());
    round_trip::<_, v1::Run>(&values::retargeted_run());
    values::plans().iter().for_each(round_trip::<_, v1::Plan>);
    values::losses().iter().for_each(round_trip::<_, v1::PredictedLoss>);
}

#[test]
fn every_run_state_round_trips() {
    values::runs().iter().for_each(round_trip::<_, v1::Run>);
    values::run_states().iter().for_each(round_trip::<_, v1::RunState>);
    values::works().iter().for_each(round_trip::<_, v1::StepExecution>);
    round_trip::<_, v1::StepExecution>(&StepExecution {
        retried_at: Some(Timestamp::from_millis(14)),
        ..StepExecution::default()
    });
    values::outcomes().iter().for_each(round_trip::<_, v1::Outcome>);
    round_trip::<_, v1::Approval>(&values::approval());
}

#[test]
fn alert_conditions_waits_and_readiness_round_trip() {
    values::alert_conditions().iter().for_each(round_trip::<_, v1::AlertCondition>);
    values::waits().iter().for_each(round_trip::<_, v1::StepWait>);
    values::stalls().iter().for_each(round_trip::<_, v1::Stall>);
    values::readiness_states().iter().for_each(round_trip::<_, v1::ServiceReadiness>);
}

#[test]
fn every_entity_round_trips() {
    values::services().iter().for_each(round_trip::<_, v1::ServiceEntity>);
    round_trip::<_, v1::AgentEntity>(&values::agent());
    round_trip::<_, v1::KeyEntity>(&values::key());
    round_trip::<_, v1::ServiceEntity>(&Service { procedure: Some(id("shop-g8")), ..values::service() });
    round_trip::<_, v1::ServiceEntity>(&values::service_with_drills());
    round_trip::<_, v1::ServiceEntity>(&Service { workflows: [id("shop-w8")].into(), ..values::service() });
    let at = values::service().applied_at;
    round_trip::<_, v1::Workflow>(&Workflow::Rollout { name: "lambda".to_owned() });
    round_trip::<_, v1::Workflow>(&Workflow::Drill { kind: Default::default(), until: at });
    round_trip::<_, v1::Workflow>(&Workflow::ScheduledSwitchover { at });
    round_trip::<_, v1::Workflow>(&Workflow::Failback {
        at: Some(at),
        confirmed: [id("shop-g7")].into(),
        confirms_all: true,
    });
    let named = <(ServiceId, Service)>::try_from(v1::NamedService::from((&id("shop"), &values::service())));
    assert_eq!(named, Ok((id("shop"), values::service())));
    let named = <(AgentId, AgentRecord)>::try_from(v1::NamedAgent::from((&id("use1-a"), &values::agent())));
    assert_eq!(named, Ok((id("use1-a"), values::agent())));
    let named = <(KeyId, EnrolledKey)>::try_from(v1::NamedKey::from((&id("ada-1"), &values::key())));
    assert_eq!(named, Ok((id("ada-1"), values::key())));
}

#[test]
fn every_signal_job_and_call_result_round_trips() {
    values::signals().iter().for_each(round_trip::<_, v1::Signal>);
    values::jobs().iter().for_each(round_trip::<_, v1::Job>);
    for result in values::call_results() {
        assert_eq!(CallResult::try_from(call_ended(&id("shop"), IntentSeq(1), &result)), Ok(result));
    }
}

#[test]
fn every_diagnostics_request_and_response_round_trips() {
    values::diagnostics_requests().iter().for_each(round_trip::<_, v1::DiagnosticsQuery>);
    values::diagnostics_responses().iter().for_each(round_trip::<_, v1::DiagnosticsResult>);
}

#[test]
fn every_command_and_reply_round_trips() {
    for (name, command) in values::commands() {
        let stamped = Timestamp::from_millis(1_700_000_000_123);
        let bytes = log_command(stamped, &command).encode_to_vec();
        let wire = v1::LogCommand::decode(bytes.as_slice()).expect("a log command");
        let decoded = <(Timestamp, Command)>::try_from(wire).expect("it is accepted");
        assert_eq!(decoded, (stamped, command), "{name}");
    }
    values::replies().iter().for_each(round_trip::<_, v1::CommandReply>);
}

#[test]
fn any_change_of_a_plan_changes_its_hash() {
    let plan = values::plan();
    let mut hashes: Vec<_> = values::plans().iter().map(plan_hash).collect();
    let mut changed = |change: fn(&mut mesh_core::plan::Plan)| {
        let mut other = plan.clone();
        change(&mut other);
        hashes.push(plan_hash(&other));
    };
    changed(|plan| plan.generation = plan.generation.next());
    changed(|plan| plan.manifest_version += 1);
    changed(|plan| std::mem::swap(&mut plan.from, &mut plan.to));
    changed(|plan| plan.steps.truncate(3));
    changed(|plan| plan.steps[0].timeout *= 2);
    changed(|plan| plan.steps[1].after.clear());
    changed(|plan| plan.warnings.push(String::new()));
    let count = hashes.len();
    hashes.sort_unstable();
    hashes.dedup();
    assert_eq!(hashes.len(), count, "all of them differ");
}

/// An agent whose report nobody accepts would repeat it for ever.
#[test]
fn an_outcome_is_truncated_to_the_decoders_limits() {
    let large = mesh_core::state::run::Outcome {
        detail: "ä".repeat(100_000),
        read_back: format!("[{}]", "1,".repeat(100_000)),
        before: "x".repeat(1_000_000),
        ..values::outcomes().remove(0)
    };
    let decoded = mesh_core::state::run::Outcome::try_from(v1::Outcome::from(&large)).expect("it is accepted");
    assert!(large.detail.starts_with(&decoded.detail) && decoded.detail.len() > 8_000);
    assert_eq!(decoded.before, r#"{"omitted_bytes":1000000}"#);
    assert_eq!(decoded.result, large.result);
}

#[test]
fn evaluations_freezes_losses_and_safety_rules_round_trip() {
    round_trip::<_, v1::FailoverEvaluation>(&values::evaluation());
    round_trip::<_, v1::Freeze>(&values::freeze());
    values::measured_losses().iter().for_each(round_trip::<_, v1::MeasuredLoss>);
    values::safety_rules().iter().for_each(round_trip::<_, v1::SafetyRule>);
}

/// As versions wrote it that knew no automatic failover.
#[test]
fn state_that_predates_automatic_failover_loads_with_defaults() {
    use mesh_core::manifest::{LossPolicy, Manifest, Policy};
    use mesh_core::state::run::{Run, RunCause};
    let older = v1::Run {
        cause: None,
        loss: None,
        measured_loss: None,
        promotion_approval: None,
        overrides: Vec::new(),
        ..v1::Run::from(&values::run())
    };
    let run = Run::try_from(older).expect("it loads");
    assert_eq!((&run.cause, &run.loss), (&RunCause::Manual, &run.plan.loss));
    let mut manifest = v1::Manifest::from(&values::manifest());
    manifest.safety.clear();
    if let Some(policy) = &mut manifest.policy {
        (policy.sustained_ms, policy.cooldown_ms, policy.loss, policy.quorum) = (0, 0, 0, None);
        policy.windows.clear();
    }
    let policy = Manifest::try_from(manifest).expect("it loads").policy;
    let default = Policy::default();
    assert_eq!((policy.sustained, policy.cooldown), (default.sustained, default.cooldown));
    assert_eq!((policy.loss, policy.quorum), (LossPolicy::Block, None));
    let service =
        v1::ServiceEntity { last_automatic_at: None, freeze: None, alerts: Vec::new(), ..(&values::service()).into() };
    assert!(Service::try_from(service).is_ok());
}
