"""How buckets are configured, objects on their way to another bucket, roles, and regions that are not enabled."""

import boto3
import pytest

from double import EAST, WEST, eventually
from errors import refused

ROLE = "arn:aws:iam::012345678901:role/deploy"


@pytest.fixture
def buckets(double):
    east, west = double.client("s3", EAST), double.client("s3", WEST)
    east.create_bucket(Bucket="data-east")
    west.create_bucket(Bucket="data-west", CreateBucketConfiguration={"LocationConstraint": WEST})
    return east, west


def replicate(client, target="data-west", prefix=""):
    rule = {
        "Priority": 1,
        "Status": "Enabled",
        "Filter": {"Prefix": prefix},
        "DeleteMarkerReplication": {"Status": "Disabled"},
        "Destination": {"Bucket": f"arn:aws:s3:::{target}"},
    }
    configuration = {"Role": "arn:aws:iam::123456789012:role/replicate", "Rules": [rule]}
    client.put_bucket_replication(Bucket="data-east", ReplicationConfiguration=configuration)


def test_a_new_bucket_is_private_and_encrypted_until_somebody_changes_it(buckets):
    east, _ = buckets
    result = east.get_public_access_block(Bucket="data-east")["PublicAccessBlockConfiguration"]
    assert result == {name: True for name in ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")}
    (rule,) = east.get_bucket_encryption(Bucket="data-east")["ServerSideEncryptionConfiguration"]["Rules"]
    assert rule["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    east.delete_public_access_block(Bucket="data-east")
    with refused("NoSuchPublicAccessBlockConfiguration", 404):
        east.get_public_access_block(Bucket="data-east")
    with refused("ReplicationConfigurationNotFoundError", 404):
        east.get_bucket_replication(Bucket="data-east")


def test_only_what_is_written_after_the_rule_is_replicated(buckets):
    east, west = buckets
    with refused("InvalidRequest", 400):
        replicate(east)
    for client, name in ((east, "data-east"), (west, "data-west")):
        client.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    east.put_object(Bucket="data-east", Key="a/old", Body=b"1")
    replicate(east, prefix="a/")
    assert east.get_bucket_replication(Bucket="data-east")["ReplicationConfiguration"]["Rules"][0]["Filter"] == {"Prefix": "a/"}
    for key in ("a/new", "b/new"):
        east.put_object(Bucket="data-east", Key=key, Body=b"2")

    def status(key):
        return east.head_object(Bucket="data-east", Key=key).get("ReplicationStatus")

    assert (status("a/old"), status("b/new")) == (None, None)
    eventually(lambda: status("a/new") == "COMPLETED", "it has arrived")
    remote = west.list_objects_v2(Bucket="data-west")["Contents"]
    assert [item["Key"] for item in remote] == ["a/new"]
    replica = west.head_object(Bucket="data-west", Key="a/new")
    assert (replica["ReplicationStatus"], replica["VersionId"]) == ("REPLICA", east.head_object(Bucket="data-east", Key="a/new")["VersionId"])
    west.delete_object(Bucket="data-west", Key="a/new", VersionId=replica["VersionId"])
    assert "Contents" not in west.list_objects_v2(Bucket="data-west")


def test_a_role_is_assumed_with_the_code_that_it_wants(double):
    double.settings(mfa={ROLE: "123456"})
    sts = double.client("sts", EAST)
    request = {"RoleArn": ROLE, "RoleSessionName": "ann"}
    with refused("AccessDenied", 403):
        sts.assume_role(**request)
    with refused("AccessDenied", 403):
        sts.assume_role(**request, SerialNumber="arn:aws:iam::1:mfa/ann", TokenCode="000000")
    assumed = sts.assume_role(**request, SerialNumber="arn:aws:iam::1:mfa/ann", TokenCode="123456")["Credentials"]
    keys = {"aws_access_key_id": assumed["AccessKeyId"], "aws_secret_access_key": assumed["SecretAccessKey"]}

    def account(**more):
        session = boto3.session.Session(region_name=EAST, **keys, **more)
        return session.client("sts", endpoint_url=double.aws).get_caller_identity()["Account"]

    assert account(aws_session_token=assumed["SessionToken"]) == "012345678901"
    with refused("InvalidClientTokenId", 403):
        account()


def test_a_region_is_enabled_unless_the_settings_disable_it(double):
    double.settings(disabled_regions=[WEST])
    client = double.client("account", EAST)
    assert client.get_region_opt_status(RegionName=EAST)["RegionOptStatus"] == "ENABLED_BY_DEFAULT"
    assert client.get_region_opt_status(RegionName=WEST)["RegionOptStatus"] == "DISABLED"
