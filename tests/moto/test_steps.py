"""Commands of a team's own: the real AWS command line, run by agents, against moto."""

import json
import pathlib
import shutil
import stat
import sys
import urllib.request

import pytest

from double_harness import new_region
from harness import NEW, OLD, Harness, wait_for
from test_failover import NAME, manifest, records, traffic_of, zone
from test_shipped_programs import PROGRAMS, registered, target_group

# One AWS command line takes seconds on a busy machine, and a procedure has a dozen.
RUNS_WITHIN = 1200
RUNBOOKS = pathlib.Path(__file__).parent
AWS = pathlib.Path(sys.executable).parent / "aws"

TERRAFORM = """#!/bin/sh
case "$*" in
  *" apply "*) touch "{dir}/built-$AWS_REGION" ;;
  *) exit 1 ;;
esac
"""

COPY_TABLE = """#!{python}
import os, sys, boto3
table, old, new = sys.argv[1:]
client = lambda region: boto3.client("dynamodb", region_name=region, endpoint_url=os.environ["AWS_ENDPOINT_URL"])
for page in client(old).get_paginator("scan").paginate(TableName=table):
    for item in page["Items"]:
        client(new).put_item(TableName=table, Item=item)
"""

DRAIN = """#!/bin/sh
{python} {program} "$@" && echo "$AWS_REGION $*" >> "{dir}/drained"
"""

# Records when it began and when it ended, and between them takes until somebody lets it end.
SLOW = """#!/bin/sh
echo "began $$" >> "{dir}/slow"
while [ ! -e "{dir}/go" ]; do sleep 0.1; done
echo "ended $$" >> "{dir}/slow"
"""


def script(path, text, **values):
    for name, value in values.items():
        text = text.replace("{%s}" % name, str(value))
    path.write_text(text)
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    return path


def program(name, path):
    return f'[programs.{name}]\npath = "{path}"\nallow_any_arguments = true\n'


def checkpoints():
    """The tests have version 1 of the AWS command line, which takes a payload as it is and lacks the option for that."""
    text = (RUNBOOKS.parent.parent / "examples/checkpoints.yaml").read_text()
    return text.replace("us-west-1", OLD).replace("--cli-binary-format raw-in-base64-out ", "")


@pytest.fixture(scope="module")
def harness(tmp_path_factory):
    dir = tmp_path_factory.mktemp("steps")
    paths = {
        "aws": AWS,
        "curl": shutil.which("curl"),
        "terraform": script(dir / "terraform", TERRAFORM, dir=dir),
        "copy-table": script(dir / "copy-table", COPY_TABLE, python=sys.executable),
        "slow": script(dir / "slow.sh", SLOW, dir=dir),
        "cat": "/bin/cat",
        "helm": dir / "helm",
        "drain-targets": script(dir / "drain-targets", DRAIN, python=sys.executable, program=PROGRAMS / "drain-targets", dir=dir),
    }
    running = Harness(dir, "".join(program(name, path) for name, path in paths.items()))
    key = dir / "ada.key"
    running.ctl("admin", "key", "generate", "--name", "ada-1", "--owner", "ada", "--file", key)
    running.ctl("admin", "key", "enroll", f"{key}.pub", "--yes")
    running.key = key
    yield running
    running.stop()


def adopt(harness, text):
    service = [line.split()[1] for line in text.splitlines() if line.startswith("service:")][0]
    path = harness.dir / f"{service}.yaml"
    path.write_text(text)
    harness.ctl("validate", "-f", path)
    harness.ctl("apply", "-f", path, "--yes")
    harness.ctl("service", "enable", service, "--yes", "--force")


def run_of(harness, service):
    return harness.ctl("run", "list", service, json_output=True)[0]


def blocked_at(harness, run, step):
    def reached():
        report = harness.ctl("run", "show", run, json_output=True)
        assert report["state"] in ("running", "blocked"), report
        left = [item["id"] for item in report["steps"] if item["forward"]["state"] != "done"]
        assert report["state"] == "running" or left[0] == step, report["reason"]
        return report["state"] == "blocked"

    wait_for(f"{run} asks for {step}", reached, RUNS_WITHIN)


