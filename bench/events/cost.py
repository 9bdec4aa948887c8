"""Writes the same records to a plain topic and to event topics."""

import shutil

from measure.figures import note
from measure.script import in_turns
from measure.servers import EVENT_BYTES, Daybook

# By events per stream.
TITLES = {100: "Produce to streams of 100 events", 1: "Produce to one stream per event"}


def cost(options, data):
    """How much the stream index slows produce requests."""
    for events, is_plain in in_turns(options.rounds, [(100, True), (100, False), (1, False)]):
        # Use a new server, so that background work of one measurement does not affect the next.
        server = Daybook(options, data / "daybook")
        words = ["--streams", max(1, options.cost_events // events), "--events", events, *["--plain"] * is_plain]
        rate = server.bench("events", "--event-bytes", EVENT_BYTES, "fill", *words)["records_per_second"]
        server.kill()
        shutil.rmtree(server.data)
        if is_plain:
            for title in TITLES.values():
                note(title, "events/s", rate, "plain topic", "≥ 0.7")
        else:
            note(TITLES[events], "events/s", rate)
