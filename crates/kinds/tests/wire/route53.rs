//! Parsing of Route 53 responses.

use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::Provider;
use mesh_provider_api::config::AwsConfig;

use super::dns::DnsStub;
use super::jobs;
use super::stub::{Reply, Request, Stub, providers_at, providers_in};

fn list_response(token: &str, target: &str) -> String {
    format!(
        "<ListResourceRecordSetsResponse xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\">\
         <ResourceRecordSets>\
         <ResourceRecordSet><Name>api.example.com.</Name><Type>A</Type><AliasTarget>\
         <HostedZoneId>Z1H1FL5HABSF5</HostedZoneId><DNSName>{target}.elb.amazonaws.com.</DNSName>\
         <EvaluateTargetHealth>true</EvaluateTargetHealth></AliasTarget></ResourceRecordSet>\
         <ResourceRecordSet><Name>_mesh.api.example.com.</Name><Type>TXT</Type><TTL>60</TTL><ResourceRecords>\
         <ResourceRecord><Value>\"{token}\"</Value></ResourceRecord></ResourceRecords></ResourceRecordSet>\
         </ResourceRecordSets><IsTruncated>false</IsTruncated><MaxItems>100</MaxItems>\
         </ListResourceRecordSetsResponse>"
    )
}

fn change(kind: &str, status: &str) -> String {
    format!(
        "<{kind} xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"><ChangeInfo><Id>/change/C1</Id>\
         <Status>{status}</Status><SubmittedAt>2014-04-29T18:30:38Z</SubmittedAt></ChangeInfo></{kind}>"
    )
}

fn is_post(request: &Request) -> bool {
    request.head.starts_with("POST ")
}

#[tokio::test]
async fn a_move_deletes_what_was_observed_and_is_done_when_in_sync() {
    let stub = Stub::start(|request| {
        Reply::Text(
            200,
            match is_post(request) {
                true => change("ChangeResourceRecordSetsResponse", "PENDING"),
                false => list_response("6.40", "use1"),
            },
        )
    })
    .await;
    let providers = stub.providers().await;
    let ResourceObservation::Ready { before } = providers.observe(&jobs::replace(), None).await else {
        panic!("it can be moved");
    };
    let CallResult::Accepted { reference } = providers.call(&jobs::replace(), &before).await else {
        panic!("it was accepted");
    };
    assert_eq!(reference, "/change/C1");
    let posts = stub.requests_with("POST ");
    assert_eq!(posts.len(), 1);
    assert!(posts[0].head.contains("/us-east-1/route53/aws4_request"), "Route 53 is signed for us-east-1");
    let body = &posts[0].body;
    let order =
        ["DELETE", "&quot;6.40&quot;", "CREATE", "&quot;7.12&quot;", "DELETE", "use1.elb", "CREATE", "usw2.elb"];
    let mut from = 0;
    for part in order {
        let at = body[from..].find(part).unwrap_or_else(|| panic!("{part} in {order:?} of {body}"));
        from += at + part.len();
    }

    for (status, expected) in [("PENDING", false), ("INSYNC", true)] {
        let stub = Stub::start(move |request| {
            Reply::Text(
                200,
                match request.head.contains("/change/C1") {
                    true => change("GetChangeResponse", status),
                    false => list_response("7.12", "usw2"),
                },
            )
        })
        .await;
        let observed = stub.providers().await.observe(&jobs::replace(), Some(&reference)).await;
        assert_eq!(matches!(observed, ResourceObservation::Satisfied { .. }), expected, "{status}: {observed:?}");
        assert_eq!(matches!(observed, ResourceObservation::Pending { .. }), !expected, "{status}: {observed:?}");
    }
}

#[tokio::test]
async fn a_lost_reply_is_settled_by_the_name_servers() {
    let stub = Stub::start(|_| Reply::Text(200, list_response("7.12", "usw2"))).await;
    for (first, second, expected) in [("6.40", "7.12", false), ("7.12", "7.12", true)] {
        let servers = [DnsStub::start(first, false).await, DnsStub::start(second, true).await];
        let addresses = servers.iter().map(|server| server.address).collect();
        let providers = providers_at(&stub.endpoint(), addresses).await;
        let observed = providers.observe(&jobs::replace(), None).await;
        assert_eq!(
            matches!(observed, ResourceObservation::Satisfied { .. }),
            expected,
            "{first} {second}: {observed:?}"
        );
        assert_eq!(
            matches!(observed, ResourceObservation::Pending { .. }),
            !expected,
            "{first} {second}: {observed:?}"
        );
    }
}

