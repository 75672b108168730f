//! Lambda: event source mappings, which are enabled or disabled some time after the call, and [`functions`].

pub mod functions;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// A mapping in the world file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MappingEntry {
    pub region: String,
    pub uuid: String,
    pub function: String,
    pub enabled: bool,
}

#[derive(Clone, Debug)]
pub struct Mapping {
    pub region: String,
    pub function: String,
    pub enabled: bool,
    /// Until then it is on the way there.
    pub settled_ms: u64,
    pub modified_ms: u64,
}

impl Mapping {
    fn state(&self, now_ms: u64) -> &'static str {
        match (self.enabled, now_ms >= self.settled_ms) {
            (true, true) => "Enabled",
            (true, false) => "Enabling",
            (false, true) => "Disabled",
            (false, false) => "Disabling",
        }
    }

    /// Functions get events until it is disabled, and from when it is enabled.
    fn is_delivering(&self, now_ms: u64) -> bool {
        self.enabled == (now_ms >= self.settled_ms)
    }
}

/// By UUID.
pub type Mappings = BTreeMap<String, Mapping>;

pub fn add(world: &mut World, entry: &MappingEntry) {
    let MappingEntry { region, uuid, function, enabled } = entry.clone();
    let mapping = Mapping { region, function, enabled, settled_ms: 0, modified_ms: world.now_ms };
    world.mappings.insert(uuid, mapping);
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "GetEventSourceMapping" => {
            check_supported(input, &["UUID"])?;
            let uuid = input.required("UUID")?;
            let mapping = find(world, region, &uuid)?;
            Ok(render(world, &uuid, mapping))
        }
        "ListEventSourceMappings" => {
            check_supported(input, &[])?;
            let in_region = world.mappings.iter().filter(|(_, mapping)| mapping.region == region);
            let rendered = in_region.map(|(uuid, mapping)| render(world, uuid, mapping)).collect();
            Ok(Node::map().with("EventSourceMappings", Node::List("member", rendered)))
        }
        "UpdateEventSourceMapping" => {
            check_supported(input, &["UUID", "Enabled"])?;
            update(world, region, input)
        }
        "CreateFunction" => functions::create(world, call),
        "GetFunction" => functions::get(world, call),
        "Invoke" => functions::invoke(world, call),
        other => Err(ApiError::unsupported(format!("lambda {other}"))),
    }
}

fn update(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let uuid = input.required("UUID")?;
    let enabled = input.bool("Enabled")?;
    let now_ms = world.now_ms;
    if find(world, region, &uuid)?.settled_ms > now_ms {
        let message = "Cannot update the event source mapping because it is not in a valid state.";
        return Err(ApiError::bad("ResourceInUseException", message));
    }
    let settled_ms = now_ms + world.settings.event_source_ms;
    if let Some(mapping) = world.mappings.get_mut(&uuid)
        && let Some(enabled) = enabled.filter(|enabled| *enabled != mapping.enabled)
    {
        (mapping.enabled, mapping.settled_ms, mapping.modified_ms) = (enabled, settled_ms, now_ms);
    }
    let mapping = find(world, region, &uuid)?;
    Ok(render(world, &uuid, mapping))
}

fn find<'a>(world: &'a World, region: &str, uuid: &str) -> Result<&'a Mapping, ApiError> {
    let matching = world.mappings.get(uuid).filter(|mapping| mapping.region == region);
    let message = "The resource you requested does not exist.";
    matching.ok_or_else(|| ApiError::new(404, "ResourceNotFoundException", message))
}

fn render(world: &World, uuid: &str, mapping: &Mapping) -> Node {
    let (region, account) = (&mapping.region, &world.account);
    Node::map()
        .with("UUID", uuid)
        .with("FunctionArn", format!("arn:aws:lambda:{region}:{account}:function:{}", mapping.function))
        .with("EventSourceArn", format!("arn:aws:sqs:{region}:{account}:{}", mapping.function))
        .with("State", mapping.state(world.now_ms))
        .with("StateTransitionReason", "USER_INITIATED")
        .with("LastModified", Node::Time(mapping.modified_ms))
}

/// For the control API.
pub fn state(world: &World) -> Value {
    let entries = world.mappings.iter().map(|(uuid, mapping)| {
        json!({
            "region": mapping.region,
            "uuid": uuid,
            "function": mapping.function,
            "state": mapping.state(world.now_ms),
            "works": mapping.is_delivering(world.now_ms),
        })
    });
    entries.collect()
}
