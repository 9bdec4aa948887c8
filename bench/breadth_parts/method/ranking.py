"""Lists the measured rows of all parts by their ratio."""

import statistics
from collections.abc import Iterator
from typing import NamedTuple

from measure import figures

# The smallest figure that `figures.note` does not round to zero.
FIGURE_MIN = 0.001


class Comparison(NamedTuple):
    ratio: float
    name: str
    ours_us: float
    theirs_us: float
    peer: str


def print_worst_first() -> None:
    ranked = sorted(comparisons(), reverse=True)
    print_table("Compared with the peers", [each for each in ranked if each.peer != figures.EARLIER])
    print_table("Compared with the earlier program", [each for each in ranked if each.peer == figures.EARLIER])


def comparisons() -> Iterator[Comparison]:
    for part, result in figures.RESULTS.items():
        for title, row in result["rows"].items():
            medians = {system: statistics.median(samples) for system, samples in row["samples"].items()}
            ours_us = medians.pop(figures.DAYBOOK, None)
            if ours_us is None:
                continue
            for peer, theirs_us in medians.items():
                yield Comparison(ours_us / max(theirs_us, FIGURE_MIN), f"{part}.{title}", ours_us, theirs_us, peer)


def print_table(title: str, ranked: list[Comparison]) -> None:
    if not ranked:
        return
    width = max(len(each.name) for each in ranked)
    print(f"\n{title}, the worst ratio first. Above 1, Daybook costs more.\n")
    print(f"{'Ratio':>9}  {'Row':<{width}}  {'Daybook, µs':>12}  {'Other, µs':>12}")
    for each in ranked:
        costs = f"{figures.shown(each.ours_us):>12}  {figures.shown(each.theirs_us):>12}"
        print(f"{each.ratio:9.2f}  {each.name:<{width}}  {costs}  {each.peer}", flush=True)
