//! What no core value could have produced is refused, and the error names the field.

use mesh_core::diagnostics::{DiagnosticRequest, DiagnosticResponse, Inventory};
use mesh_core::health::signal::Signal;
use mesh_core::kinds::rds::RdsStep;
use mesh_core::manifest::{Fence, Manifest, Vantage};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::{Action, Plan, ResourceStep};
use mesh_core::state::run::{Approval, Outcome, Run};
use mesh_core::state::{Command, EnrolledKey, Reply, Service};
use mesh_proto::v1::key_value::Value;
use mesh_proto::{DecodeError, bounds, v1};

use crate::values;

/// Decodes after an edit and gives the error's text.
fn decode_error<C, W>(mut wire: W, edit: impl FnOnce(&mut W)) -> String
where
    C: TryFrom<W, Error = DecodeError> + std::fmt::Debug,
{
    edit(&mut wire);
    C::try_from(wire).expect_err("it must be refused").to_string()
}

fn manifest(edit: impl FnOnce(&mut v1::Manifest)) -> String {
    decode_error::<Manifest, _>((&values::manifest()).into(), edit)
}

fn plan(edit: impl FnOnce(&mut v1::Plan)) -> String {
    decode_error::<Plan, _>((&values::plan()).into(), edit)
}

fn run(edit: impl FnOnce(&mut v1::Run)) -> String {
    decode_error::<Run, _>((&values::run()).into(), edit)
}

#[track_caller]
fn assert_starts_with(error: &str, path: &str) {
    assert!(error.starts_with(path), "{error:?} must begin with {path:?}");
}

#[test]
fn an_unspecified_or_unknown_enum_is_refused() {
    assert_starts_with(&manifest(|m| m.writer = 0), "Manifest.writer: is unspecified");
    assert_starts_with(&manifest(|m| m.writer = 99), "Manifest.writer: has the unknown value 99");
    assert_starts_with(
        &manifest(|m| m.regions.values_mut().for_each(|r| *r = 0)),
        "Manifest.regions.us-east-1: is unspecified",
    );
    assert_starts_with(
        &manifest(|m| m.policy.as_mut().expect("a policy").automatic = 9),
        "Manifest.policy.automatic: ",
    );
    assert_starts_with(&plan(|p| p.kind = 0), "Plan.kind: is unspecified");
    assert_starts_with(
        &plan(|p| p.steps[3].reversibility = -1),
        "Plan.steps[3].reversibility: has the unknown value -1",
    );
    let outcome = decode_error::<Outcome, v1::Outcome>((&values::outcomes()[0]).into(), |o| o.result = 0);
    assert_starts_with(&outcome, "Outcome.result: is unspecified");
    let job = decode_error::<Job, v1::Job>((&values::jobs()[0]).into(), |j| j.direction = 7);
    assert_starts_with(&job, "Job.direction: ");
}

/// What was stored before there was a choice.
#[test]
fn a_check_without_a_vantage_is_probed_from_all_regions_and_counts() {
    let mut wire = v1::Manifest::from(&values::manifest());
    wire.checks.truncate(1);
    wire.checks.iter_mut().for_each(|check| (check.vantage, check.observe_only) = (0, false));
    let read = Manifest::try_from(wire).expect("it is accepted");
    let check = read.checks.first().expect("a check");
    assert_eq!((check.from, check.observe_only), (Vantage::Both, false));
    assert_starts_with(&manifest(|m| m.checks[0].vantage = 9), "Manifest.checks[0].vantage: has the unknown value 9");
}

#[test]
fn a_threshold_out_of_range_is_refused() {
    let edit = |m: &mut v1::Manifest| {
        let thresholds = m.checks.iter_mut().filter_map(|check| match &mut check.probe {
            Some(v1::check::Probe::Cloudwatch(probe)) => probe.threshold.as_mut(),
            _ => None,
        });
        thresholds.for_each(|threshold| threshold.above = Some(i64::MAX));
    };
    let error = manifest(edit);
    assert!(error.contains("probe.threshold.above: "), "{error}");
}

