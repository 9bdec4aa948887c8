"""A leader that still answers, but gets only a tenth of the time, passes its role on."""

import signal
import time

from harness import send_signal, wait_until
from three_members import running_cluster, sql

# Each pause is longer than three heartbeats, but too short for an election.
SETTINGS = {"cluster.election_timeout_ms": 3000}
STOPPED_SECONDS = 1
RUNNING_SECONDS = 0.1


def test_a_very_slow_leader_hands_over():
    with running_cluster(SETTINGS) as cluster:
        leader, follower, _ = cluster.settle()
        sql(leader, "CREATE TABLE notes (id int PRIMARY KEY)")

        def has_handed_over():
            send_signal([leader.process.pid], signal.SIGSTOP)
            time.sleep(STOPPED_SECONDS)
            send_signal([leader.process.pid], signal.SIGCONT)
            return "this member is too slow" in leader.log.read_text() and (follower.status() or {}).get("leader") not in (None, leader.node)

        wait_until("the handover", has_handed_over, pause_seconds=RUNNING_SECONDS)
        sql(follower, "INSERT INTO notes VALUES (1)")
        assert sql(leader, "SELECT id FROM notes") == [(1,)]
