"""The workload that may lose writes: it runs `application.py`, and compares its reports with what the cluster has kept."""

import collections
import contextlib
import json
import os
import pathlib
import signal
import sys
import time

import confluent_kafka as ck

import application
from application import COPIES, GROUP, PARTITIONS, TOPICS
from harness import end, start, wait_until
from harness.credentials import Credentials
from harness.daybook import environment_without_settings
from judges import Write, lost_suffix, require, same
from workloads import Reader, create_topic, kafka_config, sql


def name_of(value):
    return json.loads(value)["name"]


class Run:
    """One process of the application, which knows only the members of the primary region."""

    def __init__(self, cluster, name, rate, credentials):
        self.reports = pathlib.Path(cluster.directory, f"{name}.jsonl")
        self.log = self.reports.with_suffix(".log")
        self.read_bytes = 0
        self.reported = {}
        # The number of acknowledged writes of each kind, as of the last call of `read_reports`.
        self.acknowledged = collections.Counter()

        addresses = [",".join(member.addresses[listener] for member in cluster.primary) for listener in ("kafka", "http")]
        words = [sys.executable, application.__file__, name, *addresses, rate]
        environment = environment_without_settings() | credentials.variables() | {"PYTHONPATH": os.pathsep.join(sys.path)}
        with self.reports.open("ab") as reports, self.log.open("wb") as log:
            self.process = start(words, stdout=reports, stderr=log, env=environment)

    def writes(self):
        self.read_reports()
        return list(self.reported.values())

    def read_reports(self):
        """A long run calls this thousands of times, so it reads only the new lines."""
        with self.reports.open("rb") as file:
            file.seek(self.read_bytes)
            lines = file.read().split(b"\n")[:-1]

        for line in lines:
            self.read_bytes += len(line) + 1
            report = json.loads(line)
            earlier = self.reported.get(report["name"])
            write = earlier._replace(**report) if earlier else Write(**report)
            self.reported[write.name] = write
            self.acknowledged[write.kind] += "end" in report

    def await_progress(self):
        """Waits until each writer has an answer to a write that begins from now on."""
        now = time.monotonic()

        def stalled():
            self.check()
            return set(TOPICS) - {write.kind for write in self.writes() if write.end and write.begin > now}

        wait_until(lambda: f"progress of {stalled()}", lambda: not stalled())

    def check(self):
        require(self.process.poll() is None, f"the application has ended: {self.log.read_text()[-2000:]}")

    def kill(self):
        end(self.process, signal.SIGKILL)


class Ledger:
    def __init__(self, cluster, rate, credentials=None):
        """The application signs in with `credentials`."""
        self.cluster = cluster
        self.credentials = credentials or Credentials()
        self.rate = rate
        self.runs = 0
        self.counts = collections.Counter()
        # For each write of a run that was judged, the offsets of its records. They must never change again.
        self.judged = {}

        for topic in (TOPICS["record"], TOPICS["transaction"], COPIES):
            create_topic(cluster, topic)
        cluster.primary[0].run("topic", "create", TOPICS["event"], "--partitions", 1, "--config", "daybook.streams=true")
        with contextlib.closing(ck.Consumer(kafka_config(cluster) | {"group.id": GROUP})) as group:
            group.commit(offsets=[ck.TopicPartition(TOPICS["record"], partition, 0) for partition in range(PARTITIONS)], asynchronous=False)
        sql(cluster.primary[0], f"CREATE TABLE bookings (name TEXT) FROM TOPIC {TOPICS['transaction']} FORMAT JSON",
            "CREATE MATERIALIZED VIEW booked AS SELECT name, count(*) AS records FROM bookings GROUP BY name")
        self.start()

    def start(self):
        """Starts the application. That also aborts the transactions which its previous process has left open."""
        self.runs += 1
        self.run = Run(self.cluster, f"run{self.runs}", self.rate, self.credentials)
        self.run.await_progress()

    def read(self, topic):
        """The committed records as (partition, offset, name)."""
        reader = Reader(self.cluster, topic, 1 if topic == TOPICS["event"] else PARTITIONS, **{"fetch.wait.max.ms": 10})
        return [(partition, offset, name_of(value)) for partition, offset, value in reader.read()]

    def judge(self, writes):
        """Checks that a prefix of `writes` is stored, and that all else agrees with it. Returns the acknowledged writes that are lost."""
        topics = {kind: self.read(topic) for kind, topic in TOPICS.items()}
        offsets = collections.defaultdict(list)
        for _, offset, name in sum(topics.values(), []):
            offsets[name].append(offset)

        for name, earlier in self.judged.items():
            same(f"the offsets of the earlier write {name}", earlier, offsets[name])
        lost = lost_suffix(writes, offsets, PARTITIONS)
        new = [write for write in writes if write.name not in self.judged]
        self.judged |= {write.name: offsets[write.name] for write in new}

        self.judge_copies(topics["record"])
        self.judge_views(topics["transaction"])
        self.counts.update(("lost " if write in lost else "kept ") + write.kind + "s" for write in new if write.end)
        return lost

    def judge_copies(self, records):
        """A consumer that does not continue at its offset omits or repeats a record."""
        def is_complete():
            self.run.check()
            copies = self.read(COPIES)
            for partition in range(PARTITIONS):
                expected, found = ([name for at, _, name in topic if at == partition] for topic in (records, copies))
                same(f"partition {partition} of {COPIES}", expected[:len(found)], found[:len(expected)])
                if len(found) < len(expected):
                    return False
            return True

        wait_until("the consumer has copied all records", is_complete)

    def judge_views(self, bookings):
        """No member may keep a row of a lost write."""
        expected = sorted({(name, PARTITIONS) for *_, name in bookings if name in self.judged})
        (token,), = sql(self.cluster.primary[0], "SELECT count(*) FROM booked", "SHOW daybook.last_token")
        for member in self.cluster.members:
            rows = sql(member, f"SET daybook.token = '{token}'", "SELECT name, records FROM booked")
            same(f"the view on {member}", expected, sorted(row for row in rows if row[0] in self.judged))

    def judge_export(self, members, lost):
        """Together, the former voters must name every lost write, and no write that was kept."""
        exported = set()
        for member in members:
            command = ["cluster", "lost-writes", "--data", member.data]
            for record in map(json.loads, member.run(*command, "--records").stdout.splitlines()):
                if record["topic"] in TOPICS.values():
                    exported.add(name_of(record["value"]))
            member.run(*command, "--delete")

        same("the lost writes that the export lacks", [], [write for write in lost if write.name not in exported])
        same("the exported writes that were not lost", [], [name for name in exported if self.judged[name]])