#[test]
fn a_missing_oneof_or_message_is_refused() {
    assert_starts_with(&manifest(|m| m.policy = None), "Manifest.policy: is missing");
    assert_starts_with(&manifest(|m| m.checks[1].probe = None), "Manifest.checks[1].probe: is missing");
    assert_starts_with(&manifest(|m| m.resources[0].kind.clear()), "Manifest.resources[0].kind: is unknown");
    let sets = |m: &mut v1::Manifest| m.traffic[0].active.values_mut().for_each(|sets| sets.sets[0].data = None);
    assert_starts_with(&manifest(sets), "Manifest.traffic[0].active.us-east-1[0].data: is missing");
    assert_starts_with(&plan(|p| p.loss = None), "Plan.loss: is missing");
    assert_starts_with(&plan(|p| p.steps[0].action = None), "Plan.steps[0].action: is missing");
    assert_starts_with(&plan(|p| p.steps[2].retry = None), "Plan.steps[2].retry: is missing");
    assert_starts_with(&run(|r| r.state = None), "Run.state: is missing");
    assert_starts_with(&run(|r| r.state = Some(v1::RunState { state: None })), "Run.state.state: is missing");
    let empty: Result<(Timestamp, Command), _> = v1::LogCommand { at: 1, command: None }.try_into();
    assert_starts_with(&empty.expect_err("it must be refused").to_string(), "LogCommand.command: is missing");
    let reply = Reply::try_from(v1::CommandReply { reply: None });
    assert_starts_with(&reply.expect_err("it must be refused").to_string(), "CommandReply.reply: is missing");
    let signal = decode_error::<Signal, v1::Signal>((&values::signals()[0]).into(), |s| s.reading = None);
    assert_starts_with(&signal, "Signal.reading: is missing");
    let action = Action::try_from(v1::Action { action: None });
    assert_starts_with(&action.expect_err("it must be refused").to_string(), "Action.action: is missing");
}

#[test]
fn an_invalid_name_is_refused_in_every_field() {
    assert_starts_with(&manifest(|m| m.service = "Shop".to_owned()), "Manifest.service: ");
    assert_starts_with(&manifest(|m| m.depends_on.push("../etc".to_owned())), "Manifest.depends_on: ");
    assert_starts_with(&manifest(|m| _ = m.regions.insert("a\u{1b}[31m".to_owned(), 1)), "Manifest.regions: ");
    assert_starts_with(&plan(|p| p.to = String::new()), "Plan.to: region \"\": must not be empty");
    assert_starts_with(&plan(|p| p.steps[0].id = "x".repeat(64)), "Plan.steps[0].id: ");
    assert_starts_with(&run(|r| r.id = "shop g7".to_owned()), "Run.id: ");
    let service = |s: &mut v1::ServiceEntity| s.current_run = Some("/".to_owned());
    assert_starts_with(
        &decode_error::<Service, _>((&values::service()).into(), service),
        "ServiceEntity.current_run: ",
    );
}

#[test]
fn a_number_out_of_range_is_refused() {
    let weight = |weight| {
        move |m: &mut v1::Manifest| {
            m.traffic[0].active.values_mut().flat_map(|sets| &mut sets.sets).for_each(|set| set.weight = weight);
        }
    };
    assert_starts_with(&manifest(weight(256)), "Manifest.traffic[0].active.us-east-1[0].weight: ");
    assert_starts_with(
        &manifest(weight(1)),
        "Manifest.traffic[0].active.us-east-1[0].weight: is for weighted records only",
    );
    assert_starts_with(
        &manifest(|m| m.verify[0].expect_status = 70_000),
        "Manifest.verify[0].expect_status: 70000 is no HTTP",
    );
    assert_starts_with(&manifest(|m| m.rto_ms = u64::MAX), "Manifest.rto_ms: ");
    assert_starts_with(&plan(|p| p.steps[0].timeout_ms = u64::MAX), "Plan.steps[0].timeout_ms: ");
    let heavy = |sets: &mut v1::RecordSet| sets.weight = 300;
    let set = decode_error::<mesh_core::manifest::RecordSet, v1::RecordSet>((&values::record_sets()[3]).into(), heavy);
    assert_starts_with(&set, "RecordSet.weight: is 300");
}