def ends(harness, run, state="done"):
    def reached():
        report = harness.ctl("run", "show", run, json_output=True)
        assert report["state"] in (state, "running", "rolling-back"), report
        return report["state"] == state

    wait_for(f"{run} is {state}", reached, RUNS_WITHIN)


def approve(harness, run):
    harness.ctl("run", "approve", run, "--key", harness.key, "--yes")


def table(harness, region, name, key):
    harness.client("dynamodb", region).create_table(
        TableName=name,
        KeySchema=[{"AttributeName": key, "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )


def bucket(harness, region, name):
    where = {} if region == "us-east-1" else {"CreateBucketConfiguration": {"LocationConstraint": region}}
    harness.client("s3", region).create_bucket(Bucket=name, **where)


def test_a_region_migration_runs_as_a_procedure_through_restarts_of_all_coordinators(harness):
    old, new = "old.execute-api.us-east-1.amazonaws.com", "new.execute-api.us-west-2.amazonaws.com"
    route53 = harness.client("route53")
    zone_id = route53.create_hosted_zone(Name="example.com.", CallerReference="m")["HostedZone"]["Id"]
    change = {"Name": NAME, "Type": "CNAME", "TTL": 300, "ResourceRecords": [{"Value": old}]}
    route53.change_resource_record_sets(
        HostedZoneId=zone_id, ChangeBatch={"Changes": [{"Action": "CREATE", "ResourceRecordSet": change}]}
    )
    for region in (OLD, NEW):
        bucket(harness, region, f"serverless-app-data-{region}")
        table(harness, region, "serverless_app_primary_prod", "id")
    for name in ("a", "b", "c.tmp"):
        harness.client("s3").put_object(Bucket=f"serverless-app-data-{OLD}", Key=name, Body=name.encode())
    harness.client("dynamodb").put_item(TableName="serverless_app_primary_prod", Item={"id": {"S": "1"}})

    text = (RUNBOOKS / "region-migration.yaml").read_text().replace("us-west-1", OLD)
    text = text.replace(f"https://{new}/health", f"http://127.0.0.2:{harness.port}/health").replace("wait: 24h", "wait: 15s")
    adopt(harness, text)
    rehearsed = harness.ctl("run", "start", "serverless-app", "migrate-region", "--dry-run", code=0)
    assert "Nothing would block this procedure now" in rehearsed, rehearsed
    assert not list(harness.client("s3", NEW).list_objects_v2(Bucket=f"serverless-app-data-{NEW}").get("Contents", []))

    harness.ctl("run", "start", "serverless-app", "migrate-region", "--yes", "--no-wait")
    run = run_of(harness, "serverless-app")["run"]

    def soaking():
        steps = harness.ctl("run", "show", run, json_output=True)["steps"]
        return any(step["id"] == "lower-ttl" and step["forward"]["state"] == "done" for step in steps)

    wait_for("the wait has begun", soaking)
    for again in [harness.kill(f"coordinator-{n}") for n in (1, 2, 3)]:
        again()
    wait_for("the mesh is back", harness.is_complete)

    blocked_at(harness, run, "go")
    copied = harness.client("s3", NEW).list_objects_v2(Bucket=f"serverless-app-data-{NEW}")["Contents"]
    assert [item["Key"] for item in copied] == ["a", "b"], "all but what is excluded"
    assert harness.client("dynamodb", NEW).scan(TableName="serverless_app_primary_prod")["Count"] == 1
    assert records(harness, zone_id)[(NAME, "CNAME")] == [old], "nothing moves before the approval"
    approve(harness, run)
    blocked_at(harness, run, "sign-off")
    assert records(harness, zone_id)[(NAME, "CNAME")] == [new]
    approve(harness, run)
    ends(harness, run)
    assert len(harness.client("dynamodb").list_backups()["BackupSummaries"]) == 1
    assert "AVAILABLE" in harness.ctl("run", "show", run), "the check's output is the evidence"
    route53.change_resource_record_sets(
        HostedZoneId=zone_id,
        ChangeBatch={"Changes": [{"Action": "DELETE", "ResourceRecordSet": {**change, "TTL": 60, "ResourceRecords": [{"Value": new}]}}]},
    )
    route53.delete_hosted_zone(Id=zone_id)


def test_a_deployment_with_its_checks_runs_as_a_procedure(harness):
    s3 = harness.client("s3")
    for name in ("bbws-prod-data-bucket", "bbws-prod-data-bucket-failover"):
        bucket(harness, OLD, name)
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    closed = dict.fromkeys(("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"), True)
    s3.put_public_access_block(Bucket="bbws-prod-data-bucket", PublicAccessBlockConfiguration=closed)
    rule = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket="bbws-prod-data-bucket", ServerSideEncryptionConfiguration=rule)
    table(harness, OLD, "Site-Generation-State", "SiteId")
    text = (RUNBOOKS / "deployment.yaml").read_text().replace("af-south-1", OLD).replace("eu-west-1", NEW)
    adopt(harness, text)
    harness.ctl("run", "start", "site-data", "deploy-and-check", "--yes", "--no-wait")
    run = run_of(harness, "site-data")["run"]
    blocked_at(harness, run, "approval")
    approve(harness, run)
    ends(harness, run)
    [rule] = s3.get_bucket_replication(Bucket="bbws-prod-data-bucket")["ReplicationConfiguration"]["Rules"]
    assert rule["Status"] == "Enabled"
    assert all((harness.dir / f"built-{region}").exists() for region in (OLD, NEW))
    assert harness.client("dynamodb").scan(TableName="Site-Generation-State")["Count"] == 0, "the test item is gone"


def test_a_command_in_a_failover_is_run_there_and_a_waiting_procedure_stops_nothing(harness):
    zone_id = zone(harness)
    _, traffic = traffic_of(harness, zone_id)
    extra = """steps:
  - name: note-region
    before: traffic
    region: target
    run: aws ssm put-parameter --name /web/active --value {target} --type String --overwrite
    check: aws ssm get-parameter --name /web/active --query Parameter.Value --output text
    expect: "{target}"
procedures:
  soak:
    steps:
      - { name: soak, wait: 30d }
"""
    adopt(harness, manifest("web", "multi", "", traffic) + extra)
    harness.ctl("traffic", "init", "web", "--yes")
    harness.ctl("run", "start", "web", "soak", "--yes", "--no-wait")
    soak = run_of(harness, "web")["run"]
    output = harness.ctl("failover", "web", "--show-plan", "--to", NEW)
    assert f"aws ssm put-parameter --name /web/active --value {NEW}" in " ".join(output.split()), output
    harness.ctl("failover", "web", "--to", NEW, "--yes")
    assert records(harness, zone_id)[(NAME, "A")] == ["127.0.0.2"]
    result = harness.client("ssm", NEW).get_parameter(Name="/web/active")["Parameter"]["Value"]
    assert result == NEW
    report = harness.ctl("run", "show", soak, json_output=True)
    assert report["state"] == "blocked", report
    harness.ctl("run", "abort", soak, "--reason", "the service moved", "--yes")
    ends(harness, soak, "compensated")


def test_a_switchover_drains_the_old_region_and_a_failover_does_not(harness):
    groups = {region: target_group(harness.client("elbv2", region), harness.client("ec2", region)) for region in (OLD, NEW)}
    before = registered(harness.client("elbv2", OLD), groups[OLD])
    _, traffic = traffic_of(harness, zone(harness))
    extra = """steps:
  - { name: drain, after: switchover, region: source, run: drain-targets drain web, repeatable: true, timeout: 10m }
  - { name: restore, before: traffic, region: target, run: drain-targets restore web, repeatable: true, on-failure: continue }
"""
    # Without `verify`: the name is in several zones of this moto.
    traffic = traffic[: traffic.index("verify:")].replace("ttl: 60s", "ttl: 1s")
    adopt(harness, manifest("drained", "multi", "", traffic) + extra)
    harness.ctl("traffic", "init", "drained", "--yes")
    harness.ctl("switchover", "drained", "--to", NEW, "--yes")
    ends(harness, run_of(harness, "drained")["run"])
    harness.ctl("failover", "drained", "--to", OLD, "--yes")
    ends(harness, run_of(harness, "drained")["run"])
    assert (harness.dir / "drained").read_text().splitlines() == [f"{NEW} restore web", f"{OLD} drain web", f"{OLD} restore web"]
    assert registered(harness.client("elbv2", OLD), groups[OLD]) == before


def test_a_repeatable_program_ends_with_its_agent_and_another_agent_runs_it_once_more(harness):
    text = manifest("jobs", "multi", "", "") + f"""procedures:
  slow:
    steps:
      - {{ name: slow, run: slow, check: "cat {harness.dir}/done", expect: done, repeatable: true, timeout: 10m }}
"""
    traces = harness.dir / "slow"
    (harness.dir / "done").write_text("not yet")
    adopt(harness, text)
    harness.ctl("run", "start", "jobs", "slow", "--yes", "--no-wait")
    run = run_of(harness, "jobs")["run"]

    def began():
        return traces.read_text().split() if traces.exists() else []

    _, pid = wait_for("the program runs", began)
    [step] = harness.ctl("run", "show", run, json_output=True)["steps"]
    agent = step["forward"]["intents"][-1]["agent"]
    again = harness.kill(agent)

    def gone():
        try:
            return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"
        except FileNotFoundError:
            return True

    wait_for("the program ends with its agent", gone)
    wait_for("another agent runs it", lambda: traces.read_text().count("began") == 2, RUNS_WITHIN)
    (harness.dir / "done").write_text("done")
    (harness.dir / "go").touch()
    ends(harness, run)
    lines = traces.read_text().split("\n")[:-1]
    assert [line.split()[0] for line in lines] == ["began", "began", "ended"], lines
    again()


def test_what_an_agent_does_not_allow_or_has_not_installed_is_named_before_it_is_needed(harness):
    text = manifest("pods", "multi", "", "") + """procedures:
  scale:
    steps:
      - { name: scale, run: "kubectl scale deployment/api --replicas=3" }
      - { name: release, run: "helm rollback api" }
"""
    adopt(harness, text)
    rehearsed = harness.ctl("run", "start", "pods", "scale", "--dry-run", code=3)
    assert "[programs.kubectl]" in rehearsed and "helm is not installed" in " ".join(rehearsed.split()), rehearsed
    diagnosis = harness.ctl("doctor", "pods", code=1)
    assert "step scale" in diagnosis and "[programs.kubectl]" in diagnosis, diagnosis
    assert "helm is not installed" in " ".join(diagnosis.split()), diagnosis
    blocked = harness.ctl("run", "start", "pods", "scale", "--yes", code=6)
    assert "[programs.kubectl]" in blocked, blocked


def test_the_checkpoints_of_a_new_region_wait_for_what_is_missing_and_change_things_once(harness):
    # Functions answer without a container, and workflows come to an end.
    settings = {"lambda": {"use_docker": False}, "stepfunctions": {"execute_state_machine": True}}
    config = urllib.request.Request(f"{harness.aws}/moto-api/config", json.dumps(settings).encode())
    config.add_header("content-type", "application/json")
    urllib.request.urlopen(config, timeout=60)
    key, machine = new_region.create(lambda service: harness.client(service, NEW))
    harness.client("ssm", NEW).put_parameter(**new_region.SEEDED)
    adopt(harness, checkpoints())
    harness.ctl("run", "start", "new-region", "is-ready", "--yes", "--no-wait")
    run = run_of(harness, "new-region")["run"]

    def states():
        return {item["id"]: item["forward"]["state"] for item in harness.ctl("run", "show", run, json_output=True)["steps"]}

    wait_for("the step looks at the key", lambda: states()["key-rotates"] == "open", RUNS_WITHIN)
    assert harness.client("stepfunctions", NEW).list_executions(stateMachineArn=machine)["executions"] == []
    harness.client("kms", NEW).enable_key_rotation(KeyId=key)
    ends(harness, run)
    assert len(harness.client("stepfunctions", NEW).list_executions(stateMachineArn=machine)["executions"]) == 1
    assert len(harness.client("ssm", NEW).list_commands()["Commands"]) == 1
