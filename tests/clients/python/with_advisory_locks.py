"""Advisory locks on three members: waiting sessions, and members that fail while their sessions hold locks."""

import concurrent.futures
import signal
import tempfile

import psycopg

import scenario
from harness import Cluster, send_signal
from scenario import equal, eventually, fails, that


class Members:
    lacks = {}

    def __init__(self, _address, _name):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-locks-")
        self.cluster = Cluster(self.temporary.name, {})
        self.leader, self.second, self.third = self.cluster.settle()
        self.sessions = []
        self.pool = concurrent.futures.ThreadPoolExecutor()

    def connect(self, member):
        self.sessions.append(psycopg.connect(f"postgresql://ann@{member.addresses['sql']}/daybook", autocommit=True))
        return self.sessions[-1]

    def error_name(self, error):
        return getattr(error, "sqlstate", None)

    def close(self):
        for member in self.cluster.members:
            member.check()
            member.kill()
        self.pool.shutdown()
        for session in self.sessions:
            session.close()
        self.temporary.cleanup()


def value(session, query, *parameters):
    return session.execute(query, parameters or None).fetchone()[0]


def takes(session, key):
    return value(session, "SELECT pg_try_advisory_lock(%s)", key)


@scenario.scenario
def waiting(members):
    holder, waiter, observer = (members.connect(member) for member in (members.second, members.third, members.third))
    equal([True, False], [takes(holder, 1), takes(waiter, 1)], "the lock on two members")
    equal([(1, None, members.second.node)], observer.execute("SELECT objid, pid, daybook_node FROM pg_locks").fetchall(), "pg_locks")

    for setting, code in [("lock_timeout", "55P03"), ("statement_timeout", "57014")]:
        waiter.execute(f"SET {setting} = 200")
        fails(members, code, setting, lambda: waiter.execute("SELECT pg_advisory_lock(1)"))
        waiter.execute(f"RESET {setting}")

    def begin_waiting():
        pending = members.pool.submit(waiter.execute, "SELECT pg_advisory_lock(1)")
        active = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'SELECT pg_advisory_lock%'"
        eventually("the session waits", lambda: value(observer, active) == 1)
        return pending

    pending = begin_waiting()
    waiter.cancel()
    fails(members, "57014", "a cancelled wait", pending.result)

    pending = begin_waiting()
    holder.close()
    pending.result(scenario.PATIENCE_S)
    equal(False, takes(observer, 1), "the lock after its first holder has disconnected")


@scenario.scenario
def counter(members):
    """Without the lock, or with a snapshot from before it, transactions would read the same maximum."""
    members.connect(members.leader).execute("CREATE TABLE numbers (n int)")

    def count(session):
        for _ in range(10):
            with session.transaction():
                session.execute("SELECT pg_advisory_xact_lock(1)")
                session.execute("INSERT INTO numbers VALUES (%s)", [value(session, "SELECT coalesce(max(n), 0) + 1 FROM numbers")])

    list(members.pool.map(count, [members.connect(member) for member in members.cluster.members]))
    equal(list(range(1, 31)), value(members.connect(members.leader), "SELECT array_agg(n ORDER BY n) FROM numbers"), "the numbers")


@scenario.scenario
def failover(members):
    lost, kept, other = (members.connect(member) for member in (members.leader, members.second, members.third))
    equal([True, True], [takes(lost, 1), takes(kept, 2)], "the locks")
    members.leader.kill()

    def is_taken_over():
        try:
            return takes(other, 1)
        except psycopg.errors.CannotConnectNow:
            return False

    eventually("the lock of the killed leader expires", is_taken_over)
    equal(False, takes(other, 2), "the lock of a surviving session")
    kept.execute("CREATE TABLE kept (n int)")
    equal([True, True], [value(kept, "SELECT pg_advisory_unlock(2)"), takes(other, 2)], "its release")


@scenario.scenario
def paused_holder(members):
    """The SQL process passes a commit to its node, which is stopped. The node proposes it when the lock has a new holder."""
    old, new = members.connect(members.second), members.connect(members.third)
    old.execute("CREATE TABLE writers (name text)")
    that(takes(old, 1), "the first holder has the lock")
    old.execute("BEGIN; INSERT INTO writers VALUES ('old')")

    processes = [members.second.process.pid]
    send_signal(processes, signal.SIGSTOP)
    try:
        commit = members.pool.submit(old.execute, "COMMIT")
        eventually("the lock expires", lambda: takes(new, 1))
        equal(0, value(new, "SELECT count(*) FROM writers"), "the rows from before the pause")
    finally:
        send_signal(processes, signal.SIGCONT)

    that(isinstance(commit.exception(scenario.PATIENCE_S), psycopg.Error), "the commit of the old holder fails")
    members.cluster.settle()
    members.connect(members.second).execute("INSERT INTO writers VALUES ('new')")
    equal(["new"], value(new, "SELECT array_agg(name) FROM writers"), "the committed rows")


scenario.main(Members)
