"""Measures disk space, memory and start time of the stream index, for many streams and for a tenth as many."""

from events.figures import cell, note, table
from events.kept import Kept
from events.servers import Daybook, drop_page_cache

DATA_BYTES = 100
ROWS = ("index, bytes per event", "everything on disk, bytes per event", "peak memory while writing, MB", "start, ms",
        "start with a cold cache, ms", "memory after the start, MB", "memory after random reads, MB", "start after a kill during writes, ms")


def index(options, data):
    counts = [options.index_streams] if options.smoke else [max(1, options.index_streams // 10), options.index_streams]
    for streams in counts:
        print(f"index: {streams:,} streams of one event", flush=True)
        measure(options, Kept(options, data, f"index-{streams}"), streams)
    if not options.prepare:
        rows = [[title, *(cell(f"{title}, {streams}") for streams in counts)] for title in ROWS]
        table(["one event each", *(f"{streams:,} streams" for streams in counts)], rows)


def measure(options, kept, streams):
    def found(title, figure):
        note(f"{title}, {streams}", figure, title.rsplit(", ")[-1] if not title.endswith("event") else "B")

    filled = kept.is_filled(streams)
    if not filled:
        kept.clear()
    server = Daybook(options, kept.path)
    try:
        if not filled:
            report = server.bench("--event-bytes", DATA_BYTES, "fill", "--streams", streams, "--events", 1)
            note(f"fill, {streams}", report["records_per_second"], "events/s")
            kept.filled(streams=streams, events=streams, filling_mb=server.memory()[1])
        server.stop()
        if options.prepare:
            return
        known = kept.filled_with()
        found("index, bytes per event", kept.bytes("shard-0/index") / known["events"])
        found("everything on disk, bytes per event", kept.bytes() / known["events"])
        found("peak memory while writing, MB", known["filling_mb"])
        server.start()
        found("start, ms", server.start_ms)
        server.stop()
        drop_page_cache(options)
        server.start()
        found("start with a cold cache, ms", server.start_ms)
        found("memory after the start, MB", server.memory()[0])
        server.bench("read", "--streams", streams, "--events", 1, "--http", server.http, "--seconds", options.seconds,
                     "--warmup-seconds", 0)
        found("memory after random reads, MB", server.memory()[0])
        # The start after the kill replays the log.
        killed = options.killed_events
        server.bench("--event-bytes", DATA_BYTES, "--topic", f"killed-{known['events']}", "fill", "--streams", killed, "--events", 1)
        server.kill()
        kept.filled(**{**known, "events": known["events"] + killed})
        server.start()
        found("start after a kill during writes, ms", server.start_ms)
    finally:
        server.stop()


def judge(_verdicts):
    """This part has no target. It only prints the table."""
