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
        # Pairs of seconds and value, by resource and member. A member keeps its number when a new disk changes its node id.
        self.series = {resource: {number: [] for number, _ in enumerate(members, 1)} for resource in [*SLACK, JOURNALS]}

    def sample(self, seconds):
        for number, member in enumerate(self.members, 1):
            # The member can end at any moment.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError, KeyError):
                if (process := member.process) and member.is_ready:
                    for resource, value in zip(self.series, measure(process, member.data)):
                        self.series[resource][number].append((seconds, value))

    def latest(self, resource):
        return ", ".join(f"{samples[-1][1]:.1f}" for samples in self.series[resource].values())

    def report(self, last_restart_seconds, seconds):
        """Prints the levels, and returns those that have grown."""
        growing = []
        for resource, members in self.series.items():
            for node, samples in members.items():
                before, after, is_level = judge(samples, last_restart_seconds, seconds, SLACK.get(resource, math.inf))
                print(line := f"{resource}, member {node}: {before:.1f}, then {after:.1f}")
                if not is_level:
                    growing.append(line)
        return growing


def judge(samples, last_restart_seconds, seconds, slack):
    """Compares the medians of the second and the fourth quarter of the time after the last restart of a member.

    >>> judge([(at, 100 + at) for at in range(100)], 40, 100, slack=4)
    (162, 192, False)
    >>> judge([(at, min(at, 50) + at % 5 * 10) for at in range(100)], 40, 100, slack=4)
    (70, 70, True)
    """
    quarter_seconds = (seconds - last_restart_seconds) / 4
    before, after = (statistics.median(value for at, value in samples if (at - last_restart_seconds) // quarter_seconds == quarter) for quarter in (1, 3))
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
