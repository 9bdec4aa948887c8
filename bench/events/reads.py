"""Reads whole streams of 20 events from a large store, with a hot and a cold cache."""

from events.figures import FIGURES, cell, note, ratio, table
from events.kept import Kept
from events.servers import Daybook, Postgres, drop_page_cache, peer

EVENTS = 20
DATA_BYTES = 100
HOT_STREAMS = 1000
READERS = (1, 16)
# Scattered like Daybook's streams, so that adjacent index entries are far apart in the table.
STREAM = "'bench-' || lpad(to_hex(hashint8extended({}, 0)), 16, '0')"


def reads(options, data):
    print(f"read streams of {EVENTS} events among {options.streams:,}, written in batches of {options.batch_events}", flush=True)
    ours(options, Kept(options, data, f"read-in-{options.batch_events}"))
    kept = Kept(options, data, "read-postgres")
    if options.peers and not kept.is_filled(options.streams):
        kept.clear()
    # The only write is one bulk load, which does not need to be logged.
    settings = ["wal_level=minimal", "max_wal_senders=0", "maintenance_work_mem=1GB"]
    peer(options, "PostgreSQL", lambda: Postgres(kept.path, *settings), lambda server: theirs(options, kept, server))
    rows = [[f"hot, {readers} at once, streams/s", cell(f"daybook read hot {readers}"), cell(f"postgres read hot {readers}"),
             ratio(f"daybook read hot {readers}", f"postgres read hot {readers}")] for readers in READERS]
    rows += [[f"cold, one at a time, {which} in ms", cell(f"daybook read cold {which}"), cell(f"postgres read cold {which}"),
              ratio(f"daybook read cold {which}", f"postgres read cold {which}", inverse=True)] for which in ("p50", "p99")]
    if FIGURES.keys() & {f"daybook read hot {READERS[0]}"}:
        table([f"a stream of {EVENTS} events among {options.streams:,}", "Daybook", "PostgreSQL", "times better"], rows)


def ours(options, kept):
    filled = kept.is_filled(options.streams)
    if not filled:
        kept.clear()
    server = Daybook(options, kept.path)
    try:
        if not filled:
            words = ["fill", "--streams", options.streams, "--events", EVENTS]
            if server.knows("--batch-events", "bench", "events", "fill"):
                words += ["--batch-events", options.batch_events]
            else:
                print("  this program fills in batches of 1,000 only", flush=True)
            report = server.bench("--event-bytes", DATA_BYTES, *words)
            note("daybook fill", report["records_per_second"], "events/s")
            kept.filled(streams=options.streams)
        if options.prepare:
            return
        server.stop()
        drop_page_cache(options)
        server.start()
        words = ["read", "--events", EVENTS, "--http", server.http]
        cold = server.bench(*words, "--streams", options.streams, "--seconds", max(1, options.seconds), "--warmup-seconds", 0)
        note("daybook read cold p50", cold["answered_ms"]["p50"], "ms")
        note("daybook read cold p99", cold["answered_ms"]["p99"], "ms")
        for readers in READERS:
            span = ["--readers", readers, "--seconds", options.seconds, "--warmup-seconds", max(1, options.warmup)]
            hot = server.bench(*words, "--streams", min(HOT_STREAMS, options.streams), *span)
            note(f"daybook read hot {readers}", hot["records_per_second"], "streams/s")
    finally:
        server.stop()


def theirs(options, kept, server):
    if not kept.is_filled(options.streams):
        load(options, server)
        kept.filled(streams=options.streams)
    if options.prepare:
        return
    server.stop()
    drop_page_cache(options)
    server.start()
    seconds = max(1, int(options.seconds))
    p50, p99 = server.latencies_ms(script(options.streams), seconds)
    note("postgres read cold p50", p50, "ms")
    note("postgres read cold p99", p99, "ms")
    hot = script(min(HOT_STREAMS, options.streams))
    server.pgbench(hot, READERS[-1], 1)
    for readers in READERS:
        note(f"postgres read hot {readers}", server.pgbench(hot, readers, seconds), "streams/s")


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


def judge(verdicts):
    verdicts.below("cold read of a stream under 5 ms at the median", "daybook read cold p50", 5)
    for readers in READERS:
        verdicts.ahead(f"2 x PostgreSQL reading {EVENTS} events hot, {readers} at once", f"daybook read hot {readers}",
                       f"postgres read hot {readers}", 2)
