"""HTTP and SMTP servers on the loopback interface that keep what they receive."""

import email
import email.policy
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from coord.testing.local_cluster import free_base_port


@contextmanager
def http_inbox():
    inbox = SimpleNamespace(messages=[], pings=0, status=200)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            inbox.messages.append(json.loads(body))
            self.send_response_only(inbox.status)
            self.end_headers()

        def do_GET(self):
            inbox.pings += 1
            self.send_response_only(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        inbox.url = f"http://127.0.0.1:{server.server_port}/hunter2"
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield inbox
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def smtp_inbox():
    pytest.importorskip("apprise")
    controller = pytest.importorskip("aiosmtpd.controller")
    port = free_base_port(1) + 11
    url = f"mailto://127.0.0.1:{port}?from=coord@example.org&to=ops@example.org"
    inbox = SimpleNamespace(messages=[], url=url)

    class Handler:
        async def handle_DATA(self, server, session, envelope):
            mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
            inbox.messages.append(f"{mail['subject']}\n{mail.get_body('plain').get_content()}")
            return "250 OK"

    server = controller.Controller(
        Handler(), "127.0.0.1", port, ready_timeout=60, auth_require_tls=False
    )  # it rejects every login
    server.start()
    try:
        yield inbox
    finally:
        server.stop()
