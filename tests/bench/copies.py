#!/usr/bin/env python3
"""A table and a bucket, copied to another region by `meshctl tools copy` and by what people use today.

    tests/bench/copies.py [--items N] [--objects N] [--rounds N]

Two JSON lines: the table beside a scan with boto3's batch writer, the bucket beside `aws s3 sync`. Both sides copy the same data on
the same AWS double, one after the other. Needs MESH_BINARIES and MESH_DOUBLE (release builds), and what tests/moto/requirements.txt
names.
"""

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path.append(str(TESTS / "boto3"))

import boto3  # noqa: E402

from double import EAST, WEST, Double  # noqa: E402

TABLE, PEERS_TABLE = "orders", "orders-of-the-peer"
SOURCE, TARGET, PEERS_TARGET = "data-east", "data-west", "data-west-of-the-peer"
ITEM_BYTES, OBJECT_BYTES = 300, 1000
GOAL, RSS_GOAL_MB = 5, 60
WITHIN = 1800
# The kernel counts the memory of whoever starts a program as the program's own. This starts it with little.
MEASURE = """
import os, subprocess, sys, time
began = time.monotonic()
process = subprocess.Popen(sys.argv[1:], stdout=subprocess.DEVNULL)
_, status, usage = os.wait4(process.pid, 0)
print(time.monotonic() - began, usage.ru_maxrss / 1024)
sys.exit(os.waitstatus_to_exitcode(status))
"""


def world():
    # More capacity than either side can use: its speed is what is compared.
    table = lambda name, region: {"table": name, "regions": [region], "stream": "NEW_AND_OLD_IMAGES", "capacity": [10**7, 10**7]}
    return {
        "account": "123456789012",
        "access_keys": [{"id": "test", "secret": "test", "name": "test"}],
        "regions": [EAST, WEST],
        "dynamodb": [table(TABLE, EAST), table(TABLE, WEST), table(PEERS_TABLE, WEST)],
        "buckets": [{"name": SOURCE, "region": EAST}, {"name": TARGET, "region": WEST}, {"name": PEERS_TARGET, "region": WEST}],
        "settings": {"log_items": False, "dynamodb_item_count_ms": 3_600_000},
    }


class Round:
    def __init__(self, directory, items, objects):
        self.home = directory
        self.double = Double(directory, world())
        self.double.control("POST", f"tables/{EAST}/{TABLE}", {"count": items, "bytes": ITEM_BYTES})
        self.double.control("POST", f"buckets/{SOURCE}", {"count": objects, "bytes": OBJECT_BYTES})

    def run(self, command):
        """Seconds, and the most resident memory in MB."""
        own = {"AWS_ENDPOINT_URL": self.double.aws, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": EAST}
        retained = {name: value for name, value in os.environ.items() if not name.startswith("AWS_") and name != "XDG_STATE_HOME"}
        measured = [sys.executable, "-S", "-c", MEASURE, *command]
        ended = subprocess.run(measured, env={**retained, **own, "HOME": str(self.home)}, stdout=subprocess.PIPE, text=True, timeout=WITHIN)
        if ended.returncode != 0:
            sys.exit(f"{command} ended with {ended.returncode}")
        seconds, megabytes = ended.stdout.split()
        return float(seconds), float(megabytes)

    def meshctl(self, *args):
        return self.run([str(pathlib.Path(os.environ["MESH_BINARIES"]) / "meshctl"), "tools", "copy", *args])

    def aws_sync(self):
        program = pathlib.Path(sys.executable).with_name("aws")
        regions = ["--source-region", EAST, "--region", WEST, "--only-show-errors"]
        return self.run([str(program), "s3", "sync", f"s3://{SOURCE}", f"s3://{PEERS_TARGET}", *regions])[0]

    def batch_writer(self):
        own = {"endpoint_url": self.double.aws, "aws_access_key_id": "test", "aws_secret_access_key": "test"}
        source = boto3.resource("dynamodb", region_name=EAST, **own).Table(TABLE)
        target = boto3.resource("dynamodb", region_name=WEST, **own).Table(PEERS_TABLE)
        started, more = time.monotonic(), {}
        with target.batch_writer() as batch:
            while True:
                page = source.scan(ConsistentRead=True, **more)
                for item in page["Items"]:
                    batch.put_item(Item=item)
                if "LastEvaluatedKey" not in page:
                    break
                more = {"ExclusiveStartKey": page["LastEvaluatedKey"]}
        return time.monotonic() - started

    def expect_equal(self, path):
        result = self.double.control("GET", path)
        if not result["equal"]:
            sys.exit(f"the copy is not whole: {result}")


def line(bench, unit, count, own, peers, peer, rss):
    value, peer_value = (count / statistics.median(seconds) for seconds in (own, peers))
    ratio = value / peer_value
    print(json.dumps({
        "bench": bench, "value": round(value), "unit": unit, "peer": peer, "peer_value": round(peer_value),
        "ratio": round(ratio, 2), "goal": GOAL, "rss_mb": round(max(rss), 1), "rss_goal_mb": RSS_GOAL_MB, "count": count,
        "all_seconds": [round(seconds, 2) for seconds in own],
    }), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--items", type=int, default=100_000)
    parser.add_argument("--objects", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    times = {name: [] for name in ("table", "writer", "bucket", "sync")}
    memory = {"table": [], "bucket": []}
    for _ in range(options.rounds):
        with tempfile.TemporaryDirectory() as directory:
            played = Round(pathlib.Path(directory), options.items, options.objects)
            try:
                times["writer"].append(played.batch_writer())
                # The peer leaves out what is written meanwhile, too.
                everything = ["--share", "100", "--without-changes"]
                seconds, rss = played.meshctl("table", TABLE, "--from", EAST, "--to", WEST, *everything)
                times["table"].append(seconds)
                memory["table"].append(rss)
                played.expect_equal(f"tables/{TABLE}/{EAST}/{WEST}")
                times["sync"].append(played.aws_sync())
                seconds, rss = played.meshctl("bucket", SOURCE, TARGET)
                times["bucket"].append(seconds)
                memory["bucket"].append(rss)
                played.expect_equal(f"buckets/{SOURCE}/{TARGET}")
            finally:
                played.double.stop()
    writer = "a scan with boto3's batch writer"
    line("copy_table", "items a second", options.items, times["table"], times["writer"], writer, memory["table"])
    line("copy_bucket", "objects a second", options.objects, times["bucket"], times["sync"], "aws s3 sync", memory["bucket"])


if __name__ == "__main__":
    main()
