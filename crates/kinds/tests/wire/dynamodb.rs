//! DynamoDB as it answers.

use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, Step};
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::plan::job::Observation;
use mesh_provider_api::Provider;

use super::jobs::job;
use super::stub::{Reply, Stub};

#[tokio::test]
async fn the_replicas_of_a_global_table_of_the_first_version_are_asked_for_and_never_taken_for_none() {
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
        let act = ResourceStep::DynamodbGlobalTable(StepParams::new(table, Step::Check, &from, &here));
        let look = job("dynamodb-check-orders", Action::Resource(act));
        let seen = providers.observe(&look, None).await;
        assert_eq!(matches!(seen, Observation::Satisfied { .. }), is_replica, "{seen:?}");
    }
}
