"""Aurora Global Databases, ElastiCache Global Datastores, Auto Scaling groups and Lambda's event source mappings."""

import json

import pytest

from double import EAST, ROOT, WEST, WORLD, Double, eventually
from errors import refused

KINDS = ROOT / "tests" / "double" / "worlds" / "kinds.json"
# Where a test observes an operation in progress, that lasts longer than a busy machine needs for the next calls.
SETTINGS = {
    "aurora_switchover_ms": 1500,
    "aurora_failover_ms": 300,
    "aurora_rebuild_ms": 300,
    "cache_failover_ms": 1500,
    "instance_ms": 1500,
    "target_healthy_ms": 1500,
    "event_source_ms": 1500,
}
MAPPINGS = {EAST: "11111111-1111-4111-8111-111111111111", WEST: "22222222-2222-4222-8222-222222222222"}


@pytest.fixture
def double(tmp_path):
    world = {**json.loads(WORLD.read_text()), **json.loads(KINDS.read_text()), "settings": SETTINGS}
    running = Double(tmp_path, world)
    yield running
    running.stop()


# Aurora.


def members(rds):
    (result,) = rds.describe_global_clusters(GlobalClusterIdentifier="shop")["GlobalClusters"]
    return {item["DBClusterArn"].split(":")[3]: item for item in result["GlobalClusterMembers"]}


def writer(rds):
    (region,) = [region for region, member in members(rds).items() if member["IsWriter"]]
    return region


def opened(double):
    """The regions whose clusters take writes of clients."""
    return {item["region"] for item in double.control("GET", "state")["aurora"] if item["open"]}


def test_a_switchover_closes_the_old_writer_before_the_new_one_opens(double):
    east, west = double.client("rds", EAST), double.client("rds", WEST)
    target = {"GlobalClusterIdentifier": "shop", "TargetDbClusterIdentifier": members(east)[WEST]["DBClusterArn"]}
    with refused("InvalidGlobalClusterStateFault", 400):
        west.switchover_global_cluster(**target)
    started = east.switchover_global_cluster(**target)["GlobalCluster"]
    assert started["FailoverState"]["IsDataLossAllowed"] is False
    assert opened(double) == set()
    with refused("InvalidGlobalClusterStateFault", 400):
        east.switchover_global_cluster(**target)
    eventually(lambda: writer(west) == WEST, "the other region writes")
    assert opened(double) == {WEST}
    assert members(west)[EAST]["SynchronizationStatus"] == "connected"
    assert west.describe_db_clusters(DBClusterIdentifier="shop-west")["DBClusters"][0]["Status"] == "available"


def test_after_a_failover_the_old_writer_stays_open_until_aws_has_made_it_a_replica(double):
    west = double.client("rds", WEST)
    target = {"GlobalClusterIdentifier": "shop", "TargetDbClusterIdentifier": members(west)[WEST]["DBClusterArn"]}
    double.region(EAST, "partitioned")
    west.failover_global_cluster(AllowDataLoss=True, **target)
    eventually(lambda: writer(west) == WEST, "the other region writes")
    assert members(west)[EAST]["SynchronizationStatus"] == "pending-resync"
    assert opened(double) == {EAST, WEST}
    double.region(EAST, "up")
    eventually(lambda: members(west)[EAST]["SynchronizationStatus"] == "connected", "the old one follows")
    assert opened(double) == {WEST}
    east = double.client("rds", EAST)
    retained = east.describe_db_cluster_snapshots(DBClusterIdentifier="shop-east", SnapshotType="automated")
    (retained,) = retained["DBClusterSnapshots"]
    assert retained["DBClusterSnapshotIdentifier"].startswith("rds:unplanned-global-failover-shop-east-")


def test_what_aurora_does_not_have(double):
    rds = double.client("rds", EAST)
    with refused("GlobalClusterNotFoundFault", 404):
        rds.describe_global_clusters(GlobalClusterIdentifier="gone")
    with refused("DBClusterNotFoundFault", 404):
        rds.describe_db_clusters(DBClusterIdentifier="gone")


