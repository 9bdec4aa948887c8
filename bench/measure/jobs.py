"""Declares the tables with which bench/README.md begins: one for each job for which people use Daybook.

A table shows a few rows of the results in bench/results. bench/overview measures these results, and bench/report writes the tables.
If Daybook is known to lose at a job, the table must have a row that shows it.
"""

from typing import NamedTuple


class Row(NamedTuple):
    label: str
    # SCRIPT.PART
    result: str
    # The title of the row in that result.
    title: str
    # The system in that row with which Daybook is compared, if any.
    peer: str | None = None


class Job(NamedTuple):
    name: str
    # The form in which the other systems ran.
    conditions: str
    rows: list[Row]


# Smaller sizes than the scripts' defaults, so that one run of bench/overview stays short.
FLAGS = {
    "capture": "--rows 300000 --seconds 8",
    "replica": "--settle-seconds 120",
    "views": "--events 500000",
    "short-queries": "--seconds 2 --settle-seconds 8",
    # This omits only PostgreSQL, which takes very long. DuckDB always runs, because it checks the answers.
    "scans": "--no-peers",
    "sinks": "--seconds 15",
    "compare": "--seconds 4",
    "compare-events": "--seconds 2",
}

ONE_CONNECTION, EIGHT_CONNECTIONS = "1 partition, 1 connection", "16 partitions, 8 connections"

JOBS = [
    Job("Capture from PostgreSQL",
        "Debezium is its embedded engine, which stores nothing, while Daybook writes durably. The replica is a second PostgreSQL with logical replication.", [
            Row("Initial copy into a topic", "capture.rates", "Initial copy", "Debezium"),
            Row("Changes into a topic", "capture.rates", "Changes", "Debezium"),
            Row("Processor time to copy a row into a table", "replica.pgbench", "Processor time for a copied row", "replica"),
            Row("Disk for a million rows", "replica.pgbench", "Disk after the copy of 1,000,000 accounts", "replica"),
        ]),
    Job("Live views",
        "Flink runs 14 Nexmark queries as SQL with RocksDB. It takes no checkpoints and discards its results, while Daybook stores them. "
        "Both decode JSON records that are already in the topics.", [
            Row("Nexmark, geometric mean", "views.nexmark", "Geometric mean", "Flink"),
            Row("Nexmark q1, which keeps every row", "views.nexmark", "q1, currency conversion", "Flink"),
            Row("From a write to a subscriber, p99", "tables.freshness", "From the acknowledgement to a subscriber, 10,000 events/s, p99"),
        ]),
    Job("Short queries",
        "PostgreSQL reads its own tables, and Daybook its captured copy of them, over four connections.", [
            Row("A row by key", "short-queries.reads", "A row by key, not prepared", "PostgreSQL"),
            Row("A row by key, prepared", "short-queries.reads", "A row by key, prepared", "PostgreSQL"),
            Row("A join by key", "short-queries.reads", "The same with a join by key, not prepared", "PostgreSQL"),
        ]),
    Job("Analysis",
        "The figures are processor time. DuckDB reads tables in its own format, and Daybook's column cache is complete.", [
            Row("TPC-H at scale 1, geometric mean", "scans.tpch", "TPC-H at scale 1, geometric mean", "DuckDB"),
            Row("The same, including 1,000 changed rows a second", "scans.tpch", "The same after 5 % of the rows have changed, with 1,000 more each second"),
        ]),
    Job("Sinks",
        "The target is PostgreSQL. Debezium is its JDBC sink in Kafka Connect, with two tasks and batches of 5,000 rows.", [
            Row("Inserts", "sinks.postgres", "Inserts", "Debezium"),
            Row("Updates", "sinks.postgres", "Updates", "Debezium"),
            Row("Delay from PostgreSQL to PostgreSQL, p99", "sinks.replica", "From PostgreSQL to PostgreSQL, p99", "Logical replication"),
        ]),
    Job("Kafka",
        "One broker, with records of 1 KiB from our load generator. Daybook fsyncs before it answers. Kafka does not, unless the row says so.", [
            Row("Produce, 1 partition", "compare.produce", f"Produce 1,024 B, `wal.sync=always`, {ONE_CONNECTION}", "Kafka"),
            Row("Produce, 16 partitions", "compare.produce", f"Produce 1,024 B, `wal.sync=always`, {EIGHT_CONNECTIONS}", "Kafka"),
            Row("The same, both with fsync", "compare.durable", f"Produce 1,024 B, both with fsync, {EIGHT_CONNECTIONS}", "Kafka"),
            Row("Consume from the page cache, 1 partition", "compare.consume", f"Consume 1,024 B, hot, {ONE_CONNECTION}", "Kafka"),
        ]),
    Job("Event store",
        "Durable appends of 256 B at an expected version. PostgreSQL has a table with a unique constraint. KurrentDB was not measured.", [
            Row("1 writer", "compare-events.append", "Append, 1 writer", "PostgreSQL"),
            Row("64 writers", "compare-events.append", "Append, 64 writers, a connection each", "PostgreSQL"),
        ]),
    Job("Cluster",
        "Three members or brokers share one machine and its disk, with default timeouts. Daybook fsyncs before it answers, and Kafka does not.", [
            Row("Produce 1 KiB, 1 partition", "cluster.throughput", f"Produce 1,024 B, `wal.sync=always`, {ONE_CONNECTION}", "Kafka"),
            Row("Produce 1 KiB, 16 partitions", "cluster.throughput", f"Produce 1,024 B, `wal.sync=always`, {EIGHT_CONNECTIONS}", "Kafka"),
            Row("Pause of writes when the leader is killed", "cluster.failover", "Longest wait for a write when the leader is killed", "Kafka"),
        ]),
]


def result_names():
    """The results that the tables need, in the order of the tables."""
    return list(dict.fromkeys(row.result for job in JOBS for row in job.rows))
