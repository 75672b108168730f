//! Kinesis Data Streams: streams whose shards open when they become active. They hold no records.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type Streams = Store<Stream>;

#[derive(Debug)]
pub struct Stream {
    creation: Span,
    shards: i64,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateStream" => {
            check_supported(input, &["StreamName", "ShardCount"])?;
            let name = input.required("StreamName")?;
            let shards = input.int("ShardCount")?.ok_or_else(|| ApiError::unsupported("on-demand streams"))?;
            if !world.kinesis.add(region, &name, Stream { creation: Span::creation(world), shards }) {
                return Err(ApiError::bad("ResourceInUseException", format!("Stream {name} already exists.")));
            }
            Ok(Node::map())
        }
        "DescribeStreamSummary" => {
            check_supported(input, &["StreamName"])?;
            let name = input.required("StreamName")?;
            let missing = || ApiError::bad("ResourceNotFoundException", format!("Stream {name} not found."));
            let stream = world.kinesis.get(region, &name).ok_or_else(missing)?;
            let summary = Node::map()
                .with("StreamName", &name)
                .with("StreamARN", arn(world, call, &format!("stream/{name}")))
                .with("StreamStatus", stream.creation.status(world, "CREATING", "ACTIVE"))
                .with("RetentionPeriodHours", 24i64)
                .with("StreamCreationTimestamp", Node::Time(stream.creation.start_ms))
                .with("EnhancedMonitoring", Node::List("member", Vec::new()))
                .with("OpenShardCount", if stream.creation.is_over(world) { stream.shards } else { 0 });
            Ok(Node::map().with("StreamDescriptionSummary", summary))
        }
        other => Err(ApiError::unsupported(format!("kinesis {other}"))),
    }
}
