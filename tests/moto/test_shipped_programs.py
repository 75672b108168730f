"""deploy/programs: `arc-switch` with the real AWS command line against a stand-in for a cluster, `drain-targets` against moto."""

import http.server
import json
import pathlib
import runpy
import socket
import subprocess
import sys
import threading

import boto3
import moto
import moto.elbv2.models
import pytest

PROGRAMS = pathlib.Path(__file__).resolve().parents[2] / "deploy" / "programs"
EAST, WEST = "us-east-1", "us-west-2"
ARN = "arn:aws:route53-recovery-control::123456789012:controlpanel/0123456bbbbbbb/routingcontrol/"
ADDRESSES = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"]


class Cluster:
    """Its first endpoint refuses connections, the second is unavailable, the third answers."""

    def __init__(self):
        self.states = {ARN + "east": "On", ARN + "west": "Off", ARN + "of-another-service": "On"}
        self.refusal = None
        self.calls = []
        cluster = self

        class Endpoint(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                request = json.loads(self.rfile.read(int(self.headers["content-length"])))
                signed_for = self.headers["authorization"].split("/")[2]
                status, answer = cluster.answer(signed_for, self.headers["x-amz-target"].split(".")[1], request)
                body = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Endpoint)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.closed = socket.socket()
        self.closed.bind(("127.0.0.1", 0))

    def answer(self, region, operation, request):
        self.calls.append((region, operation))
        if region == WEST:
            return 503, {"__type": "EndpointTemporarilyUnavailableException", "message": "try another"}
        if operation == "ListRoutingControls":
            return 200, {"RoutingControls": [{"RoutingControlArn": arn, "RoutingControlState": state} for arn, state in self.states.items()]}
        if self.refusal:
            return 409, {"__type": "ConflictException", "message": self.refusal}
        self.states.update({item["RoutingControlArn"]: item["RoutingControlState"] for item in request["UpdateRoutingControlStateEntries"]})
        return 200, {}

    def switch(self, argument, code=0):
        closed, serving = (f"http://127.0.0.1:{port}/v1" for port in (self.closed.getsockname()[1], self.server.server_port))
        environment = {
            "PATH": f"{pathlib.Path(sys.executable).parent}:/usr/bin:/bin",
            "AWS_ACCESS_KEY_ID": "a",
            "AWS_SECRET_ACCESS_KEY": "b",
            "ARC_CONTROLS": f"{EAST}={ARN}east {WEST}={ARN}west",
            "ARC_ENDPOINTS": f"{EAST}={closed} {WEST}={serving} eu-west-1={serving}",
        }
        ended = subprocess.run([PROGRAMS / "arc-switch", argument], env=environment, capture_output=True, text=True, timeout=300)
        assert ended.returncode == code, ended.stderr
        return (ended.stderr if code else ended.stdout).strip()


@pytest.fixture
def cluster():
    running = Cluster()
    yield running
    running.server.shutdown()
    running.closed.close()


def test_both_controls_turn_in_one_call_at_the_first_endpoint_that_accepts(cluster):
    cluster.switch(WEST)
    assert cluster.calls == [(WEST, "UpdateRoutingControlStates"), ("eu-west-1", "UpdateRoutingControlStates")]
    assert cluster.states == {ARN + "east": "Off", ARN + "west": "On", ARN + "of-another-service": "On"}
    assert cluster.switch("--show") == WEST


def test_a_switch_that_no_endpoint_accepts_fails_and_reports_why(cluster):
    cluster.refusal = "safety rule min-one"
    assert "safety rule min-one" in cluster.switch(WEST, code=1)


def test_a_region_without_a_control_turns_nothing_off(cluster):
    assert "no routing control for eu-north-1" in cluster.switch("eu-north-1", code=1)
    assert cluster.calls == []


def test_a_control_that_the_cluster_does_not_list_is_not_taken_for_off(cluster):
    del cluster.states[ARN + "west"]
    assert f"no routing control {ARN}west" in cluster.switch("--show", code=1)


def target_group(elb, ec2, protocol="TCP", terminates="true", addresses=ADDRESSES):
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    created = elb.create_target_group(Name="web", Protocol=protocol, Port=80, VpcId=vpc, TargetType="ip")
    arn = created["TargetGroups"][0]["TargetGroupArn"]
    attributes = {"deregistration_delay.timeout_seconds": "30", "deregistration_delay.connection_termination.enabled": terminates}
    elb.modify_target_group_attributes(TargetGroupArn=arn, Attributes=[{"Key": key, "Value": value} for key, value in attributes.items()])
    elb.register_targets(TargetGroupArn=arn, Targets=[{"Id": address, "Port": 8080} for address in addresses])
    return arn


