"""The four tests of the runbook that `docs/tools/runbook-linter.md` compares: AWS Health events of two regions, each notified once."""

import json
import time

import pytest

from double_harness import DoubleHarness
from receivers import Webhook
from harness import NEW, OLD, wait_for
from test_failover import adopt, manifest

QUEUE = TABLE = "mesh-aws-health"
NOTIFICATIONS = "notifications:\n  - name: chat\n    webhook: { payload: json, secret-file: chat }\n"
MARK = "You may get this twice"


@pytest.fixture
def chat(harness):
    receiver = Webhook()
    (harness.credentials / "chat").write_text(receiver.url)
    adopt(harness, "web", manifest("web", "multi", "", NOTIFICATIONS))
    for region in (OLD, NEW):
        harness.client("sqs", region).create_queue(QueueName=QUEUE)
        make_table(harness, region)
        config = f'\n[aws_events]\nqueue = "{QUEUE}"\ntable = "{TABLE}"\n'
        harness.restart_agents(region, lambda text: text + config)
    yield receiver
    receiver.stop()


@pytest.fixture
def double_harness(tmp_path):
    """moto cannot throttle."""
    harness, receiver = DoubleHarness(tmp_path, [QUEUE]), Webhook()
    yield harness, receiver
    harness.stop()
    receiver.stop()


def make_table(harness, region):
    harness.client("dynamodb", region).create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "communicationId", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "communicationId", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )


def event(name, age, region=OLD):
    """As EventBridge delivers it."""
    detail = {
        "eventArn": f"arn:aws:health:{region}::event/RDS/AWS_RDS_OPERATIONAL_ISSUE/{name}",
        "service": "RDS",
        "eventTypeCode": "AWS_RDS_OPERATIONAL_ISSUE",
        "eventTypeCategory": "issue",
        "communicationId": name,
        "eventRegion": region,
        "statusCode": "open",
        "eventDescription": [{"language": "en_US", "latestDescription": "Some instances cannot be reached."}],
    }
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - age))
    return json.dumps({"version": "0", "source": "aws.health", "time": now, "detail-type": "AWS Health Event", "detail": detail})


def send(harness, region, name, age=0):
    sqs = harness.client("sqs", region)
    sqs.send_message(QueueUrl=sqs.get_queue_url(QueueName=QUEUE)["QueueUrl"], MessageBody=event(name, age))


def left(harness, region):
    sqs = harness.client("sqs", region)
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    url = sqs.get_queue_url(QueueName=QUEUE)["QueueUrl"]
    return sum(int(count) for count in sqs.get_queue_attributes(QueueUrl=url, AttributeNames=names)["Attributes"].values())


def recorded(harness, region):
    items = harness.client("dynamodb", region).scan(TableName=TABLE)["Items"]
    return {item["communicationId"]["S"]: item for item in items}


def keys(chat):
    return sorted(body["key"].rsplit("/", 1)[-1] for body in chat.taken())


def test_each_event_is_notified_once(harness, chat):
    # 1: both regions receive it.
    send(harness, OLD, "both")
    send(harness, NEW, "both")
    wait_for("the notification", lambda: keys(chat) == ["both"])
    wait_for("both queues are empty", lambda: left(harness, OLD) + left(harness, NEW) == 0)
    item = recorded(harness, OLD)["both"]
    assert item["region"]["S"] == OLD and item["environment"]["S"] == "moto"
    assert int(item["expirationTime"]["N"]) > time.time()
    assert "AWS Health: RDS issue in us-east-1 (open)" in harness.ctl("why", "web")
    assert "AWS Health: RDS issue in us-east-1 (open)" in harness.ctl("status")

    # 2: the rule of one region is disabled.
    send(harness, NEW, "one")
    wait_for("the notification", lambda: keys(chat) == ["both", "one"])

    # 4: a hundred at once, in both regions.
    names = [f"many-{nth:03}" for nth in range(100)]
    for name in names:
        send(harness, OLD, name)
        send(harness, NEW, name)
    wait_for("a hundred notifications", lambda: len(keys(chat)) >= 102)
    wait_for("both queues are empty", lambda: left(harness, OLD) + left(harness, NEW) == 0)
    assert keys(chat) == ["both", *names, "one"], "each once"
    assert set(names) <= set(recorded(harness, OLD)) and set(names) <= set(recorded(harness, NEW))
    assert harness.ctl("run", "list", json_output=True) == [], "an event moves nothing"


def test_a_throttled_table_blocks_no_notification_and_is_filled_in_later(double_harness):
    # 3.
    harness, chat = double_harness
    (harness.credentials / "chat").write_text(chat.url)
    adopt(harness, "web", manifest("web", "multi", "", NOTIFICATIONS))
    fault = harness.double.fault(service="dynamodb", kind="throttle", count=0)
    send(harness, OLD, "throttled")
    wait_for("the notification", lambda: keys(chat) == ["throttled"])

    def logs():
        return "".join(path.read_text(errors="replace") for path in harness.dir.glob(f"{OLD}-*.log"))

    wait_for("the error is logged", lambda: "dynamodb:PutItem" in logs())
    assert [entry["fired"] > 0 for entry in harness.double.control("GET", "faults")] == [True]
    assert left(harness, OLD) == 1, "it stays in the queue until the table has it"
    harness.double.release(fault)
    wait_for("the table is filled in", lambda: "throttled" in recorded(harness, OLD))

    # While that message is hidden: a receiver takes an event, and answers too late.
    chat.answers = ["late"]
    send(harness, NEW, "late")
    wait_for("the repeat is counted", lambda: harness.ctl("alert", "list", json_output=True)["possible_duplicate"] >= 1)
    first, second = [body["message"] for body in chat.bodies() if body["key"].endswith("/late")]
    assert MARK not in first and MARK in second

    wait_for("the queue is empty", lambda: left(harness, OLD) == 0, within=240)
    assert keys(chat) == ["late", "throttled"], "nobody is notified again"


def test_without_a_quorum_the_agents_notify_people_once(harness, chat):
    for name, child in harness.processes:
        if name in ("coordinator-1", "coordinator-2"):
            child.kill()
            child.wait()
    # The mesh may have sent an event from the time of its quorum, or from the ten seconds after it.
    send(harness, OLD, "earlier", age=60)
    time.sleep(15)
    send(harness, OLD, "dark")
    wait_for("the notifications", lambda: keys(chat) == ["dark", "earlier"])
    assert json.loads(wait_for("the table names the agent", lambda: recorded(harness, OLD)["dark"].get("sentBy"))["S"])["agent"].startswith(OLD)
    assert {body["key"].rsplit("/", 1)[-1]: MARK in body["message"] for body in chat.taken()} == {"dark": False, "earlier": True}
