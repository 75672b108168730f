"""`mesh-agent aws` beside the real AWS command line, against moto: the same arguments, the same output."""

import json
import os
import pathlib
import subprocess
import sys
import urllib.request

import boto3
import pytest

import fresh_moto
from stand import BINARIES, free_port, wait_for

REGION = "us-west-2"
REAL = [pathlib.Path(sys.executable).parent / "aws"]
OWN = [BINARIES / "mesh-agent", "aws"]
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
        fill(url)
        yield url
    finally:
        stop()


def client(url, service, region=REGION):
    return boto3.client(service, region_name=region, endpoint_url=url, aws_access_key_id="test", aws_secret_access_key="test")


def fill(url):
    for name in ("shop-a", "shop-b", "shop-c"):
        client(url, "dynamodb").create_table(
            TableName=name,
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )
    client(url, "dynamodb").put_item(TableName="shop-a", Item={"id": {"S": "1"}, "n": {"N": "2"}})
    client(url, "s3").create_bucket(Bucket="shop-data", CreateBucketConfiguration={"LocationConstraint": REGION})
    client(url, "route53").create_hosted_zone(Name="example.com.", CallerReference="x")
    client(url, "ec2").create_vpc(CidrBlock="10.1.0.0/16")
    client(url, "sqs").create_queue(QueueName="orders")


def run(program, endpoint, *arguments):
    environment = {**ENVIRONMENT, "AWS_ENDPOINT_URL": endpoint}
    # For SQS the real one does not look at the variable.
    options = ["--endpoint-url", endpoint] if program is REAL else []
    return subprocess.run([*program, *options, *arguments], env=environment, capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize(
    "arguments",
    [
        ["sts", "get-caller-identity"],
        ["sts", "get-caller-identity", "--query", "Account", "--output", "text"],
        ["dynamodb", "list-tables"],
        ["dynamodb", "list-tables", "--page-size", "1", "--query", "length(TableNames)"],
        ["dynamodb", "list-tables", "--query", "TableNames[?@==`shop-b`]", "--output", "text"],
        ["dynamodb", "describe-table", "--table-name", "shop-a", "--query", "Table.BillingModeSummary.BillingMode", "--output", "text"],
        ["dynamodb", "get-item", "--table-name", "shop-a", "--key", '{"id":{"S":"1"}}'],
        ["dynamodb", "scan", "--table-name", "shop-a", "--query", "[Count, Items[0].n.N]", "--output", "text"],
        ["s3api", "get-bucket-location", "--bucket", "shop-data"],
        ["s3api", "list-buckets", "--query", "Buckets[].Name", "--output", "text"],
        ["s3api", "list-buckets", "--query", "Owner.ID", "--output", "text"],
        ["eks", "list-clusters"],
        ["route53", "list-hosted-zones-by-name", "--dns-name", "example.com", "--query", "HostedZones[0].Name", "--output", "text"],
        ["ec2", "describe-vpcs", "--filters", "Name=cidr,Values=10.1.0.0/16", "--query", "Vpcs[].[CidrBlock,IsDefault]", "--output", "text"],
        ["sqs", "get-queue-url", "--queue-name", "orders"],
        ["rds", "describe-db-instances"],
        ["dynamodb", "wait", "table-exists", "--table-name", "shop-a"],
    ],
    ids=" ".join,
)
def test_a_command_prints_what_the_real_one_prints(endpoint, arguments):
    real, own = run(REAL, endpoint, *arguments), run(OWN, endpoint, *arguments)
    assert (real.returncode, own.returncode) == (0, 0), real.stderr + own.stderr
    if "text" in arguments or not real.stdout:
        assert own.stdout == real.stdout
    else:
        assert json.loads(own.stdout) == json.loads(real.stdout)


def test_a_change_is_carried_out(endpoint):
    bucket = ["--bucket", "shop-data"]
    status = ["s3api", "get-bucket-versioning", *bucket, "--query", "Status", "--output", "text"]
    assert run(REAL, endpoint, *status).stdout == "None\n"
    changed = run(OWN, endpoint, "s3api", "put-bucket-versioning", *bucket, "--versioning-configuration", "Status=Enabled")
    assert (changed.returncode, changed.stdout) == (0, ""), changed.stderr
    assert run(REAL, endpoint, *status).stdout == run(OWN, endpoint, *status).stdout == "Enabled\n"


def test_a_refusal_has_the_words_of_the_real_one(endpoint):
    arguments = ["dynamodb", "describe-table", "--table-name", "gone"]
    real, own = run(REAL, endpoint, *arguments), run(OWN, endpoint, *arguments)
    words = "An error occurred (ResourceNotFoundException) when calling the DescribeTable operation"
    assert real.returncode != 0 and words in real.stderr
    assert own.returncode == 254 and words in own.stderr


def test_without_credentials_nothing_is_sent(endpoint):
    unsigned = {name: value for name, value in ENVIRONMENT.items() if "ACCESS_KEY" not in name}
    unsigned |= {"AWS_ENDPOINT_URL": endpoint, "AWS_EC2_METADATA_DISABLED": "true"}
    own = subprocess.run([*OWN, "sts", "get-caller-identity"], env=unsigned, capture_output=True, text=True, timeout=120)
    assert own.returncode == 253 and "no credentials found" in own.stderr, own.stderr


def test_events_setup_can_be_applied_twice_and_brings_an_event_to_each_queue(endpoint, tmp_path):
    name, regions = "mesh-aws-health", ["us-east-1", "us-west-2"]
    aws = tmp_path / "aws"
    environment = {**ENVIRONMENT, "PATH": f"{tmp_path}:{ENVIRONMENT['PATH']}"}

    def apply(script):
        aws.write_text(f"#!/bin/sh\n{script}\n")
        aws.chmod(0o755)
        command = [BINARIES / "meshctl", "--json", "events", "setup", *regions, "--table", name, "--apply"]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600)

    denied = apply("echo AccessDenied >&2; exit 254")
    assert denied.returncode == 1 and "AccessDenied" in denied.stderr, denied
    # moto accepts the call for a replica and makes none. This makes it, and fails if it is asked for twice.
    real = f"{REAL[0]} --endpoint-url {endpoint}"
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
