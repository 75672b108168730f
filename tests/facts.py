#!/usr/bin/env python3
"""Compares the tables of crates/model/src/aws with AWS's newest public service models.

AWS publishes a new `botocore` on most days. What it has and our tables lack is a fact that a user would meet first.

    tests/facts.py            # installs the newest botocore into a directory of its own, then compares
    tests/facts.py DIRECTORY  # compares with the botocore that is installed there
"""

import gzip
import json
import pathlib
import re
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
FACTS = ROOT / "crates/model/src/aws"

# Regions of the newest models whose load balancers' zones AWS has not published yet ("Elastic Load Balancing endpoints and
# quotas"), and partitions that publish none. An alias into them is written by hand.
ZONES_UNPUBLISHED = {"me-west-1", "sa-west-1", "eusc-de-east-1"}
PARTITIONS_UNPUBLISHED = {"aws-iso", "aws-iso-b", "aws-iso-e", "aws-iso-f"}


def table(file, name):
    """The rows of a constant, each as the texts in it."""
    text = (FACTS / file).read_text()
    body = re.search(rf"const {name}: .*?= \[(.*?)\n\];", text, re.S)
    if body is None:
        sys.exit(f"{file} has no table {name}")
    rows = re.findall(r"^    (?:\(|partition\()(.*?)\),$", body.group(1), re.M)
    return [re.findall(r'"([^"]*)"', row) for row in rows]


def model(data, service):
    newest = sorted((data / service).iterdir())[-1]
    with gzip.open(newest / "service-2.json.gz") as file:
        return json.load(file)


def compare(description, ours, theirs):
    problems = [f"{description}: {name} is missing here" for name in sorted(theirs - ours)]
    return problems + [f"{description}: AWS has no {name} any more" for name in sorted(ours - theirs)]


def states(data):
    problems = []
    for name, service, shape in [
        ("MSK_CLUSTER", "kafka", "ClusterState"),
        ("EKS_ISSUE", "eks", "NodegroupIssueCode"),
        ("EKS_NODEGROUP", "eks", "NodegroupStatus"),
        ("DYNAMODB_TABLE", "dynamodb", "TableStatus"),
        ("DYNAMODB_REPLICA", "dynamodb", "ReplicaStatus"),
    ]:
        theirs = set(model(data, service)["shapes"][shape]["enum"])
        problems += compare(f"{service} {shape}", {row[0] for row in table("states.rs", name)}, theirs)
    return problems


def databases(data):
    """RDS keeps no list of its statuses in the model, but its waiters name those that never become `available`."""
    newest = sorted((data / "rds").iterdir())[-1]
    waiter = json.loads((newest / "waiters-2.json").read_text())["waiters"]["DBInstanceAvailable"]
    lasting = {item["expected"] for item in waiter["acceptors"] if item["state"] == "failure"}
    text = (ROOT / "crates/kinds/rds/spec/status.rs").read_text()
    stuck = set(re.findall(r'\("([a-z-]+)", DbStatus::Stuck\)', text))
    return [f"rds: AWS does not wait for {status} to pass, and it is not Stuck here" for status in sorted(lasting - stuck)]


def partitions(data):
    """Names, suffixes and the region that global services are signed for; and a zone for each region."""
    ours = {row[0]: row[1:] for row in table("partition.rs", "PARTITIONS")}
    zones = {row[0] for row in table("elb.rs", "ZONES")}
    known = json.loads((data / "partitions.json").read_text())["partitions"]
    problems = compare("partitions", set(ours), {partition["id"] for partition in known})
    for partition in known:
        name, outputs = partition["id"], partition["outputs"]
        if name not in ours:
            continue
        prefix, suffix, signed_for = ours[name]
        if suffix != outputs["dnsSuffix"] or signed_for != outputs["implicitGlobalRegion"]:
            problems.append(f"{name}: AWS has {outputs['dnsSuffix']}, {outputs['implicitGlobalRegion']}")
        regions = {region for region in partition["regions"] if not region.endswith("-global")}
        problems += [f"{name}: {region} does not begin with {prefix!r}" for region in regions if not region.startswith(prefix)]
        if name not in PARTITIONS_UNPUBLISHED:
            missing = regions - zones - ZONES_UNPUBLISHED
            problems += [f"load balancers' zones: {region} is missing here" for region in sorted(missing)]
    return problems


