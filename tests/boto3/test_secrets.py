"""Secrets: versions under their callers' tokens, and replicas."""

import uuid

import pytest

from double import EAST, WEST, eventually
from errors import refused

FIRST, SECOND = (str(uuid.UUID(int=number)) for number in (1, 2))


@pytest.fixture
def east(double):
    return double.client("secretsmanager", EAST)


@pytest.fixture
def west(double):
    return double.client("secretsmanager", WEST)


def value(client, name="db"):
    result = client.get_secret_value(SecretId=name)
    return result["SecretString"], result["VersionId"]


def test_a_value_is_put_once_under_its_token(east):
    east.create_secret(Name="db", SecretString="one", ClientRequestToken=FIRST, Tags=[{"Key": "team", "Value": "a"}])
    east.put_secret_value(SecretId="db", SecretString="two", ClientRequestToken=SECOND)
    assert value(east) == ("two", SECOND)
    with refused("ResourceExistsException", 400):
        east.put_secret_value(SecretId="db", SecretString="other", ClientRequestToken=FIRST)
    east.put_secret_value(SecretId="db", SecretString="one", ClientRequestToken=FIRST)
    assert value(east) == ("two", SECOND), "the same version again does not become the current one"
    east.update_secret_version_stage(SecretId="db", VersionStage="AWSCURRENT", MoveToVersionId=FIRST, RemoveFromVersionId=SECOND)
    assert value(east) == ("one", FIRST)
    described = east.describe_secret(SecretId="db")
    assert described["VersionIdsToStages"] == {FIRST: ["AWSCURRENT"], SECOND: ["AWSPREVIOUS"]}
    older = east.get_secret_value(SecretId="db", VersionId=SECOND)
    assert (older["SecretString"], older["VersionStages"]) == ("two", ["AWSPREVIOUS"])
    with refused("ResourceExistsException", 400):
        east.create_secret(Name="db", SecretString="new")


def test_secrets_are_found_by_the_beginning_of_their_name(east):
    for name in ("prod/db", "prod/api", "test/db"):
        east.create_secret(Name=name, SecretBinary=b"\x00\x01")
    result = east.list_secrets(Filters=[{"Key": "name", "Values": ["prod/"]}])["SecretList"]
    assert sorted(item["Name"] for item in result) == ["prod/api", "prod/db"]
    assert east.get_secret_value(SecretId="prod/db")["SecretBinary"] == b"\x00\x01"
    with refused("ResourceNotFoundException", 400):
        east.get_secret_value(SecretId="none")


def test_a_replica_follows_until_it_is_on_its_own(east, west):
    east.create_secret(Name="db", SecretString="one", ClientRequestToken=FIRST)
    east.replicate_secret_to_regions(SecretId="db", AddReplicaRegions=[{"Region": WEST}])
    status = lambda: east.describe_secret(SecretId="db")["ReplicationStatus"][0]["Status"]
    eventually(lambda: status() == "InSync", "the replica is there")
    assert value(west) == ("one", FIRST) and west.describe_secret(SecretId="db")["PrimaryRegion"] == EAST
    with refused("InvalidRequestException", 400):
        west.put_secret_value(SecretId="db", SecretString="two")
    east.put_secret_value(SecretId="db", SecretString="two", ClientRequestToken=SECOND)
    assert value(west) == ("two", SECOND)
    west.stop_replication_to_replica(SecretId="db")
    west.put_secret_value(SecretId="db", SecretString="three")
    assert value(east)[0] == "two" and value(west)[0] == "three"


def test_a_replica_does_not_replace_a_secret(east, west):
    west.create_secret(Name="db", SecretString="its own")
    east.create_secret(Name="db", SecretString="one")
    east.replicate_secret_to_regions(SecretId="db", AddReplicaRegions=[{"Region": WEST}])
    status = lambda: east.describe_secret(SecretId="db")["ReplicationStatus"][0]
    assert "already exists" in eventually(lambda: status()["Status"] == "Failed" and status()["StatusMessage"], "it fails")
    assert value(west)[0] == "its own"


def test_a_deleted_secret_is_described_but_neither_listed_nor_read_until_it_is_restored(east):
    east.create_secret(Name="db", SecretString="one", Tags=[{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "1"}])
    east.tag_resource(SecretId="db", Tags=[{"Key": "b", "Value": "2"}])
    with refused("InvalidParameterException", 400):
        east.delete_secret(SecretId="db", RecoveryWindowInDays=1)
    ends = east.delete_secret(SecretId="db", RecoveryWindowInDays=7)["DeletionDate"]
    described = east.describe_secret(SecretId="db")
    assert (ends - described["DeletedDate"]).days == 7
    assert described["Tags"] == [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "2"}]
    assert east.list_secrets()["SecretList"] == []
    with refused("InvalidRequestException", 400):
        value(east)
    with refused("InvalidRequestException", 400):
        east.create_secret(Name="db", SecretString="new")
    east.restore_secret(SecretId="db")
    assert value(east)[0] == "one"