# ElastiCache.


def cache(client):
    answer = client.describe_global_replication_groups(GlobalReplicationGroupId="ldgnf-shop", ShowMemberInfo=True)
    (result,) = answer["GlobalReplicationGroups"]
    (primary,) = [item["ReplicationGroupRegion"] for item in result["Members"] if item["Role"] == "PRIMARY"]
    return result["Status"], primary


def test_the_writes_of_a_cache_move_to_the_group_that_the_call_names(double):
    client = double.client("elasticache", WEST)
    move = {"GlobalReplicationGroupId": "ldgnf-shop", "PrimaryRegion": WEST}
    with refused("InvalidParameterValue", 400):
        client.failover_global_replication_group(PrimaryReplicationGroupId="billing", **move)
    client.failover_global_replication_group(PrimaryReplicationGroupId="shop-cache-west", **move)
    assert cache(client) == ("modifying", EAST)
    with refused("InvalidGlobalReplicationGroupState", 400):
        client.failover_global_replication_group(PrimaryReplicationGroupId="shop-cache-west", **move)
    eventually(lambda: cache(client) == ("available", WEST), "the other group takes the writes")


# Auto Scaling.


def test_new_instances_are_in_service_before_the_load_balancer_finds_them_healthy(double):
    scaling, balancing = double.client("autoscaling", WEST), double.client("elbv2", WEST)

    def group():
        (result,) = scaling.describe_auto_scaling_groups(AutoScalingGroupNames=["shop-web-west"])["AutoScalingGroups"]
        return result

    def states():
        health = balancing.describe_target_health(TargetGroupArn=group()["TargetGroupARNs"][0])
        return [item["TargetHealth"]["State"] for item in health["TargetHealthDescriptions"]]

    assert states() == ["healthy"]
    with refused("ValidationError", 400):
        scaling.update_auto_scaling_group(AutoScalingGroupName="shop-web-west", DesiredCapacity=6)
    scaling.update_auto_scaling_group(AutoScalingGroupName="shop-web-west", DesiredCapacity=6, MaxSize=6)
    assert [item["LifecycleState"] for item in group()["Instances"]].count("Pending") == 5
    eventually(lambda: states().count("initial") == 5, "they are in service")
    eventually(lambda: states() == ["healthy"] * 6, "they are healthy")


def test_groups_publish_the_capacity_that_they_want(double):
    from datetime import datetime, timedelta, timezone

    now = datetime.now(timezone.utc)

    def values():
        result = double.client("cloudwatch", EAST).get_metric_statistics(
            Namespace="AWS/AutoScaling",
            MetricName="GroupDesiredCapacity",
            Dimensions=[{"Name": "AutoScalingGroupName", "Value": "shop-web-east"}],
            StartTime=now - timedelta(hours=1),
            EndTime=now + timedelta(hours=1),
            Period=3600,
            Statistics=["Maximum"],
        )
        return [point["Maximum"] for point in result["Datapoints"]]

    eventually(lambda: 6.0 in values(), "it is published")


# Lambda.


def test_a_mapping_is_disabled_some_time_after_the_call(double):
    client = double.client("lambda", EAST)
    uuid = MAPPINGS[EAST]
    (listed,) = client.list_event_source_mappings()["EventSourceMappings"]
    assert (listed["UUID"], listed["State"]) == (uuid, "Enabled")
    assert client.update_event_source_mapping(UUID=uuid, Enabled=False)["State"] == "Disabling"
    with refused("ResourceInUseException", 400):
        client.update_event_source_mapping(UUID=uuid, Enabled=True)
    eventually(lambda: client.get_event_source_mapping(UUID=uuid)["State"] == "Disabled", "it is disabled")
    with refused("ResourceNotFoundException", 404):
        client.get_event_source_mapping(UUID=MAPPINGS[WEST])
