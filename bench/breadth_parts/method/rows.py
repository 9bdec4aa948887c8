"""Selects, measures and reports the rows of one part.

A *part* is a function that declares preparations and rows in order. A *row* is one operation, measured in Daybook ("ours") and in
a peer ("theirs"). A *preparation* is work that later rows need, such as starting a server or filling a table. It is deferred until
a selected row follows, so a part without selected rows starts nothing. A part must therefore use the servers only inside
preparations and rows. A *section* limits preparations to the rows inside it. A *step* is one repetition of a short operation, and
the parts call its number `n`.

If a preparation fails, so do the later rows of its section. If it raises `install.Unavailable`, they are skipped.
"""

import contextlib
import functools
import re
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
from harness import install
from measure import figures

from breadth_parts.method import profile
from breadth_parts.method.meter import STEPS_PER_ROUND_MAX, Cost, Work
from breadth_parts.method.systems import Answer, Daybook, Postgres, System, Values

POSTGRES = "PostgreSQL"
# The ways in which a statement is sent. Each is the end of a row's name.
PREPARED = ("prepared",)
TEXT = ("text",)
PREPARED_AND_TEXT = (*PREPARED, *TEXT)
# The steps of a statement as text start at this number, so that they do not insert or delete the keys of the prepared one.
TEXT_FIRST_STEP = 500
MESSAGE_CHARACTERS_MAX = 600
# The names of the rows that --rows has selected in all parts.
SELECTED: set[str] = set()


def as_part(declare: Callable[[Rows], None]) -> Callable[[Namespace, Path], None]:
    """Makes a part for `script.main`. It fails after its last row if any row has failed."""

    @functools.wraps(declare)
    def run_part(options: Namespace, data: Path) -> None:
        rows = Rows(declare.__name__, options, data)
        with rows.resources, rows.section():
            declare(rows)
        if rows.ours.is_started:
            rows.ours.server.check()
        if rows.failed:
            raise RuntimeError(", ".join(rows.failed))

    return run_part


def label(count: int) -> str:
    """A size in the name of a row, such as 500, 20k or 1m."""
    if count % 1_000_000 == 0:
        return f"{count // 1_000_000}m"
    return f"{count // 1000}k" if count % 1000 == 0 else str(count)


def no_values(number: int) -> Values:
    return None


@dataclass
class Section:
    deferred: list[Work] = field(default_factory=list)
    endings: list[Work] = field(default_factory=list)
    is_used: bool = False
    # Of the preparation that has failed.
    error: Exception | None = None

    def prepare(self) -> None:
        if self.error:
            raise self.error
        self.is_used = True
        try:
            while self.deferred:
                self.deferred.pop(0)()
        except Exception as error:
            self.error = error
            raise


