"""The stream of a table, capacity, scans in parts, and inserts that replace nothing."""

import datetime

import pytest

from double import EAST, eventually
from errors import refused

ITEM = {"pk": {"S": "a"}, "v": {"N": "1"}}


@pytest.fixture
def dynamodb(double):
    double.settings(dynamodb_table_ms=0, dynamodb_stream_ms=0)
    return double.client("dynamodb", EAST)


@pytest.fixture
def streams(double):
    return double.client("dynamodbstreams", EAST)


def create(client, view=None, **more):
    """Returns the ARN of the stream."""
    if view:
        more["StreamSpecification"] = {"StreamEnabled": True, "StreamViewType": view}
    client.create_table(
        TableName="orders",
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        **{"BillingMode": "PAY_PER_REQUEST", **more},
    )
    table = eventually(lambda: active(client), "the table is active")
    return table.get("LatestStreamArn")


def active(client):
    table = client.describe_table(TableName="orders")["Table"]
    return table if table["TableStatus"] == "ACTIVE" else None


def put(client, key, value):
    client.put_item(TableName="orders", Item={"pk": {"S": key}, "v": {"N": str(value)}})


def shards(streams, arn):
    return streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]


def read(streams, arn, shard, kind="TRIM_HORIZON", **more):
    """All records of a shard, and whether it has ended."""
    iterator = streams.get_shard_iterator(StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType=kind, **more)["ShardIterator"]
    result = []
    while iterator:
        answer = streams.get_records(ShardIterator=iterator, Limit=2)
        iterator = answer.get("NextShardIterator")
        if not answer["Records"]:
            break
        result += answer["Records"]
    return result, iterator is None


def test_a_record_reports_how_the_item_was_and_is(double, dynamodb, streams):
    double.settings(dynamodb_shards=1)
    arn = create(dynamodb, "NEW_AND_OLD_IMAGES")
    put(dynamodb, "a", 1)
    put(dynamodb, "a", 2)
    put(dynamodb, "a", 2)
    dynamodb.delete_item(TableName="orders", Key={"pk": {"S": "a"}})
    records, has_ended = read(streams, arn, shards(streams, arn)[0])
    assert [entry["eventName"] for entry in records] == ["INSERT", "MODIFY", "REMOVE"], "a write that changes nothing has none"
    change = records[1]["dynamodb"]
    assert (change["OldImage"]["v"], change["NewImage"]["v"], change["Keys"]) == ({"N": "1"}, {"N": "2"}, {"pk": {"S": "a"}})
    assert isinstance(change["ApproximateCreationDateTime"], datetime.datetime) and not has_ended
    after = {"SequenceNumber": change["SequenceNumber"]}
    rest, _ = read(streams, arn, shards(streams, arn)[0], "AFTER_SEQUENCE_NUMBER", **after)
    assert [entry["eventName"] for entry in rest] == ["REMOVE"]
    hour_ago = datetime.datetime.now(datetime.timezone.utc) - datetime.timedelta(hours=1)
    assert len(read(streams, arn, shards(streams, arn)[0], "AT_TIMESTAMP", Timestamp=hour_ago)[0]) == 3
    assert read(streams, arn, shards(streams, arn)[0], "LATEST")[0] == []


def test_the_records_contain_the_requested_view(double, dynamodb, streams):
    double.settings(dynamodb_shards=1)
    arn = create(dynamodb, "KEYS_ONLY")
    put(dynamodb, "a", 1)
    (record,), _ = read(streams, arn, shards(streams, arn)[0])
    assert record["dynamodb"]["Keys"] == {"pk": {"S": "a"}} and "NewImage" not in record["dynamodb"]


