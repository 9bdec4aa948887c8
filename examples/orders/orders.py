"""Tests and applies the project, appends the events of three orders, and prints the events that Daybook derives."""

import datetime
import os
import pathlib
import subprocess
import time

import httpx
import psycopg

PROJECT = pathlib.Path(__file__).with_name("project")
WAIT_SECONDS_MAX = 60
# The stream, the type, and the seconds in which an order must be paid.
EVENTS = [
    ("order-1", "OrderPlaced", 3600),
    ("order-2", "OrderPlaced", 2),
    ("order-1", "OrderPaid", None),
    ("order-2", "OrderPacked", None),
    ("order-1", "OrderPacked", None),
    ("order-3", "OrderPlaced", 3600),
]
DERIVED = "SELECT stream, type, metadata #>> '{cause,key}' FROM events() WHERE metadata ? 'cause' ORDER BY stream"

http = httpx.Client(base_url=f"http://{os.environ.get('DAYBOOK_HTTP', '127.0.0.1:2113')}/streams", timeout=30, trust_env=False)
sql = psycopg.connect(f"postgresql://orders@{os.environ.get('DAYBOOK_SQL', '127.0.0.1:5433')}/daybook", autocommit=True)


def main():
    for command in ("test", "apply"):
        subprocess.run([os.environ.get("DAYBOOK", "daybook"), command, PROJECT], check=True)

    for stream, event_type, seconds in EVENTS:
        data = {"pay_by": (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)).isoformat()} if seconds else {}
        http.post(stream, json={"expected": "any", "events": [{"type": event_type, "data": data}]}).raise_for_status()

    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while len(derived := sql.execute(DERIVED).fetchall()) < 2 and time.monotonic() < deadline:
        time.sleep(0.1)

    for stream, event_type, cause in derived:
        print(f"{stream}: {event_type}, caused by {cause}")
    assert derived == [("dispatch-1", "OrderReady", "order-1"), ("order-2", "OrderExpired", "order-2")]


if __name__ == "__main__":
    main()
