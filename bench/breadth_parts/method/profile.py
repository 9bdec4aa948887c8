"""Records a profile of a running server with `perf`."""

import contextlib
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from harness import end, process_tree, start

# Each sample contains 24 KiB of the stack, so a longer profile would be very large.
RECORD_SECONDS_MAX = 12
ATTACH_SECONDS = 1.5


@contextlib.contextmanager
def recording(pid: int, file: Path) -> Iterator[None]:
    """Samples the process and its present children while the block runs."""
    file.parent.mkdir(parents=True, exist_ok=True)
    pids = ",".join(map(str, process_tree(pid)))
    sampling = ["--event", "cpu-clock", "--freq", 599, "--call-graph", "dwarf,24576"]
    command = ["perf", "record", "--quiet", "--no-buildid-cache", *sampling, "--pid", pids, "--output", file]
    perf = start([*command, "--", "sleep", RECORD_SECONDS_MAX], stderr=subprocess.STDOUT, stdout=None)
    try:
        time.sleep(ATTACH_SECONDS)
        if perf.poll() is not None:
            raise RuntimeError(f"perf ended with status {perf.returncode}; check that this user may profile other processes")
        yield
    finally:
        end(perf, signal.SIGINT)
