//! Functions. Their code does not run: a function returns its payload, or fails if the setting `failing` names it.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type Functions = Store<Span>;

pub fn create(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["FunctionName", "Runtime", "Role", "Handler", "Code"])?;
    let (name, creation) = (name(world, call)?, Span::creation(world));
    if !world.functions.add(&call.region, &name, creation) {
        return Err(ApiError::new(409, "ResourceConflictException", format!("Function already exist: {name}")));
    }
    Ok(render(world, call, &name, creation))
}

pub fn get(world: &World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["FunctionName"])?;
    let (name, creation) = find(world, call)?;
    Ok(Node::map().with("Configuration", render(world, call, &name, creation)))
}

/// A function that fails is still a successful call: only `FunctionError` shows it.
pub fn invoke(world: &World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["FunctionName", "InvocationType", "Payload"])?;
    let (name, creation) = find(world, call)?;
    if !creation.is_over(world) {
        let message = "The operation cannot be performed at this time. The function is currently in the state Pending.";
        return Err(ApiError::new(409, "ResourceConflictException", message));
    }
    let payload = call.input.str("Payload").filter(|text| !text.is_empty()).unwrap_or_else(|| "{}".to_owned());
    if serde_json::from_str::<serde_json::Value>(&payload).is_err() {
        return Err(ApiError::bad("InvalidRequestContentException", "Could not parse request body into json."));
    }
    let finished = Node::map().with("StatusCode", 200i64).with("ExecutedVersion", "$LATEST");
    match call.input.str("InvocationType").as_deref() {
        None | Some("RequestResponse") if world.settings.failing.contains(&name) => Ok(finished
            .with("FunctionError", "Unhandled")
            .with("Payload", r#"{"errorMessage": "the function failed", "errorType": "Exception"}"#)),
        None | Some("RequestResponse") => Ok(finished.with("Payload", payload)),
        Some("Event") => Ok(Node::map().with("StatusCode", 202i64)),
        Some(other) => Err(ApiError::unsupported(format!("the invocation type {other}"))),
    }
}

/// How long the reply to a call waits for its function.
pub fn running_ms(world: &World, call: &Call) -> u64 {
    let waits = call.input.str("InvocationType").is_none_or(|kind| kind == "RequestResponse");
    if waits { world.settings.execution_ms } else { 0 }
}

/// The call gives a name or an ARN.
fn name(world: &World, call: &Call) -> Result<String, ApiError> {
    let provided = call.input.required("FunctionName")?;
    Ok(provided.strip_prefix(&arn(world, call, "function:")).unwrap_or(&provided).to_owned())
}

fn find(world: &World, call: &Call) -> Result<(String, Span), ApiError> {
    let name = name(world, call)?;
    match world.functions.get(&call.region, &name) {
        Some(creation) => Ok((name, *creation)),
        None => Err(ApiError::new(404, "ResourceNotFoundException", format!("Function not found: {name}"))),
    }
}

fn render(world: &World, call: &Call, name: &str, creation: Span) -> Node {
    Node::map()
        .with("FunctionName", name)
        .with("FunctionArn", arn(world, call, &format!("function:{name}")))
        .with("State", creation.status(world, "Pending", "Active"))
}
