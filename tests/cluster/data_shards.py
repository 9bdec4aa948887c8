"""A campaign whose topics are spread over data shards. Members join and leave, so that the faults meet moves."""

import concurrent.futures
import socket
import struct
import time

from campaign import FAULTS, Campaign
from judges import require
from harness import MOVES_SECONDS_MAX, WAIT_SECONDS_MAX, wait_until
from harness.network import between
from workloads import PARTITIONS

# The first members stay, because the clients were given their addresses.
STAYING = 2
# A fault follows the start of a move within this time, and so meets different phases.
MOVE_SECONDS = 0.8
# The error codes after which a consumer keeps its position: none, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER and OFFSET_NOT_AVAILABLE.
KEEPING_POSITION = (0, 5, 6, 78)
# A member without a leader closes its connections, so that clients ask another.
CLOSED = "closed"


class DataShardCampaign(Campaign):
    weights = {"kill_sender": 8, "kill_receiver": 8, "kill_both_leaders": 6, "fetch_behind": 1} | FAULTS

    def prepare(self):
        self.cluster.create_shards(self.options.shards)
        self.faults_in_moves = 0

    def voters(self):
        """Also starts moves, unless some are in progress, and chooses the shard for the next fault."""
        wait_until(lambda: f"a move: {self.cluster.status()}", self.keep_moving, MOVES_SECONDS_MAX)
        voters = super().voters()
        if self.faults_in_moves:
            time.sleep(self.rng.uniform(0, MOVE_SECONDS))

        shards = self.cluster.shards()
        self.shard = self.rng.choice([row for row in shards if row["moving"]] or shards)
        # During an election, the preferred leader is killed instead.
        self.shard["leader"] = self.shard["leader"] or self.shard["wanted"][0]
        self.faults_in_moves += self.shard["moving"]
        return voters

    def keep_moving(self):
        cluster = self.cluster
        members, shards = cluster.settle(), cluster.shards()
        if any(row["moving"] for row in shards):
            return True
        if cluster.leaving:
            return False

        if len(members) == self.options.members:
            cluster.add()
        elif sum(cluster.members[-1].node in row["voters"] for row in shards) >= 3 * len(shards) // len(members):
            cluster.begin_removal(cluster.members[STAYING])

    def judge(self):
        shards = self.cluster.balanced()
        require(sum(row["partitions"] for row in shards) >= 2 * PARTITIONS, f"the topics are not spread: {shards}")
        require(self.faults_in_moves, "no fault has met a move")

        super().judge()
        print(f"{self.faults_in_moves} of {self.faults.total()} faults began during a move; {len(self.cluster.removed)} members were emptied and removed")

    def kill_nodes(self, nodes, role):
        self.kill(*(member for member in self.cluster.members if member.node in nodes), role=role)
        # Such a member ends by itself when it is empty.
        for member in self.cluster.leaving:
            if member.node in nodes and member.process.poll() is None:
                member.kill()
                self.kills["draining"] += 1

    def kill_sender(self, leader, followers):
        self.kill_nodes({self.shard["leader"]}, "data leader")

    def kill_receiver(self, leader, followers):
        added = set(self.shard["wanted"]) - set(self.shard["voters"])
        self.kill_nodes(added or {self.shard["wanted"][-1]}, "new replica" if added else "data follower")

    def kill_both_leaders(self, leader, followers):
        self.kill_nodes({leader.node, self.shard["leader"]}, "both leaders")

    def kill_all(self, leader, followers):
        self.kill_nodes({member.node for member in self.cluster.members + self.cluster.leaving}, "all")

    def fetch_behind(self, leader, followers):
        """A consumer reaches a member that has not heard of its offset."""
        behind, numbers = followers[0], self.writers[0]
        others = [member for member in self.cluster.members + self.cluster.leaving if member is not behind]

        with self.network.cut(between([behind], others)), concurrent.futures.ThreadPoolExecutor() as pool:
            sent = len(numbers.promised)

            def acknowledged():
                offsets = {partition: numbers.offsets[value] for partition, value in numbers.promised[sent + 5:] if numbers.offsets.get(value) is not None}
                return len(offsets) == PARTITIONS and offsets

            offsets = wait_until("new records in all partitions", acknowledged)
            codes = list(pool.map(lambda partition: fetch_error(behind, numbers.topic, partition, offsets[partition] + 1), offsets))
        require(set(codes) <= {CLOSED, *KEEPING_POSITION}, f"member {behind.node} answered the fetches after {offsets} with {codes}")
        self.kill(behind, role="after a cut or pause")


def fetch_error(member, topic, partition, offset):
    """Sends Fetch version 11, the first that a follower serves, and returns the error code of the partition, or `CLOSED`."""
    name = topic.encode()
    header, limits = struct.pack(">hhih", 1, 11, 0, 0), struct.pack(">iiiibii", -1, 0, 0, 1024, 0, 0, -1)
    topics = struct.pack(f">ih{len(name)}siiiqqi", 1, len(name), name, 1, partition, -1, offset, -1, 1024)
    request = header + limits + topics + struct.pack(">ih", 0, 0)
    answer = struct.Struct(f">{24 + len(name) + 4}xih")

    with socket.create_connection(member.addresses["kafka"].split(":"), WAIT_SECONDS_MAX) as connection:
        try:
            connection.sendall(struct.pack(">i", len(request)) + request)
            received = connection.makefile("rb").read(answer.size)
        except ConnectionError:
            return CLOSED
    if not received:
        return CLOSED

    answered, code = answer.unpack(received)
    require(answered == partition, f"the answer is for partition {answered}, not {partition}")
    return code
