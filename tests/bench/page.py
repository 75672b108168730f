#!/usr/bin/env python3
"""The first page of a coordinator with many services, in a real Chromium: time to its first paint, and its size.

    tests/bench/page.py [--services 1000] [--loads 15]

Two JSON lines. The time is Chromium's first-contentful-paint, from the start of the navigation, without a cache. The floor is a page
with one word, from a server on this machine without TLS, loaded in turns with the mesh's. The services have no checks, so that their
probes do not take the browser's processor. Needs MESH_BINARIES and chromedriver.
"""

import argparse
import concurrent.futures
import http.server
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "deploy"))

from browser import opened  # noqa: E402

BINARIES = pathlib.Path(os.environ["MESH_BINARIES"])
GOAL_MS, GOAL_BYTES = 200, 150_000
MANIFEST = """\
apiVersion: mesh/v1
service: {name}
writer: multi
regions: {{ us-east-1: primary, us-west-2: standby }}
objectives: {{ rto: 2m, rpo: 0s }}
"""
# A paint can be reported after the page has loaded. The size is that of all bodies, before any compression.
PAINTED = """return new Promise(done => new PerformanceObserver(seen => {
  const [paint] = seen.getEntriesByName('first-contentful-paint'), [page] = performance.getEntriesByType('navigation');
  const loaded = [page, ...performance.getEntriesByType('resource').filter(one => one.initiatorType !== 'fetch')];
  if (paint) done({ paint: paint.startTime, answer: page.responseStart, bytes: loaded.reduce((sum, one) => sum + one.decodedBodySize, 0) });
}).observe({ type: 'paint', buffered: true }))"""


class Floor(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><p>mesh")

    def log_message(self, *_):
        pass


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--loads", type=int, default=15)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        scratch = pathlib.Path(scratch)
        run("mesh-demo", scratch, "up", "--empty", "--dir", scratch / "demo")
        try:
            with concurrent.futures.ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda number: apply(scratch, f"service-{number:04}"), range(args.services)))
            report(args.services, *measure(scratch, args.services, args.loads))
        finally:
            run("mesh-demo", scratch, "down", "--dir", scratch / "demo")


def meshctl(scratch, *args):
    return run("meshctl", scratch, *args)


def run(program, scratch, *args):
    env = {**os.environ, "MESH_PROFILE": str(scratch / "demo" / "profile.toml")}
    ended = subprocess.run([BINARIES / program, *args], env=env, capture_output=True, text=True, timeout=300)
    if ended.returncode != 0:
        raise RuntimeError(f"{program} {args}: {ended.stdout}{ended.stderr}")
    return ended.stdout


def apply(scratch, name):
    file = scratch / f"{name}.yaml"
    file.write_text(MANIFEST.format(name=name))
    meshctl(scratch, "apply", file, "--yes")


def measure(scratch, services, loads):
    floor = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Floor)
    threading.Thread(target=floor.serve_forever, daemon=True).start()
    pages, floors = [], []
    with opened(scratch / "chromium") as browser:
        browser.open(json.loads(meshctl(scratch, "--json", "ui"))["url"])
        browser.click("button")
        browser.until(f"{services} services")
        page = browser.run("return location.origin")
        browser.devtools("Network.enable")
        browser.devtools("Network.setCacheDisabled", cacheDisabled=True)
        for _ in range(loads):
            browser.open(f"http://127.0.0.1:{floor.server_port}/")
            floors.append(browser.run(PAINTED))
            browser.open(page)
            pages.append(browser.run(PAINTED))
            output = browser.run("return document.querySelectorAll('.names li').length")
            assert output == services, f"the page shows {output} of {services} services"
    return pages, floors


def report(services, pages, floors):
    def median(loads, key):
        return round(statistics.median(load[key] for load in loads), 1)

    paint, floor, size = median(pages, "paint"), median(floors, "paint"), max(load["bytes"] for load in pages)
    print(json.dumps({
        "bench": "page_first_paint", "value": paint, "unit": "ms", "peer": "a page with one word", "peer_value": floor,
        "ratio": round(paint / floor, 2), "goal": GOAL_MS, "services": services, "first_byte_ms": median(pages, "answer"),
        "all": [round(load["paint"]) for load in pages],
    }))
    print(json.dumps({
        "bench": "page_size", "value": size, "unit": "bytes", "peer": "the goal", "peer_value": GOAL_BYTES,
        "ratio": round(size / GOAL_BYTES, 2), "services": services,
    }))


if __name__ == "__main__":
    main()
