"""A cluster of Daybook servers on this machine."""

import pathlib

from harness.daybook import Daybook
from harness.paths import PROGRAM
from harness.process import WAIT_SECONDS_MAX, wait_until

# A member receives its replicas one after the other.
MOVES_SECONDS_MAX = 5 * WAIT_SECONDS_MAX
# For the status, the leader asks every member, so frequent requests would slow the moves.
MOVE_POLL_SECONDS = 1


class Member(Daybook):
    """Member `n` has its data in `directory`/n, and is in the rack `rack-n`."""

    def __init__(self, directory, node, settings, program=PROGRAM):
        super().__init__(pathlib.Path(directory, str(node)), {"node.rack": f"rack-{node}"} | settings, program)
        self.node = node

    def __str__(self):
        return f"member {self.node}"


class Cluster:
    """Members with their data and logs in `directory`. `prepare` is called with each member before its first start."""

    member_type = Member
    has_stale_reads = False

    def __init__(self, directory, settings, size=3, program=PROGRAM, prepare=lambda member: None):
        self.directory, self.settings, self.program, self.prepare = directory, settings, program, prepare
        # A member moves through these lists in this order.
        self.members, self.leaving, self.removed = [], [], []
        for _ in range(size):
            self.add()
        self.settle()

    def electable(self):
        """The members that can vote."""
        return self.members

    def addresses(self, listener):
        return ",".join(member.addresses[listener] for member in self.members)

    def add(self, settings=()):
        """Starts a new member with these further settings, and returns it when it serves clients."""
        node = len(self.members + self.leaving + self.removed) + 1
        member = self.member_type(self.directory, node, self.settings | dict(settings), self.program)
        if self.members:
            member.settings["cluster.join"] = self.members[0].addresses["cluster"]
        self.prepare(member)

        member.start()
        self.members = [*self.members, member]
        return member

    def remove(self, member):
        """Returns when the member is empty and its process has ended."""
        self.begin_removal(member)
        wait_until(lambda: f"the removal of member {member.node}: {self.status()}", lambda: self.settle() and member in self.removed,
                   MOVES_SECONDS_MAX, MOVE_POLL_SECONDS)

    def begin_removal(self, member):
        """`settle` ends its process once the cluster has removed it."""
        self.members = [other for other in self.members if other is not member]
        self.leaving.append(member)
        self.members[0].request("DELETE", f"/cluster/members/{member.node}")

    def create_shards(self, count):
        self.members[0].request("POST", "/cluster/shards", {"count": count})
        self.balanced()

    def balanced(self):
        """Waits until the data shards and their leaders are spread evenly, and none moves. Returns their rows in the status."""
        def is_even(nodes):
            counts = [nodes.count(member.node) for member in self.electable()]
            return max(counts) - min(counts) <= 1

        def is_settled(row):
            return not row["moving"] and not row["problem"] and row["leader"] == row["wanted"][0] and sorted(row["in_sync"]) == sorted(row["wanted"])

        def shards():
            self.settle()
            rows = self.shards()
            replicas, leaders = [node for row in rows for node in row["wanted"]], [row["leader"] for row in rows]
            return not self.leaving and all(map(is_settled, rows)) and is_even(replicas) and is_even(leaders) and rows

        return wait_until(lambda: f"balanced data shards: {self.status()}", shards, MOVES_SECONDS_MAX, MOVE_POLL_SECONDS)

    def shards(self):
        return [row for row in wait_until("the status of the leader", self.status)["shards"] if not row["abandoned"]]

    def status(self):
        """The leader's document of `GET /cluster`, or None."""
        status = self.electable()[0].status()
        for member in self.members:
            if status and status["leader"] == member.node != status["node"]:
                status = member.status()
        return status if status and status["leader"] == status["node"] else None

    def settle(self, seconds_max=WAIT_SECONDS_MAX):
        """Starts the stopped members, and waits until all are ready and have their votes. Returns the leader, the other voters and the learners."""
        stopped = [member for member in self.members if not member.process]
        for member in stopped + [member for member in self.leaving if not member.process]:
            member.spawn()
        for member in stopped:
            member.wait_ready(seconds_max)

        def settled():
            for member in self.members:
                member.check()
            if not (status := self.status()) or status["changing"]:
                return None
            self.end_removed(status)

            roles = {row["node"]: row["role"] for row in status["members"] if not row["problem"]}
            voters = [member for member in self.members if roles.get(member.node) in ("leader", "follower")]
            voters_min = max(count for count in (1, 3, 5) if count <= len(self.electable()))
            if len(voters) >= voters_min and all(member.node in roles for member in self.members):
                return sorted(self.members, key=lambda member: (member.node != status["leader"], member not in voters))

        return wait_until(lambda: f"ready members: {self.members[0].status()}", settled, pause_seconds=0.25)

    def end_removed(self, status):
        listed = {row["node"] for row in status["members"]}
        for member in [member for member in self.leaving if member.node not in listed]:
            member.kill()
            member.check()
            self.leaving.remove(member)
            self.removed.append(member)

    def stop(self):
        for member in self.members:
            member.stop()
            member.check()
