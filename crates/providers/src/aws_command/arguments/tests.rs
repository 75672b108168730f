use serde_json::json;

use super::*;

fn read(line: &str) -> Result<Command, Failed> {
    Command::read(&mesh_core::words::split(line).expect("words"), Files::Unread)
}

fn asks(line: &str, operation: &str, input: Value) {
    let command = read(line).unwrap_or_else(|failed| panic!("{line}: {failed:?}"));
    assert_eq!((command.operation.name, command.input), (operation, input), "{line}");
}

#[test]
fn the_runbooks_commands_are_understood() {
    asks(
        "rds describe-db-instances --db-instance-identifier maip-prod-postgres --region us-east-1",
        "DescribeDBInstances",
        json!({ "DBInstanceIdentifier": "maip-prod-postgres" }),
    );
    asks(
        "eks update-nodegroup-config --cluster-name c --nodegroup-name n --scaling-config minSize=3,maxSize=10,desiredSize=6",
        "UpdateNodegroupConfig",
        json!({ "clusterName": "c", "nodegroupName": "n",
            "scalingConfig": { "minSize": 3, "maxSize": 10, "desiredSize": 6 } }),
    );
    asks(
        "cloudwatch get-metric-statistics --namespace AWS/DynamoDB --metric-name ReplicationLatency \
         --dimensions Name=TableName,Value=t Name=ReceivingRegion,Value=us-west-2 --start-time 2026-01-02T03:04:05Z \
         --end-time 2026-01-02T03:09:05Z --period 60 --statistics Average Maximum",
        "GetMetricStatistics",
        json!({ "Namespace": "AWS/DynamoDB", "MetricName": "ReplicationLatency",
            "Dimensions": [{ "Name": "TableName", "Value": "t" }, { "Name": "ReceivingRegion", "Value": "us-west-2" }],
            "StartTime": "2026-01-02T03:04:05Z", "EndTime": "2026-01-02T03:09:05Z", "Period": 60,
            "Statistics": ["Average", "Maximum"] }),
    );
    asks(
        "ec2 describe-vpcs --region us-west-2 --filters Name=tag:Name,Values=serverless-app-vpc-prod",
        "DescribeVpcs",
        json!({ "Filters": [{ "Name": "tag:Name", "Values": ["serverless-app-vpc-prod"] }] }),
    );
    asks(
        r#"dynamodb get-item --table-name t --key '{"SiteId":{"S":"test"}}' --consistent-read"#,
        "GetItem",
        json!({ "TableName": "t", "Key": { "SiteId": { "S": "test" } }, "ConsistentRead": true }),
    );
    asks(
        "lambda update-event-source-mapping --uuid 1234 --no-enabled",
        "UpdateEventSourceMapping",
        json!({ "UUID": "1234", "Enabled": false }),
    );
    asks(
        "secretsmanager update-secret --secret-id s --secret-string=file:///etc/secret",
        "UpdateSecret",
        json!({ "SecretId": "s", "SecretString": null }),
    );
}

#[test]
fn options_of_the_command_line_itself_may_stand_anywhere() {
    let command = read("--region eu-west-1 ecs --output text list-clusters --query clusterArns[0] --no-cli-pager");
    let command = command.expect("understood");
    assert_eq!((command.region.as_deref(), command.output), (Some("eu-west-1"), Output::Text));
    assert!(command.query.is_some() && command.pages.is_some());
    assert!(read("ecs list-clusters --no-paginate").expect("understood").pages.is_none());
    assert!(read("ecs list-clusters --max-results 1").expect("understood").pages.is_none());
}

#[test]
fn a_wait_asks_the_operation_that_tells() {
    let command = read("rds wait db-instance-available --db-instance-identifier a").expect("understood");
    assert!(command.waiter.is_some() && command.operation.name == "DescribeDBInstances");
}

#[test]
fn an_answer_that_is_a_file_wants_a_name_for_it() {
    let line = "lambda invoke --function-name f --payload '{}' --cli-binary-format raw-in-base64-out";
    let command = read(&format!("{line} /dev/stdout")).expect("understood");
    assert_eq!(command.saves_to, Some(("/dev/stdout".to_owned(), "Payload")));
    assert_eq!(command.input.get("Payload"), Some(&json!("e30=")));
    assert!(matches!(read(line), Err(Failed::Usage(reason)) if reason.contains("a file for the output")));
    let raw = read("lambda invoke --function-name f --payload '{}' /dev/stdout");
    assert!(matches!(raw, Err(Failed::Usage(reason)) if reason.contains("raw-in-base64-out")));
}

#[test]
fn wrong_values_are_refused_with_their_option() {
    for (line, says) in [
        ("ecs update-service --service s --desired-count two", "--desired-count: two is not a whole number"),
        ("eks update-nodegroup-config --cluster-name c --nodegroup-name n --scaling-config min=1", "unknown key min"),
        ("dynamodb get-item --table-name t --key '{x}'", "--key: this is not JSON"),
        (r#"ecs update-service --service s --deployment-configuration '{"x":1}'"#, "there is no member x"),
        ("ecs update-service --service", "--service: expected a value"),
        ("ecs list-clusters extra", "unknown argument extra"),
        ("ecs", "an operation is missing"),
    ] {
        let Err(Failed::Usage(reason)) = read(line) else { panic!("{line} is wrong") };
        assert!(reason.contains(says), "{line}: {reason}");
    }
}
