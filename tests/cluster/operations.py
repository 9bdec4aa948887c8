"""A campaign in which an operator follows docs/guides/cluster.md, while members are killed at random moments.

The operator waits for three things only: `daybook cluster can-stop` before stopping a member, `/readyz` after starting one, and the
end of `daybook cluster remove`. Any other wait would hide the faults that this campaign must find.
"""

import collections
import logging
import math
import signal
import time

import workloads
from campaign import Campaign
from judges import Violation, require
from machines import MACHINES, MachineCluster
from harness import PROGRAM, wait_until

DISK_MEBIBYTES = (160, 256, 512, 2048)
# A replica must take longer to copy than a member takes to start, as with real amounts of data.
SETTINGS = {"cluster.snapshot_bytes_per_second_max": "1MiB", "cluster.election_timeout_ms": 1500, "cluster.compare_interval_ms": 5000}
# The share of the operations that meet a kill. Half of the kills are before their operation, and the others up to this long after its start.
KILL_SHARE = 0.4
KILL_DELAY_SECONDS_MAX = 3
VICTIMS = {"any": 6, "operated": 3, "all": 1}
SIZES = (1, 3, 3, 3, 4, 4, 5, 5, 5)
ROUNDS_PER_SIZE = 4
# Of replacing all disks and of restarting all members. The former takes several times as long.
ROUND_WEIGHTS = (1, 3)


