"""Three members as the server of `tests/clients/run`, one of which is killed at intervals.

The scenarios know one address per protocol, so a load balancer stands in front of the members. It sends SQL clients to a follower,
and all others to the leader. Kafka and KurrentDB clients then learn the real addresses.
"""

import contextlib
import socket
import tempfile
import threading
import time

from members import Cluster, wait_until
from network import listen, relay

# A killed member is started again after this time, so that the clients must use the others.
DOWN_SECONDS = 5


class BalancedCluster:
    def __init__(self, kill_seconds, **settings):
        self.directory = tempfile.TemporaryDirectory(prefix="daybook-clients-")
        self.cluster = Cluster(self.directory.name, {"group.initial_rebalance_delay_ms": 0} | settings)
        self.addresses = {name: listen(self.serve, listener) for name, listener in (("kafka", "kafka"), ("events", "http"), ("sql", "sql"))}
        self.kills, self.wrong, self.changing, self.is_over = [], [], threading.Lock(), threading.Event()
        self.leader, self.leader_seen = None, 0
        self.no_kills, self.repeated = threading.Lock(), []
        self.killer = threading.Thread(target=self.kill_at_intervals, args=(kill_seconds,), daemon=True)
        self.killer.start()

    def serve(self, caller, listener):
        with caller, wait_until("a member that accepts clients", lambda: self.connect(listener)) as callee:
            relay(caller, callee)

    def connect(self, listener):
        ready = [member for member in self.cluster.members if member.is_ready]
        if self.leader not in ready or time.monotonic() > self.leader_seen + 1:
            self.leader = next((member for member in ready if (member.status() or {}).get("leader") == member.node), None)
            self.leader_seen = time.monotonic()
        for member in ready:
            if (member is self.leader) != (listener == "sql"):
                with contextlib.suppress(OSError):
                    return socket.create_connection(member.addresses[listener].split(":"))

    def kill_at_intervals(self, seconds):
        """Two of three kills hit the leader."""
        due = time.monotonic() + seconds
        try:
            while seconds and not self.is_over.wait(due - time.monotonic()):
                with self.no_kills, self.changing:
                    victim = self.cluster.settle()[len(self.kills) % 3 // 2]
                    self.kills.append(time.monotonic())
                    victim.kill()
                    due = self.kills[-1] + seconds
                    time.sleep(DOWN_SECONDS)
                    self.cluster.settle()
        except (RuntimeError, TimeoutError) as error:
            self.wrong.append(str(error))

    def was_killed_within(self, seconds):
        """Whether a member was down at some time in the last `seconds`."""
        return bool(self.kills) and time.monotonic() - seconds < self.kills[-1] + DOWN_SECONDS + 1

    def restart(self):
        with self.changing:
            self.cluster.settle()[0].kill()
            self.cluster.settle()

    def stop(self):
        self.is_over.set()
        self.killer.join()
        try:
            self.cluster.stop()
        except RuntimeError as error:
            self.wrong.append(str(error))
        self.directory.cleanup()
        print(f"{len(self.kills)} members were killed; {len(self.repeated)} scenarios were interrupted, and repeated without kills:", *self.repeated, sep="\n  ")
        return self.wrong
