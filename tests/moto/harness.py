"""moto, three coordinators, six agents and an application in each region, as an operator would set them up."""

import http.server
import json
import os
import pathlib
import random
import socket
import subprocess
import threading
import time
import urllib.request

import boto3

import fresh_moto
from name_server import NameServer

REGIONS = ["us-east-1", "us-west-2", "eu-central-1"]
OLD, NEW = "us-east-1", "us-west-2"
BINARIES = pathlib.Path(os.environ["MESH_BINARIES"])
WITHIN = 90


def wait_for(description, reached, within=WITHIN):
    deadline = time.monotonic() + within
    while time.monotonic() < deadline:
        result = reached()
        if result:
            return result
        time.sleep(0.1)
    raise AssertionError(f"{description}: not within {within} s")


def free_port(ip):
    """Below the ports that the kernel gives to outgoing connections: nobody takes it before its process is up."""
    for _ in range(100):
        with socket.socket() as probe:
            port = random.randrange(20_000, 32_000)
            try:
                probe.bind((ip, port))
                return port
            except OSError:
                pass
    raise AssertionError("no free port")


class App:
    """Responds with its region."""

    def __init__(self, region, ip, port=0):
        body = json.dumps({"status": "UP", "region": region}, separators=(",", ":")).encode()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((ip, port), Handler)
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self):
        self.server.shutdown()


