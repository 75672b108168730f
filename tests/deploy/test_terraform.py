"""The Terraform module: its form, and a plan of a whole mesh of mocks."""

import json
import os
import re
import shutil
import subprocess

import pytest

import manual
from aws_provider import serve

pytestmark = pytest.mark.skipif(shutil.which("terraform") is None, reason="needs terraform")


def terraform(directory, *args, **env):
    plain = {name: value for name, value in os.environ.items() if not name.startswith("TF_")}
    command = ["terraform", f"-chdir={directory}", *args]
    ended = subprocess.run(command, capture_output=True, text=True, env={**plain, "CHECKPOINT_DISABLE": "1", **env}, timeout=300)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def test_the_files_are_formatted(deploy):
    terraform(deploy / "terraform", "fmt", "-check", "-recursive", "-diff")


@pytest.fixture
def module(deploy, tmp_path):
    """A copy of deploy/terraform: Terraform writes beside its files, and takes in those of deploy/ecs and deploy/iam."""
    shutil.copytree(deploy, tmp_path / "deploy", ignore=shutil.ignore_patterns(".terraform*"))
    return tmp_path / "deploy" / "terraform"


def passes_its_tests(directory, tmp_path, *args):
    server, attached = serve(tmp_path / "provider")
    try:
        terraform(directory, "init", "-input=false", "-no-color", **attached)
        output = terraform(directory, "test", "-no-color", *args, **attached)
    finally:
        server.stop(None)
    assert re.search(r"[1-9]\d* passed, 0 failed", output), output


def test_a_mesh_in_three_regions_can_be_planned(module, tmp_path):
    passes_its_tests(module, tmp_path)


def test_a_mesh_and_its_network_can_be_planned_together(module, tmp_path):
    passes_its_tests(module / "examples" / "three-regions", tmp_path)


PRINTED = """
run "printed" {
  command = plan
  variables {
    service          = null
    service_policies = { shop = file("shop.json") }
    may_act          = true
  }
  assert {
    condition = alltrue([for region, policy in jsondecode(file("shop.json")) : module.region[region].service_policies.shop == jsonencode(policy)])
    error_message = "Each region of the service has its own policy."
  }
  assert {
    condition     = length(module.region["eu-central-1"].service_policies) == 0
    error_message = "The witness may change nothing."
  }
}

run "not_yet" {
  command = plan
  variables {
    service_policies = { shop = file("shop.json") }
  }
  assert {
    condition     = length(module.region["us-west-2"].service_policies) == 0
    error_message = "Nothing is attached before may_act."
  }
}
"""


def test_the_agents_get_the_permissions_that_meshctl_iam_prints(deploy, program, module, tmp_path):
    printed = program("meshctl", "generate", "iam", deploy.parent / "examples" / "aurora.yaml", "--account", "123456789012")
    for action in ("FailoverGlobalCluster", "FailoverGlobalReplicationGroup", "UpdateAutoScalingGroup", "UpdateEventSourceMapping"):
        assert action in json.dumps(json.loads(printed)["us-west-2"])
    (module / "shop.json").write_text(printed)
    mocks = (module / "tests" / "mesh.tftest.hcl").read_text().partition("\nrun ")[0]
    (module / "tests" / "printed.tftest.hcl").write_text(mocks + PRINTED)
    passes_its_tests(module, tmp_path, "-filter=tests/printed.tftest.hcl")


def test_meshctl_applies_a_configuration_once_and_keeps_the_state(program, tmp_path):
    infra = tmp_path / "infra"
    infra.mkdir()
    configuration = infra / "main.tf"
    # Its provider is part of Terraform: nothing is downloaded.
    configuration.write_text('resource "terraform_data" "network" { input = "a" }\noutput "id" { value = terraform_data.network.id }\n')

    def apply(*args, code=0):
        location = ["-C", infra, "--workspace", "west", "--state", tmp_path / "notes"]
        return program("meshctl", "tools", "terraform", *args, *location, "--json", code=code, env={**os.environ, "CHECKPOINT_DISABLE": "1"})

    apply("check", code=1)
    assert '"resources":1' in apply("apply", "--yes")
    apply("check")
    assert '"changed":false' in apply("apply", "--yes")
    assert len(json.loads(apply("output", "id"))) == 36
    configuration.write_text('resource "terraform_data" "table" {}\n')
    assert "terraform_data.network" in apply("apply", "--yes", code=3)
    assert ".tfstate" in apply("apply", "--yes", "--delete")


def test_the_command_of_the_manual_applies_a_configuration(tmp_path):
    (tmp_path / "main.tf").write_text('resource "terraform_data" "network" {}\n')
    (apply,) = manual.commands("docs/tools/terraform.md", "Run Terraform as a step")
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "CHECKPOINT_DISABLE": "1"}
    manual.run(apply.replace("/srv/infra", str(tmp_path)), tmp_path, env)
    assert "network" in (tmp_path / "terraform.tfstate.d/us-west-2/terraform.tfstate").read_text()


def test_the_pipeline_of_the_manual_applies_a_plan_that_changes_no_service(tmp_path):
    (tmp_path / "main.tf").write_text('resource "terraform_data" "network" {}\n')
    (pipeline,) = manual.commands("docs/tools/terraform.md", "Check a plan in your pipeline")
    (blocks,) = manual.commands("docs/tools/terraform.md", "After a reprotect")
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "CHECKPOINT_DISABLE": "1"}
    manifest = f"--file {manual.ROOT}/examples/shop.yaml"
    manual.run(pipeline.replace("check-plan", f"check-plan {manifest} --active us-east-1"), tmp_path, env)
    assert "network" in (tmp_path / "terraform.tfstate").read_text()
    assert "import {" not in manual.run(blocks.replace("blocks", f"blocks {manifest}"), tmp_path, env)
