"""`meshctl generate aws-health --apply` with the real AWS command line, against moto."""

import json
import os
import pathlib
import shlex
import subprocess
import sys
import urllib.request

import boto3
import pytest

import fresh_moto
import manual
from harness import BINARIES, free_port, wait_for

REGION = "us-west-2"
AWS = pathlib.Path(sys.executable).parent / "aws"
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "HOME": "/nonexistent",
    "AWS_REGION": REGION,
    "AWS_DEFAULT_REGION": REGION,
    "AWS_ACCESS_KEY_ID": "test",
    "AWS_SECRET_ACCESS_KEY": "test",
    "AWS_PAGER": "",
}


@pytest.fixture(scope="module")
def endpoint():
    port = free_port("127.0.0.1")
    url = f"http://127.0.0.1:{port}"
    stop = fresh_moto.start(port)

    def up():
        try:
            return urllib.request.urlopen(url + "/moto-api/", timeout=1).status == 200
        except OSError:
            return False

    try:
        wait_for("moto answers", up)
        yield url
    finally:
        stop()


def client(url, service, region=REGION):
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    return boto3.client(service, region_name=region, endpoint_url=url, config=fresh_moto.CLIENT_CONFIG, **keys)


def test_events_setup_can_be_applied_twice_and_brings_an_event_to_each_queue(endpoint, tmp_path):
    name, regions = "mesh-aws-health", ["us-east-1", "us-west-2"]
    aws = tmp_path / "aws"
    environment = {**ENVIRONMENT, "PATH": f"{tmp_path}:{ENVIRONMENT['PATH']}"}
    (block,) = manual.commands("docs/guides/notifications.md", "AWS Health")
    print_commands, apply_commands = block.splitlines()
    assert "aws events put-rule" in manual.run(print_commands, tmp_path, environment)

    def apply(script):
        aws.write_text(f"#!/bin/sh\n{script}\n")
        aws.chmod(0o755)
        command = [BINARIES / "meshctl", "--json", *shlex.split(apply_commands, comments=True)[1:]]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600)

    denied = apply("echo AccessDenied >&2; exit 254")
    assert denied.returncode == 1 and "AccessDenied" in denied.stderr, denied
    # moto accepts the call for a replica and makes none. This makes it, and fails if it is asked for twice.
    real = f"{AWS} --endpoint-url {endpoint}"
    replica = (
        f"{real} dynamodb create-table --region {regions[1]} --table-name {name} --billing-mode PAY_PER_REQUEST "
        "--attribute-definitions AttributeName=id,AttributeType=S --key-schema AttributeName=id,KeyType=HASH"
    )
    for _ in range(2):
        done = apply(f'{real} "$@" || exit\ncase "$*" in *"Create={{RegionName={regions[1]}}}") {replica} ;; esac')
        assert done.returncode == 0 and json.loads(done.stdout)["applied"], done.stderr

    for region in regions:
        events, sqs, tables = (client(endpoint, service, region) for service in ("events", "sqs", "dynamodb"))
        url = sqs.get_queue_url(QueueName=name)["QueueUrl"]
        queue = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        rule = events.describe_rule(Name=name)
        assert rule["State"] == "ENABLED"
        assert [target["Arn"] for target in events.list_targets_by_rule(Rule=name)["Targets"]] == [queue["QueueArn"]]
        assert json.loads(queue["Policy"])["Statement"] == [
            {
                "Effect": "Allow",
                "Principal": {"Service": "events.amazonaws.com"},
                "Action": "sqs:SendMessage",
                "Resource": queue["QueueArn"],
                "Condition": {"ArnEquals": {"aws:SourceArn": rule["Arn"]}},
            }
        ]
        for about in ("ap-south-1", "us-east-1"):
            detail = json.dumps({"eventRegion": about})
            events.put_events(Entries=[{"Source": "aws.health", "DetailType": "AWS Health Event", "Detail": detail}])
        messages = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10)["Messages"]
        assert [json.loads(message["Body"])["detail"]["eventRegion"] for message in messages] == ["us-east-1"]
        assert name in tables.list_tables()["TableNames"]
    tables = client(endpoint, "dynamodb", regions[0])
    keys = tables.describe_table(TableName=name)["Table"]["KeySchema"]
    assert keys == [{"AttributeName": "communicationId", "KeyType": "HASH"}]
    expiry = tables.describe_time_to_live(TableName=name)["TimeToLiveDescription"]
    assert expiry == {"TimeToLiveStatus": "ENABLED", "AttributeName": "expirationTime"}
