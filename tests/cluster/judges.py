"""Decides whether what the clients saw could have come from one log. No I/O. The examples are run before each campaign."""

import collections
import enum
import itertools
import math
import typing


class Violation(Exception):
    pass


class Operation(typing.NamedTuple):
    """A call on one stream. Times are from one monotonic clock."""

    # "read", or the outcome of an append: "appended", "conflict" or "unknown".
    kind: str
    # The version that was read, or that the event was meant to get.
    version: int
    event: str
    begin: float
    end: float


class Write(typing.NamedTuple):
    """A record, a transaction or an event that a promotion may lose."""

    name: str
    kind: str
    begin: float
    # When it was acknowledged, if it was.
    end: float | None = None
    # The answer has an offset for a record, and an LSN for an event.
    offset: int | None = None
    lsn: int = 0
    is_aborted: bool = False


class Promise(enum.Enum):
    """What a reader may expect. It always gets every stored write."""

    # It can also get a write again.
    AT_LEAST_ONCE = enum.auto()
    ONCE = enum.auto()
    ONCE_IN_ORDER = enum.auto()
    # It has one row for each stored write, and none for a lost one.
    ONLY_STORED = enum.auto()


class PauseMeter:
    """Finds a partition whose count of acknowledged writes stays the same for too long.

    >>> meter = PauseMeter(30)
    >>> for count, now in [(1, 0), (1, 20), (2, 25), (2, 50)]:
    ...     meter.note("a", count, now)
    >>> meter.longest["a"]
    25
    >>> meter.note("a", 3, 56)
    Traceback (most recent call last):
    judges.Violation: a had no acknowledged write for 31 s
    """

    def __init__(self, seconds_max):
        self.seconds_max = seconds_max
        self.longest = collections.Counter()
        # For each partition, its count and the time at which that count was first seen.
        self.latest = {}

    def note(self, partition, count, now):
        before, since = self.latest.setdefault(partition, (count, now))
        if count != before:
            self.latest[partition] = count, now

        seconds = now - since
        self.longest[partition] = max(self.longest[partition], seconds)
        require(seconds <= self.seconds_max, f"{partition} had no acknowledged write for {seconds:.0f} s")


def require(holds, problem):
    if not holds:
        raise Violation(problem)


def same(what, expected, found):
    """Finds lost, doubled, reordered and changed items.

    >>> same("records", [1, 2], [1, 2, 2])
    Traceback (most recent call last):
    judges.Violation: records: item 2 is 2, expected None
    """
    for index, (wanted, got) in enumerate(itertools.zip_longest(expected, found)):
        require(wanted == got, f"{what}: item {index} is {got!r}, expected {wanted!r}")


def linearizable(operations, stream):
    """Checks the calls on a stream against its final events.

    The versions fix the order of the appends. The history is therefore linearizable if each event can be given a moment, in that
    order, which is after every call that missed it began and before every call that noticed it ended.

    >>> a, b = Operation("appended", 0, "a", 0, 1), Operation("unknown", 1, "b", 2, 3)
    >>> linearizable([a, b, Operation("read", 0, "a", 4, 5), Operation("conflict", 1, "c", 6, 7)], ["a", "b"])
    >>> linearizable([a, b, Operation("conflict", 1, "c", 4, 5), Operation("read", 0, "a", 6, 7)], ["a", "b"])
    Traceback (most recent call last):
    judges.Violation: version 1 existed at 5, but not at 6
    >>> linearizable([a, b._replace(kind="appended")], ["a"])
    Traceback (most recent call last):
    judges.Violation: Operation(kind='appended', version=1, event='b', begin=2, end=3) needs a version that the stream does not have
    >>> linearizable([a, b], ["a", "b", "b"])
    Traceback (most recent call last):
    judges.Violation: no append can have stored b as version 2
    >>> linearizable([a, b, Operation("appended", 1, "c", 2, 3)], ["a", "b"])
    Traceback (most recent call last):
    judges.Violation: version 1 was c, and is b
    """
    began = {(call.version, call.event): call.begin for call in operations if call.kind in ("appended", "unknown")}
    for version, event in enumerate(stream):
        require((version, event) in began, f"no append can have stored {event} as version {version}")
    absent_at, present_at = [began[stored] for stored in enumerate(stream)] + [0], [math.inf] * len(stream)
    for call in (call for call in operations if call.kind != "unknown"):
        require(call.version < len(stream), f"{call} needs a version that the stream does not have")
        require(call.kind == "conflict" or stream[call.version] == call.event, f"version {call.version} was {call.event}, and is {stream[call.version]}")
        present_at[call.version] = min(present_at[call.version], call.end)
        if call.kind == "read":
            absent_at[call.version + 1] = max(absent_at[call.version + 1], call.begin)
    for version, (absent, present) in enumerate(zip(itertools.accumulate(absent_at, max), present_at)):
        require(absent <= present, f"version {version} existed at {present}, but not at {absent}")


