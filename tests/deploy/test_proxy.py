"""examples/postgres-haproxy.cfg in a real HAProxy: no session outlasts the lease, whatever happens to the proxy."""

import http.server
import pathlib
import shutil
import signal
import socket
import socketserver
import ssl
import subprocess
import threading
import time

import pytest

import manual

EXAMPLE = pathlib.Path(__file__).resolve().parents[2] / "examples" / "postgres-haproxy.cfg"
HAPROXY = shutil.which("haproxy", path="/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin")
pytestmark = pytest.mark.skipif(HAPROXY is None, reason="it needs haproxy")
WITHIN = 30


def until(condition, description):
    deadline = time.monotonic() + WITHIN
    while not condition():
        assert time.monotonic() < deadline, description
        time.sleep(0.01)


class Agent:
    """A lease endpoint. It holds its answers back while `answers` is not set."""

    def __init__(self, region):
        self.questions = 0
        self.answers = threading.Event()
        self.answers.set()
        agent = self

        class Lease(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                agent.questions += 1
                agent.answers.wait()
                self.send_response(200 if region.may_write and self.path == "/v1/lease/orders" else 503)
                self.end_headers()

            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Lease)
        server.handle_error = lambda *_: None  # HAProxy does not wait for a late answer
        self.port = server.server_port
        threading.Thread(target=server.serve_forever, daemon=True).start()


class Region:
    """Two agents, a database that answers with what it gets, and the proxy before it."""

    def __init__(self, directory):
        self.may_write = True
        self.agents = [Agent(self), Agent(self)]
        self.database = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.accept, daemon=True).start()
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        text = EXAMPLE.read_text()
        for name, value in {
            "127.0.0.1:5433": f"127.0.0.1:{self.port}",
            "pg.us-east-1.example.com:5432": f"127.0.0.1:{self.database.getsockname()[1]}",
            "use1-a.example.com port 9180": f"127.0.0.1 port {self.agents[0].port}",
            "use1-b.example.com port 9180": f"127.0.0.1 port {self.agents[1].port}",
        }.items():
            assert name in text
            text = text.replace(name, value)
        self.config = directory / "haproxy.cfg"
        self.config.write_text(text)
        self.log = directory / "haproxy.log"
        self.process = None

    def accept(self):
        while True:
            threading.Thread(target=self.echo, args=(self.database.accept()[0],), daemon=True).start()

    @staticmethod
    def echo(connection):
        try:
            while data := connection.recv(100):
                connection.sendall(data)
        except OSError:
            pass

    def never_time_out(self):
        """A check then lasts until its agent answers, as it may on a host that is short of processor time."""
        text = self.config.read_text()
        assert "timeout check 250ms" in text
        self.config.write_text(text.replace("timeout check 250ms", "timeout check 1h"))

    def start(self):
        with self.log.open("w") as log:
            self.process = subprocess.Popen([HAPROXY, "-W", "-f", self.config], stderr=log)

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait(WITHIN)

    def reload(self):
        def begun():  # a process that has only begun to start takes no notification of the signal
            self.process.send_signal(signal.SIGUSR2)
            time.sleep(0.5)
            return "Reloading HAProxy" in self.log.read_text()

        until(begun, "it reloads")
        until(lambda: self.log.read_text().count("Loading success") > 1, "the new process starts")

    def session(self):
        try:
            session = socket.create_connection(("127.0.0.1", self.port), timeout=WITHIN)
        except OSError:
            return None
        return session if passes(session) else None

    def rejects_everybody(self):
        """For longer than a grace period after the start would last. A slow machine only makes fewer attempts."""
        deadline = time.monotonic() + 2
        while time.monotonic() < deadline:
            if self.session():
                return False
            time.sleep(0.01)
        return self.session() is None

    def writer(self):
        result = []
        until(lambda: result.append(self.session()) or result[-1], "a writer is let through")
        return result[-1]


