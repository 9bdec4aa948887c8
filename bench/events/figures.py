"""The results of a run, and the tables they are shown in."""

FIGURES = {}


def note(name, figure, unit="appends/s"):
    FIGURES[name] = figure
    print(f"  {name}: {shown(figure)} {unit}", flush=True)


def shown(figure):
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.2f}"


def cell(name):
    """Empty if the value was not measured."""
    return shown(FIGURES[name]) if name in FIGURES else ""


def ratio(ours, theirs, inverse=False):
    """The factor by which Daybook is better than the peer. Set `inverse` if smaller is better."""
    if ours not in FIGURES or not FIGURES.get(theirs):
        return ""
    quotient = FIGURES[ours] / FIGURES[theirs]
    return f"{1 / quotient if inverse else quotient:.2f}"


def table(head, rows):
    """In Markdown, without columns in which nothing was measured."""
    kept = [number for number in range(len(head)) if number == 0 or any(row[number] for row in rows)]
    print()
    print("| " + " | ".join(head[number] for number in kept) + " |")
    print("|" + "---|" * len(kept))
    for row in rows:
        print("| " + " | ".join(row[number] for number in kept) + " |")


class Verdicts:
    def __init__(self):
        self.held = self.missed = 0

    def ahead(self, title, ours, theirs, want):
        if ours in FIGURES and FIGURES.get(theirs):
            figure = FIGURES[ours] / FIGURES[theirs]
            self.judge(f"{title}: {figure:.2f} x", figure >= want)

    def at_least(self, title, name, want):
        if name in FIGURES:
            self.judge(f"{title}: {shown(FIGURES[name])}", FIGURES[name] >= want)

    def below(self, title, name, limit):
        if name in FIGURES:
            self.judge(f"{title}: {shown(FIGURES[name])}", FIGURES[name] < limit)

    def judge(self, text, good):
        self.held, self.missed = self.held + good, self.missed + (not good)
        print(f"{'met   ' if good else 'MISSED'} {text}")
