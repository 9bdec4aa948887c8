"""Runs the tutorials and examples of release 0.3 against the current program, with the scripts and the harness of that release."""

import functools
import os
import signal
import subprocess
import sys
import tempfile

import old_release
from differences import expect_success_or_upgrade_step
from harness import PROGRAM, end, start
from harness.process import RUN_SECONDS_MAX

TUTORIALS = {"readme": "README.md"} | {name: f"docs/tutorials/{name}.md" for name in ("cluster", "events", "topics", "views")}
EXAMPLES = ("agent", "bank", "hotel", "orders", "shop", "telemetry", "web")
COMMANDS = {f"tutorial.{name}": ("tests/docs/run", page) for name, page in TUTORIALS.items()}
COMMANDS |= {f"example.{name}": ("examples/run", name) for name in EXAMPLES}


def tests():
    return {name: functools.partial(run, name) for name in COMMANDS}


def run(name):
    files = old_release.files()
    environment = os.environ | {"DAYBOOK": str(PROGRAM), "PYTHONPATH": str(files / "tests")}
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        # After SIGINT, both scripts end their servers.
        process = start([sys.executable, *COMMANDS[name]], signal.SIGINT, cwd=files, env=environment, stdout=output, stderr=subprocess.STDOUT)
        try:
            process.wait(RUN_SECONDS_MAX)
        finally:
            end(process, signal.SIGINT)
        output.seek(0)
        expect_success_or_upgrade_step(name, process.returncode == 0, output.read())
