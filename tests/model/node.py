"""The Daybook server with its small budgets, and the connections to it.

After a kill, the server stays down until a step needs it. The steps in between change only the captured database.
"""

import collections
import contextlib
import re
import signal

import psycopg
from database import connect, execute
from harness import WAIT_SECONDS_MAX, Daybook, process_tree, send_signal, wait_until

PASSWORD = "model-test-secret"
ADMINISTRATOR = "ANONYMOUS"
CONFLICTS_MAX = 5
SETTINGS = {
    "wal.segment_bytes": "1MiB",
    "checkpoint.wal_bytes": "1MiB",
    "checkpoint.interval_ms": 500,
    "shard.in_flight_bytes_max": "1MiB",
    "kafka.in_flight_bytes_max": "16KiB",
    "memory.cache_bytes_max": "16MiB",
    "cleaner.retention_interval_ms": 200,
    "cleaner.compaction_interval_ms": 200,
    "cleaner.key_map_bytes_max": "1MiB",
    "sql.memory_bytes_max": "16MiB",
    "sql.view_memory_bytes_max": "2MiB",
    "sql.view_steps_behind_max": 2,
    "sql.view_checkpoint_interval_ms": 500,
    "sql.held_changes_bytes_max": "64KiB",
    "sql.column_cache_test_rows": 8,
    "sql.column_cache_bytes_max": "64KiB",
    # Only the user with few rights signs in.
    "security.admin_password": PASSWORD,
    "security.allow_anonymous": "true",
    "security.administrators": ADMINISTRATOR,
}


class Node:
    def __init__(self, data):
        self.server = Daybook(data, SETTINGS)
        self.sessions = {}
        self.producers = {}
        # The highest value that each metric has had. A restart resets the server's own counters.
        self.metrics = collections.Counter()

    def running(self):
        if not self.server.process:
            self.server.start()
        return self.server

    def command(self, *words):
        return self.running().run(*words).stdout

    def sql(self, text, parameters=None):
        """Repeats a statement after a conflict, as a client must. The source alters definitions at the same time."""
        session = self.session()
        if session.info.transaction_status == psycopg.pq.TransactionStatus.IDLE:
            for _ in range(CONFLICTS_MAX):
                with contextlib.suppress(psycopg.errors.SerializationFailure):
                    return execute(session, text, parameters)
        return execute(session, text, parameters)

    def session(self, user=ADMINISTRATOR):
        if user not in self.sessions:
            self.sessions[user] = self.connect(user)
        return self.sessions[user]

    def connect(self, user=ADMINISTRATOR):
        session = connect(f"postgresql://{user}:{PASSWORD}@{self.running().addresses['sql']}/daybook")
        session.execute(f"SET daybook.wait_ms = '{WAIT_SECONDS_MAX}s'")
        session.execute(f"SET statement_timeout = '{2 * WAIT_SECONDS_MAX}s'")
        return session

    def topic(self, table):
        [(topic,)] = self.sql("SELECT topic FROM daybook.tables WHERE name = %s", [table.daybook_name])
        return topic

    def read_metrics(self):
        lines = re.findall(r"^daybook_(\S+) (\S+)$", self.running().get("/metrics"), re.MULTILINE)
        current = collections.Counter({name: float(value) for name, value in lines})
        self.metrics |= current
        return current

    def kill_sql_process(self):
        restarts = self.read_metrics()["sql_process_restarts_total"]
        _, *children = process_tree(self.server.process.pid)
        send_signal(children, signal.SIGKILL)
        self.disconnect()

        def has_restarted():
            metrics = self.read_metrics()
            try:
                return metrics["sql_process_restarts_total"] > restarts and metrics["sql_process_up"] and self.session()
            except psycopg.OperationalError:
                return False

        wait_until("a new SQL process", has_restarted)

    def kill(self):
        self.disconnect()
        if self.server.process:
            send_signal(process_tree(self.server.process.pid), signal.SIGKILL)
            self.server.kill()

    def stop(self):
        self.disconnect()
        self.server.stop()

    def disconnect(self):
        for session in self.sessions.values():
            session.close()
        self.sessions.clear()
        self.producers.clear()
