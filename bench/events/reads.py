"""Reads whole streams of 20 events from a large store, with a hot and a cold cache."""

from measure.figures import note, versus
from measure.script import in_turns
from measure.servers import Daybook, Postgres, drop_page_cache, peer

EVENTS = 20
DATA_BYTES = 100
HOT_STREAMS = 1000
# The number of readers, and the target for the ratio to PostgreSQL.
READERS = {1: "≥ 0.9", 16: "≥ 1.1"}
# Scattered like Daybook's streams, so that adjacent index entries are far apart in the table.
STREAM = "'bench-' || lpad(to_hex(hashint8extended({}, 0)), 16, '0')"


def reads(options, data):
    """Streams of 20 events, from a cold and a hot cache, against PostgreSQL."""
    daybook = Daybook(options, data / "daybook")
    daybook.bench("events", "--event-bytes", DATA_BYTES, "fill", "--streams", options.streams, "--events", EVENTS, "--batch-events", options.batch_events)
    # The only write is one bulk load, which does not need to be logged.
    postgres = peer(options, Postgres, data / "postgres", "wal_level=minimal", "max_wal_senders=0", "maintenance_work_mem=1GB")
    for server in postgres:
        load(options, server)
    for server in daybook, *postgres:
        cold(options, server)
    hot_streams = min(HOT_STREAMS, options.streams)

    def rate(server, readers, *more):
        if server is daybook:
            return read(options, server, hot_streams, "--readers", readers, *more)["records_per_second"]
        return server.pgbench(script(hot_streams), readers, options.seconds)

    # Fills the caches.
    for server in daybook, *postgres:
        rate(server, max(READERS))
    for readers, target in READERS.items():
        for server in in_turns(options.rounds, [daybook, *postgres]):
            versus(f"Read {EVENTS} events over HTTP, hot, {readers} at a time", "streams/s", rate(server, readers), server.name, target)
    for title, more in ("over gRPC", ["--grpc"]), ("over HTTP, 10 streams per request", ["--streams-per-request", 10]):
        for _ in range(options.rounds):
            note(f"Read {EVENTS} events {title}, hot, 1 at a time", "streams/s", rate(daybook, 1, *more))
    daybook.stop()
    for server in in_turns(options.rounds, [daybook, *postgres]):
        # Each run of the library includes filling its cache.
        versus(f"Read {EVENTS} events through the library, 1 at a time", "streams/s", rate(server, 1, "--library", daybook.data), server.name, "≥ 2")


def cold(options, server):
    server.stop()
    drop_page_cache(options)
    server.start()
    if isinstance(server, Daybook):
        answered = read(options, server, options.streams)["answered_ms"]
        p50, p99, target = answered["p50"], answered["p99"], "≤ 5"
    else:
        p50, p99, target = *server.latencies_ms(script(options.streams), options.seconds), None
    note(f"Read {EVENTS} events over HTTP, cold, median", "ms", p50, server.name, target)
    note(f"Read {EVENTS} events over HTTP, cold, p99", "ms", p99, server.name)


def read(options, server, streams, *more):
    return server.bench("events", "read", "--events", EVENTS, "--http", server.http, "--streams", streams, "--seconds", options.seconds,
                        "--warmup-seconds", 0, *more)


def script(streams):
    return (f"\\set s random(0, {streams - 1})\n"
            f"select version, id, type, data from events where stream = {STREAM.format(':s')} order by version;\n")


def load(options, server):
    """Insert one version of all streams at a time, as events would arrive, in one transaction."""
    server.sql(f"create table events ({Postgres.COLUMNS});"
               f" do $$ begin for v in 0..{EVENTS - 1} loop"
               f" insert into events (stream, version, id, type, data)"
               f" select {STREAM.format('s')}, v, gen_random_uuid(), 'measured', decode(repeat('ab', {DATA_BYTES}), 'hex')"
               f" from generate_series(0, {options.streams - 1}) s; end loop; end $$;"
               f" alter table events add unique (stream, version)")
    server.sql("vacuum analyze events")
