"""Tests and applies the project, and plays a shop with three orders, its payment provider, and a carrier that fails twice."""

import datetime
import hmac
import http.server
import json
import os
import pathlib
import secrets
import subprocess
import threading
import time

import httpx
import psycopg

HERE = pathlib.Path(__file__).parent
WAIT_SECONDS_MAX = 60
SECRET = secrets.token_hex(16)
# The stream, the type, and the seconds in which an order must be paid.
EVENTS = [
    ("order-1", "OrderPlaced", 3600),
    ("order-2", "OrderPlaced", 2),
    ("order-2", "OrderPacked", None),
    ("order-1", "OrderPacked", None),
    ("order-3", "OrderPlaced", 3600),
]
DERIVED = "SELECT stream, type, metadata #>> '{cause,key}' FROM events() WHERE metadata ? 'cause' ORDER BY stream"

daybook = httpx.Client(base_url=f"http://{os.environ.get('DAYBOOK_HTTP', '127.0.0.1:2113')}", timeout=30, trust_env=False)
sql = psycopg.connect(f"postgresql://orders@{os.environ.get('DAYBOOK_SQL', '127.0.0.1:5433')}/daybook", autocommit=True)
attempts: list[tuple[str, int]] = []


class Carrier(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        status = 503 if len(attempts) < 2 else 200
        self.send_response(status)
        self.end_headers()
        attempts.append((self.path, status))

    def log_message(self, *_: object) -> None:
        pass


def report_payment(order: str) -> None:
    body = json.dumps({"id": "p1", "order": order}).encode()
    headers = {"x-signature": hmac.digest(SECRET.encode(), body, "sha256").hex()}
    print("provider:", daybook.post("/webhooks/provider", content=body, headers=headers).raise_for_status().text)


def main():
    for command in ("test", "apply"):
        subprocess.run([os.environ.get("DAYBOOK", "daybook"), command, HERE / "project"], check=True)

    carrier = http.server.HTTPServer(("127.0.0.1", 0), Carrier)
    threading.Thread(target=carrier.serve_forever, daemon=True).start()
    webhooks = psycopg.sql.SQL((HERE / "webhooks.sql").read_text())
    sql.execute(webhooks.format(secret=SECRET, carrier=f"http://127.0.0.1:{carrier.server_port}"))

    for stream, event_type, seconds in EVENTS:
        data = {"pay_by": (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)).isoformat()} if seconds else {}
        daybook.post(f"/streams/{stream}", json={"expected": "any", "events": [{"type": event_type, "data": data}]}).raise_for_status()
    report_payment("order-1")
    report_payment("order-1")

    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while (len(derived := sql.execute(DERIVED).fetchall()) < 3 or len(attempts) < 3) and time.monotonic() < deadline:
        time.sleep(0.1)

    for stream, event_type, cause in derived:
        print(f"{stream}: {event_type}, caused by {cause}")
    for path, status in attempts:
        print(f"carrier: {status} for {path}")
    assert derived == [("dispatch-1", "OrderReady", "order-1"), ("order-1", "OrderPaid", "payment-p1"), ("order-2", "OrderExpired", "order-2")]
    assert attempts == [("/parcels/dispatch-1", status) for status in (503, 503, 200)]


if __name__ == "__main__":
    main()
