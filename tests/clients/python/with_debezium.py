"""Runs Debezium and a Daybook source on one PostgreSQL. Their records must match except for intended differences, and
Debezium's transformation must accept ours."""

import json
import os
import pathlib
import subprocess
import tempfile
import threading
import time

import confluent_kafka
import psycopg

from harness import Postgres, end_all, install, start
from scenario import PATIENCE_S, Wrong, equal, main, scenario, that

# Includes starting a JVM, compiling, and copying a table.
ENGINE_PATIENCE_S = 4 * PATIENCE_S
# The last row of every scenario.
LAST = 999

TABLES = """
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE TABLE every (id int PRIMARY KEY, i2 smallint, i8 bigint, f4 real, f8 double precision, n numeric, b boolean, t text, v varchar(9), e mood,
    u uuid, j jsonb, x bytea, ai int[], ta text[], d date, tm time, ts timestamp, tstz timestamptz, iv interval, m money, bi bit(3), long text);
CREATE TABLE whole (id int PRIMARY KEY, n int, long text); ALTER TABLE whole REPLICA IDENTITY FULL;
INSERT INTO every VALUES (1, -32768, 9223372036854775807, 1.5, 0.1, 12345678901234567890.123, true, 'ünï "q"', 'v', 'happy',
    'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a": [1, null]}', '\\x00ff', '{1,NULL}', '{"a b",NULL}', '2026-01-31', '12:30:00.5',
    '2026-01-31 12:00:00.25', '2026-01-31 12:00+02', '1 day 02:00', 12.5, B'101', (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i));
INSERT INTO every (id) VALUES (2);
INSERT INTO whole SELECT 1, 0, long FROM every WHERE id = 1;
"""
CHANGES = [
    "INSERT INTO every SELECT 3, i2, i8, f4, f8, n, b, t, v, e, u, j, x, ai, ta, d, tm, ts, tstz, iv, m, bi, long FROM every WHERE id = 1",
    "UPDATE every SET i2 = 7 WHERE id = 1",
    "UPDATE whole SET n = n + 1",
    "BEGIN; UPDATE every SET t = 'a' WHERE id = 2; INSERT INTO whole VALUES (2, 2, 'short'); UPDATE every SET t = 'b' WHERE id = 2; COMMIT",
    "UPDATE every SET id = 4 WHERE id = 3",
    "DELETE FROM every WHERE id = 2",
    "DELETE FROM whole WHERE id = 1",
    "TRUNCATE whole",
    f"INSERT INTO every (id) VALUES ({LAST})",
    f"INSERT INTO whole VALUES ({LAST}, 0, '')",
]
# Debezium has its own format for these types. Daybook uses PostgreSQL's text format.
OWN_TEXT = {"iv": "1 day 02:00:00", "m": "$12.50", "bi": "101"}
# Written with a Z although they have no time zone.
ZONELESS = {"d", "tm", "ts"}
UNCHANGED = "__debezium_unavailable_value"
# Fields for the log position, the writer and the time.
OF_THE_WRITER = {"version", "sequence"}
OF_A_SNAPSHOT = {"snapshot", "txId", "lsn", "ts_ms", "ts_us", "ts_ns"}


class Beside:
    """A temporary PostgreSQL with a source, and the records of both systems."""

    lacks = {}

    def __init__(self, address, scenario):
        self.kafka, self.sql = address.split(",")
        self.source = f"{scenario}{time.time_ns():x}"
        self.data = tempfile.TemporaryDirectory(prefix="daybook-debezium-")
        # PostgreSQL runs as another user.
        os.chmod(self.data.name, 0o755)
        self.postgres = Postgres(f"{self.data.name}/postgres", "wal_level=logical", "fsync=off").start()
        self.upstream = psycopg.connect(host="127.0.0.1", port=self.postgres.port, user=self.postgres.user, dbname="postgres", autocommit=True)
        host, port = self.sql.rsplit(":", 1)
        self.db = psycopg.connect(host=host, port=int(port), user="ann", dbname="daybook", autocommit=True)
        self.upstream.execute(TABLES)

    def close(self):
        self.db.execute(f"DROP SOURCE IF EXISTS {self.source}")
        self.db.close()
        self.upstream.close()
        end_all()
        self.data.cleanup()

    def create_source(self, more=""):
        connection = f"host=127.0.0.1 port={self.postgres.port} user={self.postgres.user} dbname=postgres"
        self.db.execute(f"CREATE SOURCE {self.source} FROM POSTGRES (connection = '{connection}', heartbeat_interval_ms = 200{more})")
        end = time.monotonic() + PATIENCE_S
        while self.db.execute("SELECT state FROM daybook.sources WHERE name = %s", [self.source]).fetchone()[0] != "streaming":
            that(time.monotonic() < end, "the rows that were there are not copied")
            time.sleep(0.05)

    def change(self):
        for statement in CHANGES:
            self.upstream.execute(statement)

    def topic(self, table):
        return f"{self.source}.public.{table}"

    def records(self, table):
        """Key and value, as texts, up to the last row."""
        consumer = confluent_kafka.Consumer({"bootstrap.servers": self.kafka, "group.id": self.source})
        consumer.assign([confluent_kafka.TopicPartition(self.topic(table), 0, confluent_kafka.OFFSET_BEGINNING)])
        found, end = [], time.monotonic() + PATIENCE_S
        while not found or f'"id":{LAST}' not in (found[-1][0] or ""):
            that(time.monotonic() < end, f"{table}: only {len(found)} records came")
            message = consumer.poll(0.5)
            if message is not None and message.error() is None:
                found.append([part and part.decode() for part in (message.key(), message.value())])
        consumer.close()
        return found