class Rows:
    def __init__(self, part: str, options: Namespace, data: Path) -> None:
        self.part = part
        self.options = options
        self.data = data
        self.ours = Daybook(options, data / "daybook")
        self.theirs = Postgres(options, data / "postgres")
        self.systems = (self.ours, self.theirs)
        # The clients that are closed at the end of the part.
        self.resources = contextlib.ExitStack()
        self.sections: list[Section] = []
        self.failed: list[str] = []

    # Sizes

    def scaled(self, count: int) -> int:
        return max(100, int(count * self.options.scale))

    def small_and_large(self, small: int, large: int) -> list[int]:
        return sorted({small, self.scaled(large)})

    def fixed(self, count: int, smoke: int) -> int:
        """A size that does not depend on --scale."""
        return smoke if self.options.smoke else count

    # Preparations

    def start_servers(self) -> None:
        self.prepare(self.ours.start)
        self.prepare(self.theirs.start)
        self.warm_up()

    def define(self, *statements: str) -> None:
        """Prepares both systems with the same statements."""
        for system in self.systems:
            self.prepare(system.run, *statements)

    def warm_up(self, *tables: str) -> None:
        """Prepares the tables for reading, and measures the idle rates again."""
        for system in self.systems:
            for table in tables:
                self.prepare(system.warm_up, table)
            self.prepare(system.calibrate)

    def prepare[**P](self, work: Callable[P, object], *arguments: P.args, **named: P.kwargs) -> None:
        self.sections[-1].deferred.append(functools.partial(work, *arguments, **named))

    def at_end(self, work: Work) -> None:
        """Runs `work` at the end of the section, if one of its rows has run."""
        self.sections[-1].endings.append(work)

    @contextlib.contextmanager
    def section(self) -> Iterator[None]:
        section = Section()
        self.sections.append(section)
        yield
        self.sections.pop()
        if section.is_used and not section.error:
            for ending in section.endings:
                with self.reporting("the end of a section"):
                    ending()

    # Rows

    def query(self, name: str, text: str, values: Callable[[int], Values] = no_values, modes: Sequence[str] = TEXT) -> None:
        """Like `statement`, but both systems must give the same answer."""
        self.statement(name, text, values, modes, compares_answers=True)

    def statement(self, name: str, text: str, values: Callable[[int], Values] = no_values, modes: Sequence[str] = PREPARED_AND_TEXT,
                  compares_answers: bool = False) -> None:
        """One row for each mode. `values` gets the number of the step, and returns the parameters."""
        def prepared(system: System, number: int) -> Answer:
            return system.prepared(text, values(number))

        def as_text(system: System, number: int) -> Answer:
            return system.text(text, values(TEXT_FIRST_STEP + number))

        for mode in modes:
            step = {"prepared": prepared, "text": as_text}[mode]
            self.each(f"{name}_{mode}", step, answer=functools.partial(step, number=0) if compares_answers else None)

    def each(self, name: str, step: Callable[[System, int], object], count_max: int = STEPS_PER_ROUND_MAX, peer: str = POSTGRES,
             answer: Callable[[System], Answer] | None = None) -> None:
        """A short operation that is the same in both systems. See `Meter.each`."""
        def measure(system: System) -> Cost:
            return system.each(functools.partial(step, system), count_max)

        self.compare(name, lambda: measure(self.ours), lambda: measure(self.theirs), peer, answer=answer)

    def once(self, name: str, work: Callable[[System], object], count: int = 1, peer: str = POSTGRES, is_needed: bool = False) -> None:
        """Long work that is the same in both systems. See `Meter.once`. `is_needed` says that later rows need its effect."""
        self.both(name, lambda system: system.once(functools.partial(work, system), count), peer)
        if is_needed:
            for system in self.systems:
                self.unless_selected(name, functools.partial(work, system))

    def both(self, name: str, measure: Callable[[System], Cost], peer: str = POSTGRES) -> None:
        """A measurement that is the same in both systems."""
        self.compare(name, lambda: measure(self.ours), lambda: measure(self.theirs), peer)

    def compare(self, name: str, ours: Callable[[], Cost], theirs: Callable[[], Cost], peer: str = POSTGRES,
                answer: Callable[[System], Answer] | None = None) -> None:
        """Any two measurements. If `answer` is given, it must return the same rows for both systems, in any order."""
        if not self.is_selected(name):
            return
        SELECTED.add(f"{self.part}.{name}")

        with self.reporting(name):
            for section in self.sections:
                section.prepare()
            if answer:
                check_answers(answer(self.ours), answer(self.theirs))
            with self.profiling(name):
                our_cost = ours()
            note(name, our_cost, theirs(), peer)

    def unless_selected(self, name: str, work: Work) -> None:
        """If later rows need the effect of the row `name`, this makes `work` a preparation that replaces the row."""
        if not self.is_selected(name):
            self.prepare(work)

    def is_selected(self, name: str) -> bool:
        try:
            return re.search(self.options.rows, f"{self.part}.{name}") is not None
        except re.error as error:
            raise SystemExit(f"breadth: --rows {self.options.rows!r} is not a regular expression: {error}") from None

    def profiling(self, name: str) -> contextlib.AbstractContextManager[None]:
        if not self.options.perf or figures.measures_earlier:
            return contextlib.nullcontext()
        return profile.recording(self.ours.pid, Path(self.options.perf, f"{self.part}.{name}.data"))

    @contextlib.contextmanager
    def reporting(self, name: str) -> Iterator[None]:
        """Reports an error of the block, so that the other rows can continue. Each client library has its own types of errors."""
        try:
            yield
        except Exception as error:
            if isinstance(error, install.Unavailable) and not isinstance(error, install.Broken):
                print(f"  skipped: {name}: {error}", flush=True)
                return
            print(f"  {name} FAILED: {type(error).__name__}: {str(error)[:MESSAGE_CHARACTERS_MAX]}", flush=True)
            self.failed.append(name)
            for system in self.systems:
                # If the server has ended, the next row reports that.
                with contextlib.suppress(psycopg.Error):
                    system.recover()


def check_answers(ours: Answer, theirs: Answer) -> None:
    # The texts also differ if only the types or the scales of the values do.
    our_rows = sorted(map(repr, ours))
    their_rows = sorted(map(repr, theirs))
    if len(our_rows) != len(their_rows):
        raise RuntimeError(f"the answer has {len(our_rows)} rows in Daybook, and {len(their_rows)} in PostgreSQL")
    for our_row, their_row in zip(our_rows, their_rows):
        if our_row != their_row:
            raise RuntimeError(f"the answer has the row {our_row} in Daybook, and {their_row} in PostgreSQL")


def note(name: str, ours: Cost, theirs: Cost, peer: str) -> None:
    figures.note(name, "µs", ours.processor_s * 1e6)
    figures.note(name, "µs", theirs.processor_s * 1e6, peer)
    print(f"    elapsed: {figures.shown(ours.elapsed_s * 1e6)} µs and {figures.shown(theirs.elapsed_s * 1e6)} µs", flush=True)
