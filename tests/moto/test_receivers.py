import pytest
from jsonschema import ValidationError
from slack_sdk.errors import SlackObjectFormationError

import schemas
from receivers import Mail, Webhook
from harness import OLD, wait_for
from test_failover import adopt, manifest

CHANNELS = """notifications:
  - name: chat
    webhook: { payload: slack, secret-file: chat }
  - name: pager
    webhook: { payload: pagerduty, secret-file: pager }
  - name: teams
    webhook: { payload: teams, secret-file: teams }
  - name: genie
    webhook: { payload: opsgenie, secret-file: genie }
  - name: mail
    email: { from: mesh@example.com, to: [ann@example.com, bob@gone.example.com], server-file: mail }
"""


@pytest.fixture
def receivers(harness):
    chat, pager, teams, genie, mail = Webhook(), Webhook(), Webhook(), Webhook(), Mail()
    (harness.credentials / "chat").write_text(f"{chat.url}/services/hunter2\n")
    (harness.credentials / "pager").write_text(f"hunter2\n{pager.url}\n")
    (harness.credentials / "mail").write_text(mail.url)
    (harness.credentials / "teams").write_text(f"{teams.url}/workflows/hunter2\n")
    (harness.credentials / "genie").write_text(f"hunter2\n{genie.url}\n")
    yield chat, pager, teams, genie, mail
    for item in (chat, pager, teams, genie, mail):
        item.stop()


def results(harness, **more):
    tried = harness.ctl("alert", "test", "web", json_output=True, **more)
    return {line["channel"]: line for line in tried["notifications"]}


def test_every_receiver_is_tried_and_each_result_is_shown(harness, receivers):
    chat, pager, teams, genie, mail = receivers
    adopt(harness, "web", manifest("web", "multi", "", CHANNELS))
    observed = results(harness, code=1)
    assert [observed[name]["state"] for name in ("chat (slack)", "pager (pagerduty)")] == ["sent", "sent"], observed
    assert observed["mail (email)"]["state"] == "partial" and "bob@gone.example.com" in observed["mail (email)"]["detail"], observed
    [text] = chat.taken()
    assert text["text"] == "web: a test, nothing is wrong"
    [event] = pager.taken()
    assert (event["event_action"], event["routing_key"]) == ("trigger", "hunter2")
    [(receivers_, letter)] = mail.seen
    assert receivers_ == ["ann@example.com"], "one address that is gone keeps nobody else from hearing of it"
    assert "Subject: web: a test, nothing is wrong" in letter

    # Busy for a moment, then healthy: the requested delay is respected.
    chat.answers = [(429, 3), 503]
    observed = results(harness, code=1)
    assert observed["chat (slack)"]["state"] == "sent", observed
    (first, _, busy, _), (second, _, _, _) = chat.seen[1:3]
    assert busy == (429, 3) and second - first >= 3

    # A receiver that hangs may have received it. PagerDuty deduplicates by key; Slack would show it twice.
    chat.answers, pager.answers = ["hang"], ["hang"]
    # The same holds for a receiver that answers with success when the agent has stopped waiting.
    teams.answers, genie.answers = ["late"], ["late"]
    cards = len(teams.seen)
    before = len(chat.seen), len(pager.triggers())
    observed = results(harness, code=1)
    assert (observed["chat (slack)"]["state"], observed["pager (pagerduty)"]["state"]) == ("unknown", "sent"), observed
    assert (len(chat.seen) - before[0], len(pager.triggers()) - before[1]) == (1, 2)
    keys = [body["dedup_key"] for body in pager.triggers()[before[1]:]]
    assert keys[0] == keys[1]
    assert (observed["teams (teams)"]["state"], observed["genie (opsgenie)"]["state"]) == ("unknown", "sent"), observed
    assert [answer for _, _, answer, _ in teams.seen[cards:]] == ["late"]
    (_, _, late, first), (_, _, _, second) = [item for item in genie.seen if item[1] == "/v2/alerts"][-2:]
    assert late == "late" and first["alias"] == second["alias"]
    assert "may not have arrived" in harness.ctl("alert", "list", "web")

    # Test alerts are resolved automatically.
    wait_for("the end of the alert", lambda: any(event["event_action"] == "resolve" for event in pager.taken()))

    wait_for("the end of the alert", lambda: any("/close?" in path for _, path, _, _ in genie.seen))

    for body in chat.bodies():
        schemas.slack(body)
    for body in teams.bodies():
        schemas.teams(body)
    for body in pager.bodies():
        schemas.pagerduty(body)
    for _, path, _, body in genie.seen:
        schemas.opsgenie(path, body)

    # No secret is in what people or logs show.
    output = harness.ctl("alert", "list") + harness.ctl("why", "web") + harness.ctl("status", "web")
    logs = "".join(path.read_text(errors="replace") for path in harness.dir.glob("*.log"))
    assert "hunter2" not in output and "hunter2" not in logs


def test_an_agent_of_another_region_sends_what_the_first_cannot(harness, receivers):
    chat, *_ = receivers
    alone = "notifications:\n  - name: chat\n    webhook: { payload: slack, secret-file: chat }\n"
    adopt(harness, "web", manifest("web", "multi", "", alone))
    # The agents of the active region have no such file any more.
    lost = harness.dir / "lost"
    lost.mkdir()
    harness.restart_agents(OLD, lambda config: config.replace(f'"{harness.credentials}"', f'"{lost}"'))
    observed = results(harness)
    assert observed["chat (slack)"]["state"] == "sent", observed
    assert not observed["chat (slack)"]["detail"].startswith(f"by {OLD}"), observed
    assert len(chat.taken()) == 1


def test_the_schemas_refuse_what_the_services_would():
    header = {"type": "header", "text": {"type": "plain_text", "text": "x" * 151}}
    with pytest.raises(SlackObjectFormationError):
        schemas.slack({"text": "x", "blocks": [header]})
    card = {"type": "AdaptiveCard", "version": "1.4", "body": [{"type": "TextBlock", "text": "x", "weight": "Boldest"}]}
    with pytest.raises(ValidationError):
        schemas.teams({"attachments": [{"content": card}]})
    with pytest.raises(ValueError):
        schemas.opsgenie("/v2/alerts", {"message": "x", "priority": "P6"})
    trigger = {"routing_key": "x", "event_action": "trigger"}
    payload = {"summary": "x", "source": "x", "severity": "info"}
    schemas.pagerduty({**trigger, "payload": payload})
    for event in (trigger, {**trigger, "event_action": "resolve"}, {**trigger, "payload": {**payload, "severity": "page"}}):
        with pytest.raises(ValidationError):
            schemas.pagerduty(event)
