"""Derives random chains of views, changelogs, sinks, dead letters and copies from a topic, and erases one person in it.

Afterwards, each file that has the person must belong to a place that the report names. The report must also name no other topic than those
that the test knows to be out of reach, so it cannot pass by naming everything.
"""

import collections
import concurrent.futures
import json
import logging
import random
import re

import confluent_kafka as ck

from application import sql
from harness import WAIT_SECONDS_MAX, Cluster, wait_until
from harness.files import files_of
from scanner import make_markers, scan

SETTINGS = {"wal.segment_bytes": "4MiB", "checkpoint.interval_ms": 2000}
KEPT = "kept"
# A table or a view with the column `name`. `topic` is None for a view. `is_unreached` means that no erasure of the source cleans it.
# `has_history` means that a changelog or a sink is on its path. The dead letters of such a topic are removed for all people, so those
# and their descendants lack `keeps_others`.
Link = collections.namedtuple("Link", "name topic is_keyed is_unreached has_history keeps_others")
CLEANED_KINDS = ["view", "changelog", "upserts", "letters", "letters"]
OTHER_KINDS = ["appends", "create_table_as", "insert_select", "dropped_copy", "dropped_changelog", "dropped_sink"]
# In the second shape, the name is a key, and therefore also in tombstones.
SHAPES = [("id", "SELECT ascii(name) AS id, min(name) AS name FROM {} WHERE name IS NOT NULL GROUP BY 1"),
          ("name", "SELECT name, count(*) AS n FROM {} WHERE name IS NOT NULL GROUP BY name")]


