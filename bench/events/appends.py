"""Appends with an exact expected version that are durable before they are acknowledged."""

import json
import os
import pathlib

from harness import ROOT, run
from measure.figures import note, point, versus
from measure.script import in_turns
from measure.servers import EVENT_BYTES, Daybook, Postgres, Redis, Umadb, peer

WRITERS = (1, 16, 64, 256)
TARGETS = {"PostgreSQL": {16: "≥ 2", 64: "≥ 3", 256: "≥ 6"}, "Redis": dict.fromkeys(WRITERS[1:], "≥ 1")}


def appends(options, data):
    """Durable appends of 256 B by 1 to 256 writers, against PostgreSQL and Redis."""
    daybook, postgres = Daybook(options, data / "daybook"), peer(options, Postgres, data / "postgres")
    for server in postgres:
        server.sql(f"create table events ({Postgres.COLUMNS}, unique (stream, version))")
    servers = [daybook, *postgres, *peer(options, Redis, data / "redis")]

    def plot(name, writers, rate):
        point(f"Durable appends of {EVENT_BYTES} B", "appends/s", rate, name, "writers", writers)

    for writers in WRITERS[:2] if options.smoke else WRITERS:
        for server in in_turns(options.rounds, servers):
            rate = server.append(writers, options.seconds)
            note(f"Append, {described(writers, writers)}", "appends/s", rate, server.name, TARGETS.get(server.name, {}).get(writers))
            plot(server.name, writers, rate)
        # Writers in one process share a connection, as Kafka clients do.
        plot("Daybook, one connection", writers, daybook.append(writers, options.seconds, "--connections", 1))


def umadb(options, data):
    """The same appends over UmaDB's protocol, with one client for Daybook and UmaDB."""
    load = pathlib.Path(os.environ.get("UMADB_LOAD", ROOT / "target" / "umadb-load" / "release" / "umadb-load"))
    if not load.exists():
        print(f"  skipped: {load} is not built; see bench/README.md", flush=True)
        return
    servers = [Daybook(options, data / "daybook"), *peer(options, Umadb, data / "umadb")]
    for writers in WRITERS:
        for connections in sorted({1, writers}):
            for server in in_turns(options.rounds, servers):
                report = json.loads(run(load, f"http://{server.http}", "--writers", writers, "--connections", connections,
                                        "--event-bytes", EVENT_BYTES, "--seconds", options.seconds, "--warmup-seconds", 1))
                versus(f"Append over UmaDB's protocol, {described(writers, connections)}", "appends/s", report["appends_per_second"], server.name, "≥ 1")


def batches(options, data):
    """One connection with 100 events per append."""
    server = Daybook(options, data / "daybook")
    for in_flight in in_turns(options.rounds, [1, 8]):
        rate = server.append(in_flight, options.seconds, "--events", 100, "--connections", 1)
        note(f"100 events per append, {in_flight} in flight", "events/s", rate, target="≥ 300,000")


def described(writers, connections):
    return "1 writer" if writers == 1 else f"{writers} writers, {'one connection' if connections == 1 else 'a connection each'}"
