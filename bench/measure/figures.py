"""Collects the figures of a benchmark's parts, and formats them as tables.

A result is a JSON object. `rows` maps a title to its `unit`, its `samples` by system and its `targets` by system. The optional
`plot` has a `title`, a `unit`, an `axis`, and `series`, which maps a system and an x value to samples.
"""

import statistics

DAYBOOK = "Daybook"
# By part. The last one receives the figures.
RESULTS = {}
EARLIER = "earlier program"
# The ratios to the earlier program that count as no regression.
RATE_TARGET, TIME_TARGET = "≥ 0.8", "≤ 1.25"
# Whether the figures of Daybook now come from the earlier program.
measures_earlier = False


def begin(part):
    """Directs the following figures to a new or earlier part, and returns its result."""
    RESULTS[part] = RESULTS.pop(part, {"rows": {}})
    return RESULTS[part]


def note(title, unit, value, system=DAYBOOK, target=None):
    """Adds one sample to a row. The table shows the median of each system.

    `target` is "≥ N" or "≤ N". With Daybook's sample it applies to the value. With another system's sample it applies to the
    ratio of Daybook to that system.
    """
    if measures_earlier:
        if system != DAYBOOK:
            return
        system, target = EARLIER, RATE_TARGET if unit.endswith("/s") else TIME_TARGET if unit in ("s", "ms", "µs") else None

    row = next(reversed(RESULTS.values()))["rows"].setdefault(title, {"unit": unit, "samples": {}, "targets": {}})
    row["samples"].setdefault(system, []).append(round(value, 3))
    if target:
        row["targets"][system] = target
    print(f"  {system}: {title}: {shown(value)} {unit}", flush=True)


def versus(title, unit, value, system, ratio_target):
    """Like `note`, for code that measures Daybook and a peer alike. The target always applies to the ratio."""
    note(title, unit, value, system, None if system == DAYBOOK else ratio_target)


def point(title, unit, value, system, axis, x):
    """Adds one sample to the plot of the part. `x` is a positive integer, and `axis` is its label."""
    system = EARLIER if measures_earlier and system == DAYBOOK else system
    plot = next(reversed(RESULTS.values())).setdefault("plot", {"title": title, "unit": unit, "axis": axis, "series": {}})
    plot["series"].setdefault(system, {}).setdefault(str(x), []).append(round(value, 3))
    print(f"  {system}: {axis} {x}: {shown(value)} {unit}", flush=True)


def shown(value):
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def lines(result):
    """Yields the cells of one line per comparison. The last cell is the verdict."""
    for title, row in result["rows"].items():
        medians = {system: statistics.median(samples) for system, samples in row["samples"].items()}
        if (ours := medians.pop(DAYBOOK, None)) is None:
            continue
        samples = row["samples"][DAYBOOK]
        first = [title, f"{shown(ours)} {row['unit']}", f"{shown(min(samples))} to {shown(max(samples))}" if len(samples) > 1 else ""]
        for system, theirs in medians.items() or [(None, None)]:
            ratio = ours / theirs if theirs else None
            if system in row["targets"]:
                judged = verdict(ratio, row["targets"][system], "×")
            else:
                judged = verdict(ours, row["targets"].get(DAYBOOK), row["unit"])
            yield [*first, f"{system}: {shown(theirs)}" if system else "", "" if ratio is None else f"{ratio:.2f}", *judged]
            first = ["", "", ""]


def verdict(value, target, unit):
    if target is None or value is None:
        return "", ""
    sign, text = target.split()
    limit = float(text.replace(",", ""))
    return f"{target} {unit}", "met" if {"≥": value >= limit, "≤": value <= limit}[sign] else "**missed**"


def table(result):
    """Returns Markdown without the empty columns, or an empty string if there are no rows."""
    head, rows = ["Measurement", DAYBOOK, "Range of rounds", "Compared with", "Ratio", "Target", "Result"], list(lines(result))
    kept = [number for number in range(len(head)) if any(row[number] for row in rows)]
    return "\n".join(f"| {' | '.join(row[number] for number in kept)} |" for row in [head, ["---"] * len(head), *rows] if kept)
