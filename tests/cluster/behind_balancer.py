"""Three members as the server of `cargo xtask suite clients`, one of which is killed at intervals.

The scenarios know one address per protocol, so a load balancer stands in front of the members. It sends SQL clients to a follower,
and all others to the leader. Kafka and KurrentDB clients then learn the real addresses.
"""

import contextlib
import math
import socket
import tempfile
import threading
import time

from harness import Cluster, wait_until
from harness.network import listen, relay
from interruptions import ATTEMPTS_MAX, NEEDING_ONE_LEADER, is_explained

# A killed member is started again after this time, so that the clients must use the others.
DOWN_SECONDS = 5


class BalancedCluster:
    def __init__(self, kill_seconds, **settings):
        self.directory = tempfile.TemporaryDirectory(prefix="daybook-clients-")
        self.cluster = Cluster(self.directory.name, {"group.initial_rebalance_delay_ms": 0} | settings)
        self.addresses = {listener: listen(self.serve, listener) for listener in ("kafka", "http", "sql")}
        self.kills, self.wrong, self.changing, self.is_over = [], [], threading.Lock(), threading.Event()
        self.leader, self.leader_seen = None, 0
        self.spares_leader, self.back_at = False, 0
        self.survived, self.repeated, self.with_one_leader = 0, [], []
        self.threads = [threading.Thread(target=work, daemon=True) for work in self.prepare(kill_seconds)]
        for thread in self.threads:
            thread.start()

    def prepare(self, kill_seconds):
        """Returns the functions that run beside the scenarios until `is_over` is set."""
        return [lambda: self.kill_at_intervals(kill_seconds)]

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
                with self.changing:
                    victim = self.cluster.settle()[1 if self.spares_leader else len(self.kills) % 3 // 2]
                    self.kills.append(time.monotonic())
                    self.back_at = math.inf
                    victim.kill()
                    due = self.kills[-1] + seconds
                    time.sleep(DOWN_SECONDS)
                    self.cluster.settle()
                    self.back_at = time.monotonic()
        except (RuntimeError, TimeoutError) as error:
            self.wrong.append(str(error))

    def run_client(self, client, wanted, run):
        """Returns the results of `run(names, classify)` for all scenarios, after repeating the interrupted ones."""
        special = [name for name in wanted if self.why_undisturbed(client, name)]
        self.with_one_leader += [f"{client} {name}: {self.why_undisturbed(client, name)}" for name in special]
        results = self.run_with_repeats(client, [name for name in wanted if name not in special], run)
        if special:
            with self.changing:
                self.spares_leader = True
            results |= self.run_with_repeats(client, special, run)
            self.spares_leader = False
        return results

    def why_undisturbed(self, client, name):
        return NEEDING_ONE_LEADER.get((client, name))

    def run_with_repeats(self, client, wanted, run, attempt=1):
        interrupted = []

        def classify(names, verdict, began, output):
            was_down = began < self.back_at
            self.survived += was_down and verdict == "pass" and attempt == 1
            if verdict == "fail" and was_down and attempt < ATTEMPTS_MAX and is_explained(client, output):
                interrupted.extend(names)
                return "INTERRUPTED"
            return "FAILED during a kill or a move:" if was_down else "FAILED"

        results = run(wanted, classify) if wanted else {}
        if interrupted:
            # Waits until the member is back. The kills continue.
            with self.changing:
                pass
            results |= self.run_with_repeats(client, interrupted, run, attempt + 1)
            if attempt == 1:
                self.repeated += [f"{client} {name}" for name in interrupted if results[name][0] == "pass"]
        return results

    def restart(self):
        with self.changing:
            self.cluster.settle()[0].kill()
            self.cluster.settle()

    def conclude(self):
        print(f"{len(self.kills)} members were killed; {self.survived} scenarios passed although a member was down")

    def close(self):
        self.is_over.set()
        for thread in self.threads:
            thread.join()
        self.conclude()

        try:
            self.cluster.stop()
        except RuntimeError as error:
            self.wrong.append(str(error))
        self.directory.cleanup()
        print(f"{len(self.repeated)} scenarios lost a connection, and passed when they were repeated:", *self.repeated, sep="\n  ")
        print(f"{len(self.with_one_leader)} scenarios ran without changes of leader:", *self.with_one_leader, sep="\n  ")
        return self.wrong
