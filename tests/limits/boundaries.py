"""Tries each stated limit just below and just above, under a cap on memory and processor time."""

import contextlib
import os
import pathlib

from deployment import Deployment
from harness import long_tier, process_tree
from limit import RefusedError
from limits_page import LIMITS
from probe_client import ProbeClient


def test_limits():
    check([limit for limit in LIMITS if not limit.is_slow], memory="1GiB", seconds_max=60)


@long_tier
def test_slow_limits():
    check([limit for limit in LIMITS if limit.is_slow], memory="4GiB", seconds_max=300)


def check(limits, memory, seconds_max):
    with Deployment(settings={"sql.process_memory_bytes_max": memory}) as app:
        processes = process_tree(app.process.pid)
        faults = [f"{limit.probe.__name__}: {fault}" for limit in limits for fault in faults_of(app, limit, seconds_max)]
        assert not faults, "\n".join(faults)
        assert process_tree(app.process.pid) == processes


def faults_of(app, limit, seconds_max):
    started = processor_seconds(app)
    below, above = limit.value - limit.margin, limit.value + limit.margin + 1
    if refusal := refusal_of(app, limit, below):
        yield f"{below} is refused: {refusal:.300}"

    refusal = refusal_of(app, limit, above)
    if not refusal:
        yield f"{above} is accepted"
    elif str(limit.value) not in refusal and limit.shown() not in refusal:
        yield f"the refusal does not name {limit.value}: {refusal[:100]} … {refusal[-200:]}"

    if (seconds := processor_seconds(app) - started) > seconds_max:
        yield f"it takes {seconds:.0f} seconds of a processor"


def processor_seconds(app):
    """The time that the processes of the server have run. Unlike the clock, it does not count the tests beside this one."""
    stats = [pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in process_tree(app.process.pid)]
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def refusal_of(app, limit, count):
    with contextlib.closing(app.connect()) as session:
        client = ProbeClient(app, session)
        try:
            limit.probe(client, count)
        except RefusedError as refusal:
            return str(refusal)
    return None
