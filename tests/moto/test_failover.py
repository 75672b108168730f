import json
import urllib.request

from harness import NEW, OLD, wait_for

ACCOUNT = "123456789012"
NAME = "api.example.com"


def zone(harness):
    route53 = harness.client("route53")
    created = route53.create_hosted_zone(Name="example.com.", CallerReference="1")["HostedZone"]["Id"].split("/")[-1]
    change = {
        "Action": "CREATE",
        "ResourceRecordSet": {"Name": NAME, "Type": "A", "TTL": 60, "ResourceRecords": [{"Value": "127.0.0.1"}]},
    }
    route53.change_resource_record_sets(HostedZoneId=created, ChangeBatch={"Changes": [change]})
    return created


def records(harness, zone_id):
    result = harness.client("route53").list_resource_record_sets(HostedZoneId=zone_id)["ResourceRecordSets"]
    return {
        (item["Name"].rstrip("."), item["Type"]): [value["Value"] for value in item.get("ResourceRecords", [])]
        for item in result
    }


def topic(harness, region):
    attributes = {"FifoTopic": "true"}
    return harness.client("sns", region).create_topic(Name="oncall.fifo", Attributes=attributes)["TopicArn"]


def adopt(harness, service, yaml):
    path = harness.dir / f"{service}.yaml"
    path.write_text(yaml)
    harness.ctl("validate", "-f", path)
    harness.ctl("apply", "-f", path, "--yes")


def manifest(service, writer, resources, traffic):
    return f"""apiVersion: mesh/v1
service: {service}
writer: {writer}
regions: {{ {OLD}: primary, {NEW}: standby }}
objectives: {{ rto: 15m, rpo: 30s }}
{resources}{traffic}"""


def traffic_of(harness, zone_id):
    topics = {region: topic(harness, region) for region in (OLD, NEW)}
    return topics, f"""traffic:
  - name: api
    zone-id: {zone_id}
    record: {NAME}
    active:
      {OLD}: [{{ type: A, ttl: 60s, values: [127.0.0.1] }}]
      {NEW}: [{{ type: A, ttl: 60s, values: [127.0.0.2] }}]
verify:
  - name: api
    url: http://{NAME}:{harness.port}/health
    body-contains: '"region":"{{region}}"'
notifications:
  - name: oncall
    sns: {{ {OLD}: "{topics[OLD]}", {NEW}: "{topics[NEW]}" }}
"""


def test_a_service_of_records_fails_over_with_verification_and_notification(harness):
    zone_id = zone(harness)
    topics, traffic = traffic_of(harness, zone_id)
    sqs = harness.client("sqs", NEW)
    queue = sqs.create_queue(QueueName="oncall.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    arn = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    harness.client("sns", NEW).subscribe(TopicArn=topics[NEW], Protocol="sqs", Endpoint=arn)

    adopt(harness, "web", manifest("web", "multi", "", traffic))
    assert records(harness, zone_id)[(NAME, "A")] == ["127.0.0.1"], "adoption changes nothing"
    refused = harness.ctl("failover", "--to", NEW, "--yes", code=3)
    assert "meshctl service enable" in refused, refused
    harness.ctl("service", "enable", "web", "--yes")
    harness.ctl("traffic", "init", "--service", "web", "--yes")
    harness.ctl("failover", "--to", NEW, "--yes")

    now = records(harness, zone_id)
    assert now[(NAME, "A")] == ["127.0.0.2"]
    assert now[(f"_mesh.{NAME}", "TXT")][0].startswith('"2.'), "the token is of the second generation"
    [notification] = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)["Messages"]
    assert json.loads(notification["Body"])["Subject"] == f"web now runs in {NEW}"
    harness.ctl("admin", "audit", "verify")


