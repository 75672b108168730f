"""The web page in a real Chromium, driven by ChromeDriver: sign-in, updates without a reload, and what a phone shows.

MESH_SCREENSHOTS=DIR keeps the pictures.
"""

import json
import os
import re
import tomllib

import pytest

from browser import CHROMEDRIVER, CHROMIUM, opened

pytestmark = pytest.mark.skipif(not (CHROMIUM and CHROMEDRIVER), reason="needs chromium and chromedriver")


@pytest.fixture
def browser(tmp_path):
    with opened(tmp_path / "chromium") as browser:
        yield browser


def test_a_person_sees_a_region_die_and_the_service_move_without_a_reload(program, browser, tmp_path):
    demo = tmp_path / "demo"
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml")}
    program("mesh-demo", "up", "--dir", demo, env=env)
    try:
        # The page of a coordinator that outlives us-east-1.
        profile = (demo / "profile.toml").read_text()
        west = tomllib.loads(profile)["coordinators"][1]
        (demo / "west.toml").write_text(re.sub(r"(?s)coordinators = \[.*?\]", f'coordinators = ["{west}"]', profile))
        link = json.loads(program("meshctl", "--json", "--profile", demo / "west.toml", "ui", env=env))["url"]
        browser.open(link)
        browser.click("button")
        browser.until("Everything is all right")
        browser.pictures("quiet")
        browser.run("window.untouched = true")
        program("mesh-demo", "kill", "us-east-1", "--dir", demo, env=env)
        browser.until("maip needs you", "at work on maip", "DOWN")
        browser.pictures("down")
        program("meshctl", "failover", "--to", "us-west-2", "--yes", "--no-wait", env=env)
        browser.until("steps done")
        browser.pictures("failover")
        assert browser.run("return window.untouched"), "the page was loaded again"
        for path in ("services/maip", "runs", "notices", "audit"):
            browser.open(browser.run("return location.origin") + "/" + path)
            browser.until("As of")
            browser.pictures(path.replace("/", "-"))
        run = browser.run("return fetch('/api/runs').then(answer => answer.json()).then(runs => runs[0].run)")
        browser.open(browser.run("return location.origin") + "/runs/" + run)
        browser.until("Timeline")
        browser.pictures("run")
        assert not browser.complaints()
    finally:
        program("mesh-demo", "down", "--dir", demo, env=env)
