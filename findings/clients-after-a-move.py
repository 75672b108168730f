#!/usr/bin/env python3
"""Clients stay with the old region after its name has moved, and hang when its address falls silent.

Expected: a client follows the name within its TTL.
Happens:  a client that keeps its connection never looks the name up again. One that has lost it dials an address that drops
          packets for as long as the kernel repeats them, and one that has not lost it waits for an answer even longer.
Matters:  after a planned move most clients are in the old region for as long as that serves; a fence that drops packets costs
          them two minutes more than one that refuses.
The mesh: docs/guides/clients.md has the measurements, and the rules that follow.

It measures the clients that are installed, on loopback, in a network of its own (`unshare`). For all of them:

    apt-get install curl nodejs default-jdk-headless nginx-light haproxy libpq5
    pip install requests httpx aiohttp psycopg psycopg-pool

The name moves in /etc/hosts, so there is no TTL. The database is a few lines that speak PostgreSQL's protocol. The kernel
gives up after 7 s and 13 s here, not after its default of 134 s and 938 s: `--defaults` keeps those, and takes 25 minutes.
"""

import http.server
import importlib.util
import os
import pathlib
import shutil
import socketserver
import struct
import subprocess
import sys
import tempfile
import threading
import time

OLD, NEW, OWN, PORT = "10.9.9.1", "10.9.9.2", "10.9.9.3", 8080
URL = f"http://moving.test:{PORT}/"
DATABASE_PORT = 5432
DATABASE = f"host=moving.test port={DATABASE_PORT} user=app sslmode=disable gssencmode=disable"
NGINX_PORT, HAPROXY_PORT = 8081, 8082
MOVES_AFTER = 1.0


def python(prepare, ask):
    """A program that prints what `ask` returns, four times a second."""
    loop = f"""
import time
while True:
    try: print({ask}, flush=True)
    except Exception: print("error", flush=True)
    time.sleep(.25)
"""
    return [sys.executable, "-c", prepare + loop]


def http_get(module, make, url=URL):
    return python(f"import {module}; client = {module}.{make}()", f'client.get("{url}").text')


AIOHTTP = f"""
import asyncio, aiohttp
async def begin(): return aiohttp.ClientSession()
async def get():
    async with session.get("{URL}") as reply: return await reply.text()
run = asyncio.new_event_loop().run_until_complete
session = run(begin())
"""
PSYCOPG = f"""
import psycopg
held = None
def region():
    global held
    if held is None or held.closed: held = psycopg.connect("{DATABASE}", autocommit=True, prepare_threshold=None)
    return held.execute("SELECT region").fetchone()[0]
"""
PSYCOPG_POOL = f"""
import psycopg_pool
pool = psycopg_pool.ConnectionPool("{DATABASE}", kwargs=dict(autocommit=True, prepare_threshold=None), open=True)
def region():
    with pool.connection() as connection: return connection.execute("SELECT region").fetchone()[0]
"""
NODE_HTTP = f"""
const http = require('http'), agent = new http.Agent({{ keepAlive: true }});
const next = text => {{ console.log(text); setTimeout(ask, 250); }};
const ask = () => http.get('{URL}', {{ agent }}, reply => {{
  let text = ''; reply.on('data', part => text += part).on('end', () => next(text));
}}).on('error', () => next('error'));
ask();
"""
NODE_FETCH = f"""
(async () => {{ for (;;) {{
  console.log(await fetch('{URL}').then(reply => reply.text()).catch(() => 'error'));
  await new Promise(done => setTimeout(done, 250));
}} }})();
"""
JAVA = f"""
import java.net.URI; import java.net.http.*;
class Client {{ public static void main(String[] none) throws Exception {{
  var client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  var request = HttpRequest.newBuilder(URI.create("{URL}")).build();
  for (;; Thread.sleep(250)) {{
    try {{ System.out.println(client.send(request, HttpResponse.BodyHandlers.ofString()).body()); }}
    catch (java.io.IOException lost) {{ System.out.println("error"); }}
  }}
}} }}
"""
JAVA_URL = f"""
class Plain {{ public static void main(String[] none) throws Exception {{
  for (;; Thread.sleep(250)) {{
    try (var body = java.net.URI.create("{URL}").toURL().openStream()) {{ System.out.println(new String(body.readAllBytes())); }}
    catch (java.io.IOException lost) {{ System.out.println("error"); }}
  }}
}} }}
"""
CURL = f"while :; do curl -s {URL} || echo error; sleep .25; done"
NGINX = f"""
daemon off; master_process off; user root; pid nginx.pid; events {{}}
http {{
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {{ listen 127.0.0.1:{NGINX_PORT}; location / {{ proxy_pass {URL}; }} }}
}}
"""
HAPROXY = f"""
global
  maxconn 16
listen moving
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
  bind 127.0.0.1:{HAPROXY_PORT}
  server region moving.test:{PORT}
"""


