"""The operations that scenarios need from a client library, so that each scenario is written once for all libraries.

Each library lists in `lacks` the scenarios that it does not support or handles differently. Their result is n/a.
"""

import threading
import time
from dataclasses import dataclass, field

from scenario import PATIENCE_S, Wrong, eventually, that

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]

# The protocol's error codes that scenarios provoke.
ERRORS = {
    1: "OFFSET_OUT_OF_RANGE",
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    10: "MESSAGE_TOO_LARGE",
    17: "INVALID_TOPIC_EXCEPTION",
    36: "TOPIC_ALREADY_EXISTS",
    37: "INVALID_PARTITIONS",
    38: "INVALID_REPLICATION_FACTOR",
    44: "POLICY_VIOLATION",
    40: "INVALID_CONFIG",
    42: "INVALID_REQUEST",
    68: "NON_EMPTY_GROUP",
}


class ServerError(Exception):
    """An error code that a library returns in a response instead of raising it."""

    def __init__(self, code):
        super().__init__(ERRORS.get(code, code))
        self.code = code

    @staticmethod
    def check(code):
        if code:
            raise ServerError(code)


@dataclass
class Record:
    topic: str
    value: bytes | None = None
    key: bytes | None = None
    partition: int | None = None
    timestamp: int | None = None
    headers: list = field(default_factory=list)
    offset: int | None = None
    log_append_time: bool = False


# Scenarios of the protocol of KIP-848, for libraries that don't speak it.
CONSUMER_PROTOCOL = ["consumer_uniform", "consumer_range", "consumer_static", "consumer_migration"]


class Client:
    """The clients of one scenario. Generated names are unique per run."""

    lacks: dict[str, str] = {}
    # Whether a member has seen all its records of a partition when it commits during revocation. If not, the next owner
    # reads the records in flight again.
    reads_once = True
    # Whether a partition may be revoked while the library is requesting its start offset. librdkafka asks again when
    # the late answer comes, for a partition it no longer has, and if the partition is assigned to it again in the
    # meantime, it restarts from that offset (seen in 2.16.0: "outdated offset response: (re)starting offset query
    # timer", from the state `stopped`).
    loses_partitions_safely = True
    # The number of topics in scenarios with many topics.
    many = 200
    # Some libraries refuse to send what the protocol allows.
    refuses_empty_records = False
    refuses_null_headers = False
    # Others ask for metadata in a way that lets the server create the topic.
    describing_creates = False

    def __init__(self, bootstrap, scenario):
        self.bootstrap = bootstrap
        self._prefix = f"{type(self).__name__.lower()}-{scenario.replace('_', '-')}-{time.time_ns():x}"
        self._names = 0
        self._open = []

    def name(self):
        self._names += 1
        return f"{self._prefix}-{self._names}"

    def topic(self, partitions=1, **configs):
        """A new topic; returns once it can be described."""
        name = self.name()
        self.create(name, partitions=partitions, configs={key.replace("_", "."): value for key, value in configs.items()})
        eventually(f"{name} can be described", lambda: name in self.topics())
        return name

    def fill(self, topic, partition, count, **options):
        """Values 0..count as text, without keys."""
        self.send([Record(topic, b"%d" % i, partition=partition) for i in range(count)], **options)

    def read_all(self, topic, **options):
        """Every record, partition by partition, each partition in order."""
        partitions = [(topic, partition) for partition in self.partitions(topic)]
        reader = self.reader(**options)
        reader.assign(partitions)
        ends = reader.ends(partitions)
        got = reader.poll(sum(end for _, end in ends.values()) - sum(begin for begin, _ in ends.values()))
        reader.close()

        places = [(record.partition, record.offset) for record in got]
        that(len(set(places)) == len(places), f"records were read twice: the ends are {ends}, and the reader got {places}")
        return sorted(got, key=lambda record: (record.partition, record.offset))

    def keep(self, closeable):
        self._open.append(closeable)
        return closeable

    def close(self):
        for closeable in reversed(self._open):
            closeable.close()

    # Operations that each library implements.

    def error_code(self, error):
        """The protocol's number of an error that the library raised."""
        raise NotImplementedError

    def error_name(self, error) -> str:
        code = error.code if isinstance(error, ServerError) else self.error_code(error)
        return ERRORS.get(code, repr(error))

    def cluster(self):
        """The cluster's id, and its nodes as (id, host, port)."""
        raise NotImplementedError

    def create(self, *topics, partitions=1, configs=None, replicas=1):
        raise NotImplementedError

    def delete(self, *topics):
        raise NotImplementedError

    def delete_records(self, topic, partition, offset) -> int:
        """Deletes the records before the offset and returns the new start offset."""
        raise NotImplementedError

    def topics(self) -> set:
        raise NotImplementedError

    def partitions(self, topic) -> list:
        """Partition numbers; fails for a topic that does not exist."""
        raise NotImplementedError

    def configs(self, topic) -> dict:
        """The value of each config, and whether it is the default."""
        raise NotImplementedError

    def send(self, records, codec="none", acks="all", idempotent=None, linger_ms=20, batch_bytes=None, request_bytes=None):
        """Sends all records and returns (partition, offset) for each. Fails with the first error."""
        raise NotImplementedError

    def reader(self, group=None, reset="earliest", auto_create=True, auto_commit_ms=None, fetch_bytes=None,
               partition_fetch_bytes=None, wait_ms=50) -> "Reader":
        raise NotImplementedError

    def member(self, topic, group, seen, assignor="range", instance=None, protocol="classic") -> "Member":
        raise NotImplementedError

    def groups(self) -> set:
        raise NotImplementedError

    def describe_group(self, group):
        """State, and the number of partitions of each member, by client id."""
        raise NotImplementedError

    def committed(self, group, topic) -> dict:
        """Committed offset by partition, as an administrator sees it."""
        raise NotImplementedError

    def reset_group(self, group, topic, partition, offset):
        raise NotImplementedError

    def delete_group(self, group):
        raise NotImplementedError