def route53(data):
    """The page size of the record listing, which is in the documentation of the model alone."""
    text = re.sub(r"<[^>]+>", "", model(data, "route53")["operations"]["ListResourceRecordSets"]["documentation"])
    stated = re.search(r"returns up to (\d+) resource record sets", text)
    source = (ROOT / "crates/kinds/route53/provider/client.rs").read_text()
    page = re.search(r"const PAGE_SIZE: i32 = (\d+);", source)
    if stated is None or page is None:
        return ["route53: the size of a page was not found, there or here"]
    if page.group(1) != stated.group(1):
        return [f"route53: a page holds {stated.group(1)} record sets, and {page.group(1)} are asked for"]
    return []


def private_checks(data):
    """The commands that `meshctl generate health-checks` prints: operations, options, members and values."""
    route53 = model(data, "route53")
    if "CreateHealthCheckSource" not in route53["operations"]:
        print("route53: this botocore has no private health checks yet, so the commands for them are not compared")
        return []
    shapes, problems = route53["shapes"], []
    source = (ROOT / "crates/kinds/route53/spec/private_checks.rs").read_text()
    named = lambda words: words.title().replace("-", "")  # noqa: E731
    params = {}
    for command, rest in re.findall(r"aws route53 ([a-z-]+) (.*?'\{\w+\}')", source, re.S):
        operation = route53["operations"].get(named(command))
        if operation is None:
            problems.append(f"route53: AWS has no {command} any more")
            continue
        params[operation["input"]["shape"]] = {named(option) for option in re.findall(r"--([a-z-]+)", rest)}
    if len(params) != 3:
        problems.append(f"route53: {len(params)} of 3 commands for private health checks were found")
    for shape, start in [("SubnetConfiguration", "let subnet ="), ("HealthCheckSourceConfig", "let source ="), ("HealthCheckConfig", "Some(json!")]:
        params[shape] = set(re.findall(r'"(\w+)":', source.split(start)[1].split("})")[0]))
    params["HealthCheckConfig"] |= set(re.findall(r'"(\w+)"', re.search("let host_key = .*", source).group()))
    for shape, members in params.items():
        problems += [f"route53 {shape}: AWS has no {name} any more" for name in sorted(members - set(shapes[shape]["members"]))]
        problems += [f"route53 {shape}: {name} is missing here" for name in shapes[shape].get("required", []) if name not in members]
    values = [("HealthCheckConfig", *pair) for pair in re.findall(r'"(\w+)": "([A-Z]+)"', source)]
    values += [("HealthCheckSource", "HealthCheckSourceStatus", status) for status in re.findall(r"CREATE_[A-Z]+", source)]
    for shape, member, value in values:
        known = shapes[shape]["members"].get(member)
        if known is None or value not in shapes[known["shape"]]["enum"]:
            problems.append(f"route53 {member}: AWS has no {value} any more")
    return problems


def newest(directory):
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", directory, "botocore"]
    subprocess.run(command, check=True, timeout=300)
    return pathlib.Path(directory)


def main():
    with tempfile.TemporaryDirectory() as scratch:
        package = pathlib.Path(sys.argv[1]) if len(sys.argv) > 1 else newest(scratch)
        data = package / "botocore" / "data"
        version = re.search(r"__version__ = '([^']+)'", (package / "botocore" / "__init__.py").read_text())
        problems = states(data) + databases(data) + partitions(data) + route53(data) + private_checks(data)
    for problem in problems:
        print(problem)
    print(f"botocore {version.group(1) if version else '?'}: {len(problems) or 'no'} differences")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