#[tokio::test]
async fn a_stale_batch_may_be_retried_and_an_invalid_one_may_not() {
    for (message, stale) in [
        ("Tried to delete resource record set [name='_mesh.api.example.com.', type='TXT'] but it was not found", true),
        (
            "Tried to delete resource record set [name='a.', type='A'] but the values provided do not match the current \
          values",
            true,
        ),
        ("Tried to create resource record set [name='a.', type='A'] but it already exists", true),
        (
            "Tried to create an alias that targets nothing., type A in zone Z1, but the alias target name does not lie \
          within the target zone",
            false,
        ),
    ] {
        for messages in [
            format!(
                "<ErrorResponse xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"><Error><Type>Sender</Type>\
                 <Code>InvalidChangeBatch</Code><Message>[{message}]</Message></Error></ErrorResponse>"
            ),
            format!(
                "<InvalidChangeBatch xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"><Messages><Message>\
                 {message}</Message></Messages><RequestId>r</RequestId></InvalidChangeBatch>"
            ),
        ] {
            let body = messages.clone();
            let stub = Stub::start(move |request| match is_post(request) {
                true => Reply::Text(400, body.clone()),
                false => Reply::Text(200, list_response("6.40", "use1")),
            })
            .await;
            let providers = stub.providers().await;
            let ResourceObservation::Ready { before } = providers.observe(&jobs::replace(), None).await else {
                panic!("it can be moved");
            };
            let result = providers.call(&jobs::replace(), &before).await;
            assert_eq!(matches!(result, CallResult::NotApplied { .. }), stale, "{messages}: {result:?}");
            assert_eq!(matches!(result, CallResult::Rejected { .. }), !stale, "{messages}: {result:?}");
        }
    }
}

#[tokio::test]
async fn a_throttled_read_is_retried() {
    let requests = AtomicUsize::new(0);
    let stub = Stub::start(move |_| match requests.fetch_add(1, Ordering::SeqCst) {
        0 | 1 => Reply::Text(
            400,
            "<ErrorResponse><Error><Code>Throttling</Code><Message>Rate exceeded</Message></Error></ErrorResponse>"
                .to_owned(),
        ),
        _ => Reply::Text(200, list_response("6.40", "use1")),
    })
    .await;
    let observed = stub.providers().await.observe(&jobs::replace(), None).await;
    assert!(matches!(observed, ResourceObservation::Ready { .. }), "{observed:?}");
    assert_eq!(stub.requests().len(), 3);
}

/// A precaution that fails is no reason to stay in a region that is down.
#[tokio::test]
async fn protections_that_nobody_can_read_stop_no_failover() {
    let zone = "<GetHostedZoneResponse xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"><HostedZone><Id>/hostedzone/Z1</Id>\
                <Name>example.com.</Name><CallerReference>1</CallerReference></HostedZone></GetHostedZoneResponse>";
    let sets = vec![RecordSet {
        kind: RecordKind::A,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds: 60, values: vec!["192.0.2.1".to_owned()] },
    }];
    let (zone_id, record) = ("Z1".to_owned(), "api.example.com".to_owned());
    let preflight = jobs::job(
        "route53-check-api",
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { zone_id, record, sets })),
    );
    for status in [400, 403, 500] {
        let stub = Stub::start(move |request| match &request.head {
            head if head.contains("/rrsetprotection") => Reply::Text(status, "<ErrorResponse/>".to_owned()),
            head if head.contains("/rrset") => Reply::Text(200, list_response("6.40", "use1")),
            _ => Reply::Text(200, zone.to_owned()),
        })
        .await;
        let observation = stub.providers().await.observe(&preflight, None).await;
        let ResourceObservation::Satisfied { read_back } = &observation else { panic!("{status}: {observation:?}") };
        assert!(read_back.contains("not known whether Route 53 protects"), "{read_back}");
    }
}

/// Another SDK assumes the role in the region of its first client: `findings/boto3-sts-region.sh`.
#[tokio::test]
async fn a_role_is_assumed_in_the_agents_own_region() {
    let stub = Stub::start(|_| Reply::Text(403, String::new())).await;
    let aws = AwsConfig {
        endpoint_url: Some(stub.endpoint()),
        access_key_id: Some("AKIDTEST".to_owned()),
        secret_access_key: Some("secret".to_owned()),
        route53_role_arn: Some("arn:aws:iam::123456789012:role/zones".to_owned()),
        ..AwsConfig::default()
    };
    providers_in(aws, Vec::new(), None).await.observe(&jobs::replace(), None).await;
    let requests = stub.requests_with("Action=AssumeRole");
    assert!(!requests.is_empty(), "the role is needed for Route 53");
    for request in requests {
        assert!(request.head.contains("/us-west-2/sts/aws4_request"), "{}", request.head);
    }
}