class OperatorCampaign(Campaign):
    def start_cluster(self, directory, settings, program):
        return MachineCluster(directory, settings | SETTINGS | dict(self.options.set), program, self.rng.choice(DISK_MEBIBYTES))

    def prepare(self):
        self.cluster.create_shards(self.options.shards)
        self.operations = collections.Counter()
        self.operation_seconds = collections.Counter()
        self.repeated_commands = 0
        self.kill_at = math.inf

    def add_workloads(self):
        self.history = workloads.History(self.cluster, self.options.shards)
        require(all(row["partitions"] for row in self.cluster.shards()), "a data shard has no partition")
        self.writers.append(self.history)
        self.workloads += [self.history, workloads.Pauses(self.writers)]

    def disturb(self):
        try:
            if self.options.upgrade_from:
                self.upgrade()
            end = self.operations.total() + self.options.operations
            for operation in self.plan():
                if self.operations.total() == end:
                    break
                self.operate(*operation)

            self.kill_at = math.inf
            self.await_ready(self.cluster.members)
            self.await_progress()
        except (Violation, TimeoutError) as error:
            error.add_note(self.describe())
            raise

    def plan(self):
        """Yields the arguments of `operate`. The first twelve operations include every kind."""
        if not self.options.upgrade_from:
            yield from self.resize(MACHINES)
            yield from self.resize(3)
        yield from self.in_turn(self.replace_disk, asks=False)
        yield from self.in_turn(self.restart, asks=True)

        while True:
            yield from self.resize(self.rng.choice(SIZES))
            # With fewer members, none can stop.
            if len(self.cluster.members) >= 3:
                for action in self.rng.choices([self.replace_disk, self.restart], ROUND_WEIGHTS, k=ROUNDS_PER_SIZE):
                    yield from self.in_turn(action, asks=self.rng.random() < 0.5)

    def resize(self, size):
        while len(self.cluster.members) < size:
            yield self.add, self.rng.choice([machine for machine in self.cluster.machines if machine not in self.cluster.members])
        while len(self.cluster.members) > size:
            yield self.remove, self.rng.choice(self.cluster.members)

    def in_turn(self, action, asks):
        """If the operator `asks`, the wait before each stop is `can-stop`. Otherwise, as in Kubernetes, it is `/readyz` of all members."""
        members = self.cluster.members
        for member in self.rng.sample(members, len(members)):
            yield action, member, self.await_can_stop if asks and not self.options.only_readyz else self.await_all_ready

    def operate(self, action, machine, await_safety=None):
        name = action.__name__
        logging.warning("operation %d: %s on machine %d, node %s, after %s", self.operations.total() + 1, name, machine.number, machine.node,
                        await_safety and await_safety.__name__)
        begin = time.monotonic()
        self.plan_kill(machine)
        self.watch()

        if await_safety:
            await_safety(machine)
        action(machine)
        self.operations[name] += 1
        self.operation_seconds[name] += time.monotonic() - begin

    def add(self, machine):
        machine.insert_disk(self.rng.choice(DISK_MEBIBYTES))
        self.cluster.start(machine)
        self.cluster.members = [*self.cluster.members, machine]
        self.await_ready([machine])

    def remove(self, machine):
        cluster = self.cluster
        cluster.members = [member for member in cluster.members if member is not machine]
        cluster.leaving = [machine]
        self.command(cluster.members, "remove", machine.node)

        cluster.leaving = []
        machine.kill()
        machine.check()

    def restart(self, machine):
        self.stop(machine)
        self.cluster.start(machine)
        self.await_ready([machine])

    def replace_disk(self, machine):
        self.stop(machine)
        machine.insert_disk(self.rng.choice(DISK_MEBIBYTES))
        self.cluster.start(machine)
        self.await_ready([machine])

    def replace_program(self, machine):
        machine.program = PROGRAM
        self.restart(machine)

    def stop(self, machine):
        # After a kill, the process may be too new to handle the signal.
        if (status := machine.end(signal.SIGTERM)) not in (0, -signal.SIGTERM):
            raise RuntimeError(machine.explain(f"ended with status {status}"))

    def upgrade(self):
        """Builds a cluster with the old program, gives one member after the other the new one, and raises the rules."""
        cluster = self.cluster
        for action, machine in self.resize(self.options.members):
            action(machine)
        before = cluster.status()["rules"]

        for machine in cluster.members:
            self.operate(self.replace_program, machine, self.await_can_stop)
        for machine in cluster.machines:
            machine.program = PROGRAM
        status = wait_until("the status of the leader", cluster.status)
        require(status["rules"] == before, "the rules changed before the upgrade was complete")

        self.command(cluster.members, "upgrade")
        after = wait_until("the status of the leader", cluster.status)["rules"]
        require(after == max(row["rules_max"] for row in status["members"]), f"the upgrade left the rules at version {after}")
        print(f"upgraded the rules from version {before} to {after}")

    def await_can_stop(self, machine):
        self.command(self.cluster.members, "can-stop", machine.node, "--wait")

    def await_all_ready(self, machine):
        self.await_ready(self.cluster.members)

    def await_ready(self, machines):
        self.wait(f"/readyz of the machines {[machine.number for machine in machines]}", lambda: all(machine.passes_probe() for machine in machines))

    def command(self, machines, *words):
        """Runs `daybook cluster` until it succeeds. A kill can make it fail, and the guide says that it is safe to repeat."""
        attempts = self.repeated_commands
        process = machines[0].start_command(*words)

        def succeeded():
            nonlocal process
            if process.poll():
                logging.warning("repeating %s after: %s", words, process.communicate()[0].strip())
                self.repeated_commands += 1
                process = machines[(self.repeated_commands - attempts) % len(machines)].start_command(*words)
            return process.returncode == 0

        try:
            self.wait(f"the command {words}", succeeded)
        finally:
            process.kill()
            process.communicate()

    def wait(self, what, look):
        wait_until(what, lambda: self.watch() or look())

    def plan_kill(self, operated):
        """A kill that is not yet due when its operation ends meets the next one."""
        is_planned = self.rng.random() < KILL_SHARE
        delay_seconds = self.rng.choice([0, self.rng.uniform(0, KILL_DELAY_SECONDS_MAX)])
        role, = self.rng.choices(list(VICTIMS), VICTIMS.values())
        victims = {"any": [self.rng.choice(self.cluster.members)], "operated": [operated], "all": self.cluster.machines}[role]
        if is_planned and self.kill_at == math.inf:
            self.kill_at = time.monotonic() + delay_seconds
            self.victims = role, victims

    def watch(self):
        """Raises what has gone wrong, and carries out a kill that is due. Its victims restart immediately, with their disks."""
        self.raise_errors()
        for member in self.cluster.members:
            if member.process.poll() is not None:
                member.check()

        if time.monotonic() >= self.kill_at:
            self.kill_at = math.inf
            role, victims = self.victims
            victims = [machine for machine in victims if machine.process]
            logging.warning("killing the machines %s", [machine.number for machine in victims])
            for machine in victims:
                machine.process.kill()
            for machine in victims:
                machine.kill()
                machine.check()
                self.cluster.start(machine)
                self.kills[role] += 1

    def describe(self):
        """The state after a failure. The disks end with the run, so only the logs can be examined later."""
        return f"after the operations {dict(self.operations)}, {self.history.count_readable()}\n{self.status_text()}"

    def status_text(self):
        return self.cluster.members[0].start_command("status").communicate()[0]

    def report(self, terms):
        logs = [machine.log for machine in self.cluster.machines if machine.log.exists()]
        snapshots = sum(log.read_text().count("installed a snapshot") for log in logs)
        for name, count in self.operations.items():
            print(f"{name}: {count} times, {self.operation_seconds[name] / count:.1f} s on average")
        print(f"Kills: {dict(self.kills)}; {terms} terms; {snapshots} snapshots installed; {self.repeated_commands} commands repeated")

    def summary(self):
        return f"{self.operations.total()} operations and {self.kills.total()} kills"
