"""Hosts on one machine, each with a network namespace and limits for its link, its disk and its processors. Needs root and iproute2."""

import atexit
import contextlib
import ctypes
import os
import pathlib
import subprocess

from harness import run, start

CLONE_NEWNET = 0x4000_0000
CGROUPS = pathlib.Path("/sys/fs/cgroup")
IS_CGROUP_V1 = (CGROUPS / "blkio").is_dir()
# The kernel grants the processor time of a cgroup for each such period.
DEFAULT_PERIOD_US = 100_000


def isolate():
    """Moves this process to a network of its own, with a bridge for the hosts. It disappears with the process."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise SystemExit(f"can't create a network namespace: {os.strerror(ctypes.get_errno())}; run this script as root")
    for words in "link set lo up", "link add hub up type bridge", "address add 10.77.0.254/24 dev hub":
        run("ip", *words.split())


class Host:
    def __init__(self, number, data):
        self.number, self.data, self.address, self.port = number, data, f"10.77.0.{number}", f"port{number}"
        self.cgroup, in_cgroup = new_cgroup("blkio", number)

        self.holder = start(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        self.holder.stdout.readline()
        self.enter = ["nsenter", "--net", "--target", str(self.holder.pid)]
        run("ip", "link", "add", self.port, "master", "hub", "up", "type", "veth", "peer", "name", "eth0", "netns", self.holder.pid)
        for words in "link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0":
            run(*self.enter, "ip", *words.split())

        # These words run a program on this host.
        self.launcher = [*in_cgroup, *self.enter]

    def sent_bytes(self):
        counters = pathlib.Path(f"/proc/{self.holder.pid}/net/dev").read_text()
        return int(counters.partition("eth0:")[2].split()[8])

    @contextlib.contextmanager
    def link_limit(self, bytes_per_second):
        """In each direction."""
        ends = [([], self.port), (self.enter, "eth0")]
        for enter, device in ends:
            run(*enter, "tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", f"{bytes_per_second}bps", "burst", "70kb", "latency", "100ms")
        try:
            yield
        finally:
            for enter, device in ends:
                run(*enter, "tc", "qdisc", "del", "dev", device, "root")

    @contextlib.contextmanager
    def disk_limit(self, bytes_per_second):
        """For writes. Version 1 of cgroups counts only those that the process syncs."""
        number = self.data.stat().st_dev
        device = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
        disk = ((device.parent if (device / "partition").exists() else device) / "dev").read_text().strip()
        name, prefix, unlimited = ("blkio.throttle.write_bps_device", "", "0") if IS_CGROUP_V1 else ("io.max", "wbps=", "max")

        (self.cgroup / name).write_text(f"{disk} {prefix}{bytes_per_second}")
        try:
            yield
        finally:
            (self.cgroup / name).write_text(f"{disk} {prefix}{unlimited}")


class ProcessorShare:
    """A cgroup whose processes can be limited to a share of the processors."""

    def __init__(self, number):
        if not IS_CGROUP_V1:
            (CGROUPS / "cgroup.subtree_control").write_text("+cpu")
        self.cgroup, self.launcher = new_cgroup("cpu", number)

    @contextlib.contextmanager
    def limit(self, cores):
        name, unlimited = ("cpu.cfs_quota_us", "-1") if IS_CGROUP_V1 else ("cpu.max", "max")
        (self.cgroup / name).write_text(str(round(cores * DEFAULT_PERIOD_US)))
        try:
            yield
        finally:
            (self.cgroup / name).write_text(unlimited)


def new_cgroup(controller, number):
    """Returns the directory of a cgroup that is removed at exit, and the words that run a program in it."""
    cgroup = CGROUPS / (controller if IS_CGROUP_V1 else "") / f"daybook-bench-{os.getpid()}-{number}"
    if not cgroup.exists():
        cgroup.mkdir()
        atexit.register(cgroup.rmdir)
    return cgroup, ["sh", "-c", f'echo $$ >{cgroup}/cgroup.procs && exec "$@"', "sh"]
