#!/usr/bin/env bash
# HAProxy: a new process sends clients to a server whose health check has never passed.
#
# Expected: with `check` and `rise 1`, a server gets clients after its first successful check.
# Happens:  every server starts as healthy, and stays so until its first check has failed. That takes as long as the check does.
# Seen:     2026-12-27, HAProxy 2.6.12-1+deb12u3 (Debian 12):
#             while the first check waits for its answer: passes data
#             after that check was answered with 503: refused
# Matters:  if this check is what keeps the old region from writing, each start and each reload of the proxy lets writers in.
#           Rejecting clients for a fixed time after the start does not help on an overloaded host.
# The mesh: examples/postgres-haproxy.cfg uses a server only after its check has set a variable
#           (tests/deploy/test_proxy.py: test_nobody_passes_before_the_first_check_has_ended).
set -euo pipefail

packages="haproxy=2.6.12-1+deb12u3 liblua5.3-0=5.3.6-2 libopentracing-c-wrapper0=1.1.3-3+b1 libopentracing1=1.6.0-4"

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
# shellcheck disable=SC2086 # one word a package
apt-get download $packages >apt.log 2>&1 || { cat apt.log; echo "cannot run: needs Debian 12 on amd64, with package lists"; exit 2; }
for package in *.deb; do dpkg-deb -x "$package" root; done

LD_LIBRARY_PATH=$(echo "$dir"/root/usr/lib/*-linux-gnu) python3 - root/usr/sbin/haproxy <<'PYTHON'
import http.server, socket, subprocess, sys, threading, time

haproxy = sys.argv[1]
asked, answers = threading.Event(), threading.Event()


class Check(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        asked.set()
        answers.wait()
        self.send_response(503)
        self.end_headers()

    def log_message(self, *_):
        pass


def echo(connection):
    while data := connection.recv(100):
        connection.sendall(data)


def serve(listener):
    while True:
        threading.Thread(target=echo, args=(listener.accept()[0],), daemon=True).start()


def passes():
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=5) as session:
            session.sendall(b"write")
            return session.recv(5) == b"write"
    except OSError:
        return False


check = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Check)
threading.Thread(target=check.serve_forever, daemon=True).start()
server = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=serve, args=(server,), daemon=True).start()
with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
with open("haproxy.cfg", "w") as config:
    config.write(f"""
defaults
  mode tcp
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  timeout check 1m
listen database
  bind 127.0.0.1:{port}
  option httpchk GET /
  default-server inter 100ms fall 1 rise 1
  server one 127.0.0.1:{server.getsockname()[1]} check port {check.server_port}
""")

process = subprocess.Popen([haproxy, "-f", "haproxy.cfg"], stderr=open("haproxy.log", "w"))
try:
    if not asked.wait(30):
        print("cannot run: HAProxy makes no check")
        sys.exit(2)
    time.sleep(2)
    before = passes()
    answers.set()
    time.sleep(2)
    after = passes()
finally:
    process.terminate()
    process.wait(10)

print(subprocess.run([haproxy, "-v"], capture_output=True, text=True).stdout.splitlines()[0])
print(f"while the first check waits for its answer: {'passes data' if before else 'refused'}")
print(f"after that check was answered with 503: {'passes data' if after else 'refused'}")
if (before, after) != (True, False):
    sys.exit("CHANGED: expected a client to pass only until the first check has ended")
PYTHON