def clients(place):
    """By name: the programs that make a client. The last one prints the region that answers."""

    def file(name, text):
        (place / name).write_text(text)
        return str(place / name)

    def via(port):
        return http_get("requests", "Session", f"http://127.0.0.1:{port}/")

    all_of_them = [
        ("python requests", "requests", [http_get("requests", "Session")]),
        ("python httpx", "httpx", [http_get("httpx", "Client")]),
        ("python aiohttp", "aiohttp", [python(AIOHTTP, "run(get())")]),
        ("psycopg, held", "psycopg", [python(PSYCOPG, "region()")]),
        ("psycopg_pool", "psycopg_pool", [python(PSYCOPG_POOL, "region()")]),
        ("node http, keepAlive", None, [["node", "-e", NODE_HTTP]]),
        ("node fetch", None, [["node", "-e", NODE_FETCH]]),
        ("java HttpClient", None, [["java", file("Client.java", JAVA)]]),
        ("java HttpURLConnection", None, [["java", file("Plain.java", JAVA_URL)]]),
        ("curl, each time anew", None, [["bash", "-c", CURL]]),
        ("nginx, literal name", None, [["nginx", "-e", "stderr", "-p", str(place), "-c", file("nginx.conf", NGINX)], via(NGINX_PORT)]),
        ("haproxy, no resolvers", None, [["haproxy", "-db", "-f", file("haproxy.cfg", HAPROXY)], via(HAPROXY_PORT)]),
    ]
    found = {}
    for name, module, commands in all_of_them:
        if importlib.util.find_spec(module) if module else shutil.which(commands[0][0]):
            found[name] = commands
        else:
            print(f"{name}: not installed", file=sys.stderr)
    return found


class Database(socketserver.StreamRequestHandler):
    """Lets everybody in, and answers each simple query with one row: the region."""

    def handle(self):
        self.body()
        self.send((b"R", bytes(4)), (b"S", b"client_encoding\0UTF8\0"), (b"S", b"server_version\x0015\0"))
        region, text_type = sys.argv[3].encode(), 25
        while self.rfile.read(1) == b"Q":
            self.body()
            columns = struct.pack("!h7sihihih", 1, b"region", 0, 0, text_type, -1, -1, 0)
            self.send((b"T", columns), (b"D", struct.pack("!hi", 1, len(region)) + region), (b"C", b"SELECT 1\0"))

    def body(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "big") - 4)

    def send(self, *messages):
        ready = (b"Z", b"I")
        self.wfile.write(b"".join(kind + struct.pack("!i", len(body) + 4) + body for kind, body in [*messages, ready]))


class DatabaseServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


