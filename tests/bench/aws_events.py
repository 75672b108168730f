#!/usr/bin/env python3
"""AWS Health events: from the region's queue to the on-call queue behind the topic, by the mesh and by the runbook's own design.

    tests/bench/aws_events.py [--seconds N] [--rates 1,100]

One JSON line a rate, and one with the computed monthly cost. Each event is put into the queues of both regions. The peer is the function of
multi-region-notifications-checklist.md: a conditional write to the table, then a publication, in Python with boto3. It is always
warm here and takes its events from a queue, with ten workers a region; Lambda's starts would come on top. Both use the same
topics of one AWS double, and its clock. Each gets a few events first that are not counted: they open its connections.
`stages` reports where the mesh's time goes, by the logs of its programs.
Needs MESH_BINARIES, MESH_DOUBLE, and what tests/moto/requirements.txt names.
"""

import argparse
import datetime
import json
import math
import pathlib
import re
import sys
import tempfile
import threading
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path.append(str(TESTS / "moto"))

from botocore.exceptions import ClientError  # noqa: E402

from double_harness import DoubleHarness  # noqa: E402
from harness import NEW, OLD, wait_for  # noqa: E402

MESH, PEER, ON_CALL = "mesh-aws-health", "checklist", "shop-prod-oncall.fifo"
WORKERS = 10
WARM_UP = 20
COST_MAX = 15
SETTLED_WITHIN = 300


def topic(region):
    return f"arn:aws:sns:{region}:123456789012:shop-prod-alerts.fifo"


class BenchEnv(DoubleHarness):
    def arrived(self, queue):
        """When each event first arrived there, in milliseconds."""
        first = {}
        for message in self.double.control("GET", f"queues/{queue}"):
            match = re.search(r"bench-[a-z0-9]+-\d+-\d+", message["body"])
            if match:
                first[match[0]] = min(message["at_ms"], first.get(match[0], math.inf))
        return first

    def logged(self, message):
        """The programs' log lines with this message, each with its time in milliseconds."""
        for path in self.dir.glob("*.log"):
            for text in path.read_text(errors="replace").split("\n")[:-1]:
                if f'"message":"{message}"' in text:
                    line = json.loads(text)
                    yield datetime.datetime.fromisoformat(line["timestamp"].replace("Z", "+00:00")).timestamp() * 1000, line


class Function:
    """The runbook's Lambda function, in one region."""

    def __init__(self, site, region):
        self.stopped = False
        clients = [[site.client(service, region) for service in ("sqs", "sns", "dynamodb")] for _ in range(WORKERS)]
        self.threads = [threading.Thread(target=self.work, args=(region, *own), daemon=True) for own in clients]
        for thread in self.threads:
            thread.start()

    def work(self, region, sqs, sns, table):
        url = sqs.get_queue_url(QueueName=PEER)["QueueUrl"]
        while not self.stopped:
            for message in sqs.receive_message(QueueUrl=url, WaitTimeSeconds=1).get("Messages", []):
                self.handle(sns, table, region, json.loads(message["Body"]))
                sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])

    def handle(self, sns, table, region, event):
        name = event["detail"]["communicationId"]
        now = int(time.time())
        item = {
            "communicationId": {"S": name},
            "expirationTime": {"N": str(now + 7 * 86400)},
            "timestamp": {"S": str(now)},
            "region": {"S": region},
            "environment": {"S": "bench"},
        }
        try:
            table.put_item(TableName=PEER, Item=item, ConditionExpression="attribute_not_exists(communicationId)")
        except ClientError as error:
            if error.response["Error"]["Code"] == "ConditionalCheckFailedException":
                return
            raise
        sns.publish(TopicArn=topic(region), Message=name, MessageGroupId="health", MessageDeduplicationId=name)

    def stop(self):
        self.stopped = True
        for thread in self.threads:
            thread.join()


def event(name):
    detail = {
        "eventArn": f"arn:aws:health:{OLD}::event/RDS/AWS_RDS_OPERATIONAL_ISSUE/{name}",
        "service": "RDS",
        "eventTypeCode": "AWS_RDS_OPERATIONAL_ISSUE",
        "eventTypeCategory": "issue",
        "communicationId": name,
        "eventRegion": OLD,
        "statusCode": "open",
        "eventDescription": [{"language": "en_US", "latestDescription": "Some instances cannot be reached."}],
    }
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return json.dumps({"version": "0", "source": "aws.health", "time": now, "detail-type": "AWS Health Event", "detail": detail})


