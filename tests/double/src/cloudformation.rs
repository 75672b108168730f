//! CloudFormation: stacks that complete or roll back. The resources of a template are not created.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type Stacks = Store<Stack>;

#[derive(Debug)]
pub struct Stack {
    id: String,
    creation: Span,
    fails: bool,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateStack" => {
            check_supported(input, &["StackName", "TemplateBody"])?;
            let (name, uuid) = (input.required("StackName")?, world.uuid());
            input.required("TemplateBody")?;
            let id = arn(world, call, &format!("stack/{name}/{uuid}"));
            let fails = world.settings.failing.contains(&name);
            let stack = Stack { id: id.clone(), creation: Span::creation(world), fails };
            if !world.stacks.add(region, &name, stack) {
                return Err(ApiError::bad("AlreadyExistsException", format!("Stack [{name}] already exists")));
            }
            Ok(Node::map().with("StackId", id))
        }
        "DescribeStacks" => {
            check_supported(input, &["StackName"])?;
            let requested = input.str("StackName");
            let matching = world.stacks.all(region);
            let matching =
                matching.filter(|(name, stack)| requested.as_ref().is_none_or(|it| it == name || *it == stack.id));
            let rendered: Vec<Node> = matching.map(|(name, stack)| render(world, name, stack)).collect();
            if let (true, Some(name)) = (rendered.is_empty(), requested) {
                return Err(ApiError::bad("ValidationError", format!("Stack with id {name} does not exist")));
            }
            Ok(Node::map().with("Stacks", Node::List("member", rendered)))
        }
        other => Err(ApiError::unsupported(format!("cloudformation {other}"))),
    }
}

fn render(world: &World, name: &str, stack: &Stack) -> Node {
    let result = if stack.fails { "ROLLBACK_COMPLETE" } else { "CREATE_COMPLETE" };
    Node::map()
        .with("StackId", &stack.id)
        .with("StackName", name)
        .with("CreationTime", Node::Time(stack.creation.start_ms))
        .with("StackStatus", stack.creation.status(world, "CREATE_IN_PROGRESS", result))
}