def database(harness):
    east, west = harness.client("rds", OLD), harness.client("rds", NEW)
    groups = {}
    for region in (OLD, NEW):
        ec2 = harness.client("ec2", region)
        vpc = ec2.describe_vpcs()["Vpcs"][0]["VpcId"]
        groups[region] = [
            ec2.create_security_group(GroupName=name, Description=name, VpcId=vpc)["GroupId"] for name in ("open", "closed")
        ]
    source = east.create_db_instance(
        DBInstanceIdentifier="orders",
        DBInstanceClass="db.t3.micro",
        Engine="postgres",
        MasterUsername="u",
        MasterUserPassword="secretsecret",
        AllocatedStorage=10,
        BackupRetentionPeriod=7,
        VpcSecurityGroupIds=[groups[OLD][0]],
    )["DBInstance"]["DBInstanceArn"]
    west.create_db_instance_read_replica(
        DBInstanceIdentifier="orders-replica", SourceDBInstanceIdentifier=source, VpcSecurityGroupIds=[groups[NEW][0]]
    )
    return groups


def groups_of(harness, region, instance):
    [result] = harness.client("rds", region).describe_db_instances(DBInstanceIdentifier=instance)["DBInstances"]
    return [group["VpcSecurityGroupId"] for group in result["VpcSecurityGroups"]]


def test_a_database_is_fenced_and_not_promoted_without_proof(harness):
    groups = database(harness)
    _, traffic = traffic_of(harness, zone(harness))
    resources = f"""resources:
  - name: database
    rds:
      instances:
        {OLD}: {{ instance: orders, security-groups: [{groups[OLD][0]}], fence-security-group: {groups[OLD][1]} }}
        {NEW}: {{ instance: orders-replica, security-groups: [{groups[NEW][0]}], fence-security-group: {groups[NEW][1]} }}
policy:
  fence-timeout: 15s
"""
    adopt(harness, "orders", manifest("orders", "single", resources, traffic))
    # moto does not report the lag, and what cannot be checked blocks the run.
    harness.ctl("service", "enable", "orders", "--yes", "--force")
    harness.ctl("traffic", "init", "--service", "orders", "--yes")
    harness.ctl("failover", "--to", NEW, "--yes", "--no-wait")

    def fenced():
        return groups_of(harness, OLD, "orders") == [groups[OLD][1]]

    wait_for("the fence", fenced)

    # moto restarts without an event, so the end of the sessions cannot be proven: the run must not promote.
    def state():
        [run] = [item for item in harness.ctl("run", "list", json_output=True) if item["run"] == "orders-g2"]
        return run["state"] if isinstance(run["state"], str) else run["state"].get("state")

    wait_for("the run is blocked", lambda: state() == "blocked")
    [replica] = harness.client("rds", NEW).describe_db_instances(DBInstanceIdentifier="orders-replica")["DBInstances"]
    assert replica["ReadReplicaSourceDBInstanceIdentifier"], "nothing was promoted"
    harness.ctl("run", "abort", "orders-g2", "--reason", "moto goes no further", "--yes")
    # The reboot's outcome is unknown, and RDS could not refuse it if it came late: the fence stays until it no longer can.
    assert state() == "rolling-back"
    assert fenced()


def test_what_moto_holds_is_found(harness):
    database(harness)
    zone_id = zone(harness)
    harness.client("dynamodb").create_table(
        TableName="analytics",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    harness.client("ecs").create_cluster(clusterName="jobs")
    for region in (OLD, NEW):
        topic(harness, region)
    balancer = {"Name": "www.example.com", "Type": "CNAME", "TTL": 60}
    balancer["ResourceRecords"] = [{"Value": "found-alb.us-east-1.elb.amazonaws.com"}]
    changes = {"Changes": [{"Action": "CREATE", "ResourceRecordSet": balancer}]}
    harness.client("route53").change_resource_record_sets(HostedZoneId=zone_id, ChangeBatch=changes)
    named = ("--resource", "orders", "--resource", "orders-replica")
    # On a busy machine, moto needs longer for the first call of all services at once than an agent waits.
    for _ in range(4):
        draft = harness.ctl("import", "--service", "found", "--primary", OLD, "--standby", NEW, *named)
        if "timeout" not in draft:
            break
    for name in ("instance: orders\n", "instance: orders-replica\n", zone_id, "www.example.com", "oncall.fifo"):
        assert name in draft, f"{name} is missing in:\n{draft}"


def test_moto_itself_answers(harness):
    """The suite's own footing: what is asserted about the mesh is not an effect of a dead moto."""
    with urllib.request.urlopen(harness.aws + "/moto-api/", timeout=5) as answer:
        assert answer.status == 200