def registered(elb, arn):
    result = elb.describe_target_health(TargetGroupArn=arn)["TargetHealthDescriptions"]
    return sorted((item["Target"]["Id"], item["Target"]["Port"]) for item in result)


class Killed(BaseException):
    pass


class Region:
    """moto, where a deregistered target drains for two polls. `ended` has the targets that were registered whenever a drain ended."""

    def __init__(self, patch):
        self.elb, self.ec2 = boto3.client("elbv2"), boto3.client("ec2")
        self.main = runpy.run_path(str(PROGRAMS / "drain-targets"))["main"]
        self.ended, self.polls = {}, {}
        self.kills = self.dead = False
        health_for = moto.elbv2.models.FakeTargetGroup.health_for

        def drains(group, target, *more):
            health = health_for(group, target, *more)
            if target["Id"] in group.deregistered_targets:
                self.dead = self.kills
                self.polls[target["Id"]] = self.polls.get(target["Id"], 0) + 1
                if self.polls[target["Id"]] <= 2:
                    health.status = "draining"
                else:
                    self.ended[target["Id"]] = sorted(group.targets)
            return health

        def calls_nothing_once_dead(**_):
            if self.dead:
                raise Killed

        patch.setattr(moto.elbv2.models.FakeTargetGroup, "health_for", drains)
        patch.setattr("time.sleep", lambda _: None)
        boto3.DEFAULT_SESSION.events.register("before-call", calls_nothing_once_dead)


@pytest.fixture
def region(monkeypatch):
    monkeypatch.setenv("AWS_REGION", EAST)
    monkeypatch.setenv("AWS_DEFAULT_REGION", EAST)
    with moto.mock_aws():
        yield Region(monkeypatch)


def test_every_target_drains_to_its_end_while_half_of_them_serve_and_all_come_back(region):
    arn = target_group(region.elb, region.ec2)
    before = registered(region.elb, arn)
    assert region.main(["drain", "web"]) is None
    assert sorted(region.ended) == ADDRESSES
    assert all(len(serving) == 2 for serving in region.ended.values()), region.ended
    assert registered(region.elb, arn) == before
    assert not region.elb.describe_tags(ResourceArns=[arn])["TagDescriptions"][0].get("Tags")


def test_targets_that_a_killed_drain_left_out_are_restored_by_another_process(region):
    arn = target_group(region.elb, region.ec2)
    before = registered(region.elb, arn)
    region.kills = True
    with pytest.raises(Killed):
        region.main(["drain", "web"])
    region.kills = region.dead = False
    assert len(registered(region.elb, arn)) == 2
    assert region.main(["restore", "web"]) is None
    assert registered(region.elb, arn) == before


@pytest.mark.parametrize(
    "group, contains",
    [
        ({"protocol": "HTTP"}, "no group of a Network Load Balancer"),
        ({"terminates": "false"}, "connection_termination.enabled=true"),
        ({"addresses": ADDRESSES[:1]}, "fewer than two healthy targets"),
    ],
)
def test_a_drain_that_would_move_nobody_or_empty_the_region_is_refused(region, group, contains):
    target_group(region.elb, region.ec2, **group)
    assert contains in region.main(["drain", "web"])
    assert not region.polls


def test_targets_that_ecs_or_auto_scaling_manage_are_left_alone(region):
    arn = target_group(region.elb, region.ec2)
    ecs = boto3.client("ecs")
    ecs.create_cluster(clusterName="shop")
    ecs.register_task_definition(family="web", containerDefinitions=[{"name": "web", "image": "web", "memory": 64}])
    balancer = {"targetGroupArn": arn, "containerName": "web", "containerPort": 8080}
    ecs.create_service(cluster="shop", serviceName="web", taskDefinition="web", desiredCount=0, loadBalancers=[balancer])
    assert "ECS service web manages" in region.main(["drain", "web"])
    scaling = boto3.client("autoscaling")
    scaling.create_launch_configuration(LaunchConfigurationName="web", ImageId="ami-12c6146b", InstanceType="t3.micro")
    sizes = {"MinSize": 0, "MaxSize": 0, "AvailabilityZones": ["us-east-1a"]}
    scaling.create_auto_scaling_group(AutoScalingGroupName="web", LaunchConfigurationName="web", TargetGroupARNs=[arn], **sizes)
    assert "Auto Scaling group web manages" in region.main(["drain", "web"])
    assert not region.polls
