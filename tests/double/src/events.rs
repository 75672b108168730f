//! EventBridge: rules of the default event bus. They match no events.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type EventRules = Store<EventRule>;

#[derive(Debug)]
pub struct EventRule {
    pattern: String,
    state: String,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "PutRule" => {
            check_supported(input, &["Name", "EventPattern", "State"])?;
            let (name, pattern) = (input.required("Name")?, input.required("EventPattern")?);
            if !serde_json::from_str::<serde_json::Value>(&pattern).is_ok_and(|pattern| pattern.is_object()) {
                return Err(ApiError::bad("InvalidEventPatternException", "Event pattern is not valid."));
            }
            let state = input.str("State").unwrap_or_else(|| "ENABLED".to_owned());
            world.rules.set(region, &name, EventRule { pattern, state });
            Ok(Node::map().with("RuleArn", arn(world, call, &format!("rule/{name}"))))
        }
        "DescribeRule" => {
            check_supported(input, &["Name"])?;
            let name = input.required("Name")?;
            let missing = || ApiError::bad("ResourceNotFoundException", format!("Rule {name} does not exist."));
            let rule = world.rules.get(region, &name).ok_or_else(missing)?;
            Ok(Node::map()
                .with("Name", &name)
                .with("Arn", arn(world, call, &format!("rule/{name}")))
                .with("EventPattern", &rule.pattern)
                .with("State", &rule.state)
                .with("EventBusName", "default"))
        }
        other => Err(ApiError::unsupported(format!("events {other}"))),
    }
}
