//! `ControlRollout`: people's orders to a rollout.

use mesh_core::auth::Identity;
use mesh_core::controller::rollout::Order;
use mesh_core::state::Command;
use mesh_proto::v1;
use tonic::Status;

use super::reads;
use crate::node::Node;
use crate::refusal;

const TEXT_LEN_MAX: usize = 1024;

pub async fn control(
    node: &Node,
    caller: &Identity,
    request: v1::ControlRolloutRequest,
) -> Result<v1::ControlRolloutResponse, Status> {
    let order = Order::try_from(request.order()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if order.is_of_leader() {
        return Err(Status::invalid_argument("the mesh ends a stage automatically, based on its gates"));
    }
    if request.text.len() > TEXT_LEN_MAX {
        return Err(Status::invalid_argument(format!("a name or reason may have at most {TEXT_LEN_MAX} bytes")));
    }
    let service = reads::service_id(&request.service)?;
    let command = Command::Rollout { service, order, by: caller.to_string(), text: request.text };
    refusal::commit(node, command).await?;
    Ok(v1::ControlRolloutResponse {})
}
