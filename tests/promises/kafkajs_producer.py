"""KafkaJS loses no records when the leader of a spread partition changes."""

import json
import os
import pathlib
import signal
import subprocess
import tempfile

from harness import ROOT, Cluster, install, long_tier, start, wait_until

# With four members, the leader of shard 0 has no replica of some data shard.
MEMBERS = 4
PARTITIONS = 8
# The members share one machine, so a member can wait long for a processor.
SETTINGS = {"cluster.election_timeout_ms": 5000, "wal.segment_bytes": "1MiB"}


@long_tier
def test_kafkajs_loses_nothing_when_a_leader_crashes():
    with tempfile.TemporaryDirectory(prefix="daybook-kafkajs-", ignore_cleanup_errors=True) as directory:
        cluster = Cluster(directory, SETTINGS, MEMBERS)
        cluster.create_shards(MEMBERS)
        cluster.members[0].run("topic", "create", "orders", "--partitions", str(PARTITIONS))
        client = KafkaJs(cluster)
        client.ask("send", "first")
        client.ask("abort", "aborted")
        client.ask("commit", "committed")
        rounds = ["first", "committed"]

        for name in ["other-killed", "main-killed"]:
            cluster.balanced()
            main, other, *_ = cluster.settle()
            client.ask("send", f"before-{name}")
            crash_during_send(cluster, main if name == "main-killed" else other, client, name)
            rounds += [f"before-{name}", name]

        cluster.settle()
        assert set(client.ask("read", "last")) == {f"{name} {partition}" for name in rounds for partition in range(PARTITIONS)}
        for member in cluster.members:
            member.check()
            member.kill()


def crash_during_send(cluster, victim, client, name):
    """The client sends to the former leaders. Its request to `victim` fails when other members lead all shards."""
    victim.process.send_signal(signal.SIGSTOP)

    def has_new_leaders():
        statuses = [member.status() for member in cluster.members if member is not victim]
        status = next((status for status in statuses if status and status["leader"] == status["node"]), None)
        return status and all(shard["leader"] not in (None, victim.node) for shard in status["shards"])

    wait_until("new leaders", has_new_leaders)
    client.ask("begin", name)
    victim.kill()
    client.ask("finish", name)


class KafkaJs:
    def __init__(self, cluster):
        packages = install.node_packages(ROOT / "tests" / "clients" / "node")
        words = ["node", pathlib.Path(__file__).with_suffix(".js"), cluster.addresses("kafka"), str(PARTITIONS)]
        self.process = start(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=os.environ | {"NODE_PACKAGES": str(packages)})

    def ask(self, command, name):
        print(command, name, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        assert answer, f"KafkaJS has failed in '{command} {name}'"
        return json.loads(answer)
