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
START = datetime.datetime(2026, 3, 1, 10, tzinfo=datetime.UTC)
# The minute, the stream and the type. The last event lets the watermark pass the first hour.
EVENTS = [
    (0, "order-1", "OrderPlaced"),
    (1, "order-2", "OrderPlaced"),
    (10, "order-1", "OrderPaid"),
    (20, "order-2", "OrderPacked"),
    (30, "order-1", "OrderPacked"),
    (70, "order-3", "OrderPlaced"),
]

http = httpx.Client(base_url=f"http://{os.environ.get('DAYBOOK_HTTP', '127.0.0.1:2113')}/streams", timeout=30, trust_env=False)
sql = psycopg.connect(f"postgresql://orders@{os.environ.get('DAYBOOK_SQL', '127.0.0.1:5433')}/daybook", autocommit=True)


def main():
    for command in ("test", "apply"):
        subprocess.run([os.environ.get("DAYBOOK", "daybook"), command, PROJECT], check=True)

    for minute, stream, event_type in EVENTS:
        data = {"at": (START + datetime.timedelta(minutes=minute)).isoformat()}
        http.post(stream, json={"expected": "any", "events": [{"type": event_type, "data": data}]}).raise_for_status()

    # The watermark advances once a second.
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not sql.execute("SELECT stream FROM unpaid").fetchall() and time.monotonic() < deadline:
        time.sleep(0.1)

    for sink in ("dispatch", "expire"):
        sql.execute(f"WAIT FOR SINK {sink}")
    derived = sql.execute("SELECT stream, type, metadata #>> '{cause,key}' FROM events() WHERE category <> 'order' ORDER BY stream").fetchall()
    for stream, event_type, cause in derived:
        print(f"{stream}: {event_type}, caused by {cause}")
    assert derived == [("dispatch-1", "OrderReady", "order-1"), ("expiry-2", "OrderExpired", "order-2")]


if __name__ == "__main__":
    main()
