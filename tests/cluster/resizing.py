"""A cluster with data shards as the server of `cargo xtask suite clients --resize`. It grows from three to six members and shrinks again, repeatedly.

Beside the scenarios, two producers feed views and a sink. All their topics are spread. The last cycle is always completed.
"""

import contextlib
import functools
import json
import logging
import math
import random
import time
import traceback

import psycopg

from behind_balancer import BalancedCluster
from interruptions import NEEDING_FIXED_MEMBERS
from judges import require, same
from harness import WAIT_SECONDS_MAX
from workloads import Idempotent, Reader, Transactional, create_topic, sql

SHARDS = 6
STEP_SECONDS = 1
PAUSE_SECONDS = 5
# Six members and the clients share one machine, so a member can wait long for a processor.
SETTINGS = {"cluster.election_timeout_ms": 3000}


class ResizingCluster(BalancedCluster):
    def __init__(self, **settings):
        self.cycles, self.view_reads, self.is_resizing = 0, 0, True
        super().__init__(0, **settings, **SETTINGS)

    def prepare(self, kill_seconds):
        logging.basicConfig(filename=f"{self.directory.name}/clients.log")
        self.cluster.create_shards(SHARDS)
        self.numbers, self.transfers = self.producers = Idempotent(self.cluster), Transactional(self.cluster)
        create_topic(self.cluster, "copied")
        require(all(row["partitions"] for row in self.cluster.shards()), "the topics are not spread")

        member = self.cluster.members[0]
        for topic in ("numbers", "transfers"):
            sql(member, f"CREATE TABLE {topic} (n INT, amount INT) FROM TOPIC {topic} FORMAT JSON",
                f"CREATE MATERIALIZED VIEW {topic}_view AS SELECT n % 7 AS class, count(*) AS records, sum(amount) AS total FROM {topic} GROUP BY 1")
        sql(member, "CREATE SINK copied FROM (SELECT n, amount FROM transfers) INTO TOPIC (topic = 'copied')")

        steps = [*self.numbers.steps, *self.transfers.steps, self.read_view]
        return [self.resize, *(functools.partial(self.repeat, step) for step in steps)]

    def resize(self):
        with self.reporting():
            while not (self.cycles and self.is_over.is_set()):
                for member in [self.change(self.cluster.add) for _ in range(3)]:
                    self.change(self.cluster.remove, member)
                self.cycles += 1
        self.is_resizing = False

    def change(self, action, *arguments):
        while True:
            self.is_over.wait(PAUSE_SECONDS)
            with self.changing:
                if self.spares_leader and not self.is_over.is_set():
                    continue

                self.back_at = math.inf
                result = action(*arguments)
                self.recover()
                print(f"the data shards are balanced over {len(self.cluster.members)} members", flush=True)
                return result

    def why_undisturbed(self, client, name):
        if name.endswith("restart") or (client, name) in (("java", "share_continues"), ("streams", "join")):
            return "its restart would wait for the end of a change, and its transactions would time out"
        if name in NEEDING_FIXED_MEMBERS.get(client, ()):
            return "it compares replicas or brokers"
        return super().why_undisturbed(client, name)

    def restart(self):
        """Kills all members, because any of them can lead the partitions of the scenario."""
        with self.changing:
            for member in self.cluster.members:
                member.kill()
            self.recover()

    def recover(self):
        self.cluster.balanced()
        self.back_at = time.monotonic()

    def repeat(self, step):
        with self.reporting():
            while self.is_resizing:
                step()
                time.sleep(STEP_SECONDS)

    def read_view(self):
        committed, member = len(self.transfers.promised), random.choice(self.cluster.members)
        try:
            rows = sql(member, "SELECT records, total FROM transfers_view")
        except psycopg.OperationalError:
            # The member was removed, or a scenario has killed it.
            return

        require(sum(records for records, _ in rows) >= committed, f"the view on member {member.node} lacks some of {committed} records: {rows}")
        require(sum(total for _, total in rows) == 0, f"the view on member {member.node} shows a part of a transaction: {rows}")
        self.view_reads += 1

    def conclude(self):
        print(f"the cluster grew to 6 members and shrank to 3 in {self.cycles} cycles; {self.survived} scenarios passed during a change")
        with self.reporting():
            members = self.cluster.settle()
            for producer in self.producers:
                producer.finish()
                print(f"{producer.topic}:", *{producer.judge(member) for member in members})

            sql(members[0], f"WAIT FOR SINK copied TIMEOUT {WAIT_SECONDS_MAX * 1000}")
            expected = [json.loads(value)["n"] for _, value in self.transfers.promised]
            copied = sorted(json.loads(value)["n"] for *_, value in Reader(self.cluster, "copied").read(len(expected)))
            same("the topic of the sink", expected, copied)
            require(copied and self.view_reads, "the sink or the view was never used")
            print(f"the sink wrote {len(copied)} rows once; {self.view_reads} reads of a view were correct")

    @contextlib.contextmanager
    def reporting(self):
        try:
            yield
        except Exception:
            self.wrong.append(traceback.format_exc())
            print("FAILED beside the scenarios:", self.wrong[-1], flush=True)
