"""Moves from KurrentDB, with its official client. A second Daybook plays its part, with TLS and a password."""

import concurrent.futures
import itertools
import json
import subprocess
import threading

from kurrentdbclient import KurrentDBClient, NewEvent, StreamState, exceptions
from harness import PROGRAM, WAIT_SECONDS_MAX, Member, wait_until
from upstream import Upstream

PASSWORD = "made-up-for-this-test"
ANY = {"current_version": StreamState.ANY}
STREAMS = ["order-1", "order-2", "capped-1", "deleted-1", "again-1", "gone-1", "Account17", "größe 1"]


def append(client, stream, count=1, data=b"{}", **fields):
    return client.append_to_stream(stream, events=[NewEvent("Placed", data, **fields) for _ in range(count)], **ANY)


def described(events):
    return [(e.stream_name, e.stream_position, e.id, e.type, e.content_type, e.data, e.metadata, e.recorded_at)
            for e in events if not e.stream_name.startswith(("tmp-", "local-"))]


def stream_of(client, name):
    try:
        return described(client.get_stream(name))
    except (exceptions.NotFoundError, exceptions.StreamIsDeletedError) as error:
        return type(error)


def refusal(action, *arguments):
    try:
        action(*arguments)
    except Exception as error:
        return str(error)
    raise AssertionError(f"{arguments} was accepted")


def consume(client, stream, count):
    """Acknowledges the next events of the group `g`, and returns them."""
    limits = {"timeout": WAIT_SECONDS_MAX, "max_ack_batch_size": 1}
    with client.read_subscription_to_stream("g", stream, **limits) if stream else client.read_subscription_to_all("g", **limits) as subscription:
        events = list(itertools.islice(subscription, count))
        for event in events:
            subscription.ack(event)
        wait_until("a checkpoint", lambda: client.get_subscription_info("g", stream).last_checkpointed_event_position)
    return events


