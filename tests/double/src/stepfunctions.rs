//! Step Functions: standard workflows, whose executions succeed or fail after a time. Definitions are not read.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// By ARN.
pub type StateMachines = Store<StateMachine>;

#[derive(Debug)]
pub struct StateMachine {
    name: String,
    definition: String,
    created_ms: u64,
    executions: Vec<Execution>,
}

#[derive(Clone, Debug)]
struct Execution {
    name: String,
    arn: String,
    input: String,
    run: Span,
    fails: bool,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    match call.operation.as_str() {
        "CreateStateMachine" => create(world, call),
        "StartExecution" => start(world, call),
        "ListExecutions" => {
            check_supported(&call.input, &["stateMachineArn"])?;
            let (id, machine) = find(world, call)?;
            let newest_first = machine.executions.iter().rev().map(|execution| render(world, &id, execution));
            Ok(Node::map().with("executions", Node::List("member", newest_first.collect())))
        }
        other => Err(ApiError::unsupported(format!("stepfunctions {other}"))),
    }
}

/// Idempotent for the same name and definition.
fn create(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["name", "definition", "roleArn"])?;
    let (name, definition) = (call.input.required("name")?, call.input.required("definition")?);
    let id = arn(world, call, &format!("stateMachine:{name}"));
    let machine =
        StateMachine { name, definition: definition.clone(), created_ms: world.now_ms, executions: Vec::new() };
    world.machines.add(&call.region, &id, machine);
    let taken = || ApiError::bad("StateMachineAlreadyExists", format!("State Machine Already Exists: '{id}'"));
    let machine =
        world.machines.get(&call.region, &id).filter(|existing| existing.definition == definition).ok_or_else(taken)?;
    Ok(Node::map().with("stateMachineArn", &id).with("creationDate", Node::Time(machine.created_ms)))
}

/// Idempotent for the same name and input, but only while that execution runs.
fn start(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["stateMachineArn", "name", "input"])?;
    let name = call.input.str("name").unwrap_or_else(|| world.uuid());
    let input = call.input.str("input").unwrap_or_else(|| "{}".to_owned());
    if serde_json::from_str::<serde_json::Value>(&input).is_err() {
        return Err(ApiError::bad("InvalidExecutionInput", "Invalid State Machine Execution Input"));
    }
    let (id, machine) = find(world, call)?;
    let started = |entry: &Execution| {
        Node::map().with("executionArn", &entry.arn).with("startDate", Node::Time(entry.run.start_ms))
    };
    if let Some(earlier) = machine.executions.iter().find(|entry| entry.name == name) {
        if earlier.input == input && !earlier.run.is_over(world) {
            return Ok(started(earlier));
        }
        return Err(ApiError::bad("ExecutionAlreadyExists", format!("Execution Already Exists: '{}'", earlier.arn)));
    }
    let execution = Execution {
        arn: arn(world, call, &format!("execution:{}:{name}", machine.name)),
        name,
        input,
        run: Span::from_now(world, world.settings.execution_ms),
        fails: world.settings.failing.contains(&machine.name),
    };
    let rendered = started(&execution);
    if let Some(machine) = world.machines.get_mut(&call.region, &id) {
        machine.executions.push(execution);
    }
    Ok(rendered)
}

fn find<'a>(world: &'a World, call: &Call) -> Result<(String, &'a StateMachine), ApiError> {
    let id = call.input.required("stateMachineArn")?;
    if !id.starts_with("arn:aws:states:") {
        return Err(ApiError::bad("InvalidArn", format!("Invalid Arn: '{id}'")));
    }
    match world.machines.get(&call.region, &id) {
        Some(machine) => Ok((id, machine)),
        None => Err(ApiError::bad("StateMachineDoesNotExist", format!("State Machine Does Not Exist: '{id}'"))),
    }
}

fn render(world: &World, machine: &str, execution: &Execution) -> Node {
    let Execution { name, arn, run, fails, .. } = execution;
    Node::map()
        .with("executionArn", arn)
        .with("stateMachineArn", machine)
        .with("name", name)
        .with("status", run.status(world, "RUNNING", if *fails { "FAILED" } else { "SUCCEEDED" }))
        .with("startDate", Node::Time(run.start_ms))
        .with_some("stopDate", run.is_over(world).then_some(Node::Time(run.end_ms)))
}