#[test]
fn bytes_of_a_wrong_length_are_refused() {
    assert_starts_with(&run(|r| r.plan_hash.truncate(31)), "Run.plan_hash: has 31 bytes, 32 are needed");
    let approval = |a: &mut v1::Approval| a.signature.push(0);
    assert_starts_with(
        &decode_error::<Approval, _>((&values::approval()).into(), approval),
        "Approval.signature: has 65 bytes",
    );
    let key = |k: &mut v1::KeyEntity| k.public_key.clear();
    assert_starts_with(
        &decode_error::<EnrolledKey, _>((&values::key()).into(), key),
        "KeyEntity.public_key: has 0 bytes",
    );
}

#[test]
fn lists_and_texts_above_their_bounds_are_refused() {
    let long = || "x".repeat(bounds::TEXT_BYTES_MAX + 1);
    assert_starts_with(&manifest(|m| m.description = long()), "Manifest.description: has 8193 bytes");
    assert_starts_with(&manifest(|m| m.checks = vec![m.checks[0].clone(); 257]), "Manifest.checks: has 257 entries");
    let regions = |m: &mut v1::Manifest| m.regions = (0..300).map(|i| (format!("r{i}"), 1)).collect();
    assert_starts_with(&manifest(regions), "Manifest.regions: has 300 entries");
    assert_starts_with(&plan(|p| p.steps = vec![p.steps[0].clone(); 65]), "Plan.steps: has 65 entries, at most 64");
    assert_starts_with(&run(|r| r.timeline = vec![r.timeline[0].clone(); 5000]), "Run.timeline: has 5000 entries");
    let outcome = |o: &mut v1::Outcome| o.read_back = "x".repeat(bounds::DOCUMENT_BYTES_MAX + 1);
    assert_starts_with(&decode_error::<Outcome, _>((&values::outcomes()[0]).into(), outcome), "Outcome.read_back: ");
    let source = |s: &mut v1::ServiceEntity| s.source = "x".repeat(bounds::SOURCE_BYTES_MAX + 1);
    assert_starts_with(&decode_error::<Service, _>((&values::service()).into(), source), "ServiceEntity.source: ");
    let call = v1::CallEnded { service: "shop".to_owned(), intent: 1, result: 1, detail: long() };
    assert_starts_with(&CallResult::try_from(call).expect_err("it must be refused").to_string(), "CallEnded.detail: ");
}

#[test]
fn a_duplicate_set_member_is_refused() {
    assert_starts_with(
        &manifest(|m| m.depends_on.push("auth".to_owned())),
        "Manifest.depends_on: holds a member twice",
    );
    assert_starts_with(
        &plan(|p| p.steps[1].after.push("step-0".to_owned())),
        "Plan.steps[1].after: holds a member twice",
    );
}

#[test]
fn a_plan_that_its_own_rules_forbid_is_refused() {
    assert_starts_with(&plan(|p| p.steps.clear()), "Plan.steps: a plan needs at least one step");
    let last = values::plan().steps.len() - 1;
    assert_starts_with(
        &plan(|p| p.steps.reverse()),
        &format!("Plan.steps: step step-{last} waits for step-{}", last - 1),
    );
    assert_starts_with(&plan(|p| p.steps[1].id = "step-0".to_owned()), "Plan.steps: step step-0");
    assert_starts_with(&plan(|p| p.steps[0].undo = None), "Plan.steps: step step-0: a step must have an undo action");
}

/// Seeded garbage and mutilated messages: an error or a value, never the end of the process.
#[test]
fn corrupt_bytes_never_panic() {
    use prost::Message;
    let run = v1::Run::from(&values::run()).encode_to_vec();
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let mut next_random = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    for _ in 0..3_000 {
        let mut bytes = run.clone();
        for _ in 0..=next_random() % 4 {
            let at = usize::try_from(next_random() % bytes.len() as u64).expect("an index");
            bytes[at] = next_random().to_le_bytes()[0];
        }
        if let Ok(wire) = v1::Run::decode(bytes.as_slice())
            && let Ok(run) = Run::try_from(wire)
        {
            let decoded = Run::try_from(v1::Run::from(&run)).expect("what was accepted can be stored and read");
            assert_eq!(run, decoded);
        }
    }
}