class Reader:
    """A consumer with manual assignment. A place is a pair (topic, partition)."""

    def assign(self, places, at=None):
        """From the beginning, or from the offset given for a place in `at`."""
        raise NotImplementedError

    def subscribe(self, topic):
        raise NotImplementedError

    def seek(self, place, offset):
        raise NotImplementedError

    def fetch(self, seconds, limit) -> list:
        """The records that arrive within this time, up to the given number."""
        raise NotImplementedError

    def ends(self, places) -> dict:
        """First and next offset of each place."""
        raise NotImplementedError

    def at_time(self, times) -> dict:
        """First offset at or after a time, or None, for each place."""
        raise NotImplementedError

    def commit(self, offsets):
        """Offset and metadata by place."""
        raise NotImplementedError

    def committed(self, place):
        """Offset and metadata, or None."""
        raise NotImplementedError

    def pause(self, *places):
        raise NotImplementedError

    def resume(self, *places):
        raise NotImplementedError

    def close(self):
        raise NotImplementedError

    def poll(self, count):
        """Reads exactly this number of records. Fails on timeout."""
        got = []
        end = time.monotonic() + PATIENCE_S
        while len(got) < count:
            if time.monotonic() > end:
                raise Wrong(f"read {len(got)} records in time, want {count}")
            got += self.fetch(0.2, count - len(got))
        return got

    def nothing(self, seconds=0.3):
        """There must be nothing more to read."""
        more = self.fetch(seconds, 10)
        that(not more, f"nothing more should come, got {more}")


class Member:
    """A group member on its own thread. It commits when partitions are revoked and when it leaves, so every record is
    read once if all members leave cleanly. `seen` counts how often each (partition, offset) was read."""

    def __init__(self, seen):
        self.seen = seen
        self.owned = set()
        self.failure = None
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    def start(self):
        self.thread.start()
        return self

    def _run(self):
        try:
            self.run()
        except Exception as error:
            self.failure = error

    def run(self):
        """Reads until `stop` is set, then leaves; notes each record with `note`, and keeps `owned`."""
        raise NotImplementedError

    def note(self, partition, offset):
        self.seen[partition, offset] = self.seen.get((partition, offset), 0) + 1

    def leave(self):
        self.close()
        that(not self.thread.is_alive(), "the member left in time")
        if self.failure:
            raise Wrong("the member failed") from self.failure

    def close(self):
        self.stop.set()
        self.thread.join(PATIENCE_S)


def share(partitions, sizes, *members):
    """Waits until the members own the given numbers of partitions, in any order, and no partition twice."""

    def shared():
        owned = [set(member.owned) for member in members]
        return sorted(map(len, owned)) == sizes and len(set().union(*owned)) == partitions

    def shown():
        return f"want shares {sizes} of {partitions}, got {[(sorted(m.owned), m.failure) for m in members]}"

    eventually(shown, shared)
