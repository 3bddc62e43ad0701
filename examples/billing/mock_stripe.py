#!/usr/bin/env python3
"""A mock of Stripe's payment intents on 127.0.0.1. Usage: mock_stripe.py [PORT]

It declines the card pm_card_declined and charges any other. It reports a charge three times: an
event, the same event again, and a second event. For pm_card_early, it does so before it responds.
"""

import hmac
import json
import sys
import threading
import time
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl

API_KEY = "sk_test_fake"
WEBHOOK_SECRET = b"whsec_fake"

Json = dict[str, Any]
endpoint = {"url": "http://127.0.0.1:9865/v1/hooks/stripe"}
responses: dict[str, tuple[int, Json]] = {}  # By idempotency key
lock = threading.Lock()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def notify(intent: Json) -> None:
    first, second = (f"evt_{uuid.uuid4().hex}" for _ in range(2))
    for event_id in (first, first, second):
        event = {"id": event_id, "type": "payment_intent.succeeded", "data": {"object": intent}}
        body, now = json.dumps(event), int(time.time())
        signature = hmac.digest(WEBHOOK_SECRET, f"{now}.{body}".encode(), "sha256").hex()
        headers = {"Content-Type": "application/json"}
        headers["Stripe-Signature"] = f"t={now},v1={signature}"
        opener.open(urllib.request.Request(endpoint["url"], body.encode(), headers), timeout=30)
    print("reported", intent["metadata"].get("payment"), flush=True)


def violated_rule(form: dict[str, str]) -> str:
    """Why Stripe would refuse to create and confirm this payment intent, or an empty string."""
    for name in ("amount", "currency", "payment_method", "confirm"):
        if name not in form:
            return f"{name} is required"
    if not (form["amount"].isdigit() and 50 <= int(form["amount"]) <= 99_999_999):
        return "amount must be an integer from 50 to 99999999"
    never_redirects = form.get("automatic_payment_methods[allow_redirects]") == "never"
    if not (form.get("off_session") == "true" or "return_url" in form or never_redirects):
        return "confirm requires return_url or off_session"
    if not (form["payment_method"].startswith("pm_card_") or "customer" in form):
        return "a saved card requires its customer"
    return ""


def charge(form: dict[str, str]) -> tuple[int, Json]:
    if message := violated_rule(form):
        print("refused:", message, flush=True)
        return 400, {"error": {"type": "invalid_request_error", "message": message}}
    if form["payment_method"] == "pm_card_declined":
        print("declined", form["amount"], flush=True)
        return 402, {"error": {"type": "card_error", "code": "card_declined"}}
    print("charged", form["amount"], flush=True)
    return 200, {
        "id": f"pi_{uuid.uuid4().hex}",
        "status": "succeeded",
        "amount_received": int(form["amount"]),
        "currency": form["currency"],
        "metadata": {name[9:-1]: it for name, it in form.items() if name.startswith("metadata[")},
    }


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()))
        if self.headers["Authorization"] != f"Bearer {API_KEY}":
            self.respond(401, {"error": {"message": "invalid API key"}})
        elif self.headers.get_content_type() != "application/x-www-form-urlencoded":
            self.respond(400, {"error": {"message": "the body must be a form"}})
        elif self.path == "/v1/webhook_endpoints":
            endpoint["url"] = form["url"]
            self.respond(200, endpoint)
        elif self.path == "/v1/payment_intents":
            self.create_intent(form)
        else:
            self.respond(404, {"error": {"message": "unknown path"}})

    def create_intent(self, form: dict[str, str]) -> None:
        key = self.headers["Idempotency-Key"] or uuid.uuid4().hex
        with lock:
            if key not in responses:
                responses[key] = charge(form)
        status, body = responses[key]
        early = status == 200 and form["payment_method"] == "pm_card_early"
        if early:
            notify(body)
        self.respond(status, body)
        if status == 200 and not early:
            notify(body)

    def respond(self, status: int, body: Json) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, format: str, *args: Any) -> None:
        pass


if __name__ == "__main__":
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 12111
    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
