"""Runs, waits for and ends child processes."""

import atexit
import contextlib
import os
import pathlib
import signal
import subprocess
import time

# These detect a hang. They are not performance requirements.
WAIT_SECONDS_MAX = 120
RUN_SECONDS_MAX = 1200
# Each process of `start` that `end` has not ended, with the signal that `end_all` sends to it.
RUNNING = {}


def run(*words, stdin=subprocess.DEVNULL, **more):
    """Runs a program that must succeed, and returns its output."""
    words = [str(word) for word in words]
    ran = subprocess.run(words, stdin=stdin, capture_output=True, text=True, timeout=RUN_SECONDS_MAX, **more)
    if ran.returncode != 0:
        raise RuntimeError(f"{' '.join(words)}: {ran.stderr.strip() or ran.stdout.strip()}")
    return ran.stdout


def start(words, last_signal=signal.SIGKILL, **more):
    """Starts a program in the background. If it still runs when the script exits, it gets `last_signal`."""
    more = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL} | more
    process = subprocess.Popen([str(word) for word in words], **more)
    RUNNING[process] = last_signal

    # The last handler runs first. So the process ends before an earlier handler removes its directory.
    atexit.unregister(end_all)
    atexit.register(end_all)
    return process


def end(process, how=signal.SIGTERM):
    """Sends a signal, and returns the exit status. A process that does not end in time is killed."""
    process.send_signal(how)
    try:
        process.wait(WAIT_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    RUNNING.pop(process, None)
    return process.returncode


def end_tree(process, how):
    """Like `end`, but the descendants get the signal too."""
    if process.poll() is None:
        send_signal(process_tree(process.pid), how)
    end(process, how)


def end_all(keep=()):
    for process, how in list(RUNNING.items()):
        if process not in keep:
            end_tree(process, how)


def process_tree(pid):
    """The id of a process, followed by those of its descendants, such as Daybook's SQL process."""
    parents = {}
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            parents[int(path.parent.name)] = int(path.read_text().rpartition(")")[2].split()[1])

    def descend(pid):
        return [pid, *(each for child, parent in parents.items() if parent == pid for each in descend(child))]

    return descend(pid)


def send_signal(pids, number):
    """After SIGSTOP, waits until the processes have stopped. On a busy machine, their threads can still do work after the signal."""
    pids = list(pids)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
    if number == signal.SIGSTOP:
        wait_until(f"the processes {pids} stop", lambda: all(map(has_stopped, pids)), pause_seconds=0.005)


def has_stopped(pid):
    """Whether each thread of the process is stopped or has ended."""
    try:
        states = [path.read_text().rpartition(") ")[2][0] for path in pathlib.Path(f"/proc/{pid}/task").glob("*/stat")]
    except (FileNotFoundError, ProcessLookupError):
        # A thread has just ended.
        return False
    return all(state in "TZX" for state in states)


def wait_until(what, look, seconds_max=WAIT_SECONDS_MAX, pause_seconds=0.1):
    """Polls until `look` returns a true value, and returns it. `what` is a text, or a function that returns one."""
    deadline = time.monotonic() + seconds_max
    while not (seen := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds_max} s: {what() if callable(what) else what}")
        time.sleep(pause_seconds)
    return seen
