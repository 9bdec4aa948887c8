"""Draws one panel for each resource as SVG, with a line for each member and a mark for each fault."""

import itertools
import math

WIDTH, LEFT, RIGHT, TOP = 900, 60, 870, 150
PANEL, GAP = 100, 40
COLORS = ["#0072b2", "#009e73", "#d55e00", "#cc79a7"]


def svg(title, series, faults, seconds):
    def across(at):
        return round(LEFT + (RIGHT - LEFT) * at / seconds, 1)

    bottom = TOP + len(series) * (PANEL + GAP) - GAP
    out = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {bottom + 36}" font-family="sans-serif" font-size="12">',
           '<rect width="100%" height="100%" fill="white"/>',
           f'<text x="{LEFT}" y="24" font-size="14" font-weight="bold">{title}</text>']
    numbers = next(iter(series.values()))
    out += [f'<text x="{RIGHT - 62 - 76 * (len(numbers) - number)}" y="24" fill="{color}">member {number}</text>' for number, color in zip(numbers, COLORS)]
    out += [f'<text x="{across(minute * 60)}" y="{bottom + 20}" text-anchor="middle">{minute} min</text>'
            for minute in ticks(seconds / 60, 8) if minute * 60 <= seconds]
    for at, name in faults:
        out += [f'<path d="M{across(at)} {TOP - 20}V{bottom}" stroke="#bbb" stroke-dasharray="2 3"/>',
                f'<text transform="translate({across(at)} {TOP - 24}) rotate(-60)">{name}</text>']

    for number, (resource, members) in enumerate(series.items()):
        out += panel(resource, members, TOP + number * (PANEL + GAP), across)
    return "\n".join([*out, "</svg>\n"])


def panel(resource, members, top, across):
    grid = ticks(max([1, *(value for samples in members.values() for _, value in samples)]), 4)

    def up(value):
        return round(top + PANEL * (1 - value / grid[-1]), 1)

    yield f'<text x="{LEFT}" y="{top - 8}" font-weight="bold">{resource}</text>'
    for value in grid:
        yield f'<path d="M{LEFT} {up(value)}H{RIGHT}" stroke="{"#ddd" if value else "black"}"/>'
        yield f'<text x="{LEFT - 6}" y="{up(value) + 4}" text-anchor="end">{value}</text>'
    for samples, color in zip(members.values(), COLORS):
        points = " ".join(f"{across(at)},{up(value)}" for at, value in samples)
        yield f'<polyline points="{points}" fill="none" stroke="{color}"/>'


def ticks(highest, steps_max):
    """Round numbers from zero to at least `highest`."""
    step = next(step for power in itertools.count() for digit in (1, 2, 5) if (step := digit * 10**power) * steps_max >= highest)
    return range(0, math.ceil(highest / step) * step + 1, step)