class PatroniCluster:
    """Two members. Each has Patroni's `/primary` over TLS, and a database that records its writes."""

    MEMBERS = ["127.0.0.2", "127.0.0.3"]

    def __init__(self, certificate, key):
        self.primary, self.last_written = None, None
        cluster = self

        class Api(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200 if self.path == "/primary" and self.request.getsockname()[0] == cluster.primary else 503)
                self.end_headers()

            def log_message(self, *_):
                pass

        class Database(socketserver.BaseRequestHandler):
            def handle(self):
                while data := self.request.recv(100):
                    cluster.last_written = self.request.getsockname()[0]
                    self.request.sendall(data)

        # All members use the same ports, so one listener serves both addresses.
        self.api, self.database = (socketserver.ThreadingTCPServer(("", 0), handler) for handler in (Api, Database))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, key)
        self.api.socket = tls.wrap_socket(self.api.socket, server_side=True, do_handshake_on_connect=False)
        for server in (self.api, self.database):
            server.daemon_threads, server.handle_error = True, lambda *_: None
            threading.Thread(target=server.serve_forever, daemon=True).start()


def passes(session):
    try:
        session.sendall(b"write")
        return session.recv(5) == b"write"
    except OSError:
        return False


@pytest.fixture
def region(tmp_path):
    region = Region(tmp_path)
    yield region
    region.stop()


def test_a_session_ends_with_the_lease(region):
    region.start()
    writer = region.writer()
    region.may_write = False
    until(lambda: not passes(writer), "the session outlasts the lease")


def test_a_reload_leaves_no_session_that_outlasts_the_lease(region):
    region.start()
    writer = region.writer()
    region.reload()
    region.may_write = False
    until(lambda: not passes(writer), "the old process keeps the session")


def test_a_proxy_that_starts_in_a_fenced_region_lets_nobody_through(region):
    region.may_write = False
    for _ in range(5):
        requests_before = region.agents[0].questions
        region.start()
        while region.agents[0].questions < requests_before + 5:
            assert region.session() is None, "let through before the first check"
        region.stop()


def test_nobody_passes_before_the_first_check_has_ended(region):
    region.never_time_out()
    region.may_write = False
    for agent in region.agents:
        agent.answers.clear()
    region.start()
    until(lambda: all(agent.questions for agent in region.agents), "both checks begin")
    assert region.rejects_everybody()


def test_a_reload_does_not_inherit_a_passed_check(region):
    region.never_time_out()
    region.start()
    writer = region.writer()
    for agent in region.agents:
        agent.answers.clear()
    region.reload()
    until(lambda: not passes(writer), "the old process ends")
    assert region.rejects_everybody()


@pytest.mark.parametrize("silent", [0, 1])
def test_one_agent_opens_the_proxy_and_an_unfinished_check_does_not_keep_it_open(region, silent):
    region.never_time_out()
    region.agents[silent].answers.clear()
    region.start()
    writers = [region.writer() for _ in range(4)]
    region.may_write = False
    until(lambda: not any(passes(writer) for writer in writers), "a session uses the server that was never checked")
    assert region.rejects_everybody()


def test_the_patroni_backend_of_the_manual_follows_the_primary_and_the_lease(region, program, tmp_path):
    pki = tmp_path / "pki"
    program("meshctl", "admin", "pki", "init", "--dir", pki, "--mesh", "prod")
    program("meshctl", "admin", "pki", "issue", "--dir", pki, "--role", "coordinator", "--region", "us-east-1", "--name", "api", "--san", "localhost")
    cluster = PatroniCluster(pki / "api.pem", pki / "api.key")
    (backend,) = manual.commands("docs/reference/patroni.md", "Set-up")
    backend = backend.replace("port 8008", f"port {cluster.api.server_address[1]}").replace("ca-file CA", f"ca-file {pki}/ca.pem")
    for number, member in enumerate(cluster.MEMBERS, 1):
        backend = backend.replace(f"MEMBER{number}:5432", f"{member}:{cluster.database.server_address[1]}")
    text = region.config.read_text().partition("\nbackend ")[0]
    for name, agent in zip("ab", region.agents):
        renamed = backend.replace("by-a", f"by-{name}").replace("proc.a", f"proc.{name}")
        text += "\n" + renamed.replace("AGENT port 9180", f"127.0.0.1 port {agent.port}")
    # The interval is also the timeout of a check's TLS handshake, which takes longer on a busy machine.
    region.config.write_text(text.replace("inter 250ms", "inter 3s"))
    region.never_time_out()
    region.start()

    def only_the_primary_is_written():
        return all(region.session() and cluster.last_written == cluster.primary for _ in range(4))

    for member in cluster.MEMBERS:
        cluster.primary = member
        until(only_the_primary_is_written, f"all sessions reach {member}")
    writer = region.writer()
    region.may_write = False
    until(lambda: not passes(writer), "the session outlasts the lease")
    until(lambda: region.session() is None, "new sessions are refused")
