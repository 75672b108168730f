"""A real Chromium, driven by ChromeDriver."""

import base64
import contextlib
import json
import os
import pathlib
import random
import shutil
import subprocess
import time
import urllib.error
import urllib.request

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
CHROMEDRIVER = shutil.which("chromedriver")
PICTURES = os.environ.get("MESH_SCREENSHOTS")
WITHIN = 120
# Without them Chromium searches for Google's hosts.
QUIET = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"]
QUIET += ["--disable-component-update", "--disable-sync", "--hide-scrollbars"]
SIZES = {"phone": (360, 780, 2, True), "desktop": (1280, 900, 1, False), "wall": (2560, 1440, 1, False)}


class Browser:
    """The few commands of the WebDriver protocol that are needed here."""

    def __init__(self, port, data):
        self.root = f"http://127.0.0.1:{port}"
        # Chromium does not start as root with its sandbox.
        root = ["--no-sandbox"] if os.geteuid() == 0 else []
        options = {"binary": CHROMIUM, "args": [*QUIET, *root, f"--user-data-dir={data}"]}
        capabilities = {"acceptInsecureCerts": True, "goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL"}}
        session = self.send_request("POST", "/session", {"capabilities": {"alwaysMatch": capabilities}})["sessionId"]
        self.root += f"/session/{session}"

    def send_request(self, method, path, body=None):
        data = json.dumps(body).encode() if body is not None else None
        request = urllib.request.Request(self.root + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{method} {path}: {error.read().decode()}") from error

    def open(self, url):
        self.send_request("POST", "/url", {"url": url})

    def run(self, script):
        return self.send_request("POST", "/execute/sync", {"script": script, "args": []})

    def click(self, selector):
        (element,) = self.send_request("POST", "/elements", {"using": "css selector", "value": selector})[0].values()
        self.send_request("POST", f"/element/{element}/click", {})

    def devtools(self, command, **arguments):
        return self.send_request("POST", "/goog/cdp/execute", {"cmd": command, "params": arguments})

    def text(self):
        return self.run("return document.body.innerText")

    def until(self, *expected):
        deadline = time.monotonic() + WITHIN
        while time.monotonic() < deadline:
            text = self.text()
            if any(item in text for item in expected):
                return text
            time.sleep(0.2)
        raise AssertionError(f"none of {expected} is ever shown:\n{self.text()}")

    def console_errors(self):
        """What the policy of the page refused, and errors of its script. A lost connection is no such thing."""
        expected = self.send_request("POST", "/se/log", {"type": "browser"})
        return [item["message"] for item in expected if "Failed to load resource" not in item["message"]]

    def pictures(self, name):
        """The page at every size, light and dark. No part of it may be wider than the screen. The map cuts off its own coasts."""
        for size, (width, height, scale, mobile) in SIZES.items():
            self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=mobile)
            wide = self.run("return [...document.querySelectorAll('body :not(.land)')].filter(one => one.getBoundingClientRect().right > " + str(width + 1) + ").map(one => one.outerHTML.slice(0, 200))")
            assert not wide, f"{name} on a {size}: {wide}"
            for scheme in ("light", "dark"):
                self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
                if PICTURES:
                    shot = self.devtools("Page.captureScreenshot", captureBeyondViewport=size != "wall")
                    pathlib.Path(PICTURES, f"{name}-{size}-{scheme}.png").write_bytes(base64.b64decode(shot["data"]))
        self.devtools("Emulation.clearDeviceMetricsOverride")


@contextlib.contextmanager
def opened(data):
    port = random.randrange(20000, 30000)
    driver = subprocess.Popen([CHROMEDRIVER, f"--port={port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        deadline = time.monotonic() + WITHIN
        while True:
            try:
                browser = Browser(port, data)
                break
            except urllib.error.URLError:
                assert time.monotonic() < deadline, "chromedriver does not answer"
                time.sleep(0.1)
        try:
            yield browser
        finally:
            browser.send_request("DELETE", "")
    finally:
        driver.kill()
        driver.wait()
