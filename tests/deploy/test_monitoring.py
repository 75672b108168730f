"""`/metrics` of running daemons, read by Prometheus' own Python client; and the alert rules, if promtool is there."""

import json
import os
import pathlib
import random
import re
import shutil
import subprocess
import time
import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

PROMTOOL = shutil.which("promtool")
REGION, PROGRAMS = "us-west-2", {"coordinator-2": "coordinator.toml", "agent-usw2-a": "agent.toml"}
WITHIN = 120


def get(address, path):
    with urllib.request.urlopen(f"http://{address}{path}", timeout=10) as answer:
        return answer.read().decode()


def until_ready(address):
    deadline = time.monotonic() + WITHIN
    while time.monotonic() < deadline:
        try:
            return get(address, "/readyz")
        except OSError:
            time.sleep(0.2)
    raise AssertionError(f"{address} is never ready")


@pytest.fixture(scope="module")
def scraped(program, tmp_path_factory):
    """What a coordinator and an agent of a demo expose, after they were started again with `[metrics]`."""
    demo = tmp_path_factory.mktemp("monitoring") / "demo"
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml")}
    program("mesh-demo", "up", "--dir", demo, env=env)
    try:
        host = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}.1"
        addresses = {}
        for port, (name, file) in enumerate(PROGRAMS.items(), start=9182):
            addresses[name] = f"{host}:{port}"
            with open(demo / name / file, "a") as config:
                config.write(f'\n[metrics]\nlisten = "{addresses[name]}"\n')
        program("mesh-demo", "kill", REGION, "--dir", demo, env=env)
        program("mesh-demo", "revive", REGION, "--dir", demo, env=env)
        for address in addresses.values():
            assert until_ready(address) == "ready\n" and get(address, "/healthz") == "ok\n"
        program("mesh-coordinator", "health", addresses["coordinator-2"], "--ready")
        program("mesh-agent", "health", addresses["agent-usw2-a"])
        # Only the leader exports service metrics, and region metrics only after its first evaluation.
        program("meshctl", "admin", "cluster", "transfer-leader", "2", "--yes", env=env)
        deadline = time.monotonic() + WITHIN
        while True:
            texts = {name: get(address, "/metrics") for name, address in addresses.items()}
            # The agent has no session for a moment after the change of leader.
            is_connected = re.search(r"^mesh_agent_connected\{.*\} 1$", texts["agent-usw2-a"], re.M)
            if (is_connected and "mesh_service_health{" in texts["coordinator-2"]) or time.monotonic() > deadline:
                break
            time.sleep(0.2)
        yield texts
    finally:
        program("mesh-demo", "down", "--dir", demo, env=env)


@pytest.mark.parametrize("name", PROGRAMS)
def test_prometheus_can_read_it(scraped, name):
    families = {family.name: family for family in text_string_to_metric_families(scraped[name])}
    own = {metric: family for metric, family in families.items() if metric.startswith("mesh_")}
    assert own
    for metric, family in own.items():
        assert family.documentation, f"{metric} has no help"
        assert family.type in ("gauge", "counter", "histogram"), f"{metric}: {family.type}"
        for sample in family.samples:
            assert sample.labels["mesh"] == "demo", sample
    (connected,) = families["mesh_agent_connected"].samples if name.startswith("agent") else families["mesh_coordinator_leader"].samples
    assert connected.value == 1


# They are exposed only while something is wrong, once it has changed, or for services with leases.
RARE = {
    "mesh_agent_lease_remaining_seconds",
    "mesh_service_unfenced",
    "mesh_service_alerts",
    "mesh_service_health_changes_total",
    "mesh_evaluation_duration_seconds_bucket",
}


def names(scraped):
    exposed = "\n".join(scraped.values())
    return set(re.findall(r"^# TYPE (\w+)", exposed, re.M)) | set(re.findall(r"^(\w+)\{", exposed, re.M))


def test_every_metric_of_the_alert_rules_exists(scraped, deploy):
    rules = (deploy / "prometheus" / "rules.yml").read_text()
    expected = set(re.findall(r"\bmesh_\w+", " ".join(re.findall(r"expr: (.*)", rules))))
    assert expected - names(scraped) <= RARE


def test_every_metric_of_the_grafana_dashboard_exists(scraped, deploy):
    dashboard = json.loads((deploy / "grafana" / "mesh.json").read_text())
    panels = dashboard["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    for panel in panels:
        for target in panel["targets"]:
            expected = set(re.findall(r"\bmesh_\w+", target["expr"]))
            assert expected and expected - names(scraped) <= RARE, panel["title"]
            assert target["expr"].count("(") == target["expr"].count(")"), panel["title"]
    # No two of them overlap on the grid of 24 columns.
    cells = [(x, y) for panel in panels for grid in [panel["gridPos"]] for x in range(grid["x"], grid["x"] + grid["w"]) for y in range(grid["y"], grid["y"] + grid["h"])]
    assert len(set(cells)) == len(cells) and max(x for x, _ in cells) < 24


def test_the_cloudwatch_dashboard_searches_for_what_its_agent_sends(scraped, deploy):
    declared = json.loads((deploy / "cloudwatch" / "agent.json").read_text())["logs"]["metrics_collected"]["prometheus"]["emf_processor"]
    sent = {}
    for declaration in declared["metric_declaration"]:
        for selector in declaration["metric_selectors"]:
            name = selector.strip("^$")
            assert name in names(scraped) | RARE, name
            (sent[name],) = declaration["dimensions"]
            # Every series has all of them as labels.
            for labels in re.findall(rf"^{name}\{{(.*?)\}}", "\n".join(scraped.values()), re.M):
                assert set(sent[name]) <= set(re.findall(r'(\w+)="', labels)), f"{name}: {labels}"
    widgets = json.loads((deploy / "cloudwatch" / "dashboard.json").read_text())["widgets"]
    for widget in widgets:
        ((expression,),) = widget["properties"]["metrics"]
        result = re.fullmatch(r"SEARCH\('\{(\w+),([\w,]+)\} MetricName=\"(\w+)\"', 'Maximum', 60\)", expression["expression"])
        namespace, dimensions, name = result.groups()
        assert namespace == declared["metric_namespace"] and dimensions.split(",") == sent[name], name


@pytest.mark.skipif(PROMTOOL is None, reason="needs promtool")
def test_promtool_finds_nothing_to_complain_of(scraped):
    for name, text in scraped.items():
        checked = subprocess.run([PROMTOOL, "check", "metrics"], input=text, capture_output=True, text=True)
        assert checked.returncode == 0, f"{name}: {checked.stdout}{checked.stderr}"


@pytest.mark.skipif(PROMTOOL is None, reason="needs promtool")
def test_each_alert_is_raised_by_what_it_is_for(deploy):
    played = subprocess.run([PROMTOOL, "test", "rules", "tests.yml"], cwd=pathlib.Path(deploy, "prometheus"), capture_output=True, text=True)
    assert played.returncode == 0, played.stdout + played.stderr
