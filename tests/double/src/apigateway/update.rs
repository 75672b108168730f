//! UpdateStage: all that it names or nothing. Settings that it gives replace those that were there, as a whole (AWS does
//! not say; this is the stricter reading); routes and variables that it does not name stay.

use std::collections::BTreeMap;

use super::{RouteSettings, Stage, check_supported, no_api, no_stage, render_stage};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const VALUE_MAX: usize = 2048;

pub fn stage(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["apiId", "stageName", "defaultRouteSettings", "routeSettings", "stageVariables"])?;
    let (now_ms, delay) = (world.now_ms, world.settings.api_gateway_ms);
    let key = (region.to_owned(), input.str("apiId").unwrap_or_default());
    let name = input.str("stageName").unwrap_or_default();
    let missing = no_api(world, &key.1);
    let api = world.apigateway.apis.get_mut(&key).ok_or(missing)?;
    let routes = api.routes.clone();
    let before = api.stages.get(&name).cloned().ok_or_else(|| no_stage(&name))?;
    let after = apply_update(&before, input, &routes)?;
    let limits_change = (after.default, &after.routes) != (before.default, &before.routes);
    let previous_limits = match now_ms >= before.effective_at_ms {
        true => (before.default, before.routes.clone()),
        false => before.previous_limits.clone(),
    };
    let effective_at_ms = if limits_change { now_ms + delay } else { before.effective_at_ms };
    let stage = Stage { updated_ms: now_ms, previous_limits, effective_at_ms, ..after };
    let response = render_stage(&name, &stage);
    api.stages.insert(name, stage);
    Ok(response)
}

fn apply_update(before: &Stage, input: &Node, routes: &[String]) -> Result<Stage, ApiError> {
    let mut stage = before.clone();
    if let Some(provided) = input.get("defaultRouteSettings") {
        stage.default = settings(provided)?;
    }
    for (key, provided) in entries(input, "routeSettings") {
        if !routes.contains(&key) {
            let message = format!("Unable to find Route by key {key} within the provided RouteSettings");
            return Err(ApiError::new(404, "NotFoundException", message));
        }
        stage.routes.insert(key, settings(provided)?);
    }
    for (name, value) in entries(input, "stageVariables") {
        let value = value.as_string().ok_or_else(|| bad("a stage variable's value is a text"))?;
        match value.as_str() {
            "" => stage.variables.remove(&name),
            _ => stage.variables.insert(variable_name(name)?, variable_value(value)?),
        };
    }
    Ok(stage)
}

fn entries<'n>(input: &'n Node, member: &str) -> BTreeMap<String, &'n Node> {
    let Some(map) = input.get(member) else { return BTreeMap::new() };
    map.keys().into_iter().filter_map(|key| Some((key.to_owned(), map.get(key)?))).collect()
}

fn settings(provided: &Node) -> Result<RouteSettings, ApiError> {
    let supported = ["detailedMetricsEnabled", "throttlingBurstLimit", "throttlingRateLimit"];
    if let Some(name) = provided.keys().into_iter().find(|name| !supported.contains(name)) {
        return Err(bad(&format!("{name} is not supported for HTTP APIs")));
    }
    let rate = provided.float("throttlingRateLimit").map_err(|_| bad("throttlingRateLimit"))?;
    let burst = provided.int("throttlingBurstLimit").map_err(|_| bad("throttlingBurstLimit"))?;
    let metrics = provided.bool("detailedMetricsEnabled").map_err(|_| bad("detailedMetricsEnabled"))?;
    if rate.is_some_and(|rate| !(rate >= 0.0 && rate.is_finite())) {
        return Err(bad("Invalid throttling rate limit"));
    }
    if burst.is_some_and(|burst| !(0..=i64::from(i32::MAX)).contains(&burst)) {
        return Err(bad("Invalid throttling burst limit"));
    }
    Ok(RouteSettings { rate, burst, metrics: metrics.unwrap_or_default() })
}

fn variable_name(name: String) -> Result<String, ApiError> {
    let is_valid = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_valid.then_some(name).ok_or_else(|| bad("Stage variable names can have alphanumeric and underscore characters"))
}

fn variable_value(value: String) -> Result<String, ApiError> {
    let is_valid = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/?#&=,".contains(&byte));
    let text = "Stage variable values must match [A-Za-z0-9-._~:/?#&=,]+";
    (is_valid && value.len() <= VALUE_MAX).then_some(value).ok_or_else(|| bad(text))
}

fn bad(reason: &str) -> ApiError {
    ApiError::bad("BadRequestException", reason)
}
