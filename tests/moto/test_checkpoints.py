"""examples/checkpoints.yaml on the AWS double, which has the delays, permissions and lost replies that moto lacks."""

import functools
import json

import pytest

from double_harness import DoubleHarness, new_region
from harness import NEW, wait_for
from test_steps import AWS, RUNS_WITHIN, adopt, checkpoints, ends, blocked_at, program, run_of

EXECUTION_MS = 700


@pytest.fixture
def harness(tmp_path):
    running = DoubleHarness(tmp_path, agents=program("aws", AWS))
    yield running
    running.stop()


def test_the_checkpoints_wait_for_results_and_repeat_no_call_whose_reply_is_lost(harness):
    aws = harness.double
    # With another access key than the agents, which get only what `meshctl generate iam` prints.
    client = functools.cache(lambda service: aws.inside(service, NEW))
    adopt(harness, checkpoints())
    policy = harness.ctl("generate", "iam", harness.dir / "new-region.yaml", "--region", NEW, "--account", "123456789012", json_output=True)
    aws.control("POST", "policies/test", policy)
    aws.settings(creation_ms=2000, execution_ms=EXECUTION_MS, failing=[new_region.FUNCTION])
    key, machine = new_region.create(client)
    client("kms").enable_key_rotation(KeyId=key)
    for service, operation in (("stepfunctions", "StartExecution"), ("ssm", "SendCommand")):
        aws.fault(service=service, operation=operation, kind="timeout-applied")
    harness.ctl("run", "start", "new-region", "is-ready", "--yes", "--no-wait")
    run = run_of(harness, "new-region")["run"]

    def applied(operation):
        return [item for item in aws.effects(operation) if item["outcome"] == "applied"]

    def reaches(step):
        def is_open():
            steps = harness.ctl("run", "show", run, json_output=True)["steps"]
            return any(item["id"] == step and item["forward"]["state"] == "open" for item in steps)

        wait_for(f"the step {step} begins", is_open, RUNS_WITHIN)

    reaches("function")
    before = len(applied("Invoke"))
    wait_for("the check of the function is repeated", lambda: len(applied("Invoke")) >= before + 2, RUNS_WITHIN)
    assert aws.effects("StartExecution") == [], "a function that fails stops the procedure"

    # The step `seed` begins with this check. While it is held, the next invocation is certainly that step's.
    hold = aws.fault(service="ssm", operation="GetParameter", kind="hold-after")
    aws.settings(failing=[])
    reaches("seed")
    aws.fault(service="lambda", operation="Invoke", kind="timeout-applied")
    aws.release(hold)
    # Nothing shows yet that the function ran, so a person must decide. Then its result appears.
    blocked_at(harness, run, "seed")
    assert "it may have taken effect" in json.dumps(harness.ctl("run", "show", run, json_output=True))
    client("ssm").put_parameter(**new_region.SEEDED)
    harness.ctl("run", "retry", run)
    ends(harness, run)

    seeds = [item for item in aws.effects("Invoke") if json.loads(item["parameters"]["Payload"] or "{}") == {"action": "seed"}]
    for calls in (seeds, aws.effects("StartExecution"), aws.effects("SendCommand")):
        assert [(item["outcome"], item["reply"]) for item in calls] == [("applied", "lost")]
    assert [item["fired"] for item in aws.control("GET", "faults")] == [1, 1, 1]
    for start, read in (("StartExecution", "ListExecutions"), ("SendCommand", "ListCommands")):
        assert applied(read)[-1]["at_ms"] >= applied(start)[0]["received_ms"] + EXECUTION_MS, f"{read} saw the result"
    assert [item["status"] for item in client("stepfunctions").list_executions(stateMachineArn=machine)["executions"]] == ["SUCCEEDED"]
    assert [item["Status"] for item in client("ssm").list_commands()["Commands"]] == ["Success"]