class Region(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        text = (sys.argv[3] + "\n").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


def ip(*words):
    subprocess.run(["ip", *words], check=True)


class World:
    """Two regions, and a name that leads to one of them."""

    def __init__(self, hosts):
        self.hosts = hosts
        ip("address", "add", f"{OLD}/32", "dev", "lo")
        self.point_at(OLD)
        self.servers = [self.serve(address, name) for address, name in ((OLD, "old"), (NEW, "new"))]

    @staticmethod
    def serve(address, name):
        return subprocess.Popen([sys.executable, __file__, "--serve", address, name])

    def point_at(self, address):
        self.hosts.write_text(f"127.0.0.1 localhost\n{address} moving.test\n")

    def cut(self):
        self.servers[0].kill()
        self.servers[0].wait()

    def silence(self):
        """What is sent to the old address comes back on the loopback device, is nobody's, and is dropped."""
        ip("address", "del", f"{OLD}/32", "dev", "lo")
        ip("route", "add", f"{OLD}/32", "dev", "lo", "src", OWN)

    def end(self):
        for server in self.servers:
            server.kill()
            server.wait()
        subprocess.run(["ip", "route", "del", f"{OLD}/32", "dev", "lo"], stderr=subprocess.DEVNULL)
        subprocess.run(["ip", "address", "del", f"{OLD}/32", "dev", "lo"], stderr=subprocess.DEVNULL)


class Client:
    def __init__(self, commands):
        self.seen = []
        self.processes = [subprocess.Popen(one, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) for one in commands]
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.processes[-1].stdout:
            self.seen.append((time.monotonic(), line.strip()))

    def end(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def first(self, region, since=0.0):
        return next((at for at, seen in list(self.seen) if seen == region and at >= since), None)


def wait(limit, done):
    end = time.monotonic() + limit
    while time.monotonic() < end and not done():
        time.sleep(0.05)


def measure(case, commands, hosts, limit):
    world = World(hosts)
    running = {name: Client(command) for name, command in commands.items()}
    wait(90, lambda: all(client.first("old") for client in running.values()))
    time.sleep(1)
    began = time.monotonic()
    if case in ("refuses", "drops packets"):
        world.cut()
    if case in ("drops packets", "is lost"):
        world.silence()
    if case != "serves on":
        time.sleep(MOVES_AFTER)
    world.point_at(NEW)
    wait(limit, lambda: all(client.first("new", began) for client in running.values()))
    times = {}
    for name, client in running.items():
        arrived = client.first("new", began)
        times[name] = None if arrived is None else arrived - began
        client.end()
    world.end()
    return {name: time for name, time in times.items() if running[name].first("old")}


def inside():
    defaults = "--defaults" in sys.argv
    place = pathlib.Path(tempfile.mkdtemp())
    hosts = place / "hosts"
    hosts.write_text("")
    subprocess.run(["mount", "--bind", str(hosts), "/etc/hosts"], check=True)
    ip("link", "set", "lo", "up")
    for address in (NEW, OWN):
        ip("address", "add", f"{address}/32", "dev", "lo")
    if not defaults:
        for name, value in (("tcp_syn_retries", "2"), ("tcp_retries2", "5")):
            pathlib.Path("/proc/sys/net/ipv4", name).write_text(value)
    # The JVM keeps an address for 30 s, and a pool waits for each of its four connections in turn.
    limits = {"serves on": 40, "refuses": 40, "drops packets": 200 if defaults else 40, "is lost": 1000 if defaults else 80}
    commands = clients(place)
    found = {case: measure(case, commands, hosts, limit) for case, limit in limits.items()}
    print("Seconds until a client uses the new region, while the old one …\n")
    print(f"{'':24}" + "".join(f"{case:>15}" for case in limits))
    for name in commands:
        cells = ["not run" if name not in times else "never" if times[name] is None else f"{times[name]:.1f}" for times in found.values()]
        print(f"{name:24}" + "".join(f"{cell:>15}" for cell in cells))
    print(f"{'never: not within':24}" + "".join(f"{limit:>15}" for limit in limits.values()))
    shutil.rmtree(place)
    keeps = found["serves on"].get("python requests", 0) is None
    slower = [name for name, time in found["drops packets"].items() if (time or 99) > 5 + (found["refuses"].get(name) or 99)]
    sys.exit(0 if keeps and slower else 1)


if __name__ == "__main__":
    if "--serve" in sys.argv:
        threading.Thread(target=DatabaseServer((sys.argv[2], DATABASE_PORT), Database).serve_forever, daemon=True).start()
        http.server.ThreadingHTTPServer((sys.argv[2], PORT), Region).serve_forever()
    elif "--inside" in sys.argv:
        inside()
    # Debian keeps nginx, haproxy and ip there.
    os.environ["PATH"] += ":/usr/sbin"
    missing = [program for program in ("unshare", "ip", "mount") if not shutil.which(program)]
    try:
        import requests  # noqa: F401
    except ImportError:
        missing.append("python requests")
    if missing:
        print(f"cannot run: needs {', '.join(missing)}")
        sys.exit(2)
    os.execvp("unshare", ["unshare", "-rmn", sys.executable, __file__, "--inside", *sys.argv[1:]])