class KurrentDb(Upstream):
    name = "kurrentdb"
    server = None

    def start(self):
        tls = {"tls.certificate": self.certificates / "server.pem", "tls.key": self.certificates / "server.key"}
        self.server = self.server or Member(self.directory, 1, tls)
        self.server.environment["DAYBOOK_SECURITY_ADMIN_PASSWORD"] = PASSWORD
        self.server.start()

        self.url, self.ca = f"kurrentdb://admin:{PASSWORD}@{self.server.addresses['http']}", (self.certificates / "ca.pem").read_text()
        self.there = KurrentDBClient(self.url, root_certificates=self.ca)

    def kill(self):
        if self.server:
            self.server.kill()

    def connect(self):
        self.here = KurrentDBClient(f"kurrentdb://{self.daybook.member.addresses['http']}?tls=false")

    def create(self, url, ca):
        self.daybook.sql(f"CREATE SOURCE old FROM KURRENTDB (connection = '{url}', exclude = 'tmp-', partitions = 2{ca})")

    def status(self):
        return self.daybook.sql("SELECT * FROM daybook.sources")[0]

    def reach(self, position):
        wait_until(f"position {position}", lambda: int((self.status()["upstream_position"] or "0").split(":")[-1]) >= position)

    def compare(self):
        self.reach(append(self.there, "order-2"))
        assert described(self.here.read_all(filter_exclude=())) == described(self.there.read_all(filter_exclude=()))
        for name in STREAMS:
            assert stream_of(self.here, name) == stream_of(self.there, name), name

    def check_move(self):
        self.copy_history()
        self.survive_kills()
        self.promote()

    def copy_history(self):
        for name in STREAMS + ["tmp-1"]:
            append(self.there, name, 5, metadata=b'{"by": "ann"}')
        append(self.there, "Account17", data=bytes(range(256)) * 3000, content_type="application/octet-stream")
        append(self.there, "capped-1", 1000)
        self.there.set_stream_metadata("capped-1", metadata={"$maxCount": 2})
        self.there.tombstone_stream("gone-1", **ANY)
        for name in ["deleted-1", "again-1"]:
            self.there.delete_stream(name, **ANY)
        access = {"DAYBOOK_HTTP": self.server.addresses["http"], "DAYBOOK_CA": self.certificates / "ca.pem", "DAYBOOK_USER": "admin", "DAYBOOK_PASSWORD": PASSWORD}
        subprocess.run([PROGRAM, "stream", "scavenge"], env=access, check=True, capture_output=True)
        append(self.there, "again-1")

        ca = f", tls_ca = '{self.ca}'"
        assert "certificate" in refusal(self.create, self.url, "")
        assert "Check the user" in refusal(self.create, self.url.replace(PASSWORD, "other"), ca)
        self.create(self.url.replace("@", "@127.0.0.1:1,"), ca)
        self.connect()
        self.compare()

        assert stream_of(self.here, "tmp-1") is exceptions.NotFoundError
        assert self.daybook.sql("SELECT version FROM events('capped') WHERE stream = 'capped-1'") == [{"version": "1003"}, {"version": "1004"}]
        assert PASSWORD not in str(self.daybook.sql("SHOW CREATE SOURCE old"))
        assert "PROMOTE" in refusal(append, self.here, "order-3")
        assert "PROMOTE" in refusal(lambda: self.here.tombstone_stream("order-1", **ANY))
        assert "capped" in self.daybook.command("source", "tables", "old").stdout

    def survive_kills(self):
        def write(done):
            while not done.wait(0.005):
                append(self.there, "load-1", 3)

        for _ in range(30 if self.long else 2):
            with concurrent.futures.ThreadPoolExecutor() as pool:
                writer = pool.submit(write, done := threading.Event())
                try:
                    self.reach(append(self.there, "load-2", 500) + 10)
                    self.daybook.cluster.settle()[0].kill()
                finally:
                    done.set()
                writer.result()
            self.daybook.cluster.settle()

            self.kill()
            wait_until("the metric", lambda: 'daybook_source_failing{source="old"} 1' in self.daybook.member.get("/metrics"))
            assert self.status()["behind_ms"] is None
            self.start()
        self.connect()
        self.compare()

    def promote(self):
        append(self.here, "local-1", 100)
        self.daybook.command("source", "pause", "old")
        positions = [append(self.there, "job-1") for _ in range(3)]
        assert "has not reached" in refusal(self.daybook.sql, f"SHOW SOURCE old POSITION {positions[0]}")

        settings = {"min_checkpoint_count": 1, "max_checkpoint_count": 1, "max_retry_count": 7, "resolve_links": True}
        only_jobs = {"filter_include": ["job-.*"], "filter_by_stream_name": True}
        self.there.create_subscription_to_all("g", commit_position=positions[0], **only_jobs, **settings)
        for stream in ["job-1", "$ce-job"]:
            self.there.create_subscription_to_stream("g", stream, **settings)
        for stream in ["job-1", "$ce-job", None]:
            consume(self.there, stream, 1)

        assert "$all::g" in refusal(self.daybook.sql, "ALTER SOURCE old PROMOTE")
        self.here.create_subscription_to_all("g", **only_jobs)
        self.daybook.command("source", "promote", "old")
        self.here.update_subscription_to_stream("g", "job-1", from_end=True)
        self.here.append_to_stream("capped-1", events=NewEvent("Placed", b"{}"), current_version=1004)

        for stream in ["job-1", "$ce-job", None]:
            assert [(event.stream_name, event.stream_position) for event in consume(self.here, stream, 2)] == [("job-1", 1), ("job-1", 2)], stream
            assert self.here.get_subscription_info("g", stream).max_retry_count == 7
        mapped = [int(self.daybook.sql(f"SHOW SOURCE old POSITION {position}")[0]["commit_position"]) for position in positions]
        assert positions != mapped == [event.commit_position for event in self.here.get_stream("job-1")]

        self.daybook.member.stop()
        self.daybook.command("log", "verify", "--data", self.daybook.member.data)
        self.daybook.cluster.settle()
        wait_until("the state", lambda: json.loads(self.daybook.command("source", "list", "--json").stdout)[0]["state"] == "promoted")
        assert "cannot run again" in refusal(self.daybook.sql, "ALTER SOURCE old RESUME")
