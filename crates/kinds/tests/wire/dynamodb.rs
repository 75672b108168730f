//! Parsing of DynamoDB responses.

use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, DynamodbStep};
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::plan::job::ResourceObservation;
use mesh_provider_api::Provider;

use super::jobs::job;
use super::stub::{Reply, Stub};

#[tokio::test]
async fn the_replicas_of_a_legacy_global_table_are_requested_separately() {
    let stub = Stub::start(|request| {
        let body = match request.head.contains("DescribeGlobalTable") {
            true => {
                r#"{"GlobalTableDescription":{"GlobalTableName":"orders","GlobalTableStatus":"ACTIVE",
                    "ReplicationGroup":[{"RegionName":"us-east-1"},{"RegionName":"us-west-2"}]}}"#
            }
            false => r#"{"Table":{"TableName":"orders","TableStatus":"ACTIVE","GlobalTableVersion":"2017.11.29"}}"#,
        };
        Reply::Text(200, body.to_owned())
    })
    .await;
    let providers = stub.providers().await;
    for (from, is_replica) in [("us-east-1", true), ("eu-central-1", false)] {
        let from = RegionId::new(from).expect("a region");
        let here = RegionId::new("us-west-2").expect("a region");
        let table = DynamodbGlobalTable { table: "orders".to_owned(), regions: [from.clone(), here.clone()].into() };
        let resource_step =
            ResourceStep::DynamodbGlobalTable(StepParams::new(table, DynamodbStep::Check, &from, &here));
        let preflight = job("dynamodb-check-orders", Action::Resource(resource_step));
        let observation = providers.observe(&preflight, None).await;
        assert_eq!(matches!(observation, ResourceObservation::Satisfied { .. }), is_replica, "{observation:?}");
    }
}
