"""One UPDATE with its delivery to all subscribers. The peer is a trigger with NOTIFY.

The subscribers are plain sockets that one thread reads, because 500 real clients would use more processor time than the servers.
"""

import functools
import resource
import selectors
import socket
import threading
import urllib.parse
from collections.abc import Callable
from typing import NamedTuple

from harness import WAIT_SECONDS_MAX, wait_until

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows
from breadth_parts.method.systems import Daybook, System

QUERY = "SELECT * FROM scores WHERE id = 1"
# A value of the row. Its occurrences in the received bytes count the deliveries.
MARK = "marked"
OPEN_FILES = 8192
PROTOCOL_VERSION_3 = b"\0\3\0\0"
READY_FOR_QUERY = b"Z\0\0\0\5I"


class Costs(NamedTuple):
    opening: Cost
    change: Cost


def subscribe(rows: Rows) -> None:
    """The delivery of a change to subscribers, compared with NOTIFY."""
    rows.prepare(allow_open_files)
    rows.start_servers()
    rows.define("CREATE TABLE scores (id int PRIMARY KEY, points int, mark text)", f"INSERT INTO scores VALUES (1, 0, '{MARK}')")
    rows.prepare(
        rows.theirs.run,
        """CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM pg_notify('scores', to_json(new)::text); RETURN NULL; END $$""",
        "CREATE TRIGGER tell AFTER UPDATE ON scores FOR EACH ROW EXECUTE FUNCTION tell()",
    )
    for count in (1, rows.fixed(500, smoke=3)):
        peer = functools.cache(functools.partial(measure_notify, rows.theirs, count))
        for way, connect in {"sql": subscribe_with_sql, "http": subscribe_with_http}.items():
            with rows.section():
                deliveries(rows, way, Subscribers(rows.ours, functools.partial(connect, rows.ours), count), peer)


def deliveries(rows: Rows, way: str, subscribers: Subscribers, peer: Callable[[], Costs]) -> None:
    count = subscribers.count
    rows.at_end(subscribers.close)
    if count == 1:
        rows.prepare(subscribers.open)
    else:
        name = f"{way}_open_each_of_{count}"
        rows.compare(name, subscribers.measure_opening, lambda: peer().opening, "PostgreSQL with LISTEN")
        rows.unless_selected(name, subscribers.open)
    rows.compare(f"{way}_change_to_{count}", subscribers.measure_change, lambda: peer().change, "PostgreSQL with NOTIFY")


def measure_notify(postgres: System, count: int) -> Costs:
    subscribers = Subscribers(postgres, functools.partial(listen, postgres), count)
    try:
        return Costs(subscribers.measure_opening(), subscribers.measure_change())
    finally:
        subscribers.close()


class Subscribers:
    def __init__(self, system: System, connect: Callable[[], socket.socket], count: int) -> None:
        self.system = system
        self.connect = connect
        self.count = count
        self.sockets: list[socket.socket] = []
        self.marks = 0
        self.is_closed = False
        self.reader = threading.Thread(target=self.read, daemon=True)

    def measure_opening(self) -> Cost:
        return self.system.once(self.open, self.count)

    def measure_change(self) -> Cost:
        return self.system.paced(self.change, per_second=200, count=200 if self.count == 1 else 20)

    def open(self) -> None:
        self.sockets.extend(self.connect() for _ in range(self.count))
        self.reader.start()
        # Only Daybook starts with the present row.
        if isinstance(self.system, Daybook):
            self.wait_for(self.count)

    def change(self, n: int) -> None:
        # Daybook sends the old and the new row.
        marks_per_subscriber = 2 if isinstance(self.system, Daybook) else 1
        expected = self.marks + self.count * marks_per_subscriber
        self.system.prepared("UPDATE scores SET points = points + 1 WHERE id = 1")
        self.wait_for(expected)

    def wait_for(self, marks: int) -> None:
        wait_until(lambda: f"{marks} rows for the subscribers; {self.marks} have arrived", lambda: self.marks >= marks, pause_seconds=0.005)

    def read(self) -> None:
        with selectors.DefaultSelector() as selector:
            for connection in self.sockets:
                selector.register(connection, selectors.EVENT_READ, connection)
            while not self.is_closed:
                for key, _ in selector.select(0.1):
                    received = key.data.recv(2**16)
                    self.marks += received.count(MARK.encode())
                    if not received:
                        selector.unregister(key.data)

    def close(self) -> None:
        self.is_closed = True
        if self.reader.is_alive():
            self.reader.join()
        for connection in self.sockets:
            connection.close()


def subscribe_with_http(daybook: Daybook) -> socket.socket:
    host, port = daybook.server.http.split(":")
    connection = socket.create_connection((host, int(port)))
    connection.sendall(f"GET /sql/subscribe?query={urllib.parse.quote(QUERY)} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    return connection


def subscribe_with_sql(daybook: Daybook) -> socket.socket:
    return send_statement(daybook, f"SUBSCRIBE ({QUERY})")


def listen(postgres: System) -> socket.socket:
    connection = send_statement(postgres, "LISTEN scores")
    wait_until_ready(connection)
    return connection


def send_statement(system: System, statement: str) -> socket.socket:
    """Opens a SQL session and sends the statement, but does not read its answer."""
    url = urllib.parse.urlsplit(system.url)
    connection = socket.create_connection((url.hostname, url.port or 0), WAIT_SECONDS_MAX)
    connection.sendall(with_length(PROTOCOL_VERSION_3 + f"user\0{url.username}\0database\0{url.path[1:]}\0\0".encode()))
    wait_until_ready(connection)
    connection.sendall(b"Q" + with_length(f"{statement}\0".encode()))
    return connection


def with_length(message: bytes) -> bytes:
    return (len(message) + 4).to_bytes(4) + message


def wait_until_ready(connection: socket.socket) -> None:
    received = b""
    while not received.endswith(READY_FOR_QUERY):
        piece = connection.recv(4096)
        if not piece:
            raise RuntimeError(f"the server has closed the session after {received!r}")
        received += piece


def allow_open_files() -> None:
    """The servers inherit this limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(OPEN_FILES, hard)), hard))
