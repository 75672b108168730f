"""The list of what the programs are built from: valid CycloneDX, complete, and without what only tests need."""

import json
import subprocess

import pytest
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator


@pytest.fixture(scope="module")
def sbom(deploy):
    def written():
        return subprocess.run([deploy / "sbom.py"], capture_output=True, text=True, check=True).stdout

    text = written()
    assert text == written(), "the same commit gives the same list"
    return text


def test_it_is_valid(sbom):
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(sbom) is None


def test_every_crate_has_its_checksum_and_leads_to_a_program(sbom):
    listed = json.loads(sbom)
    components = {component["bom-ref"]: component for component in listed["components"]}
    names = {component["name"] for component in components.values()}
    assert {"mesh-agent", "mesh-coordinator", "meshctl", "openraft", "rustls", "sled"} <= names
    assert not names & {"stateright", "libfuzzer-sys", "allocation-counter", "mesh-double"}, "only tests need them"
    for component in components.values():
        ours = component["name"].startswith("mesh")
        assert ours != ("hashes" in component), component["name"]
    needs = {item["ref"]: item["dependsOn"] for item in listed["dependencies"]}
    reached, left = set(), ["mesh"]
    while left:
        item = left.pop()
        if item not in reached:
            reached.add(item)
            left.extend(needs[item])
    assert reached == set(components) | {"mesh"}
