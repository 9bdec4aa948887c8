"""Declares a limit once: its text for the reference, the constant that enforces it, and a probe that sends input of a given size.

`docs/generate` imports this module, so it uses only the standard library.
"""

import ast
import dataclasses
import functools
import re
from collections.abc import Callable
from typing import Protocol

from harness import ROOT

type Json = None | bool | int | str | list[Json] | dict[str, Json]


class RefusedError(Exception):
    """The server has answered with an error. The argument is its whole text."""


class Client(Protocol):
    """One session. Each probe gets a new one, with a schema of its own."""

    # Is unique, and can be the name of a topic, a stream or a user.
    name: str

    def sql(self, *statements: str) -> None: ...

    def http(self, method: str, path: str, body: Json | bytes = None) -> None: ...


type Probe = Callable[[Client, int], None]


@dataclasses.dataclass
class Limit:
    text: str
    # As `layer/crate/file.rs:NAME`, without `src`.
    constant: str
    probe: Probe
    # The server also counts a little that the probe does not, so the test stays this far away on both sides.
    margin: int
    # Whether the probe needs more than a few seconds in a development build.
    is_slow: bool

    @functools.cached_property
    def value(self) -> int:
        path, name = self.constant.split(":")
        layer, crate, file = path.split("/", 2)
        found = re.search(rf"\bconst {name}: \w+ = ([^;]+);", (ROOT / "crates" / layer / crate / "src" / file).read_text())
        if not found:
            raise LookupError(f"the constant {self.constant} does not exist; correct its limit in tests/limits")
        return evaluate(ast.parse(found[1], mode="eval").body)

    def shown(self) -> str:
        if not self.text.startswith("Size"):
            return f"{self.value:,}"
        unit, size = next((unit, size) for unit, size in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1)) if self.value % size == 0)
        return f"{self.value // size:,} {unit}"


@dataclasses.dataclass
class Section:
    title: str
    limits: list[Limit] = dataclasses.field(default_factory=list)

    def __call__(self, text: str, constant: str, margin: int = 0, is_slow: bool = False) -> Callable[[Probe], Probe]:
        """Declares a limit. A text that begins with `Size` makes it a number of bytes."""
        def declare(probe: Probe) -> Probe:
            self.limits.append(Limit(text, constant, probe, margin, is_slow))
            return probe
        return declare


def evaluate(expression: ast.expr) -> int:
    match expression:
        case ast.Constant(value=int(value)):
            return value
        case ast.BinOp(left, ast.Mult(), right):
            return evaluate(left) * evaluate(right)
        case ast.BinOp(left, ast.LShift(), right):
            return evaluate(left) << evaluate(right)
    raise ValueError(f"cannot compute the constant {ast.unparse(expression)}")


def listed(template: str, count: int, separator: str = ", ") -> str:
    """`count` copies of `template`, in which `#` stands for the number of the copy."""
    return separator.join(template.replace("#", str(number)) for number in range(count))


def nested(template: str, innermost: str, levels: int) -> str:
    """In `template`, `@` stands for the next level, and `#` for the number of this one."""
    for level in range(levels):
        innermost = template.replace("#", str(level)).replace("@", innermost)
    return innermost
