"""The web page in a real Chromium, driven by ChromeDriver: sign-in, updates without a reload, actions, and what a phone shows.

MESH_SCREENSHOTS=DIR keeps the pictures.
"""

import json
import os
import re
import subprocess
import tomllib

import pytest

from browser import CHROMEDRIVER, CHROMIUM, opened

pytestmark = pytest.mark.skipif(not (CHROMIUM and CHROMEDRIVER), reason="needs chromium and chromedriver")


@pytest.fixture
def browser(tmp_path):
    with opened(tmp_path / "chromium") as browser:
        yield browser


def sign_in(program, browser, demo, person, *options):
    """At a coordinator that outlives us-east-1. Returns its address."""
    profile = (demo / f"{person}.toml").read_text()
    west = tomllib.loads(profile)["coordinators"][1]
    (demo / "west.toml").write_text(re.sub(r"(?s)coordinators = \[.*?\]", f'coordinators = ["{west}"]', profile))
    browser.open(json.loads(program("meshctl", "--json", "--profile", demo / "west.toml", "ui", *options))["url"])
    browser.click("button")
    browser.until("Signed in as")
    return browser.run("return location.origin")


def test_a_person_sees_a_region_die_and_the_service_move_without_a_reload(program, browser, tmp_path):
    demo = tmp_path / "demo"
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml")}
    program("mesh-demo", "up", "--dir", demo, env=env)
    try:
        sign_in(program, browser, demo, "profile")
        browser.until("Everything is healthy")
        browser.pictures("quiet")
        browser.run("window.untouched = true")
        program("mesh-demo", "kill", "us-east-1", "--dir", demo, env=env)
        browser.until("shop requires action", "in progress for shop", "DOWN")
        browser.pictures("down")
        program("meshctl", "failover", "--to", "us-west-2", "--yes", "--no-wait", env=env)
        browser.until("steps done")
        browser.pictures("failover")
        assert browser.run("return window.untouched"), "the page was loaded again"
        for path in ("services/shop", "runs", "notifications", "audit"):
            browser.open(browser.run("return location.origin") + "/" + path)
            browser.until("As of")
            browser.pictures(path.replace("/", "-"))
        run = browser.run("return fetch('/api/runs').then(answer => answer.json()).then(runs => runs[0].run)")
        browser.open(browser.run("return location.origin") + "/runs/" + run)
        browser.until("Timeline")
        browser.pictures("run")
        assert not browser.console_errors()
    finally:
        program("mesh-demo", "down", "--dir", demo, env=env)


def act(browser, verb, expected, reason=None):
    """Follows the button for this action, and confirms it."""
    browser.until(f"{verb.capitalize()} ")
    browser.run(f"document.querySelector('a[href^=\"/act/{verb}\"]').click()")
    browser.until("You are about to")
    if verb == "approve":
        browser.until("is enrolled as")
    if reason:
        browser.run(f"document.querySelector('[name=reason]').value = {json.dumps(reason)}")
    if browser.run("return Boolean(document.querySelector('.check'))"):
        browser.click(".check input")
    browser.pictures(verb)
    browser.click("#confirm button")
    browser.until(expected)
    browser.click("a.button")
    browser.until("As of")


def enroll(browser, demo, origin):
    """Makes the browser's key, and runs the commands that the page shows."""
    browser.open(origin + "/key")
    browser.until("has no approval key")
    browser.click("#make")
    browser.until("is not enrolled")
    browser.pictures("key")
    sign, enroll = browser.run("return [...document.querySelectorAll('#enroll code')].map(one => one.textContent)")
    both = [sign.replace("MY.key", f"keys/{principal}.key").replace("FIRST", nth) for principal, nth in (("ann", "FIRST"), ("bob", "SECOND"))]
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml"), "PATH": f"{os.environ['MESH_BINARIES']}:{os.environ['PATH']}"}
    for command in [*both, enroll]:
        subprocess.run(f"{command} --yes", shell=True, check=True, cwd=demo, env=env, timeout=120)
    exported = browser.run("""return new Promise(done => { indexedDB.open('mesh').onsuccess = opened => {
      opened.target.result.transaction('keys').objectStore('keys').get('demo/ann').onsuccess = found =>
        crypto.subtle.exportKey('pkcs8', found.target.result.privateKey).then(() => done('exported'), error => done(error.name));
    } })""")
    assert exported == "InvalidAccessError"


def test_people_freeze_pause_and_approve_in_a_browser(program, browser, tmp_path):
    demo = tmp_path / "demo"
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml")}
    program("mesh-demo", "up", "--dir", demo, env=env)
    try:
        origin = sign_in(program, browser, demo, "ann", "--act")
        enroll(browser, demo, origin)
        sign_in(program, browser, demo, "operator", "--act")
        act(browser, "freeze", "Frozen until", reason="a release")
        act(browser, "unfreeze", "has ended")
        program("mesh-demo", "kill", "us-east-1", "--dir", demo, env=env)
        browser.until("DOWN")
        run = re.search(r"started (\S+)", program("meshctl", "failover", "--to", "us-west-2", "--yes", "--no-wait", env=env))[1]
        browser.until("two people run the command")
        act(browser, "pause", "is paused")
        act(browser, "resume", "no longer paused")
        sign_in(program, browser, demo, "ann", "--act")
        browser.until("Approve ")
        browser.pictures("blocked")
        program("meshctl", "--profile", demo / "ann.toml", "run", "approve", run, "--yes")
        act(browser, "approve", "still needed: 1")
        browser.until("approved by ann with key browser-")
        assert "has all signatures" in program("meshctl", "--profile", demo / "bob.toml", "run", "approve", run, "--yes")
        browser.until(f"{run}: done")
        assert not browser.console_errors()
    finally:
        program("mesh-demo", "down", "--dir", demo, env=env)