def test_a_full_shard_ends_and_its_child_goes_on(double, dynamodb, streams):
    double.settings(dynamodb_shards=1, dynamodb_shard_records=3)
    arn = create(dynamodb, "NEW_IMAGE")
    for value in range(1, 5):
        put(dynamodb, "a", value)
    parent, child = shards(streams, arn)
    assert child["ParentShardId"] == parent["ShardId"] and "EndingSequenceNumber" in parent["SequenceNumberRange"]
    (first, has_ended), (rest, is_over) = read(streams, arn, parent), read(streams, arn, child)
    assert (len(first), has_ended, len(rest), is_over) == (3, True, 1, False)


def test_an_answer_without_records_is_not_the_end(double, dynamodb, streams):
    double.settings(dynamodb_shards=1, dynamodb_stream_gaps=1)
    arn = create(dynamodb, "NEW_IMAGE")
    put(dynamodb, "a", 1)
    assert read(streams, arn, shards(streams, arn)[0]) == ([], False)
    double.settings(dynamodb_stream_gaps=0)
    assert len(read(streams, arn, shards(streams, arn)[0])[0]) == 1


def test_the_parts_of_a_scan_are_the_whole_table(dynamodb):
    create(dynamodb)
    for at in range(50):
        put(dynamodb, f"item-{at}", at)
    result = []
    for segment in range(4):
        more = {}
        while True:
            page = dynamodb.scan(TableName="orders", Segment=segment, TotalSegments=4, Limit=5, **more)
            result += [item["pk"]["S"] for item in page["Items"]]
            if "LastEvaluatedKey" not in page:
                break
            more = {"ExclusiveStartKey": page["LastEvaluatedKey"]}
    assert sorted(result) == sorted(f"item-{at}" for at in range(50))
    with refused("ValidationException"):
        dynamodb.scan(TableName="orders", Segment=4, TotalSegments=4)


def test_an_insert_replaces_nothing_and_stands_for_itself(dynamodb):
    create(dynamodb)
    insert = {"Statement": "INSERT INTO \"orders\" VALUE {'pk': ?, 'v': ?}"}
    of = lambda key, value: {**insert, "Parameters": [{"S": key}, {"N": str(value)}]}
    dynamodb.batch_execute_statement(Statements=[of("a", 1)])
    answer = dynamodb.batch_execute_statement(Statements=[of("a", 2), of("b", 3)], ReturnConsumedCapacity="TOTAL")
    assert [entry.get("Error", {}).get("Code") for entry in answer["Responses"]] == ["DuplicateItem", None]
    assert answer["ConsumedCapacity"][0]["CapacityUnits"] == 1
    result = {item["pk"]["S"]: item["v"]["N"] for item in dynamodb.scan(TableName="orders")["Items"]}
    assert result == {"a": "1", "b": "3"}


def test_bought_capacity_runs_out(double, dynamodb):
    double.settings(dynamodb_burst_s=1)
    bought = {"BillingMode": "PROVISIONED", "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}}
    create(dynamodb, **bought)
    large = {"pk": {"S": "a"}, "v": {"S": "x" * 100_000}}
    used = dynamodb.put_item(TableName="orders", Item=large, ReturnConsumedCapacity="TOTAL")["ConsumedCapacity"]
    assert used["CapacityUnits"] == 98
    with refused("ProvisionedThroughputExceededException", 400):
        dynamodb.put_item(TableName="orders", Item=ITEM)
    with refused("ProvisionedThroughputExceededException", 400):
        dynamodb.batch_write_item(RequestItems={"orders": [{"PutRequest": {"Item": ITEM}}]})
    answer = dynamodb.batch_execute_statement(
        Statements=[{"Statement": "INSERT INTO \"orders\" VALUE {'pk': ?}", "Parameters": [{"S": "b"}]}]
    )
    assert answer["Responses"][0]["Error"]["Code"] == "ProvisionedThroughputExceeded"
    read = dynamodb.get_item(TableName="orders", Key={"pk": {"S": "a"}}, ConsistentRead=True, ReturnConsumedCapacity="TOTAL")
    assert read["ConsumedCapacity"]["CapacityUnits"] == 25
