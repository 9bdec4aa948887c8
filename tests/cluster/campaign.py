"""One run: a cluster, its workloads, a sequence of faults and the judgement."""

import collections
import contextlib
import logging
import random
import signal
import threading
import time
import urllib.error

import confluent_kafka as ck
from confluent_kafka import admin

import workloads
from judges import require
from harness import PROGRAM, WAIT_SECONDS_MAX, Cluster, wait_until
from harness.network import Network, between

# Small files, so that kills meet checkpoints, and a member that is down soon needs a snapshot.
SETTINGS = {"wal.segment_bytes": "1MiB", "checkpoint.wal_bytes": "1MiB", "checkpoint.interval_ms": 2000, "cluster.log_keep_bytes": "1MiB",
            "cluster.election_timeout_ms": 500}
# The methods of `Campaign` that are faults, with their weights. A run begins with each of them once, in this order.
FAULTS = {"kill_leader": 8, "kill_follower": 4, "isolate_leader": 1, "kill_minority": 4, "kill_all": 1, "kill_starting": 3, "kill_stopping": 2,
          "kill_isolated": 2, "cut_one_way": 1, "cut_one_link": 1, "pause_leader": 1, "need_snapshot": 1}


class Campaign:
    weights = FAULTS

    def __init__(self, options, directory, postgres):
        self.options, self.rng, self.network = options, random.Random(options.seed), Network()
        self.kills, self.faults = collections.Counter(), collections.Counter()
        # An older program may not know these settings.
        self.settings = SETTINGS | {"cluster.compare_interval_ms": 1000} | dict(options.set)
        settings, program = (SETTINGS, options.upgrade_from) if options.upgrade_from else (self.settings, PROGRAM)
        self.cluster = self.start_cluster(directory, settings, program)
        self.prepare()
        produced = [workloads.Idempotent(self.cluster), workloads.Transactional(self.cluster)]
        self.writers = [*produced, workloads.Appends(self.cluster), workloads.Source(self.cluster, postgres)]
        self.workloads = [*self.writers, workloads.Views(self.cluster, *produced)]
        self.add_workloads()
        self.is_over, self.errors, self.wait_seconds_max = threading.Event(), [], 0

    def start_cluster(self, directory, settings, program):
        return Cluster(directory, settings, self.options.members, program, self.network.attach)

    def prepare(self):
        """Runs before the topics are created."""

    def add_workloads(self):
        """Runs after the usual workloads were created."""

    def voters(self):
        """The leader and its followers, when they are ready for the next fault."""
        return self.cluster.settle()[:self.options.members]

    def run(self):
        threads = [threading.Thread(target=self.repeat, args=(step,), daemon=True) for workload in self.workloads for step in workload.steps]
        for thread in threads:
            thread.start()
        self.await_progress()
        self.disturb()
        self.is_over.set()
        for thread in threads:
            thread.join()
        self.raise_errors()
        self.judge()

    def disturb(self):
        if self.options.upgrade_from:
            self.upgrade()
        self.inject_until(self.options.kills)

    def repeat(self, step):
        try:
            while not self.is_over.wait(random.expovariate(self.options.rate)):
                step()
        except Exception as error:
            self.errors.append(error)

    def raise_errors(self):
        if self.errors:
            raise self.errors[0]

    def await_progress(self):
        """Waits until each writer has advanced twice. The first time can be an answer from before the fault."""
        begin = time.monotonic()
        for _ in range(2):
            before = {writer: writer.progress() for writer in self.writers}

            def stalled():
                return [type(writer).__name__ for writer, progress in before.items() if writer.progress() == progress]

            wait_until(lambda: f"progress of {stalled()}", lambda: self.raise_errors() or not stalled())
        self.wait_seconds_max = max(self.wait_seconds_max, time.monotonic() - begin)

    def inject_until(self, kills):
        faults = [name for name in self.options.fault or self.weights if name not in self.options.without]
        while self.kills.total() < kills:
            unused = [name for name in faults if not self.faults[name]]
            name = (unused or self.rng.choices(faults, [self.weights[name] for name in faults]))[0]
            self.leader, *followers = self.voters()
            self.rng.shuffle(followers)
            logging.warning("after %d kills: %s, leader %d, followers %s", self.kills.total(), name, self.leader.node, [each.node for each in followers])
            self.faults[name] += 1
            getattr(self, name)(self.leader, followers)
            self.cluster.settle()
            self.await_progress()

    def upgrade(self):
        """Gives one member after the other the new program. Every mixture of programs gets its share of the kills."""
        members = self.cluster.members
        before = members[0].status()["rules"]
        for member in members:
            member.stop()
            member.program = PROGRAM
            member.settings |= self.settings
            self.cluster.settle()
            self.lead(member)
            if member is not members[-1]:
                try:
                    member.request("POST", "/cluster/upgrade")
                except urllib.error.HTTPError as refusal:
                    require(b"does not support" in refusal.read(), f"the upgrade failed with {refusal}")
            self.inject_until(self.options.kills * member.node // (len(members) + 1))
            require(member.status()["rules"] == before, "the rules changed before the upgrade was complete")
        members[0].request("POST", "/cluster/upgrade")
        after = members[0].status()["members"][0]["rules_max"]
        wait_until("the new rules", lambda: all(member.status()["rules"] == after for member in members))
        print(f"upgraded the rules from version {before} to {after}")

    def lead(self, member):
        member.request("POST", f"/cluster/members/{member.node}/lead")

    def judge(self):
        for workload in self.workloads:
            workload.finish()
        # Clients read from the leader, so each voter leads once.
        members = self.cluster.settle()
        roles = {row["node"]: row["role"] for row in wait_until("the status of the leader", self.cluster.status)["members"]}
        for member in members:
            if roles[member.node] != "learner":
                self.lead(member)
            summaries = [f"{type(workload).__name__}: {workload.judge(member)}" for workload in self.workloads]
        terms = member.status()["term"]
        self.cluster.stop()
        print(*summaries, sep="\n")
        self.report(terms)

    def report(self, terms):
        snapshots = sum(member.log.read_text().count("installed a snapshot") for member in self.cluster.members + self.cluster.removed)
        print(f"Kills: {dict(self.kills)}", f"Faults: {dict(self.faults)}", sep="\n")
        print(f"{terms} terms, {snapshots} snapshots installed; the longest wait for all writers was {self.wait_seconds_max:.1f} s")

    def summary(self):
        return f"{self.kills.total()} kills among {self.options.members} members"

    def kill(self, *members, role=None):
        for member in members:
            member.check()
        for member in members:
            member.process.kill()
        for member in members:
            member.kill()
            self.kills[role or ("leader" if member is self.leader else "follower")] += 1

    def minority(self, leader, followers):
        """The largest minority that contains the leader, and the other members."""
        count = len(followers) // 2 - 1
        return [leader, *followers[:count]], followers[count:]

    def await_election(self, members):
        wait_until("a new leader", lambda: any("daybook_cluster_is_leader 1" in member.get("/metrics") for member in members))

    def kill_leader(self, leader, followers):
        """It returns during the election."""
        self.kill(leader)

    def kill_follower(self, leader, followers):
        self.kill(followers[0])

    def kill_minority(self, leader, followers):
        self.kill(*self.minority(leader, followers)[0])
        self.await_progress()

    def kill_all(self, leader, followers):
        self.kill(leader, *followers)

    def kill_starting(self, leader, followers):
        member = self.rng.choice([leader, followers[0]])
        self.kill(member)
        member.spawn()
        time.sleep(self.rng.uniform(0, 0.3))
        self.kill(member, role="starting")

    def kill_stopping(self, leader, followers):
        leader.process.terminate()
        time.sleep(self.rng.uniform(0, 0.02))
        if leader.end(signal.SIGKILL) == -signal.SIGKILL:
            self.kills["stopping"] += 1

    def isolate_leader(self, leader, followers):
        """Clients still reach it, and must find the new leader."""
        with self.isolation(leader, followers):
            self.await_progress()
        self.kill(followers[0], role="after a cut or pause")

    def kill_isolated(self, leader, followers):
        """It dies with the entries that it could not commit."""
        with self.isolation(leader, followers):
            self.kill(leader)

    @contextlib.contextmanager
    def isolation(self, leader, followers):
        minority, majority = self.minority(leader, followers)
        with self.network.cut(between(minority, majority), resets=self.rng.random() < 0.3):
            self.await_election(majority)
            yield

    def cut_one_way(self, leader, followers):
        direction = self.rng.choice([1, -1])
        with self.network.cut((leader, follower)[::direction] for follower in followers):
            self.await_election(followers)
        self.kill(followers[0], role="after a cut or pause")

    def cut_one_link(self, leader, followers):
        """One follower lacks acknowledged writes when the leader dies."""
        with self.network.cut(between([leader], followers[:1]), resets=self.rng.random() < 0.3):
            self.await_progress()
            self.kill(leader)
            self.await_progress()

    def pause_leader(self, leader, followers):
        leader.process.send_signal(signal.SIGSTOP)
        self.await_election(followers)
        leader.process.send_signal(signal.SIGCONT)
        self.kill(followers[0], role="after a cut or pause")

    def need_snapshot(self, leader, followers):
        self.kill(followers[0])
        config, topic = workloads.kafka_config(self.cluster), f"filler-{self.kills.total()}"
        producer, client = ck.Producer(config), admin.AdminClient(config)
        for _ in range(12):
            producer.produce(topic, bytes(500_000))
            producer.flush(WAIT_SECONDS_MAX)
        self.cluster.settle()
        # The deletion only saves space, so its outcome does not matter.
        client.delete_topics([topic])[topic].exception(WAIT_SECONDS_MAX)