def load(site, queue, who, rate, seconds):
    """When each event was in a queue, and when its notification was."""
    names = [f"bench-{who}-{rate}-{nth}" for nth in range(rate * seconds)]
    clients = {region: site.client("sqs", region) for region in (OLD, NEW)}
    started = time.monotonic()

    def send(region):
        sqs = clients[region]
        url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
        for nth, name in enumerate(names):
            time.sleep(max(0, started + nth / rate - time.monotonic()))
            sqs.send_message(QueueUrl=url, MessageBody=event(name))

    senders = [threading.Thread(target=send, args=(region,)) for region in (OLD, NEW)]
    for sender in senders:
        sender.start()
    for sender in senders:
        sender.join()

    def all_delivered():
        # The double is busy with the answer, which holds every message.
        time.sleep(1)
        return set(names) <= set(site.arrived(ON_CALL))

    wait_for(f"{len(names)} notifications", all_delivered, SETTLED_WITHIN)
    sent, delivered = site.arrived(queue), site.arrived(ON_CALL)
    return {name: (sent[name], delivered[name]) for name in names}


def measure(site, queue, who, rate, seconds):
    load(site, queue, f"warm{who}{rate}", WARM_UP, 1)
    return load(site, queue, who, rate, seconds)


def took(times):
    return sorted(delivered - sent for sent, delivered in times.values())


def stages(site, times):
    """p50 and p99 of each part of the mesh's way, in milliseconds."""
    reports, offers = {}, {}
    for at, line in sorted(site.logged("AWS event reported"), key=lambda entry: entry[0]):
        reports.setdefault(line["event"], (at - line["commit_ms"], at))
    calls = {line["intent"].rsplit(".", 1)[-1]: at for at, line in site.logged("calling")}
    for at, line in site.logged("notification offered"):
        offers.setdefault(line.get("key", "").rsplit("/", 1)[-1], (at, calls.get(line["intent"], at)))
    timelines = [(sent, *reports[name], *offers[name], delivered) for name, (sent, delivered) in times.items() if name in reports and name in offers]
    names = ["queue_to_leader", "commit", "until_offered", "look_and_journal", "publish"] if timelines else []
    parts = {name: sorted(timeline[nth + 1] - timeline[nth] for timeline in timelines) for nth, name in enumerate(names)}
    return {name: [round(percentile(part, percent), 1) for percent in (50, 99)] for name, part in parts.items()}


def percentile(values, percent):
    return values[min(len(values) * percent // 100, len(values) - 1)]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--rates", default="1,100")
    arguments = parser.parse_args()
    manifest = f"""apiVersion: mesh/v1
service: web
writer: multi
regions: {{ {OLD}: primary, {NEW}: standby }}
objectives: {{ rto: 15m, rpo: 30s }}
notifications:
  - name: oncall
    sns: {{ {OLD}: "{topic(OLD)}", {NEW}: "{topic(NEW)}" }}
"""
    with tempfile.TemporaryDirectory() as directory:
        site = BenchEnv(directory, [MESH, PEER])
        try:
            path = site.dir / "web.yaml"
            path.write_text(manifest)
            site.ctl("apply", "-f", path, "--yes")
            for rate in map(int, arguments.rates.split(",")):
                times = measure(site, MESH, "mesh", rate, arguments.seconds)
                own = took(times)
                functions = [Function(site, region) for region in (OLD, NEW)]
                peer = took(measure(site, PEER, "peer", rate, arguments.seconds))
                for function in functions:
                    function.stop()
                value, peer_value = percentile(own, 99), percentile(peer, 99)
                print(json.dumps({
                    "bench": f"aws_events_{rate}_per_second", "value": value, "unit": "ms, p99",
                    "peer": "the runbook's function: a conditional write, then a publication", "peer_value": peer_value,
                    "ratio": round(value / peer_value, 3) if peer_value else None, "goal": 0.5,
                    "p50": percentile(own, 50), "peer_p50": percentile(peer, 50), "events": len(own),
                    "stages": stages(site, times),
                }), flush=True)
            cost = site.ctl("generate", "aws-health", OLD, NEW, "--table", MESH, json_output=True)["usd_a_month"]
            print(json.dumps({
                "bench": "aws_events_cost", "value": cost, "unit": "USD a month, computed",
                "peer": "the runbook's limit", "peer_value": COST_MAX, "ratio": round(cost / COST_MAX, 3), "goal": 1,
            }), flush=True)
        finally:
            site.stop()


if __name__ == "__main__":
    main()
