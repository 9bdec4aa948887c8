"""Measures how much the stream index slows produce requests, by writing the same records to a plain topic and to event
topics."""

import shutil
import statistics

from events.figures import FIGURES, cell, note, table
from events.servers import EVENT_BYTES, Daybook

# Events per stream in the case with few streams. In the other case, each event starts a new stream.
FEW_EVENTS = 100
KINDS = ("plain topic", f"streams of {FEW_EVENTS} events", "a stream each")


def cost(options, data):
    print(f"{options.cost_events:,} events of {EVENT_BYTES} B in batches of 1,000, eight in flight, {options.rounds} rounds", flush=True)
    many = options.cost_events
    few = max(1, many // FEW_EVENTS)
    words = {KINDS[0]: ["--plain", "--streams", few, "--events", many // few],
             KINDS[1]: ["--streams", few, "--events", many // few],
             KINDS[2]: ["--streams", many, "--events", 1]}
    rates, cpu = {kind: [] for kind in KINDS}, {kind: [] for kind in KINDS}
    for _ in range(options.rounds):
        for kind in KINDS:
            # Use a new server, so that background work of one measurement does not affect the next.
            path = f"{data}/cost"
            server = Daybook(options, path)
            try:
                report = server.bench("--event-bytes", EVENT_BYTES, "fill", *words[kind])
                rates[kind].append(report["records_per_second"])
                cpu[kind].append(report["server_cpu_seconds"] * 1e6 / report["records"])
            finally:
                server.stop()
            shutil.rmtree(path)
    for kind in KINDS:
        note(f"produce, {kind}", statistics.median(rates[kind]), "events/s")
        note(f"processor time, {kind}", statistics.median(cpu[kind]), "us/event")
    for kind in KINDS[1:]:
        note(f"cost of the index, {kind}", (1 - FIGURES[f"produce, {kind}"] / FIGURES[f"produce, {KINDS[0]}"]) * 100, "%")
    table([f"produce, {EVENT_BYTES} B", "events/s", "less than plain, %", "server's processor time, us per event"],
          [[kind, cell(f"produce, {kind}"), cell(f"cost of the index, {kind}"), cell(f"processor time, {kind}")] for kind in KINDS])


def judge(verdicts):
    for kind in KINDS[1:]:
        verdicts.below(f"the index costs less than 30 % of plain produce, {kind}", f"cost of the index, {kind}", 30)
