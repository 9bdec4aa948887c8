"""Draws the plot of a result as SVG, with a logarithmic x axis and a linear y axis that starts at zero."""

import html
import itertools
import math
import statistics

WIDTH, HEIGHT = 760, 340
LEFT, RIGHT, TOP, BOTTOM = 80, 540, 44, 286
# Colors and dash patterns, so that the lines can also be told apart without color.
STYLES = [("#0072b2", "none"), ("#009e73", "8 3"), ("#d55e00", "2 3"), ("#666666", "10 3 2 3")]
GRID_STEPS_MAX = 6


def svg(plot):
    series = {name: sorted((int(x), statistics.median(samples)) for x, samples in points.items()) for name, points in plot["series"].items()}
    xs = sorted({x for points in series.values() for x, _ in points})
    highest = max(1, *(y for points in series.values() for _, y in points))
    step = next(step for power in itertools.count() for digit in (1, 2, 5) if (step := digit * 10**power) * GRID_STEPS_MAX >= highest)
    top = math.ceil(highest / step) * step

    def across(x):
        return round(LEFT + 12 + (RIGHT - LEFT - 24) * math.log(x / xs[0]) / (math.log(xs[-1] / xs[0]) or 1))

    def up(y):
        return round(BOTTOM - (BOTTOM - TOP) * y / top)

    out = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="12">',
           '<rect width="100%" height="100%" fill="white"/>',
           text(LEFT, 24, plot["title"], "start", ' font-size="14" font-weight="bold"'),
           text((LEFT + RIGHT) // 2, HEIGHT - 12, plot["axis"], "middle"),
           text(-(TOP + BOTTOM) // 2, 16, plot["unit"], "middle", ' transform="rotate(-90)"')]
    for y in range(0, top + 1, step):
        out += [f'<path d="M{LEFT} {up(y)}H{RIGHT}" stroke="{"#ddd" if y else "black"}"/>', text(LEFT - 6, up(y) + 4, f"{y:,}", "end")]
    out += [text(across(x), BOTTOM + 18, f"{x:,}", "middle") for x in xs]
    for number, (name, (color, dashes)) in enumerate(zip(sorted(series), itertools.cycle(STYLES))):
        line, legend = "L".join(f"{across(x)} {up(y)}" for x, y in series[name]), TOP + 8 + 22 * number
        out.append(f'<path d="M{line}M{RIGHT + 14} {legend}h28" fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>')
        out += [f'<circle cx="{across(x)}" cy="{up(y)}" r="3.5" fill="{color}"/>' for x, y in series[name]]
        out.append(text(RIGHT + 48, legend + 4, name, "start"))
    return "\n".join([*out, "</svg>\n"])


def text(x, y, content, anchor, attributes=""):
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}"{attributes}>{html.escape(content)}</text>'