class Debezium:
    """The Debezium engine on the same database, and its output."""

    def __init__(self, beside):
        properties = {
            "name": "beside", "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "offset.storage": "org.apache.kafka.connect.storage.MemoryOffsetBackingStore", "topic.prefix": beside.source,
            "database.hostname": "127.0.0.1", "database.port": beside.postgres.port, "database.user": beside.postgres.user,
            "database.password": "none", "database.dbname": "postgres", "slot.name": "debezium", "publication.name": "debezium",
            "key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false", "provide.transaction.metadata": "true",
            "decimal.handling.mode": "string", "time.precision.mode": "isostring", "interval.handling.mode": "string", "skipped.operations": "none",
        }
        file = pathlib.Path(beside.data.name) / "debezium.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        self.errors = open(f"{beside.data.name}/debezium.log", "w+", encoding="utf-8")
        self.process = start([*install.debezium(), "records", file], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.errors, text=True)
        self.found = {}
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            topic, key, value = line.rstrip("\n").split("\t", 2)
            self.found.setdefault(topic, []).append((None if key == "null" else key, None if value == "null" else value))

    def wait(self, what, holds):
        end = time.monotonic() + ENGINE_PATIENCE_S
        while not holds():
            if self.process.poll() is not None or time.monotonic() > end:
                self.errors.seek(0)
                raise Wrong(f"Debezium: {what} did not come; it says {self.errors.read()[-2000:]}")
            time.sleep(0.05)

    def stop(self):
        self.process.stdin.close()
        self.process.wait(PATIENCE_S)


def meant(row):
    """Converts a Debezium row to the form expected from Daybook."""
    if row is None:
        return None
    kept = {name: value for name, value in row.items() if value != UNCHANGED}
    for name in kept:
        if kept[name] is not None:
            kept[name] = OWN_TEXT.get(name, kept[name][:-1] if name in ZONELESS else kept[name])
    if kept.get("tstz"):
        # A fraction of zero.
        kept["tstz"] = kept["tstz"].replace(".000000Z", "Z")
    return kept


def comparable(value, theirs):
    """A record without the fields that are intended to differ."""
    if value is None:
        return None
    change = json.loads(value)
    without = OF_THE_WRITER | (OF_A_SNAPSHOT if change["op"] == "r" else set())
    change["source"] = {name: field for name, field in change["source"].items() if name not in without}
    for name in ["ts_ms", "ts_us", "ts_ns"]:
        change.pop(name, None)
    if change["transaction"]:
        change["transaction"].pop("id")
    if theirs:
        for side in ["before", "after"]:
            change[side] = meant(change[side])
        if change["op"] == "d" and change["source"]["table"] == "every":
            # If only the key of a row is known, the other columns are unknown, not null.
            change["before"] = {"id": change["before"]["id"]}
    return change


@scenario
def capture_compared(beside):
    beside.create_source()
    debezium = Debezium(beside)
    debezium.wait("the rows that were there", lambda: sum(map(len, debezium.found.values())) >= 3)
    beside.change()
    ours = {table: beside.records(table) for table in ["every", "whole"]}
    for table, records in ours.items():
        debezium.wait(f"a record of {table}", lambda: len(debezium.found.get(beside.topic(table), [])) >= len(records))
    debezium.stop()
    for table, records in ours.items():
        theirs = debezium.found[beside.topic(table)]
        for number, ((key, value), (their_key, their_value)) in enumerate(zip(records, theirs)):
            what = f"{table}, record {number}"
            equal(their_key and json.loads(their_key), key and json.loads(key), f"{what}: key")
            expected = comparable(their_value, True)
            if expected and expected["op"] == "c" and UNCHANGED in their_value:
                # After a key change, Daybook reads the large value that the stream omits.
                query = f"SELECT long FROM {table} WHERE id = %s"
                expected["after"]["long"] = beside.upstream.execute(query, [expected["after"]["id"]]).fetchone()[0]
            equal(expected, comparable(value, False), what)
        equal(len(theirs), len(records), f"{table}: number of records")


@scenario
def capture_unwrapped(beside):
    beside.create_source(", schemas = true")
    beside.change()
    for table, expected in [("every", [1, 4, LAST]), ("whole", [LAST])]:
        lines = "".join(f"{beside.topic(table)}\t{key}\t{value or 'null'}\n" for key, value in beside.records(table) if key)
        ran = subprocess.run([*install.debezium(), "unwrap"], input=lines, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, timeout=ENGINE_PATIENCE_S)
        equal(0, ran.returncode, f"{table}: {ran.stderr[-1500:]}")
        rows = {}
        for line in ran.stdout.splitlines():
            if line != "dropped":
                key, value = map(json.loads, line.split("\t"))
                rows[key["id"]] = value
        left = {key: row for key, row in rows.items() if row is not None}
        there = {row[0] for row in beside.upstream.execute(f"SELECT id FROM {table}")}
        equal(set(expected), there, f"{table} upstream")
        that(there <= left.keys(), f"{table}: {sorted(left)}")
        if table == "every":
            equal([7, "12345678901234567890.123", 'ünï "q"', [1, None]], [left[1][name] for name in ["i2", "n", "t", "ai"]], "values")
            equal(None, rows[2], "a row that was deleted")


if __name__ == "__main__":
    main(Beside)
