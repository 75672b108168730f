use serde_json::json;

use super::*;

fn made(service: &str, operation: &str, input: Value) -> Result<Request, String> {
    let service = Service::find(service).expect("it is in the table");
    let operation = service.operation(operation).expect("it is in the table");
    request(&service, &operation, &input, "a-token")
}

/// Path, headers and body of a request that can be made.
fn sent(service: &str, operation: &str, input: Value) -> (String, Vec<(String, String)>, String) {
    let request = made(service, operation, input).expect("it can be made");
    (format!("{} {}", request.method, request.path), request.headers, String::from_utf8(request.body).expect("text"))
}

fn has(headers: &[(String, String)], name: &str, value: &str) -> bool {
    headers.iter().any(|(known, text)| known == name && text == value)
}

#[test]
fn json_names_its_operation_in_a_header_and_has_times_as_seconds() {
    let input = json!({ "Namespace": "AWS/RDS", "MetricName": "ReplicaLag", "StartTime": "2026-01-02T03:04:05Z",
        "EndTime": 1_767_323_105, "Period": 60, "Statistics": ["Maximum"] });
    let (path, headers, body) = sent("cloudwatch", "GetMetricStatistics", input);
    assert_eq!(path, "POST /");
    assert!(has(&headers, "x-amz-target", "GraniteServiceVersion20100801.GetMetricStatistics"), "{headers:?}");
    assert!(has(&headers, "content-type", "application/x-amz-json-1.0"), "{headers:?}");
    assert!(has(&headers, "x-amzn-query-mode", "true"), "{headers:?}");
    let body: Value = serde_json::from_str(&body).expect("JSON");
    assert_eq!((&body["StartTime"], &body["EndTime"]), (&json!(1_767_323_045), &json!(1_767_323_105)));
}

