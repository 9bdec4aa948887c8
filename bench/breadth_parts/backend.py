"""Timers, webhooks and past rows. The peer is what a team builds in PostgreSQL: a table that is polled, an insert, and a history table."""

import http.server
import threading

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import WAIT_MS_MAX, System

TOKEN = "token-of-the-benchmark"
VERSIONS_PER_KEY = 10
CURRENT_ROW = "the current row in Daybook"
TAKE_TIMERS = "WITH due AS (DELETE FROM timers WHERE due <= now() RETURNING id) INSERT INTO fired SELECT id FROM due"
STORE_DELIVERY = "INSERT INTO deliveries VALUES (%s, %s) ON CONFLICT DO NOTHING"


class Receiver(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def backend(rows: Rows) -> None:
    """Timers, webhooks and past rows."""
    rows.start_servers()
    for declare in (incoming, outgoing, past_rows, timers):
        with rows.section():
            declare(rows)


def incoming(rows: Rows) -> None:
    """The peer only stores the request. The web service in front of it is not counted."""
    ours, theirs = rows.systems
    check = "check = $$ hmac(body, secret, 'sha256') IS NOT NULL $$, secret = 'of-the-benchmark'"
    rows.prepare(theirs.run, "CREATE TABLE deliveries (id text PRIMARY KEY, body jsonb)")

    def deliveries(name: str, options: str, query: str) -> None:
        rows.prepare(ours.run, f"CREATE SOURCE from_{name} FROM WEBHOOK (topic = 'with_{name}', id_field = 'id', {options})")
        rows.compare(f"webhook_in_{name}", lambda: ours.each(lambda n: ours.http("POST", f"/webhooks/from_{name}{query}", {"id": n})),
                     lambda: theirs.each(lambda n: theirs.prepared(STORE_DELIVERY, [f"{name}{n}", f'{{"id": {n}}}'])))

    deliveries("token", f"token = '{TOKEN}'", f"?token={TOKEN}")
    deliveries("check", check, "")


def outgoing(rows: Rows) -> None:
    """The peer only reads and deletes the rows of an outbox, one at a time. The worker that sends them is not counted."""
    ours, theirs = rows.systems
    count = rows.fixed(2000, smoke=20)
    receiver = rows.resources.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
    rows.prepare(threading.Thread(target=receiver.serve_forever, daemon=True).start)
    rows.at_end(receiver.shutdown)
    rows.define("CREATE TABLE calls (id int PRIMARY KEY, url text, body jsonb)",
                f"INSERT INTO calls SELECT n, 'http://127.0.0.1:{receiver.server_port}/', to_jsonb(n) FROM generate_series(1, {count}) n")

    def send() -> None:
        ours.run("CREATE SINK notify FROM calls INTO WEBHOOK (format = 'request', allow_networks = '127.0.0.1', concurrency = 4)",
                 f"WAIT FOR SINK notify TIMEOUT {WAIT_MS_MAX}")

    def take() -> None:
        for number in range(count):
            theirs.prepared("DELETE FROM calls WHERE id = %s RETURNING url, body", [number + 1])

    rows.compare("webhook_out_row_url", lambda: ours.once(send, count), lambda: theirs.once(take, count))


def past_rows(rows: Rows) -> None:
    ours, theirs = rows.systems
    keys = rows.scaled(1_000_000)
    size = label(keys * VERSIONS_PER_KEY)
    lsns: list[int] = []

    def fill() -> None:
        ours.run("CREATE TABLE tickets (id int PRIMARY KEY, status int, title text) WITH (history = 'all')")
        for status in range(VERSIONS_PER_KEY):
            ours.run(f"UPDATE tickets SET status = {status}" if status else f"INSERT INTO tickets SELECT n, 0, md5(n::text) FROM generate_series(1, {keys}) n")
            lsns.append(int(str(ours.run("SHOW daybook.lsn")[0][0])))
        ours.run("SELECT * FROM row_versions(tickets) WHERE id = 1")

    def fill_peer() -> None:
        theirs.run("CREATE TABLE versions (id int, status int, title text, lsn bigint)")
        for status, lsn in enumerate(lsns):
            theirs.run(f"INSERT INTO versions SELECT n, {status}, md5(n::text), {lsn} FROM generate_series(1, {keys}) n")
        theirs.run("ALTER TABLE versions ADD PRIMARY KEY (id, lsn)", "VACUUM ANALYZE versions")

    def past(n: int) -> list[object]:
        return [lsns[n % (VERSIONS_PER_KEY - 1)], key(n)]

    def key(n: int) -> int:
        return n * 7919 % keys + 1

    def our_past() -> Cost:
        return ours.each(lambda n: ours.prepared("SELECT * FROM tickets AS OF LSN %s WHERE id = %s", past(n)))

    rows.prepare(fill)
    rows.warm_up()
    rows.compare(f"past_row_{size}_to_current", our_past, lambda: ours.each(lambda n: ours.prepared("SELECT * FROM tickets WHERE id = %s", [key(n)])), CURRENT_ROW)
    rows.prepare(fill_peer)
    rows.compare(f"past_row_{size}", our_past,
                 lambda: theirs.each(lambda n: theirs.prepared("SELECT id, status, title FROM versions WHERE lsn <= %s AND id = %s ORDER BY lsn DESC LIMIT 1", past(n))))
    rows.compare(f"versions_of_key_{size}", lambda: ours.each(lambda n: ours.prepared("SELECT * FROM row_versions(tickets) WHERE id = %s", [key(n)])),
                 lambda: theirs.each(lambda n: theirs.prepared("SELECT * FROM versions WHERE id = %s", [key(n)])))


def timers(rows: Rows) -> None:
    ours, theirs = rows.systems
    waiting, due = rows.scaled(2_000_000), rows.scaled(100_000)

    def add(system: System, count: int, delay: str) -> None:
        system.run(f"INSERT INTO timers SELECT n, now() + INTERVAL '{delay}' + n * INTERVAL '1 microsecond' FROM generate_series(1, {count}) n")
        system.run(f"WAIT FOR SINK fire TIMEOUT {WAIT_MS_MAX}" if system is ours else TAKE_TIMERS)

    rows.define("CREATE TABLE timers (id int, due timestamptz)")
    rows.prepare(theirs.run, "CREATE INDEX ON timers (due)", "CREATE TABLE fired (id int)")
    rows.prepare(ours.run, "CREATE SINK fire FROM (SELECT id FROM timers WHERE due <= now()) INTO TOPIC (topic = 'fired', mode = 'append')")
    for system in rows.systems:
        rows.prepare(add, system, waiting, "30 days")
    rows.prepare(theirs.warm_up, "timers")
    rows.compare(f"idle_second_{label(waiting)}_timers", ours.idle_second, theirs.idle_second)
    rows.once(f"timer_among_{label(waiting)}", lambda system: add(system, due, "-1 second"), due)
