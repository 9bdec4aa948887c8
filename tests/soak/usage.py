"""Measures each member together with its SQL process, and decides whether its use of a resource is level."""

import contextlib
import math
import os
import pathlib
import statistics

from harness import process_tree

MIB = 2**20
# A resource may grow by a tenth, plus this amount.
SLACK = {"Memory of the server (MiB)": 4, "Memory of its SQL process (MiB)": 4, "Threads": 2, "Open files": 4, "Disk without journals (MiB)": 2}
# These are shown but not judged, because one cycle takes hours at this load.
JOURNALS = "Journals of the index and the views (MiB)"


class Usage:
    def __init__(self, members):
        self.members = members
        # Pairs of seconds and value, by resource and member.
        self.series = {resource: {member.node: [] for member in members} for resource in [*SLACK, JOURNALS]}

    def sample(self, seconds):
        for member in self.members:
            # The member can end at any moment.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError, KeyError):
                if (process := member.process) and member.is_ready:
                    for resource, value in zip(self.series, measure(process, member.data)):
                        self.series[resource][member.node].append((seconds, value))

    def report(self, seconds):
        """Prints the levels, and returns those that have grown."""
        growing = []
        for resource, members in self.series.items():
            for node, samples in members.items():
                before, after, is_level = judge(samples, seconds, SLACK.get(resource, math.inf))
                print(line := f"{resource}, member {node}: {before:.1f}, then {after:.1f}")
                if not is_level:
                    growing.append(line)
        return growing


def judge(samples, seconds, slack):
    """Compares the medians of two periods after the last restart of a member.

    >>> judge([(at, 100 + at) for at in range(100)], 100, slack=4)
    (162, 192, False)
    >>> judge([(at, min(at, 50) + at % 5 * 10) for at in range(100)], 100, slack=4)
    (70, 70, True)
    """
    before, after = (statistics.median(value for at, value in samples if start <= 100 * at / seconds < start + 15) for start in (55, 85))
    return before, after, after <= before * 1.1 + slack


def measure(process, data):
    memory, threads, files = [], 0, 0
    for pid in process_tree(process.pid):
        status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
        memory.append(sum(int(status[field].split()[0]) * 1024 for field in ("RssAnon", "RssShmem", "VmSwap")))
        threads += int(status["Threads"])
        files += len(os.listdir(f"/proc/{pid}/fd"))

    disk = {"journals": 0, "other": 0}
    for directory, _, names in os.walk(data):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                disk["journals" if name.endswith((".jnl", "journal")) else "other"] += os.stat(f"{directory}/{name}").st_blocks * 512
    return memory[0] / MIB, sum(memory[1:]) / MIB, threads, files, disk["other"] / MIB, disk["journals"] / MIB
