"""`meshctl tools terraform` with real OpenTofu and the real AWS provider. Only `make soak` runs it.

MESH_OPENTOFU is a directory with bin/tofu, and with the provider under plugins/. The mesh moves the name. moto cannot prove a fence,
so the test makes the mesh's calls to RDS itself.
"""

import json
import os
import pathlib
import subprocess
import uuid

import pytest

import fresh_moto
from harness import NEW, OLD
from test_failover import ACCOUNT, NAME, adopt, database, groups_of, manifest, records, traffic_of, zone

INSTALLATION = pathlib.Path(os.environ["MESH_OPENTOFU"])
PRIMARY, REPLICA, RECORD = "aws_db_instance.primary", "aws_db_instance.replica", "aws_route53_record.api"


def serve(port, log):
    """The provider follows resource ids and replication sources. moto has one id for all instances, and never clears a source."""
    from moto.rds.models import RDSBackend
    from moto.route53.models import Route53Backend

    def set_after(method, attribute, value):
        original = getattr(RDSBackend, method)

        def patched(*args, **kwargs):
            instance = original(*args, **kwargs)
            setattr(instance, attribute, value())
            return instance

        setattr(RDSBackend, method, patched)

    for method in ("create_db_instance", "create_db_instance_read_replica"):
        set_after(method, "dbi_resource_id", lambda: f"db-{uuid.uuid4().hex[:26].upper()}")
    set_after("promote_read_replica", "source_db_instance_identifier", lambda: None)

    # moto refuses to create a record set that it once had, even if the batch first deletes its successor. A failback does that.
    def upsert(backend, zone_id, changes, original=Route53Backend.change_resource_record_sets):
        original(backend, zone_id, [{**change, "Action": change["Action"].replace("CREATE", "UPSERT")} for change in changes])

    Route53Backend.change_resource_record_sets = upsert
    fresh_moto.serve(port, log)


@pytest.fixture(autouse=True)
def patched_moto(monkeypatch):
    monkeypatch.setattr(fresh_moto, "serve", serve)


class Workspace:
    """A primary, its replica and a record. They are imported, since the provider waits minutes after a creation."""

    def __init__(self, harness):
        self.harness, self.dir = harness, harness.dir / "infra"
        self.groups, self.zone = database(harness), zone(harness)
        self.dir.mkdir()
        (self.dir / "main.tf").write_text(f"""
terraform {{
  required_providers {{
    aws = {{ source = "registry.terraform.io/hashicorp/aws" }}
  }}
}}
provider "aws" {{
  region     = "{OLD}"
  access_key = "test"
  secret_key = "test"
}}
variable "ttl" {{ default = 60 }}
resource "aws_db_instance" "primary" {{
  identifier             = "orders"
  instance_class         = "db.t3.micro"
  vpc_security_group_ids = ["{self.groups[OLD][0]}"]
  skip_final_snapshot    = true
  # <orders>
}}
resource "aws_db_instance" "replica" {{
  region                 = "{NEW}"
  identifier             = "orders-replica"
  instance_class         = "db.t3.micro"
  replicate_source_db    = "arn:aws:rds:{OLD}:{ACCOUNT}:db:orders"
  vpc_security_group_ids = ["{self.groups[NEW][0]}"]
  skip_final_snapshot    = true
  # <orders-replica>
}}
resource "aws_route53_record" "api" {{
  zone_id = "{self.zone}"
  name    = "{NAME}"
  type    = "A"
  ttl     = var.ttl
  records = ["127.0.0.1"]
  # <{NAME}>
}}
""")
        self.run("init")
        ids = {PRIMARY: "orders", REPLICA: f"orders-replica@{NEW}", RECORD: f"{self.zone}_{NAME}_A"}
        self.apply_blocks("".join(f'import {{\nto = {to}\nid = "{id}"\n}}\n' for to, id in ids.items()))

    def run(self, command, *args):
        argv = [os.environ["TERRAFORM_PROGRAM"], command, "-no-color", *args]
        done = subprocess.run(argv, cwd=self.dir, capture_output=True, text=True, timeout=900)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def apply_blocks(self, hcl):
        (self.dir / "once.tf").write_text(hcl)
        self.run("apply", "-auto-approve")
        (self.dir / "once.tf").unlink()

    def edit(self, old, new):
        path = self.dir / "main.tf"
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def plan(self, name, *args):
        self.run("plan", f"-out={name}", *args)
        path = self.dir / f"{name}.json"
        path.write_text(self.run("show", "-json", name))
        return path

    def assert_empty_plan(self):
        self.run("plan", "-detailed-exitcode")

    def ctl(self, *args, code=0):
        return self.harness.ctl("tools", "terraform", *args, code=code, json_output=True)

    def refused(self, plan, *args):
        return {violation["address"] for violation in self.ctl("check-plan", plan, *args, code=1)["violations"]}

    def move(self, source, target):
        names = {OLD: "orders", NEW: "orders-replica"}
        self.harness.client("rds", source).modify_db_instance(
            DBInstanceIdentifier=names[source], VpcSecurityGroupIds=[self.groups[source][1]], ApplyImmediately=True
        )
        self.harness.client("rds", target).promote_read_replica(DBInstanceIdentifier=names[target], BackupRetentionPeriod=7)
        self.harness.ctl("failover", "web", "--to", target, "--yes")

    def reprotect(self):
        rds = self.harness.client("rds", OLD)
        rds.modify_db_instance(DBInstanceIdentifier="orders", NewDBInstanceIdentifier="orders-retained-g2", ApplyImmediately=True)
        rds.create_db_instance_read_replica(
            DBInstanceIdentifier="orders",
            SourceDBInstanceIdentifier=f"arn:aws:rds:{NEW}:{ACCOUNT}:db:orders-replica",
            VpcSecurityGroupIds=[self.groups[OLD][0]],
        )


