"""Measures the stream index with many streams of one event, and with a tenth as many."""

from measure.figures import note
from measure.servers import Daybook, drop_page_cache, memory_mb

FILL = ("events", "--event-bytes", 100, "fill", "--events", 1, "--streams")


def index(options, data):
    """Disk space, memory and start time of the stream index."""
    for streams in [options.index_streams] if options.smoke else [max(1, options.index_streams // 10), options.index_streams]:
        measure(options, Daybook(options, data / str(streams)), streams)


def measure(options, server, streams):
    def found(title, unit, value):
        note(f"{streams:,} streams: {title}", unit, value)

    found("write", "events/s", server.bench(*FILL, streams)["records_per_second"])
    found("peak memory while writing", "MB", memory_mb(server.pid, peak=True))
    server.stop()
    for title, path in ("index", server.data / "shard-0" / "index"), ("all files", server.data):
        found(title, "B per event", sum(file.stat().st_blocks * 512 for file in path.rglob("*")) / streams)
    server.start()
    found("start", "ms", server.start_ms)
    server.stop()
    drop_page_cache(options)
    server.start()
    found("start with a cold cache", "ms", server.start_ms)
    found("memory after the start", "MB", memory_mb(server.pid))
    server.bench("events", "read", "--streams", streams, "--events", 1, "--http", server.http, "--seconds", options.seconds, "--warmup-seconds", 0)
    found("memory after random reads", "MB", memory_mb(server.pid))
    server.bench(*FILL, 1000 if options.smoke else 200_000, "--topic", "replayed")
    server.kill()
    server.start()
    found("start after a kill during writes", "ms", server.start_ms)
    server.kill()
