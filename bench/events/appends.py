"""Appends with an exact expected version that are durable before they are acknowledged."""

import json

from events.figures import cell, note, ratio, table
from events.servers import Daybook, Postgres, Redis, Umadb, UmadbLoad, peer, run


def appends(options, data):
    print("append, 256 B, durable, exact version", flush=True)
    server = Daybook(options, f"{data}/append")
    try:
        for writers in options.writers:
            each(f"daybook append {writers}", server.append(writers))
        for writers in options.writers[1:]:
            each(f"daybook append {writers}, one connection", server.append(writers, connections=1))
        disk_seconds = min(2, options.seconds)
        disk = json.loads(run(options.bin, "--json", "bench", "disk", "--dir", data, "--record-bytes", 512, "--seconds", disk_seconds))
        note("bare disk", disk["recycled"]["syncs_per_second"], "syncs/s")
    finally:
        server.stop()

    def measure(name):
        def all_writers(server):
            for writers in options.writers:
                note(f"{name} append {writers}", server.append(writers, options.seconds))
        return all_writers
    peer(options, "PostgreSQL", lambda: Postgres(f"{data}/postgres"), create_then(measure("postgres")))
    peer(options, "Redis", lambda: Redis(f"{data}/redis"), measure("redis"))
    conditions(options, data)
    tables(options)


def create_then(measure):
    def with_table(server):
        server.sql(f"create table events ({Postgres.COLUMNS}, unique (stream, version))")
        measure(server)
    return with_table


def conditions(options, data):
    """The same client and protocol on both servers."""
    def measure(name):
        def all_writers(server):
            load = UmadbLoad()
            for writers in options.writers:
                for way, connections in (("", writers), (", one connection", 1)):
                    if writers > 1 or connections == writers and not way:
                        report = load.append(options, server, writers, connections)
                        note(f"{name} {writers}{way}", report["appends_per_second"])
                        note(f"{name} {writers}{way} p99", report["p99_ms"], "ms")
        return all_writers

    def theirs():
        UmadbLoad()
        return Umadb(f"{data}/umadb")

    def ours():
        UmadbLoad()
        return Daybook(options, f"{data}/umadb-api")
    peer(options, "UmaDB", theirs, measure("umadb"))
    peer(options, "Daybook's UmaDB API", ours, measure("daybook dcb"))


def each(name, report):
    note(name, report["records_per_second"])
    note(f"{name} p99", report["answered_ms"]["p99"], "ms")


def tables(options):
    rows = []
    for writers in options.writers:
        ours = f"daybook append {writers}"
        peers = [f"{name} {writers}" for name in ("postgres append", "redis append", "umadb")]
        rows.append([str(writers), cell(ours), cell(f"{ours}, one connection"), *map(cell, peers),
                     *(ratio(ours, theirs) for theirs in peers)])
    table(["writers", "Daybook, a connection each", "Daybook, one connection", "PostgreSQL", "Redis", "UmaDB", "x PostgreSQL",
           "x Redis", "x UmaDB"], rows)
    rows = []
    for writers in options.writers:
        for way in ("", ", one connection"):
            ours, theirs = f"daybook dcb {writers}{way}", f"umadb {writers}{way}"
            if cell(ours) or cell(theirs):
                rows.append([f"{writers}{way}", cell(ours), cell(theirs), ratio(ours, theirs), cell(f"{ours} p99"), cell(f"{theirs} p99")])
    if rows:
        table(["writers, UmaDB's gRPC on both", "Daybook", "UmaDB", "ratio", "p99 ms", "UmaDB's p99 ms"], rows)


def batches(options, data):
    print("100 events per append, one writer", flush=True)
    server = Daybook(options, f"{data}/batch")
    try:
        note("daybook 100 events per append", server.append(1, 100)["records_per_second"], "events/s")
        note("daybook 100 events per append, 8 in flight", server.append(8, 100, 1)["records_per_second"], "events/s")
    finally:
        server.stop()
    table(["100 events per append, one connection", "events/s"],
          [["one writer", cell("daybook 100 events per append")],
           ["8 appends in flight", cell("daybook 100 events per append, 8 in flight")]])


def judge(verdicts):
    # Writers in separate processes have one connection each. Writers in one process share a connection, as Kafka
    # clients do.
    for way in ("", ", one connection"):
        for writers, want in ((16, 3), (64, 5), (256, 5)):
            title = f"{want} x PostgreSQL at {writers} writers{way}"
            verdicts.ahead(title, f"daybook append {writers}{way}", f"postgres append {writers}", want)
        for writers in (16, 64, 256):
            verdicts.ahead(f"ahead of Redis at {writers} writers{way}", f"daybook append {writers}{way}", f"redis append {writers}", 1)
        for writers in (1, 16, 64, 256):
            title = f"ahead of UmaDB at {writers} writers{way}"
            verdicts.ahead(title, f"daybook append {writers}{way}", f"umadb {writers}{way}", 1)
            verdicts.ahead(f"{title}, by UmaDB's protocol", f"daybook dcb {writers}{way}", f"umadb {writers}{way}", 1)
    verdicts.ahead("one writer near the bare disk (0.7 x)", "daybook append 1", "bare disk", 0.7)
    verdicts.at_least("300,000 events/s in appends of 100", "daybook 100 events per append", 300_000)
    verdicts.at_least("300,000 events/s in appends of 100, 8 in flight", "daybook 100 events per append, 8 in flight", 300_000)
