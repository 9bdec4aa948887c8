"""The Daybook server or cluster with its small budgets, and the connections to it.

After a kill, the server stays down until a step needs it. The steps in between change only the captured database.
A cluster continues with two members in that time.
"""

import collections
import contextlib
import re
import shutil
import signal

import psycopg
from database import connect, execute
from harness import PROGRAM, WAIT_SECONDS_MAX, Cluster, process_tree, send_signal, wait_until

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
    "sql.column_memory_bytes_max": "4KiB",
    "cluster.secret": 2 * PASSWORD,
    # Only the user with few rights signs in.
    "security.admin_password": PASSWORD,
    "security.allow_anonymous": "true",
    "security.administrators": ADMINISTRATOR,
}


class Node:
    def __init__(self, directory, size, program, settings):
        self.directory = directory
        self.cluster = Cluster(directory, settings, size, program)
        self.members = self.cluster.members
        # The member to which the clients connect.
        self.server = self.members[-1]
        self.is_electing = False
        self.sessions = {}
        self.producers = {}
        # The highest value that each metric has had. A restart resets the server's own counters.
        self.metrics = collections.Counter()

    def running(self):
        if not self.server.process:
            self.start_all()
        if self.is_electing:
            wait_until("a new leader", self.leader)
            self.is_electing = False
        return self.server

    def start_all(self):
        if not all(member.process for member in self.members):
            self.cluster.settle()

    def leader(self):
        """The running member that the member of the clients follows, or None."""
        status = self.server.status()
        return status and next((member for member in self.members if member.process and member.node == status["leader"]), None)

    def use(self, member):
        self.disconnect()
        self.server = member

    def check(self):
        for member in self.members:
            member.check()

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
        if len(self.members) > 1:
            # WAIT FOR SOURCE covers only the sessions of the member that has run it.
            session.execute("SET daybook.source_lag_ms_max = 0")
        session.execute(f"SET statement_timeout = '{2 * WAIT_SECONDS_MAX}s'")
        return session

    def topic(self, table):
        return self.topics()[table.name]

    def topics(self):
        return dict(self.sql("SELECT name, topic FROM daybook.tables"))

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

    def kill_leader(self):
        self.start_all()
        leader = wait_until("a leader", self.leader)
        kill(leader)
        self.use(self.members[self.members.index(leader) - 1])
        self.is_electing = True

    def kill(self):
        self.disconnect()
        for member in self.members:
            kill(member)

    def stop(self):
        self.disconnect()
        self.cluster.stop()

    def restore(self, backup, *flags):
        """Follows the guide: the first member gets the backup, and the others join it with empty directories.

        `backup` is a directory, or the URL of a bucket.
        """
        self.kill()
        first = self.members[0]
        saved_keys = shutil.copy(first.data / "secrets.key", self.directory)
        for member in self.members:
            shutil.rmtree(member.data)
        # Release 0.3 does not have these flags.
        choices = ("--replace", "--no-erasures") if first.program == PROGRAM else ()
        first.run("restore", backup, *choices, "--data", first.data, *flags)
        shutil.copy(saved_keys, first.data)
        if len(self.members) > 1:
            for member in self.members:
                member.start()
            self.cluster.settle()

    def disconnect(self):
        for session in self.sessions.values():
            session.close()
        self.sessions.clear()
        self.producers.clear()


def kill(member):
    if member.process:
        send_signal(process_tree(member.process.pid), signal.SIGKILL)
        member.kill()
