//! Systems Manager: parameters, and documents that Run Command sends to the instances with a tag. Nothing is executed.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

#[derive(Debug, Default)]
pub struct Ssm {
    /// Value and version.
    parameters: Store<(String, i64)>,
    documents: Store<Span>,
    /// By id.
    commands: Store<Command>,
}

#[derive(Debug)]
struct Command {
    document: String,
    comment: String,
    instances: usize,
    run: Span,
    fails: bool,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "PutParameter" => put_parameter(world, region, input),
        "GetParameter" => {
            check_supported(input, &["Name"])?;
            let name = input.required("Name")?;
            let missing = || ApiError::bad("ParameterNotFound", format!("Parameter {name} not found."));
            let (value, version) = world.ssm.parameters.get(region, &name).ok_or_else(missing)?;
            let parameter = Node::map()
                .with("Name", &name)
                .with("ARN", arn(world, call, &format!("parameter/{}", name.trim_start_matches('/'))))
                .with("Type", "String")
                .with("Value", value)
                .with("Version", *version);
            Ok(Node::map().with("Parameter", parameter))
        }
        "CreateDocument" => {
            check_supported(input, &["Name", "Content", "DocumentType", "DocumentFormat"])?;
            let name = input.required("Name")?;
            if !world.ssm.documents.add(region, &name, Span::creation(world)) {
                return Err(ApiError::bad("DocumentAlreadyExists", format!("Document {name} already exists")));
            }
            Ok(Node::map().with("DocumentDescription", Node::map().with("Name", name).with("Status", "Creating")))
        }
        "SendCommand" => send(world, region, input),
        "ListCommands" => {
            check_supported(input, &["CommandId"])?;
            let requested = input.str("CommandId");
            let matching =
                world.ssm.commands.all(region).filter(|(id, _)| requested.as_ref().is_none_or(|it| it == id));
            let mut matching: Vec<_> = matching.collect();
            if matching.is_empty() && requested.is_some() {
                return Err(ApiError::bad("InvalidCommandId", "The specified command ID isn't valid."));
            }
            matching.sort_by_key(|(_, command)| std::cmp::Reverse(command.run.start_ms));
            let rendered = matching.into_iter().map(|(id, command)| render(world, id, command));
            Ok(Node::map().with("Commands", Node::List("member", rendered.collect())))
        }
        other => Err(ApiError::unsupported(format!("ssm {other}"))),
    }
}

fn put_parameter(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["Name", "Value", "Type", "Overwrite"])?;
    if input.required("Type")? != "String" {
        return Err(ApiError::unsupported("parameters of another type than String"));
    }
    let name = input.required("Name")?;
    let version = world.ssm.parameters.get(region, &name).map_or(1, |(_, version)| version + 1);
    if version > 1 && input.bool("Overwrite")? != Some(true) {
        return Err(ApiError::bad("ParameterAlreadyExists", "The parameter already exists."));
    }
    world.ssm.parameters.set(region, &name, (input.required("Value")?, version));
    Ok(Node::map().with("Version", version))
}

/// There is no idempotency token: each call is another command.
fn send(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["DocumentName", "Targets", "Comment"])?;
    let document = input.required("DocumentName")?;
    if !world.ssm.documents.get(region, &document).is_some_and(|creation| creation.is_over(world)) {
        return Err(ApiError::bad(
            "InvalidDocument",
            format!("The document {document} does not exist or is not active."),
        ));
    }
    let tag = |target: &Node| Some((target.str("Key")?.strip_prefix("tag:")?.to_owned(), target.str_list("Values")));
    let requested: Option<Vec<_>> = input.list("Targets").into_iter().map(tag).collect();
    let requested =
        requested.filter(|tags| !tags.is_empty()).ok_or_else(|| ApiError::unsupported("targets other than tags"))?;
    let instances = crate::ec2::running(world, region)
        .filter(|tags| requested.iter().all(|(key, values)| tags.get(key).is_some_and(|value| values.contains(value))))
        .count();
    let command = Command {
        fails: world.settings.failing.contains(&document),
        document,
        comment: input.str("Comment").unwrap_or_default(),
        instances,
        run: Span::from_now(world, world.settings.execution_ms),
    };
    let id = world.uuid();
    let rendered = render(world, &id, &command);
    world.ssm.commands.set(region, &id, command);
    Ok(Node::map().with("Command", rendered))
}

fn render(world: &World, id: &str, command: &Command) -> Node {
    let Command { document, comment, instances, run, fails } = command;
    let (status, details, completed, errors) = match (run.is_over(world), *instances, *fails) {
        _ if world.now_ms == run.start_ms && !run.is_over(world) => ("Pending", "Pending", 0, 0),
        (false, ..) => ("InProgress", "InProgress", 0, 0),
        // A command that reached no instance counts as a success.
        (true, 0, _) => ("Success", "NoInstancesInTag", 0, 0),
        (true, all, true) => ("Failed", "Failed", all, all),
        (true, all, false) => ("Success", "Success", all, 0),
    };
    Node::map()
        .with("CommandId", id)
        .with("DocumentName", document)
        .with("Comment", comment)
        .with("RequestedDateTime", Node::Time(run.start_ms))
        .with("Status", status)
        .with("StatusDetails", details)
        .with("TargetCount", if status == "Pending" { 0 } else { *instances })
        .with("CompletedCount", completed)
        .with("ErrorCount", errors)
}