#[test]
fn invalid_diagnostics_messages_are_refused() {
    let inventory = |edit: fn(&mut v1::Inventory)| decode_error::<Inventory, _>((&values::inventory()).into(), edit);
    assert_starts_with(
        &inventory(|i| i.databases = vec![v1::DiscoveredDatabase::default(); 257]),
        "Inventory.databases: has 257",
    );
    assert_starts_with(&inventory(|i| i.topics[0] = "x".repeat(3000)), "Inventory.topics: has 3000 bytes");
    assert_starts_with(&inventory(|i| i.gaps[0].level = 0), "Inventory.gaps[0].level: is unspecified");
    assert_starts_with(
        &inventory(|i| i.zones[0].names[0].sets[0].data = None),
        "Inventory.zones[0].names[0].sets[0].data",
    );
    let response =
        decode_error::<DiagnosticResponse, v1::DiagnosticsResult>((&values::diagnostics_responses()[0]).into(), |a| {
            a.result = None
        });
    assert_starts_with(&response, "DiagnosticsResult.result: is missing");
    let request = |edit: fn(&mut v1::DiagnoseParams)| {
        decode_error::<DiagnosticRequest, v1::DiagnosticsQuery>((&values::diagnostics_requests()[2]).into(), |wire| {
            match &mut wire.query {
                Some(v1::diagnostics_query::Query::Diagnose(check)) => edit(check),
                _ => panic!("an examination"),
            }
        })
    };
    assert_starts_with(&request(|e| e.manifest = None), "DiagnosticsQuery.diagnose.manifest: is missing");
    assert_starts_with(&request(|e| e.scope = 0), "DiagnosticsQuery.diagnose.scope: is unspecified");
}

#[test]
fn an_error_names_the_member_of_a_oneof_and_the_field_on_the_wire() {
    let blocked = v1::Blocked { reason: String::new(), need: Some(v1::blocked::Need::LossApproval("/".to_owned())) };
    let state = v1::RunState { state: Some(v1::run_state::State::Blocked(blocked)) };
    assert_starts_with(&run(|r| r.state = Some(state)), "Run.state.blocked.loss_approval: ");
    let fence = v1::Fence { fence: Some(v1::fence::Fence::LeaseEndpointMs(u64::MAX)) };
    assert_starts_with(&decode_error::<Fence, _>(fence, |_| {}), "Fence.lease_endpoint_ms: ");
    assert_starts_with(&manifest(|m| m.rpo_ms = u64::MAX), "Manifest.rpo_ms: ");
    let note =
        v1::log_command::Command::RecordDivergence(v1::RecordDivergence { diverged: vec![1, 1], ..Default::default() });
    let command = decode_error::<(Timestamp, Command), _>(v1::LogCommand { at: 1, command: Some(note) }, |_| {});
    assert_starts_with(&command, "RecordDivergence.diverged: holds a member twice");
}

#[test]
fn a_step_of_a_resource_is_accepted_only_with_exactly_its_parameters() {
    let step = ResourceStep::from(RdsStep::Promote { instance: "db".to_owned(), backup_retention_days: 7 });
    let edited =
        |edit: &dyn Fn(&mut v1::ResourceStep)| decode_error::<ResourceStep, _>(v1::ResourceStep::from(&step), edit);
    let with = |key: &str, value: Value| {
        edited(&|wire| {
            wire.keys.insert(key.to_owned(), v1::KeyValue { value: Some(value.clone()) });
        })
    };
    assert_starts_with(&edited(&|wire| wire.kind = "postgresql".to_owned()), "ResourceStep.kind");
    assert_starts_with(&edited(&|wire| wire.keys.retain(|key, _| key != "instance")), "ResourceStep.kind");
    assert_starts_with(&with("force", Value::Flag(true)), "ResourceStep.keys: has an unknown");
    assert_starts_with(
        &with("instance", Value::Text("x".repeat(bounds::TEXT_BYTES_MAX + 1))),
        "ResourceStep.keys.text",
    );
    assert_starts_with(&with("backup_retention_days", Value::Number(i64::MAX)), "ResourceStep.keys.number");
}