@pytest.fixture
def workspace(harness, monkeypatch):
    settings = harness.dir / "settings.tfrc"
    settings.write_text(f'provider_installation {{\nfilesystem_mirror {{ path = "{INSTALLATION}/plugins" }}\n}}\n')
    monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(settings))
    monkeypatch.setenv("TERRAFORM_PROGRAM", os.environ.get("TERRAFORM_PROGRAM", f"{INSTALLATION}/bin/tofu"))
    monkeypatch.setenv("AWS_ENDPOINT_URL", harness.aws)
    workspace = Workspace(harness)
    instances = {
        region: {"instance": name, "security-groups": workspace.groups[region][:1], "fence-security-group": workspace.groups[region][1]}
        for region, name in ((OLD, "orders"), (NEW, "orders-replica"))
    }
    resources = json.dumps([{"name": "database", "rds": {"instances": instances}}])
    adopt(harness, "orders", manifest("orders", "single", f"resources: {resources}\n", ""))
    adopt(harness, "web", manifest("web", "multi", "", traffic_of(harness, workspace.zone)[1]))
    harness.ctl("service", "enable", "web", "--yes")
    harness.ctl("traffic", "init", "web", "--yes")
    return workspace


def test_plans_that_undo_a_failover_are_refused_and_the_printed_blocks_keep_them_empty(harness, workspace):
    stale = workspace.plan("ttl", "-var=ttl=30")
    assert workspace.ctl("check-plan", stale)["matched"] == [PRIMARY, REPLICA, RECORD]

    workspace.move(OLD, NEW)
    assert workspace.refused(stale) == {RECORD}
    assert workspace.refused(workspace.plan("failover")) == {PRIMARY, REPLICA, RECORD}
    workspace.ctl("apply", "-C", workspace.dir, "--state", harness.dir / "wrapper", "--delete", "--yes", code=3)
    assert groups_of(harness, OLD, "orders") == [workspace.groups[OLD][1]]
    assert records(harness, workspace.zone)[(NAME, "A")] == ["127.0.0.2"]

    without_blocks = {name: (workspace.dir / name).read_text() for name in ("main.tf", "terraform.tfstate")}
    for block in workspace.ctl("blocks")["lifecycle"]:
        workspace.edit(f"# <{block['resource']}>", block["hcl"])
    workspace.assert_empty_plan()
    workspace.ctl("check-plan", workspace.plan("fresh", "-var=ttl=30"))
    replacement = workspace.plan("replace", f"-replace={PRIMARY}", f"-replace={REPLICA}")
    assert workspace.refused(replacement, "-f", harness.dir / "orders.yaml", "--active", NEW) == {PRIMARY, REPLICA}

    workspace.reprotect()
    [block] = workspace.ctl("blocks", "--plan", workspace.plan("reprotect"))["imports"]
    workspace.edit('"primary"', f'"{block["to"].split(".")[1]}"')
    workspace.apply_blocks(block["hcl"])
    workspace.assert_empty_plan()
    assert groups_of(harness, OLD, "orders-retained-g2") == [workspace.groups[OLD][1]]

    # Without the blocks, the provider follows the renamed instance. Once that is deleted, it takes the new replica for it.
    with_blocks = {name: (workspace.dir / name).read_text() for name in without_blocks}
    restore(workspace, without_blocks)
    assert PRIMARY in workspace.refused(workspace.plan("renamed"))
    harness.client("rds").delete_db_instance(DBInstanceIdentifier="orders-retained-g2", SkipFinalSnapshot=True)
    assert PRIMARY in workspace.refused(workspace.plan("cleanup"))

    restore(workspace, with_blocks)
    workspace.move(NEW, OLD)
    workspace.assert_empty_plan()

    workspace.edit("vpc_security_group_ids]", "]")
    workspace.edit(f'"{workspace.groups[NEW][0]}"', "uuid()")
    (workspace.dir / "rule.tf").write_text(f"""resource "aws_vpc_security_group_ingress_rule" "all" {{
  security_group_id = "{workspace.groups[OLD][1]}"
  ip_protocol       = "-1"
  cidr_ipv4         = "10.0.0.0/8"
}}""")
    assert workspace.refused(workspace.plan("unknown")) == {REPLICA, "aws_vpc_security_group_ingress_rule.all"}


def restore(workspace, files):
    for name, text in files.items():
        (workspace.dir / name).write_text(text)
