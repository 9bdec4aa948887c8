"""A cluster for one test."""

import contextlib
import pathlib
import shutil
import tempfile

import psycopg
from harness import WAIT_SECONDS_MAX, Cluster

# A busy machine must not cause an election.
SETTINGS = {"wal.sync": "os", "cluster.election_timeout_ms": 5000}


@contextlib.contextmanager
def running_cluster(settings=(), size=3, prepare=lambda member: None):
    """After a failure, the data and the logs remain."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-cluster-"))
    try:
        cluster = Cluster(directory, SETTINGS | dict(settings), size, prepare=prepare)
        yield cluster
        for member in cluster.members:
            member.check()
            member.kill()
    except Exception as error:
        error.add_note(f"the data and the logs are in {directory}")
        raise
    shutil.rmtree(directory, ignore_errors=True)


def session_of(member):
    session = psycopg.connect(f"postgresql://test@{member.addresses['sql']}/daybook", autocommit=True)
    session.execute(f"SET daybook.wait_ms = {WAIT_SECONDS_MAX * 1000}")
    return session


def sql(member, statement):
    with session_of(member) as session:
        cursor = session.execute(statement)
        return cursor.fetchall() if cursor.description else None
