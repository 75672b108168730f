"""What notifications are sent to: an HTTP receiver that responds as configured, and a mail server."""

import contextlib
import http.server
import json
import threading
import time

from aiosmtpd.controller import Controller

from harness import free_port


class Webhook:
    """`answers`: what the next requests get, each a status, a status with Retry-After, "hang", or "late", which is 200
    after the sender has hung up; then 200. Ends of alerts always get 200."""

    def __init__(self, answers=()):
        self.answers = list(answers)
        self.seen = []
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                is_end = body.get("event_action") == "resolve" or "/close?" in self.path
                answer = receiver.answers.pop(0) if receiver.answers and not is_end else 200
                receiver.seen.append((time.monotonic(), self.path, answer, body))
                if answer == "hang":
                    time.sleep(60)
                    return
                if answer == "late":
                    with contextlib.suppress(OSError):
                        self.rfile.read()
                        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                    return
                status, pause = answer if isinstance(answer, tuple) else (answer, None)
                self.send_response(status)
                if pause:
                    self.send_header("retry-after", str(pause))
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def taken(self):
        """Bodies of the requests that were answered with success."""
        return [body for _, _, answer, body in self.seen if answer == 200]

    def bodies(self):
        return [body for _, _, _, body in self.seen]

    def triggers(self):
        """Alerts that PagerDuty was sent, answered or not."""
        return [body for _, _, _, body in self.seen if body.get("event_action") == "trigger"]

    def stop(self):
        self.server.shutdown()


class Mail:
    """Refuses receivers at gone.example.com."""

    def __init__(self):
        self.seen = []
        port = free_port("127.0.0.1")
        self.controller = Controller(self, hostname="127.0.0.1", port=port)
        self.controller.start()
        self.url = f"smtp://127.0.0.1:{port}?tls=none"

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.endswith("@gone.example.com"):
            return "550 no such person"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        self.seen.append((envelope.rcpt_tos, envelope.content.decode()))
        return "250 taken"

    def stop(self):
        self.controller.stop()
