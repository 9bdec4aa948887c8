"""Five machines with fixed addresses and disks of limited size, and the cluster that runs on some of them."""

import http.client
import subprocess

from harness import Cluster, Member
from harness.disk import Disk

MACHINES = 5


class Machine(Member):
    """With each new disk, it joins as a new member and gets another node id. Its addresses and its log file stay the same."""

    disk = None

    def __init__(self, directory, number, settings, program):
        super().__init__(directory, number, settings, program)
        self.number = number
        self.mount_point = self.data
        self.data = self.mount_point / "data"

    def insert_disk(self, mebibytes):
        """Destroys the previous disk. The machine must be stopped."""
        assert not self.process
        if self.disk:
            self.disk.destroy()
        self.disk = Disk(self.mount_point, mebibytes)
        self.launcher = self.disk.launcher
        self.node = None

    def passes_probe(self):
        """Whether `/readyz` returns 200. The first success with a new disk also gives the node id."""
        try:
            self.get("/readyz")
        except (OSError, http.client.HTTPException):
            return False

        self.node = self.node or (self.status() or {}).get("node")
        return self.node is not None

    def start_command(self, *words):
        """Starts `daybook cluster` with these words against this machine."""
        words = [self.program, "cluster", *map(str, words), f"--http={self.addresses['http']}"]
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=self.environment)


class MachineCluster(Cluster):
    """Begins as a single node. Clients are given the addresses of all machines, including those that are not members."""

    def __init__(self, directory, settings, program, mebibytes):
        self.machines = [Machine(directory, number + 1, settings, program) for number in range(MACHINES)]
        self.members = self.machines[:1]
        self.leaving = []
        self.removed = []

        first = self.members[0]
        first.insert_disk(mebibytes)
        first.start()
        first.node = 1

    def addresses(self, listener):
        return ",".join(machine.addresses[listener] for machine in self.machines)

    def start(self, machine):
        others = [member.addresses["cluster"] for member in self.members if member is not machine]
        if others:
            machine.settings["cluster.join"] = ",".join(others)
        machine.spawn()
