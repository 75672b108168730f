"""examples/checkpoints.yaml on the AWS double, which has the delays, permissions and lost replies that moto lacks."""

import functools
import json

import pytest

from doubled import Doubled, new_region
from stand import NEW, wait_for
from test_steps import AWS, RUNS_WITHIN, adopt, checkpoints, ends, held_at, program, run_of

EXECUTION_MS = 700


@pytest.fixture
def stand(tmp_path):
    running = Doubled(tmp_path, agents=program("aws", AWS))
    yield running
    running.stop()


def test_the_checkpoints_wait_for_results_and_repeat_no_call_whose_reply_is_lost(stand):
    aws = stand.double
    # With another access key than the agents, which get only what `meshctl generate iam` prints.
    client = functools.cache(lambda service: aws.inside(service, NEW))
    adopt(stand, checkpoints())
    policy = stand.ctl("generate", "iam", stand.dir / "new-region.yaml", "--region", NEW, "--account", "123456789012", json_output=True)
    aws.control("POST", "policies/test", policy)
    aws.settings(creation_ms=2000, execution_ms=EXECUTION_MS, failing=[new_region.FUNCTION])
    key, machine = new_region.create(client)
    client("kms").enable_key_rotation(KeyId=key)
    for service, operation in (("stepfunctions", "StartExecution"), ("ssm", "SendCommand")):
        aws.fault(service=service, operation=operation, kind="timeout-applied")
    stand.ctl("run", "start", "new-region", "is-ready", "--yes", "--no-wait")
    run = run_of(stand, "new-region")["run"]

    def applied(operation):
        return [one for one in aws.effects(operation) if one["outcome"] == "applied"]

    def reaches(step):
        def is_open():
            steps = stand.ctl("run", "show", run, json_output=True)["steps"]
            return any(one["id"] == step and one["forward"]["state"] == "open" for one in steps)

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
    held_at(stand, run, "seed")
    assert "it may have taken effect" in json.dumps(stand.ctl("run", "show", run, json_output=True))
    client("ssm").put_parameter(**new_region.SEEDED)
    stand.ctl("run", "retry", run)
    ends(stand, run)

    seeds = [one for one in aws.effects("Invoke") if json.loads(one["parameters"]["Payload"] or "{}") == {"action": "seed"}]
    for calls in (seeds, aws.effects("StartExecution"), aws.effects("SendCommand")):
        assert [(one["outcome"], one["reply"]) for one in calls] == [("applied", "lost")]
    assert [one["fired"] for one in aws.control("GET", "faults")] == [1, 1, 1]
    for start, read in (("StartExecution", "ListExecutions"), ("SendCommand", "ListCommands")):
        assert applied(read)[-1]["at_ms"] >= applied(start)[0]["received_ms"] + EXECUTION_MS, f"{read} saw the result"
    assert [one["status"] for one in client("stepfunctions").list_executions(stateMachineArn=machine)["executions"]] == ["SUCCEEDED"]
    assert [one["Status"] for one in client("ssm").list_commands()["Commands"]] == ["Success"]