class Harness:
    def __init__(self, dir, agents=""):
        """`agents`: more of their configuration."""
        self.dir = pathlib.Path(dir)
        self.agents = agents
        self.credentials = self.dir / "credentials"
        self.credentials.mkdir()
        self.processes = []
        self.stops = []
        try:
            self.start_aws()
            self.start_apps()
            self.start_mesh()
        except BaseException:
            self.stop()
            raise

    def start(self, name, command):
        log = open(self.dir / f"{name}.log", "wb")
        child = subprocess.Popen(command, stdout=log, stderr=log)
        self.processes.append((name, child))

    def kill(self, name):
        """As a power cut would. Returns what starts it again."""
        [result] = [item for item in self.processes if item[0] == name]
        self.processes.remove(result)
        result[1].kill()
        result[1].wait()
        return lambda: self.start(name, result[1].args)

    def stop(self):
        for _, child in self.processes:
            child.kill()
        for _, child in self.processes:
            child.wait()
        for stop in reversed(self.stops):
            stop()

    def client(self, service, region=OLD):
        return boto3.client(
            service,
            region_name=region,
            endpoint_url=self.aws,
            aws_access_key_id="test",
            aws_secret_access_key="test",
            config=fresh_moto.CLIENT_CONFIG,
        )

    def start_aws(self):
        port = free_port("127.0.0.1")
        self.aws = f"http://127.0.0.1:{port}"
        self.stops.append(fresh_moto.start(port, self.dir / "moto.log"))

        def up():
            try:
                return urllib.request.urlopen(self.aws + "/moto-api/", timeout=1).status == 200
            except OSError:
                return False

        wait_for("moto answers", up)
        # moto also builds its data for a region at the first call there, which takes longest for RDS.
        self.client("rds").describe_db_instances()
        self.names = NameServer(self.client("route53"))
        self.stops.append(self.names.stop)

    def start_apps(self):
        east = App(OLD, "127.0.0.1")
        west = App(NEW, "127.0.0.2", east.port)
        self.port = east.port
        self.stops += [east.stop, west.stop]

    def ctl(self, *args, code=0, json_output=False):
        command = [BINARIES / "meshctl", "--profile", self.profile]
        if json_output:
            command.append("--json")
        done = subprocess.run([*command, *args], capture_output=True, text=True, timeout=180)
        assert done.returncode == code, f"meshctl {' '.join(map(str, args))}: {done.returncode}\n{done.stdout}\n{done.stderr}"
        return json.loads(done.stdout) if json_output else done.stdout + done.stderr

    def issue(self, role, region, name, *more):
        pki = self.dir / "pki"
        out = self.dir / name
        out.mkdir(exist_ok=True)
        command = ["admin", "pki", "issue", "--dir", pki, "--role", role, "--region", region, "--name", name, "--hours", "24"]
        created = subprocess.run(
            [BINARIES / "meshctl", "--json", *command, "--out", out, *more], capture_output=True, text=True, timeout=60
        )
        assert created.returncode == 0, created.stderr
        files = json.loads(created.stdout)
        return f'certificate = "{files["certificate"]}"\nkey = "{files["key"]}"\nauthorities = "{pki / "ca.pem"}"\n'

    def start_mesh(self):
        pki = self.dir / "pki"
        subprocess.run(
            [BINARIES / "meshctl", "admin", "pki", "init", "--dir", pki, "--mesh", "moto"], check=True, capture_output=True
        )
        addresses = [f"127.0.0.1:{free_port('127.0.0.1')}" for _ in REGIONS]
        listed = json.dumps(addresses)
        initial_members = "".join(
            f'[[bootstrap]]\nid = {n}\naddress = "{address}"\nregion = "{region}"\n'
            for n, (address, region) in enumerate(zip(addresses, REGIONS), 1)
        )
        for n, (address, region) in enumerate(zip(addresses, REGIONS), 1):
            name = f"coordinator-{n}"
            tls = self.issue("coordinator", region, name, "--san", "127.0.0.1")
            config = self.dir / f"{name}.toml"
            config.write_text(
                f'mesh = "moto"\nnode_id = {n}\nregion = "{region}"\nlisten = "{address}"\nadvertise = "{address}"\n'
                f'data_dir = "{self.dir / name / "data"}"\n{initial_members}[tls]\n{tls}'
            )
            self.start(name, [BINARIES / "mesh-coordinator", "--config", config])
        tls = self.issue("admin", "eu-central-1", "ada")
        self.profile = self.dir / "profile.toml"
        self.profile.write_text(f'mesh = "moto"\ncoordinators = {listed}\n[tls]\n{tls}')
        self.ctl("--timeout", "60", "admin", "cluster", "init")
        for region in REGIONS:
            for letter in "ab":
                self.start_agent(f"{region}-{letter}", region, listed)
        wait_for("a leader and six agents", self.is_complete)

    def restart_agents(self, region, change):
        """With another configuration."""
        for name, child in [item for item in self.processes if item[0].startswith(f"{region}-")]:
            child.kill()
            child.wait()
            self.processes.remove((name, child))
            config = self.dir / f"{name}.toml"
            config.write_text(change(config.read_text()))
            self.start(name, [BINARIES / "mesh-agent", "--config", config])
        wait_for("six agents", self.is_complete)

    def start_agent(self, name, region, coordinators):
        tls = self.issue("agent", region, name)
        config = self.dir / f"{name}.toml"
        config.write_text(
            f'mesh = "moto"\nagent = "{name}"\nregion = "{region}"\ncoordinators = {coordinators}\n'
            f'data_dir = "{self.dir / name / "data"}"\ncredentials_dir = "{self.credentials}"\n[tls]\n{tls}'
            f'[aws]\nendpoint_url = "{self.aws}"\naccess_key_id = "test"\nsecret_access_key = "test"\n'
            f'[dns]\nnameservers = ["{self.names.address}"]\nroute53_nameservers = ["{self.names.address}"]\n{self.agents}'
        )
        self.start(name, [BINARIES / "mesh-agent", "--config", config])

    def is_complete(self):
        for name, child in self.processes:
            assert child.poll() is None, f"{name} ended: {(self.dir / f'{name}.log').read_text()[-2000:]}"
        try:
            status = self.ctl("--timeout", "2", "status", json_output=True)
        except AssertionError:
            return False
        return sum(agent["connected"] for agent in status["agents"]) == 6
