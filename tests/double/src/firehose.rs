//! Data Firehose: delivery streams that become active. They deliver nothing.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type DeliveryStreams = Store<Span>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    let stream_arn = |world: &World, name: &str| arn(world, call, &format!("deliverystream/{name}"));
    match call.operation.as_str() {
        "CreateDeliveryStream" => {
            check_supported(input, &["DeliveryStreamName", "ExtendedS3DestinationConfiguration"])?;
            let name = input.required("DeliveryStreamName")?;
            if !world.firehose.add(region, &name, Span::creation(world)) {
                return Err(ApiError::bad("ResourceInUseException", format!("Firehose {name} already exists.")));
            }
            Ok(Node::map().with("DeliveryStreamARN", stream_arn(world, &name)))
        }
        "DescribeDeliveryStream" => {
            check_supported(input, &["DeliveryStreamName"])?;
            let name = input.required("DeliveryStreamName")?;
            let missing = || ApiError::bad("ResourceNotFoundException", format!("Firehose {name} not found."));
            let creation = world.firehose.get(region, &name).ok_or_else(missing)?;
            let destination = Node::map().with("DestinationId", "destinationId-000000000001");
            let description = Node::map()
                .with("DeliveryStreamName", &name)
                .with("DeliveryStreamARN", stream_arn(world, &name))
                .with("DeliveryStreamStatus", creation.status(world, "CREATING", "ACTIVE"))
                .with("DeliveryStreamType", "DirectPut")
                .with("VersionId", "1")
                .with("Destinations", Node::List("member", vec![destination]))
                .with("HasMoreDestinations", false);
            Ok(Node::map().with("DeliveryStreamDescription", description))
        }
        other => Err(ApiError::unsupported(format!("firehose {other}"))),
    }
}
