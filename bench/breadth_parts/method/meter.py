"""Measures the processor time that all processes of one server use for an operation."""

import contextlib
import itertools
import resource
import statistics
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from harness import process_tree
from measure.servers import lifetime_processor_s

ROUNDS = 3
STEPS_PER_ROUND_MAX = 120
# One run of an operation that costs more than this is precise enough.
SLOW_STEP_S = 0.4
SETTLE_SECONDS_MAX = 60
SETTLE_PAUSE_S = 0.1
# A server has settled if, during one pause, it uses less than this in addition to its idle rate.
SETTLED_PROCESSOR_S = 0.003

type Work = Callable[[], object]
# Gets the number of the step, which starts at 0 and never repeats.
type Step = Callable[[int], object]


class Cost(NamedTuple):
    """Of one operation."""

    processor_s: float
    elapsed_s: float


class Meter:
    """The owner sets `pid` to the first process of the server, and then calls `calibrate`."""

    pid: int

    def __init__(self, options: Namespace) -> None:
        self.options = options
        # The processor seconds that the server uses in an idle second.
        self.idle_rate = 0.0

    def once(self, work: Work, count: int = 1) -> Cost:
        """Measures `work`, which consists of `count` operations, with the background work that follows it."""
        self.settle()
        return self.measure(work, count, settles=True)

    def each(self, step: Step, count_max: int = STEPS_PER_ROUND_MAX) -> Cost:
        """Measures a short operation. Returns the median of the rounds, each of which has up to `count_max` steps."""
        numbers = itertools.count()

        def measure_round(count: int) -> Cost:
            return self.measure(lambda: [step(next(numbers)) for _ in range(count)], count)

        first = measure_round(1)
        probe = measure_round(1)
        if self.options.smoke or min(first.processor_s, probe.processor_s) > SLOW_STEP_S:
            return probe

        fitting = int(self.options.round_seconds / max(probe.processor_s, 1e-9))
        rounds = [measure_round(max(1, min(count_max, fitting))) for _ in range(ROUNDS)]
        return Cost(statistics.median(cost.processor_s for cost in rounds), min(cost.elapsed_s for cost in rounds))

    def paced(self, step: Step, per_second: int, count: int) -> Cost:
        """Measures steps at a fixed rate, so that the server cannot combine their background work into one batch."""
        count = min(count, 3) if self.options.smoke else count

        def work() -> None:
            begin = time.monotonic()
            for number in range(count):
                time.sleep(max(0, begin + number / per_second - time.monotonic()))
                step(number)

        return self.once(work, count)

    def once_with_commands(self, work: Work, count: int = 1) -> Cost:
        """Like `once`, but adds the processor time of the programs that `work` runs."""
        before_s = commands_processor_s()
        cost = self.once(work, count)
        return Cost(cost.processor_s + (commands_processor_s() - before_s) / count, cost.elapsed_s)

    def idle_second(self) -> Cost:
        self.settle()
        return Cost(self.processor_rate(5), 1)

    def measure(self, work: Work, count: int = 1, settles: bool = False) -> Cost:
        before_s = self.processor_s()
        begin = time.monotonic()
        work()
        elapsed_s = time.monotonic() - begin
        if settles:
            self.settle()

        used_s = self.processor_s() - before_s
        idle_s = self.idle_rate * (time.monotonic() - begin)
        # The idle rate is an estimate, so it can remove at most half of the measured time.
        return Cost(max(used_s - idle_s, used_s / 2) / count, elapsed_s / count)

    def calibrate(self) -> None:
        """Measures the idle rate, which changes with the tables, views and connectors of the server."""
        self.idle_rate = 0
        self.settle()
        self.idle_rate = min(self.processor_rate(0.4) for _ in range(2))

    def settle(self) -> None:
        """Waits until the background work has ended."""
        if self.options.smoke:
            return
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            before_s = self.processor_s()
            time.sleep(SETTLE_PAUSE_S)
            used_s = self.processor_s() - before_s
            if used_s < SETTLED_PROCESSOR_S + 1.5 * SETTLE_PAUSE_S * self.idle_rate and not self.stays_runnable():
                return
        print(f"  the process {self.pid} is still busy after {SETTLE_SECONDS_MAX} s, so the next figure can be too high", flush=True)

    def stays_runnable(self) -> bool:
        """A server that waits for the disk or for a busy processor uses no processor time, but has not finished its work."""
        pids = process_tree(self.pid)
        for _ in range(4):
            if not any(map(has_runnable_thread, pids)):
                return False
            time.sleep(0.007)
        return True

    def processor_rate(self, seconds: float) -> float:
        before_s = self.processor_s()
        begin = time.monotonic()
        time.sleep(0.05 if self.options.smoke else seconds)
        return (self.processor_s() - before_s) / (time.monotonic() - begin)

    def processor_s(self) -> float:
        return lifetime_processor_s(self.pid)


def has_runnable_thread(pid: int) -> bool:
    for path in Path(f"/proc/{pid}/task").glob("*/stat"):
        with contextlib.suppress(OSError):
            if path.read_text().rpartition(") ")[2].startswith(("R", "D")):
                return True
    return False


def commands_processor_s() -> float:
    """Of the children of this script that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
