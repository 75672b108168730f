import pytest
from jsonschema import ValidationError
from slack_sdk.errors import SlackObjectFormationError

import schemas
from receivers import Mail, Webhook
from stand import NEW, OLD, wait_for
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
def receivers(stand):
    chat, pager, teams, genie, mail = Webhook(), Webhook(), Webhook(), Webhook(), Mail()
    (stand.credentials / "chat").write_text(f"{chat.url}/services/hunter2\n")
    (stand.credentials / "pager").write_text(f"hunter2\n{pager.url}\n")
    (stand.credentials / "mail").write_text(mail.url)
    (stand.credentials / "teams").write_text(f"{teams.url}/workflows/hunter2\n")
    (stand.credentials / "genie").write_text(f"hunter2\n{genie.url}\n")
    yield chat, pager, teams, genie, mail
    for one in (chat, pager, teams, genie, mail):
        one.stop()


def results(stand, **more):
    tried = stand.ctl("alert", "test", "web", json_output=True, **more)
    return {line["channel"]: line for line in tried["notifications"]}


def test_every_channel_is_tried_and_each_result_is_shown(stand, receivers):
    chat, pager, teams, genie, mail = receivers
    adopt(stand, "web", manifest("web", "multi", "", CHANNELS))
    seen = results(stand, code=1)
    assert [seen[name]["state"] for name in ("chat (slack)", "pager (pagerduty)")] == ["sent", "sent"], seen
    assert seen["mail (email)"]["state"] == "partial" and "bob@gone.example.com" in seen["mail (email)"]["detail"], seen
    [text] = chat.taken()
    assert text["text"] == "web: a test, nothing is wrong"
    [event] = pager.taken()
    assert (event["event_action"], event["routing_key"]) == ("trigger", "hunter2")
    [(receivers_, letter)] = mail.seen
    assert receivers_ == ["ann@example.com"], "one address that is gone keeps nobody else from hearing of it"
    assert "Subject: web: a test, nothing is wrong" in letter

    # Busy for a moment, then well: the pause that it asks for is kept.
    chat.answers = [(429, 3), 503]
    seen = results(stand, code=1)
    assert seen["chat (slack)"]["state"] == "sent", seen
    (first, _, busy, _), (second, _, _, _) = chat.seen[1:3]
    assert busy == (429, 3) and second - first >= 3

    # Who hangs may have it. PagerDuty tells repeats by their key; Slack would show it twice.
    chat.answers, pager.answers = ["hang"], ["hang"]
    # The same holds for a receiver that answers with success when the agent has stopped waiting.
    teams.answers, genie.answers = ["late"], ["late"]
    cards = len(teams.seen)
    before = len(chat.seen), len(pager.triggers())
    seen = results(stand, code=1)
    assert (seen["chat (slack)"]["state"], seen["pager (pagerduty)"]["state"]) == ("unknown", "sent"), seen
    assert (len(chat.seen) - before[0], len(pager.triggers()) - before[1]) == (1, 2)
    keys = [body["dedup_key"] for body in pager.triggers()[before[1]:]]
    assert keys[0] == keys[1]
    assert (seen["teams (teams)"]["state"], seen["genie (opsgenie)"]["state"]) == ("unknown", "sent"), seen
    assert [answer for _, _, answer, _ in teams.seen[cards:]] == ["late"]
    (_, _, late, first), (_, _, _, second) = [one for one in genie.seen if one[1] == "/v2/alerts"][-2:]
    assert late == "late" and first["alias"] == second["alias"]
    assert "may not have arrived" in stand.ctl("alert", "list", "web")

    # The alerts of tests are closed without anybody's doing.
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
    shown = stand.ctl("alert", "list") + stand.ctl("why", "web") + stand.ctl("status", "web")
    logs = "".join(path.read_text(errors="replace") for path in stand.dir.glob("*.log"))
    assert "hunter2" not in shown and "hunter2" not in logs


def test_an_agent_of_another_region_sends_what_the_first_cannot(stand, receivers):
    chat, *_ = receivers
    alone = "notifications:\n  - name: chat\n    webhook: { payload: slack, secret-file: chat }\n"
    adopt(stand, "web", manifest("web", "multi", "", alone))
    # The agents of the active region have no such file any more.
    lost = stand.dir / "lost"
    lost.mkdir()
    stand.restart_agents(OLD, lambda config: config.replace(f'"{stand.credentials}"', f'"{lost}"'))
    seen = results(stand)
    assert seen["chat (slack)"]["state"] == "sent", seen
    assert not seen["chat (slack)"]["detail"].startswith(f"by {OLD}"), seen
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