class Chain:
    """One source topic, and all that is derived from it. The names of its parts begin with its label."""

    def __init__(self, member, label, markers, rng):
        self.member, self.label, self.rng = member, label, rng
        self.person, self.other = markers[label], markers[KEPT]
        self.links, self.history = [], []

    def build(self, source, kinds):
        self.add(getattr(self, source)(f"{self.label}_0"), source)
        for number, kind in enumerate(kinds, 1):
            candidates = [link for link in self.links if link.topic or kind not in ("letters", "appends")]
            # The last link is preferred, so that chains become long.
            parent = candidates[-1] if self.rng.random() < 0.7 else self.rng.choice(candidates)
            self.add(getattr(self, kind)(f"{self.label}_{number}", parent), f"{kind} of {parent.name}")

    def add(self, link, description):
        self.history.append(f"{link.name}: {description}")
        self.wait_for_rows(link.name)
        self.links.append(link)

    def wait_for_rows(self, relation):
        wait_until(lambda: f"the rows of {relation} in {self.history}", lambda: self.names_in(relation) >= {self.person, self.other})

    def names_in(self, relation):
        return {name for name, in sql(self.member, f"SELECT name FROM {relation}")}

    def produced(self, name):
        daybook(self.member, "topic", "create", name, "--partitions=2")
        producer = ck.Producer({"bootstrap.servers": self.member.addresses["kafka"], "logger": logging.getLogger()})
        for key, value in [("7", self.person), ("8", self.other)]:
            producer.produce(name, json.dumps({"name": value}), key, 0, headers={"person": key})
        assert producer.flush(WAIT_SECONDS_MAX) == 0

        self.selector = [self.rng.choice(["--key=7", "--header=person=7", "--offset=0:0"]), *self.rng.choice([[], [], ["--fields=$.name"]])]
        self.keeps_keys = False
        return self.table(name, Link(name, name, False, False, False, True))

    def keyed(self, name):
        column = self.rng.choice(["id", "name"])
        sql(self.member, f"CREATE TABLE {name} (id int, name text, PRIMARY KEY ({column}))", f"INSERT INTO {name} VALUES (7, '{self.person}'), (8, '{self.other}')")
        self.selector = ["--key=7" if column == "id" else f"--key={self.person}"]
        self.keeps_keys = True
        return Link(name, name, True, False, False, True)

    def table(self, name, link):
        sql(self.member, f"CREATE TABLE {name} (name text) FROM TOPIC {name} {'ENVELOPE UPSERT' if link.is_keyed else ''}")
        return link._replace(name=name, topic=name)

    def compacted_topic(self, name):
        daybook(self.member, "topic", "create", name, "--config=cleanup.policy=compact", "--config=delete.retention.ms=200")

    def view(self, name, parent):
        sql(self.member, f"CREATE MATERIALIZED VIEW {name} AS {self.rng.choice(SHAPES)[1].format(parent.name)}")
        return parent._replace(name=name, topic=None)

    def changelog(self, name, parent):
        self.compacted_topic(name)
        sql(self.member, f"CREATE MATERIALIZED VIEW {name}_writer WITH (topic = '{name}') AS {self.rng.choice(SHAPES)[1].format(parent.name)}")
        return self.table(name, parent._replace(is_keyed=True, has_history=True))

    def upserts(self, name, parent):
        self.compacted_topic(name)
        key, query = self.rng.choice(SHAPES)
        sql(self.member, f"CREATE SINK {name}_writer FROM ({query.format(parent.name)}) INTO TOPIC (topic = '{name}', key = '{key}')")
        return self.table(name, parent._replace(is_keyed=True, has_history=True))

    def letters(self, name, parent):
        daybook(self.member, "topic", "create", name, "--config=errors.deadletterqueue.group.enable=true")
        daybook(self.member, "group", "alter", name, f"--config=errors.deadletterqueue.topic.name={name}",
                "--config=errors.deadletterqueue.copy.record.enable=true", "--config=share.auto.offset.reset=earliest")
        link = self.table(name, parent._replace(is_keyed=False, keeps_others=parent.keeps_others and not parent.has_history))

        consumer = ck.ShareConsumer({"bootstrap.servers": self.member.addresses["kafka"], "log_level": 0, "group.id": name,
                                     "share.acknowledgement.mode": "explicit"})
        consumer.subscribe([parent.topic])

        def has_rejected_both():
            for message in consumer.poll(0.2):
                consumer.acknowledge(message, ck.AcknowledgeType.REJECT)
            consumer.commit_sync(WAIT_SECONDS_MAX)
            return self.names_in(name) >= {self.person, self.other}

        wait_until(f"the dead letters in {name}", has_rejected_both)
        consumer.close()
        return link

    def appends(self, name, parent):
        daybook(self.member, "topic", "create", name)
        sql(self.member, f"CREATE SINK {name}_writer FROM TOPIC {parent.topic} INTO TOPIC (topic = '{name}')")
        return self.table(name, parent._replace(is_keyed=False, is_unreached=True))

    def create_table_as(self, name, parent):
        sql(self.member, f"CREATE TABLE {name} AS SELECT name FROM {parent.name}")
        return Link(name, name, False, True, False, True)

    def insert_select(self, name, parent):
        sql(self.member, f"CREATE TABLE {name} (name text)", f"INSERT INTO {name} SELECT name FROM {parent.name}")
        return Link(name, name, False, True, False, True)

    def dropped_copy(self, name, parent):
        """A copy of a copy that no longer exists, within one transaction or not."""
        statements = [f"CREATE TABLE {name}_first AS SELECT name FROM {parent.name}", f"CREATE TABLE {name} AS SELECT name FROM {name}_first",
                      f"DROP TABLE {name}_first"]
        sql(self.member, *self.rng.choice([statements, ["BEGIN", *statements, "COMMIT"], [statements[0], "BEGIN", *statements[1:], "COMMIT"]]))
        return Link(name, name, False, True, False, True)

    def dropped_changelog(self, name, parent):
        return self.without_writer(self.changelog(name, parent), "MATERIALIZED VIEW")

    def dropped_sink(self, name, parent):
        return self.without_writer(self.upserts(name, parent), "SINK")

    def without_writer(self, link, kind):
        self.wait_for_rows(link.name)
        sql(self.member, f"DROP {kind} {link.name}_writer")
        return link._replace(is_unreached=True)

    def erase(self):
        words = ["erase", "--topic", self.links[0].topic, *self.selector]
        self.warnings = daybook(self.member, *words, "--dry-run")["warnings"]
        self.lsn = daybook(self.member, *words)["erasure"]["lsn"]

    def check_report(self):
        """Waits for the end of the erasure."""
        def finished():
            self.report = json.loads(self.member.get(f"/erasures/{self.lsn}"))
            return self.report["finished"]

        wait_until(lambda: f"the end of {self.report} in {self.history}", finished)
        remains = self.unclean_places()
        expected = {f"topic {link.topic}" for link in self.links if link.topic and link.is_unreached}
        expected |= {f"keys in topic {self.links[0].topic}"} if self.keeps_keys else set()

        context = f"with {self.selector} in {self.history}"
        assert {place for place in remains if "topic " in place} == expected, f"the report names {remains} instead of {expected} {context}"
        assert self.report["complete"] == (not expected), f"{self.report} {context}"
        assert {warning.split(":")[0] for warning in self.warnings} >= remains, f"the dry run has only warned of {self.warnings} {context}"

        rows = sql(self.member, f"SELECT DISTINCT place FROM daybook.erasures WHERE lsn = {self.lsn} AND state <> 'done'")
        assert {place for place, in rows} == remains | {"outside Daybook"}, f"daybook.erasures has {rows} {context}"

        for link in self.links:
            names = self.names_in(link.name)
            assert self.person not in names or link.is_unreached, f"{link.name} still has the person {context}"
            assert self.other in names or not link.keeps_others, f"{link.name} has lost another person {context}"

    def unclean_places(self):
        return set(self.report["remains"]) | {place["place"] for place in self.report["places"] if place["state"] == "key remains"}

    def check_files(self, files, topics):
        """`files` have the person. `topics` has the name of each topic by its id, and by the id of its table."""
        remains = self.unclean_places()
        for file in files:
            # A table with keys stores what its topic has.
            if found := re.search(r"/partitions/([0-9a-f]{32})", file) or re.search(r"/views/table-([0-9a-f]{16})-", file):
                is_named = {f"topic {topics[found[1]]}", f"keys in topic {topics[found[1]]}"} & remains
            elif found := re.search(rf"/views/.*({self.label}_\d+(_writer)?)-", file):
                is_named = any(place.startswith("view ") and place.endswith(f" {found[1]}") for place in remains)
            else:
                # The WAL has the records that were written to the named topics after the erasure.
                is_named = "/wal/" in file and remains
            assert is_named, f"{file} has the person, but the report names only {remains}, with {self.selector} in {self.history}"


