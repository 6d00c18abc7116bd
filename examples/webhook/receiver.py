"""Receives walpost's webhooks, verifies their signatures, and prints each event.

pip install standardwebhooks
WEBHOOK_SECRET=whsec_... python receiver.py 8080
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from standardwebhooks import Webhook, WebhookVerificationError


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        try:
            verifier = Webhook(os.environ["WEBHOOK_SECRET"])
            verifier.verify(body, dict(self.headers), json_parse=False)
        except WebhookVerificationError:
            # With 400, a wrong secret would make each event a dead letter.
            self.answer(401)
            return
        # A real service commits its work here, and skips an ID that it has seen.
        key = unquote(self.headers.get("walpost-key", ""))
        print(f"{self.headers['id']} {key!r} {body.decode()!r}\n", end="", flush=True)
        self.answer(200)

    def answer(self, status: int) -> None:
        self.send_response_only(status)
        self.send_header("content-length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    # The relay opens up to 64 connections at once.
    request_queue_size = 128


if __name__ == "__main__":
    server = Server(("127.0.0.1", int(sys.argv[1])), Handler)
    print(f"listening on http://127.0.0.1:{server.server_port}", file=sys.stderr)
    server.serve_forever()
