"""The first load of each sink, and single changes. The work of the target is not counted.

A load is compared with a query for the rows as JSON, and a change with an UPDATE that PostgreSQL sends to pg_recvlogical.
"""

import base64
import functools
import http.server
import os
import signal
import threading
from collections.abc import Callable
from typing import NamedTuple

from harness import Server, end, install, start, wait_until
from measure import servers

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import WAIT_MS_MAX, Postgres, System
from breadth_parts.shop import COLUMNS_WITHOUT_KEY, define_orders

WITH_READER = "PostgreSQL with a logical reader"
WEBHOOK_SECRET = "whsec_" + base64.b64encode(b"secret-of-the-benchmark-01234567").decode()


class Sink(NamedTuple):
    name: str
    table: str
    row_count: int
    # Starts the target, and returns the text after INTO.
    start_target: Callable[[Rows], str]
    has_changes: bool = True


class PeerCosts(NamedTuple):
    """Each is measured once for all sinks."""

    load: Callable[[], Cost]
    change: Callable[[], Cost]


def sinks(rows: Rows) -> None:
    """Loads and changes of sinks, without the work of their targets."""
    ours, theirs = rows.systems
    count = rows.scaled(50_000)
    few = rows.fixed(2000, smoke=100)
    peer = PeerCosts(
        load=functools.cache(lambda: theirs.once(lambda: theirs.session.execute("SELECT to_json(o) FROM orders o"), count)),
        change=functools.cache(lambda: measure_with_logical_reader(theirs)),
    )
    rows.start_servers()
    define_orders(rows, count)
    define_orders(rows, few, table="few")
    rows.prepare(ours.run, f"CREATE TABLE log ({COLUMNS_WITHOUT_KEY})", "INSERT INTO log SELECT * FROM orders")
    rows.warm_up("orders", "few")

    rows.compare("none_change", lambda: measure_changes(ours, "orders"), peer.change, WITH_READER)
    for sink in (
        Sink("postgres", "orders", count, start_postgres),
        Sink("redis", "orders", count, start_valkey),
        Sink("topic", "orders", count, lambda rows: "TOPIC (topic = 'copy')"),
        Sink("files", "log", count, lambda rows: f"FILES (path = '{ours.files}/out')", has_changes=False),
        Sink("webhook", "few", few, start_webhook_receiver),
    ):
        with rows.section():
            one_sink(rows, sink, peer)


def one_sink(rows: Rows, sink: Sink, peer: PeerCosts) -> None:
    ours = rows.ours
    target = functools.cache(lambda: sink.start_target(rows))
    wait = f"WAIT FOR SINK to_{sink.name} TIMEOUT {WAIT_MS_MAX}"
    write = f"UPDATE {sink.table} SET total = total + 1 WHERE id = 1"

    def load() -> None:
        ours.run(f"CREATE SINK to_{sink.name} FROM {sink.table} INTO {target()}", wait)

    def elapsed(*statements: str) -> Cost:
        elapsed_s = ours.each(lambda n: ours.run(*statements), count_max=8).elapsed_s
        return Cost(elapsed_s, elapsed_s)

    rows.prepare(target)
    rows.at_end(lambda: ours.run(f"DROP SINK IF EXISTS to_{sink.name}"))
    name = f"{sink.name}_load_{label(sink.row_count)}"
    rows.compare(name, lambda: ours.once(load, sink.row_count), peer.load, "PostgreSQL's to_json")
    rows.unless_selected(name, load)
    if sink.has_changes:
        rows.prepare(ours.calibrate)
        rows.compare(f"{sink.name}_change", lambda: measure_changes(ours, sink.table), peer.change, WITH_READER)
        rows.compare(f"{sink.name}_write_and_wait_wall", lambda: elapsed(write, wait), lambda: elapsed(write), "the write alone")


def measure_changes(system: System, table: str) -> Cost:
    update = f"UPDATE {table} SET total = total + 1 WHERE id = %s"
    return system.paced(lambda n: system.prepared(update, [n + 1]), per_second=50, count=100)


def measure_with_logical_reader(postgres: System) -> Cost:
    postgres.run("CREATE PUBLICATION changes FOR TABLE orders", "SELECT pg_create_logical_replication_slot('changes', 'pgoutput')")
    options = ["-o", "proto_version=1", "-o", "publication_names=changes"]
    reader = start([servers.Postgres.program("pg_recvlogical"), "-d", postgres.url, "-S", "changes", "--start", "-n", *options, "-f", os.devnull])
    try:
        wait_until("the start of pg_recvlogical", lambda: postgres.run("SELECT 1 FROM pg_replication_slots WHERE active"))
        return measure_changes(postgres, "orders")
    finally:
        end(reader, signal.SIGKILL)


def start_postgres(rows: Rows) -> str:
    target = Postgres(rows.options, rows.data / "target")
    target.start()
    return f"POSTGRES (connection = '{target.url}?sslmode=disable')"


def start_valkey(rows: Rows) -> str:
    program = install.conda("valkey-server=9.1") / "bin" / "valkey-server"
    valkey = Server(rows.data / "valkey")
    valkey.spawn(program, "--bind", "127.0.0.1", "--port", valkey.port, "--save", "")
    return f"REDIS (url = 'redis://127.0.0.1:{valkey.port}')"


def start_webhook_receiver(rows: Rows) -> str:
    receiver = rows.resources.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), WebhookHandler))
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    rows.resources.callback(receiver.shutdown)
    return f"WEBHOOK (url = 'http://127.0.0.1:{receiver.server_port}/', secret = '{WEBHOOK_SECRET}')"


class WebhookHandler(http.server.BaseHTTPRequestHandler):
    """Accepts every request, and keeps the connection open."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