#[test]
fn rest_has_each_part_of_the_input_in_its_place() {
    let input = json!({ "clusterName": "a b", "nodegroupName": "n/1", "scalingConfig": { "desiredSize": 4 } });
    let (path, headers, body) = sent("eks", "UpdateNodegroupConfig", input);
    assert_eq!(path, "POST /clusters/a%20b/node-groups/n%2F1/update-config");
    assert!(has(&headers, "content-type", "application/json"), "{headers:?}");
    let body: Value = serde_json::from_str(&body).expect("JSON");
    assert_eq!(body, json!({ "scalingConfig": { "desiredSize": 4 }, "clientRequestToken": "a-token" }));

    let input = json!({ "name": "c", "updateId": "u", "nodegroupName": "n" });
    let (path, headers, body) = sent("eks", "DescribeUpdate", input);
    assert_eq!((path.as_str(), body.as_str()), ("GET /clusters/c/updates/u?nodegroupName=n", ""));
    assert!(headers.is_empty(), "{headers:?}");

    // On the wire its names begin in lower case.
    let input =
        json!({ "ApiId": "a", "StageName": "$default", "DefaultRouteSettings": { "ThrottlingRateLimit": 0.0 } });
    let (path, _, body) = sent("apigatewayv2", "UpdateStage", input);
    assert_eq!(path, "PATCH /v2/apis/a/stages/%24default");
    assert_eq!(body, r#"{"defaultRouteSettings":{"throttlingRateLimit":0.0}}"#);
}

#[test]
fn forms_number_their_lists() {
    let input = json!({ "AutoScalingGroupNames": ["a", "b"], "Filters": [{ "Name": "tag:x", "Values": ["1 2"] }] });
    let (_, headers, body) = sent("autoscaling", "DescribeAutoScalingGroups", input);
    assert!(has(&headers, "content-type", "application/x-www-form-urlencoded; charset=utf-8"), "{headers:?}");
    assert_eq!(
        body,
        "Action=DescribeAutoScalingGroups&Version=2011-01-01&AutoScalingGroupNames.member.1=a\
         &AutoScalingGroupNames.member.2=b&Filters.member.1.Name=tag%3Ax&Filters.member.1.Values.member.1=1%202"
    );
    // RDS names its lists' items, and EC2 has no level for them.
    let input = json!({ "DBInstanceIdentifier": "a", "VpcSecurityGroupIds": ["sg-1"], "ApplyImmediately": true });
    let (_, _, body) = sent("rds", "ModifyDBInstance", input);
    assert!(body.ends_with("&VpcSecurityGroupIds.VpcSecurityGroupId.1=sg-1&ApplyImmediately=true"), "{body}");
    let (_, _, body) = sent("ec2", "DescribeVpcs", json!({ "Filters": [{ "Name": "n", "Values": ["v"] }] }));
    assert!(body.ends_with("&Filter.1.Name=n&Filter.1.Value.1=v"), "{body}");
    let attributes = json!({ "Key": { "DataType": "String", "StringValue": "k" } });
    let input = json!({ "TopicArn": "t", "Message": "m", "MessageAttributes": attributes });
    let (_, _, body) = sent("sns", "Publish", input);
    assert!(
        body.contains("&MessageAttributes.entry.1.Name=Key&MessageAttributes.entry.1.Value.DataType=String"),
        "{body}"
    );
}

#[test]
fn xml_has_the_services_namespace_and_the_models_order() {
    let set = json!({ "TTL": 60, "Type": "A", "Name": "a.example.com", "ResourceRecords": [{ "Value": "1 & 2" }] });
    let changes = json!([{ "ResourceRecordSet": set, "Action": "UPSERT" }]);
    let input = json!({ "HostedZoneId": "/hostedzone/Z1", "ChangeBatch": { "Changes": changes } });
    let (path, _, body) = sent("route53", "ChangeResourceRecordSets", input);
    assert_eq!(path, "POST /2013-04-01/hostedzone/Z1/rrset/");
    assert_eq!(
        body,
        "<ChangeResourceRecordSetsRequest xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"><ChangeBatch><Changes>\
         <Change><Action>UPSERT</Action><ResourceRecordSet><Name>a.example.com</Name><Type>A</Type><TTL>60</TTL>\
         <ResourceRecords><ResourceRecord><Value>1 &amp; 2</Value></ResourceRecord></ResourceRecords></ResourceRecordSet>\
         </Change></Changes></ChangeBatch></ChangeResourceRecordSetsRequest>"
    );
}

#[test]
fn s3_gets_the_checksum_that_it_asks_for() {
    let rule = json!({ "ID": "all", "Status": "Enabled", "Destination": { "Bucket": "arn:aws:s3:::b" } });
    let replication = json!({ "Role": "r", "Rules": [rule] });
    let input = json!({ "Bucket": "a", "ReplicationConfiguration": replication });
    let (path, headers, body) = sent("s3api", "PutBucketReplication", input);
    assert_eq!(path, "PUT /a?replication");
    assert!(
        body.starts_with("<ReplicationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Role>r"),
        "{body}"
    );
    assert!(has(&headers, "x-amz-checksum-sha256", &STANDARD.encode(Sha256::digest(&body))), "{headers:?}");
}

#[test]
fn what_the_operation_does_not_take_is_refused_before_it_is_sent() {
    for (input, reason) in [
        (json!({ "cluster": "c", "service": "s", "desired": 1 }), "UpdateService: it takes no desired"),
        (json!({ "cluster": "c" }), "UpdateService: service is missing"),
        (json!({ "service": "s", "deploymentConfiguration": { "max": 1 } }), "there is no member max"),
        (json!({ "service": "s", "loadBalancers": "x" }), "\"x\" is not a list"),
        (json!(["s"]), "UpdateService: the input is not an object"),
    ] {
        assert_eq!(made("ecs", "UpdateService", input).map(|_| ()), Err(reason.to_owned()));
    }
}

#[test]
fn a_log_does_not_show_what_is_sent() {
    let request = made("secretsmanager", "PutSecretValue", json!({ "SecretId": "s", "SecretString": "hunter2" }));
    assert!(!format!("{request:?}").contains("hunter2"));
}
