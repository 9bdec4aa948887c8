"""Runs a suite whose tests are the functions `test_…` of the modules in one directory."""

import argparse
import importlib
import signal
import sys
import time
import traceback

from harness.process import end_all

# The processes that a test has started end with it, except those of these servers.
SHARED_SERVERS = []


def long_tier(test):
    """Marks a test that runs only with `--long` or by name."""
    test.is_long = True
    return test


def parse_options(description):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("parts", nargs="*", metavar="NAME_PART", help="run the tests of both tiers whose MODULE.FUNCTION contains this text")
    parser.add_argument("--long", action="store_true", help="also run the long tier")
    parser.add_argument("--prepare", action="store_true", help="only install PostgreSQL and the clients")
    return parser.parse_args()


def run_and_exit(directory, options):
    run_tests_and_exit(directory.name, select(find_tests(directory), options))


def run_tests_and_exit(suite, tests):
    """`tests` has a function without arguments for each name."""
    sys.stdout.reconfigure(line_buffering=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(f"{suite}: terminated"))
    failed = [name for name, test in tests.items() if not passes(name, test)]

    print(f"{len(tests) - len(failed)} passed, {len(failed)} failed", *failed, sep="\n  ")
    sys.exit(1 if failed else 0)


def find_tests(directory):
    tests = {}
    for path in sorted(directory.glob("*.py")):
        module = importlib.import_module(path.stem)
        if not path.samefile(getattr(module, "__file__", "/")):
            sys.exit(f"Python has its own module '{path.stem}'; rename {path}")
        tests |= {f"{path.stem}.{name}": test for name, test in vars(module).items() if name.startswith("test_")}
    return tests


def select(tests, options):
    if not options.parts:
        return {name: test for name, test in tests.items() if options.long or not hasattr(test, "is_long")}

    for part in options.parts:
        if not any(part in name for name in tests):
            sys.exit(f"no test has '{part}' in its name; the tests are:\n" + "\n".join(tests))
    return {name: test for name, test in tests.items() if any(part in name for part in options.parts)}


def passes(name, test):
    started = time.monotonic()
    try:
        test()
        result = "ok"
    except Exception:
        traceback.print_exc(file=sys.stdout)
        result = "FAILED"
    end_all(keep=[process for server in SHARED_SERVERS for process in server.processes])

    print(f"{result:6} {time.monotonic() - started:6.1f} s  {name}")
    return result == "ok"