def daybook(member, *words):
    return json.loads(member.run("--json", *words).stdout)


def plans(rng, count):
    """The source and the kinds of each chain. The erasure must be complete in every second chain, and each other kind occurs within four chains."""
    others = []
    for number in range(count):
        kinds = rng.sample(CLEANED_KINDS, len(CLEANED_KINDS))
        if number % 2 == 0:
            yield "produced", kinds
            continue

        others = others or rng.sample(OTHER_KINDS, len(OTHER_KINDS))
        kinds = [*kinds[:3], others.pop(), others.pop(), others.pop()]
        yield "keyed" if number % 4 == 1 else "produced", rng.sample(kinds, len(kinds))


def run(directory, seed, count, members):
    """Tests `count` chains side by side in a new cluster."""
    rng, labels = random.Random(seed), [f"c{number}" for number in range(count)]
    markers = make_markers([*labels, KEPT])
    cluster = Cluster(directory, SETTINGS, members)
    member = cluster.members[0]

    chains = [Chain(member, label, markers, random.Random(rng.random())) for label in labels]
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(lambda chain, plan: chain.build(*plan), chains, list(plans(rng, count))))

    # A backup makes the member write its segments and the states of its views.
    daybook(member, "backup", directory / "backup")
    before = scan(files_of(member.data), markers)
    assert {hit.label for hit in before if "/partitions/" in hit.file} == set(markers), "the search does not find all people"
    assert any(hit.form == "block" and "/views/" in hit.file for hit in before), "the search does not decompress the stores"

    for chain in chains:
        chain.erase()
    for chain in chains:
        chain.check_report()

    topics = dict(sql(member, "SELECT id, name FROM daybook.topics"))
    topics.update(sql(member, "SELECT split_part(id, '-', 2), name FROM daybook.definitions WHERE kind = 'table'"))
    daybook(member, "backup", directory / "later-backup")
    for each in cluster.members:
        each.check()
        each.kill()

    for each in cluster.members:
        hits = scan([*files_of(each.data), ("the server's log", each.log.read_bytes())], markers)
        assert any(hit.label == KEPT for hit in hits), "the search does not find the person who was not erased"
        for chain in chains:
            chain.check_files({hit.file for hit in hits if hit.label == chain.label}, topics)
