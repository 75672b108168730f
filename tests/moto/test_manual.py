"""Commands of the manual that call the real AWS command line, against moto."""

import json
import shutil

import pytest

import manual
from test_events_setup import AWS, ENVIRONMENT, client, endpoint  # noqa: F401 (a fixture)


@pytest.fixture
def shell(endpoint, tmp_path):
    aws = f'aws() {{ {AWS} --endpoint-url {endpoint} "$@"; }}\n'
    return lambda script: manual.run(aws + script, tmp_path, ENVIRONMENT)


def test_a_protected_former_primary_is_deleted(endpoint, shell):
    rds, name = client(endpoint, "rds", "us-east-1"), "shop-retained-g3"
    rds.create_db_instance(DBInstanceIdentifier=name, DBInstanceClass="db.t3.micro", Engine="postgres", DeletionProtection=True)
    (delete,) = manual.commands("docs/reference/rds.md", "Delete a former primary")
    shell(delete.replace("NAME-retained-gN", name))
    assert rds.describe_db_instances()["DBInstances"] == []


@pytest.mark.skipif(shutil.which("jq") is None, reason="it needs jq")
def test_each_ecs_task_gets_a_secret_with_its_files(endpoint, shell, tmp_path):
    image, infrastructure, fill_secrets = manual.commands("docs/admin/deployment.md", "On ECS")
    # These need Docker and an AWS account, so only their syntax is checked.
    shell(f"set -n\n{image}{infrastructure}")

    # The outputs of the Terraform module.
    region, roles = "us-east-1", {"coordinator-1": "coordinator", "use1-a": "agent"}
    manager = client(endpoint, "secretsmanager", region)
    secrets = {name: {"region": region, "arn": manager.create_secret(Name=name)["ARN"]} for name in roles}
    configurations = {name: (manual.ROOT / f"deploy/ecs/{role}.toml").read_text().replace("ADDRESS", "10.1.0.10") for name, role in roles.items()}
    (tmp_path / "secrets.json").write_text(json.dumps(secrets))
    (tmp_path / "configurations.json").write_text(json.dumps(configurations))

    shell(fill_secrets)
    for name, role in roles.items():
        files = json.loads(manager.get_secret_value(SecretId=name)["SecretString"])
        issuing = {"issuing.pem", "issuing.key"} if role == "coordinator" else set()
        assert set(files) == {f"{role}.toml", f"{name}.pem", f"{name}.key", "ca.pem"} | issuing