def lost_suffix(writes, offsets, transaction_records):
    """Checks that a prefix of the writes is stored, each whole and once. Returns the acknowledged writes that are lost.

    `offsets` has those of the stored records of each write. A write that began after the answer to another is later in the log.

    >>> a, b = Write("a", "record", begin=0, end=1, offset=7), Write("b", "transaction", begin=2, end=3)
    >>> lost_suffix([a, b], {"a": [7], "b": []}, 2) == [b]
    True
    >>> lost_suffix([a, b], {"a": [], "b": [0, 0]}, 2)
    Traceback (most recent call last):
    judges.Violation: b is stored, but the earlier write a is lost
    >>> lost_suffix([a, b], {"a": [7], "b": [0]}, 2)
    Traceback (most recent call last):
    judges.Violation: b has 1 of 2 records
    >>> lost_suffix([a], {"a": [8]}, 2)
    Traceback (most recent call last):
    judges.Violation: a was acknowledged at offset 7, and is at [8]
    """
    lost = [write for write in writes if write.end and not offsets[write.name]]
    first = min(lost, key=lambda write: write.end, default=Write("", "", 0, math.inf))
    for write in writes:
        if stored := offsets[write.name]:
            records = transaction_records if write.kind == "transaction" else 1
            require(not write.is_aborted, f"{write.name} was aborted, but is visible")
            require(len(stored) == records, f"{write.name} has {len(stored)} of {records} records")
            require(write.offset in (None, stored[0]), f"{write.name} was acknowledged at offset {write.offset}, and is at {stored}")
            require(write.begin < first.end, f"{write.name} is stored, but the earlier write {first.name} is lost")
    return lost


def delivered(what, promise, stored, lost_names, received):
    """Checks a reader that has continued through a loss of writes. `stored` and `received` are lists of (partition, name).

    >>> stored = [(0, "kept"), (0, "new 1"), (0, "new 2")]
    >>> delivered("reader", Promise.ONCE_IN_ORDER, stored, {"lost"}, [(0, "kept"), (0, "lost"), (0, "new 1"), (0, "new 2")])
    >>> delivered("reader", Promise.AT_LEAST_ONCE, stored, {"lost"}, [(0, "kept"), (0, "lost"), (0, "new 2")])
    Traceback (most recent call last):
    judges.Violation: reader: item 1 is 'new 2', expected 'new 1'
    >>> delivered("reader", Promise.ONCE, stored, set(), stored + [(0, "new 2")])
    Traceback (most recent call last):
    judges.Violation: reader: item 3 is 'new 2', expected None
    >>> delivered("reader", Promise.ONCE_IN_ORDER, stored, set(), stored[::-1])
    Traceback (most recent call last):
    judges.Violation: reader: item 0 is (0, 'new 2'), expected (0, 'kept')
    >>> delivered("reader", Promise.ONLY_STORED, stored, {"lost"}, stored + [(0, "lost")])
    Traceback (most recent call last):
    judges.Violation: reader: item 1 is 'lost', expected 'new 1'
    """
    def names(records):
        return {name for _, name in records}

    if promise is not Promise.ONLY_STORED:
        received = [(partition, name) for partition, name in received if name not in lost_names]

    if promise is Promise.ONCE_IN_ORDER:
        same(what, *(sorted(records, key=lambda record: record[0]) for records in (stored, received)))
    elif promise is Promise.AT_LEAST_ONCE:
        same(what, sorted(names(stored)), sorted(names(received)))
    else:
        same(what, sorted(names(stored)), sorted(name for _, name in received))
