"""Switchovers and promotions under load, with three voters, two serving members and three standbys."""

import collections
import contextlib
import itertools
import json
import logging
import time

import confluent_kafka as ck

from campaign import Campaign
from harness import WAIT_SECONDS_MAX, TwoRegions, wait_until
from harness.network import between
from judges import require, same
from ledger import Ledger
from workloads import Reader, create_topic, sql

# Eight members share one machine. The log is kept, because a switchover is refused while a standby pulls a snapshot.
SETTINGS = {"cluster.election_timeout_ms": 2000, "cluster.compare_interval_ms": 5000, "cluster.log_keep_bytes": "64MiB"}
# What is killed during a switchover, and how the link fails before a region is lost. A run takes them in turn.
VICTIMS = ("former leader", "none", "future voter", "none", "all")
LINK_FAULTS = ("cut", "cut_one_voter", "cut_one_standby", "slow")


class RegionCampaign(Campaign):
    """The usual workloads cannot tolerate a loss, so they run during the switchovers. The ledger runs throughout."""

    def start_cluster(self, directory, settings, program):
        cluster = TwoRegions(directory, settings | SETTINGS | dict(self.options.set), serving=2)
        self.network = cluster.network
        return cluster

    def prepare(self):
        self.cluster.create_shards(self.options.shards)

    def add_workloads(self):
        self.workloads.append(Sink(self.cluster, self.writers[1]))
        self.ledger = Ledger(self.cluster, self.options.rate)
        self.seconds = collections.defaultdict(list)

    def disturb(self):
        self.expect_refusals()
        for victims in itertools.islice(itertools.cycle(VICTIMS), self.options.switchovers):
            self.switch_over(victims)
            self.await_progress()

    def judge(self):
        leader = self.cluster.settle()[0]
        for workload in self.workloads:
            workload.finish()
        for workload in self.workloads:
            print(f"{type(workload).__name__}: {workload.judge(leader)}", flush=True)
        self.expect_no_loss()

        for fault in itertools.islice(itertools.cycle(LINK_FAULTS), self.options.promotions):
            self.lose_region(fault)
        if self.options.promotions:
            self.switch_over("none")
            self.expect_no_loss()

        for member in self.cluster.members:
            member.check()
        print(f"Ledger: {dict(sorted(self.ledger.counts.items()))}", f"Kills: {dict(self.kills)}", sep="\n")
        for what, seconds in self.seconds.items():
            print(f"{what}: {min(seconds):.1f} to {max(seconds):.1f} s")

    def summary(self):
        return f"{self.faults['switchover']} switchovers and {self.faults['promotion']} promotions"

    @contextlib.contextmanager
    def timed(self, what):
        logging.warning("begin: %s", what)
        begin = time.monotonic()
        yield
        self.seconds[what].append(time.monotonic() - begin)
        logging.warning("end: %s", what)

    def await_ready(self):
        """Starts the stopped members, and waits as an operator does before the next step. Returns the leader."""
        def is_ready():
            status = self.cluster.status()
            if not status or any(row["problem"] or row["waiting_for"] for row in status["members"]):
                return False
            return all(len(row["in_sync"]) == len(self.cluster.primary) and not row["moving"] for row in status["shards"])

        leader = self.cluster.settle()[0]
        wait_until(lambda: f"ready members and shards: {self.cluster.status()}", is_ready, pause_seconds=0.5)
        return leader

    def expect_refusals(self):
        leader = self.await_ready()
        refusal = leader.run("cluster", "switchover", "north", status=1).stderr
        require("region north has no standbys" in refusal, refusal)

        absent = self.cluster.standbys[0]
        with self.network.cut(between([absent], self.cluster.primary), resets=True):
            refusal = leader.run("cluster", "switchover", status=1).stderr
        require(f"node {absent.node}: unreachable" in refusal, refusal)

    def switch_over(self, victims):
        cluster = self.cluster
        leader = self.await_ready()
        killed = {"none": [], "former leader": [leader], "future voter": [self.rng.choice(cluster.standbys)], "all": cluster.members}[victims]

        with self.timed("A switchover with kills" if killed else "A switchover"):
            if killed:
                # The command is not repeated: the cluster must complete the switchover by itself.
                cluster.switchover("--no-wait")
                time.sleep(self.rng.uniform(0, 1.5))
                self.kill(*killed, role=victims)
                cluster.settle()
                wait_until(lambda: f"the switchover: {cluster.status()}", lambda: (cluster.status() or {}).get("switching_shards") == [], pause_seconds=0.5)
            else:
                cluster.switchover()

        self.faults["switchover"] += 1
        self.expect_primary_voters()
        self.ledger.run.await_progress()

        # A transactional librdkafka producer would wait permanently for a former coordinator that is no longer listed.
        client = ck.Producer({"bootstrap.servers": cluster.primary[0].addresses["kafka"]})
        require(leader.node in client.list_topics(timeout=WAIT_SECONDS_MAX).brokers, f"{leader} is no longer a broker")

    def expect_primary_voters(self):
        status = wait_until("the status of the leader", self.cluster.status)
        nodes = sorted(member.node for member in self.cluster.primary)
        same("the voters of shard 0", nodes, [row["node"] for row in status["members"] if row["role"] in ("leader", "follower")])
        for row in status["shards"]:
            same(f"the voters of shard {row['id']}", nodes, sorted(row["voters"]))

    def expect_no_loss(self):
        """Moves the application to the primary region, and judges its writes from before."""
        run = self.ledger.run
        run.check()
        run.kill()
        self.ledger.start()
        same("the writes that a switchover has lost", [], self.ledger.judge(run.writes()))

    def lose_region(self, fault):
        cluster = self.cluster
        former = cluster.primary
        run = self.ledger.run
        followed = self.await_standbys()

        # The link stays cut until the end of this block. Its delayed bytes then reach the promoted region.
        with self.failing_link(fault):
            run.await_progress()
            self.kill(*cluster.in_region(cluster.primary_region), role="with their region")
            run.kill()
            with self.timed("A promotion"):
                promoted = cluster.promote()

        self.ledger.start()
        with self.timed("The return of a region"):
            self.await_ready()
        self.expect_primary_voters()

        writes = run.writes()
        lost = self.ledger.judge(writes)
        self.ledger.judge_export(former, lost)
        require(lost, "the writes that were made while the link was cut cannot have survived")
        require(promoted["lsn"] >= followed, f"the standbys had LSN {followed}, but continue from {promoted}")
        same(f"the events that are lost after {promoted}", [write for write in writes if write.lsn > promoted["lsn"]], [write for write in lost if write.lsn])
        self.faults["promotion"] += 1

    def await_standbys(self):
        """Waits until the standbys have applied all that was written so far, and returns that LSN."""
        def lsns(members):
            rows = wait_until("the status of the leader", self.cluster.status)["members"]
            return [row["lsn"] or 0 for row in rows if row["node"] in [member.node for member in members]]

        written = max(lsns(self.cluster.primary))
        wait_until(f"LSN {written} on the standbys", lambda: min(lsns(self.cluster.standbys)) >= written)
        return written

    @contextlib.contextmanager
    def failing_link(self, fault):
        """Cuts the link. If a part of it fails first, the shards or the standbys end at different times."""
        cluster = self.cluster
        logging.warning("the link fails: %s", fault)
        first = {
            "cut": cluster.cut,
            "cut_one_voter": lambda: self.network.cut(between([self.rng.choice(cluster.primary)], cluster.standbys)),
            "cut_one_standby": lambda: self.network.cut(between(cluster.primary, [self.rng.choice(cluster.standbys)])),
            "slow": lambda: cluster.slow(bytes_per_second=10_000),
        }
        with first[fault]():
            self.ledger.run.await_progress()
            with cluster.cut():
                yield


class Sink:
    """Copies the committed records of the transactional producer to a topic."""

    steps = ()

    def __init__(self, cluster, transfers):
        self.cluster = cluster
        self.transfers = transfers
        create_topic(cluster, "copied")
        sql(cluster.primary[0], "CREATE SINK copied FROM (SELECT n, amount FROM transfers) INTO TOPIC (topic = 'copied')")

    def finish(self):
        pass

    def judge(self, member):
        sql(member, f"WAIT FOR SINK copied TIMEOUT {WAIT_SECONDS_MAX * 1000}")
        expected = [json.loads(value)["n"] for _, value in self.transfers.promised]
        same("the topic of the sink", expected, sorted(json.loads(value)["n"] for *_, value in Reader(self.cluster, "copied").read(len(expected))))
        return f"{len(expected)} rows written once"
