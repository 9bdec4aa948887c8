"""Where the repository and the program are."""

import os
import pathlib

ROOT = pathlib.Path(__file__).resolve().parents[2]


def find_program(profile):
    """The program that the variable DAYBOOK names, or else the one that Cargo builds into target/`profile`."""
    return pathlib.Path(os.environ.get("DAYBOOK") or ROOT / "target" / profile / "daybook").resolve()


def require_program(path):
    if not os.path.isfile(path):
        raise SystemExit(f"{path} does not exist; build it with Cargo, or name another program in the variable DAYBOOK")


def bench_program(program):
    """The load generator, which Cargo builds into the same directory as `program`."""
    path = program.with_name("daybook-bench")
    if not path.is_file():
        raise SystemExit(f"{path} does not exist; build the package daybook-bench, and put its program there")
    return path


PROGRAM = find_program("debug")
