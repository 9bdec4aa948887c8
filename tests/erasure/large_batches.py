"""Follows large batches, which stay in the files of the WAL (decision 219), through everything that moves or removes records.

Two topics share each file, so that one keeps the files alive while the records of the other must leave them.
"""

import logging
import random
import shutil

import confluent_kafka as ck
from harness import WAIT_SECONDS_MAX, Cluster, Daybook, wait_until
from harness.files import files_of

SETTINGS = {"wal.segment_bytes": "1MiB", "checkpoint.wal_bytes": "1MiB", "checkpoint.interval_ms": 200, "checkpoint.reference_bytes_min": "64KiB",
            "cluster.log_keep_bytes": "1MiB", "cluster.election_timeout_ms": 2000, "scrub.interval_ms": 1000}
VALUE_BYTES = 150_000
ROUNDS = 16
ERASED = [b"in-a-large-batch", b"in-a-small-batch"]
SECRET = "a-deleted-password"


class LargeBatches:
    def __init__(self, options, directory, bucket):
        self.options = options
        self.directory = directory
        self.bucket = bucket
        self.random = random.Random(options.seed)
        self.written = {"people": [], "others": []}

    def steps(self):
        with_members = [self.repair_each_kind_of_damage] if self.options.members > 1 else []
        return [self.write_large_batches, self.delete_a_secret, self.erase_beside_another_topic, *with_members, self.restore_a_backup,
                self.free_a_deleted_topic, self.repair_a_copy_offline, self.move_to_the_bucket]

    def write_large_batches(self):
        self.directory.mkdir()
        self.cluster = Cluster(self.directory, SETTINGS, self.options.members)
        self.member = self.cluster.members[0]
        if self.options.shards:
            self.cluster.create_shards(1)
        for topic in self.written:
            self.member.run("topic", "create", topic, "--partitions=1", "--config=segment.bytes=1048576")

        self.write(ROUNDS // 2)
        self.member.run("produce", "people", "--key-separator==", input=f"ada={ERASED[0].decode()}{'.' * VALUE_BYTES}\n")
        self.member.run("produce", "people", "--key-separator==", input=f"ada={ERASED[1].decode()}\n")
        self.member.run("sql", "-c", f"CREATE CONNECTION old TO POSTGRES (connection = 'postgresql://writer@db/dwh', password = '{SECRET}')")
        self.write(ROUNDS // 2)

        # With a data shard, the secret is in the log of shard 0, which has no large batches.
        for member in self.cluster.members:
            for text in ERASED + ([] if self.options.shards else [SECRET.encode()]):
                wait_until(f"{text} in a kept file of {member}", lambda: any("kept-wal" in name for name in files_with(member, text)))

    def delete_a_secret(self):
        self.member.run("sql", "-c", "DROP CONNECTION old")
        self.member.run("stream", "scavenge")
        for member in self.cluster.members:
            wait_until(f"the secret to leave {member}", lambda: not files_with(member, SECRET.encode()))

    def erase_beside_another_topic(self):
        """One of three members first falls behind, so that it reuses its segments for a snapshot."""
        for member in self.cluster.members[2:]:
            member.stop()
        self.write(ROUNDS)
        self.cluster.settle()
        self.member.run("erase", "--topic=people", "--key=ada", "--wait")

        for member in self.cluster.members:
            assert kept_files(member), f"{member} no longer has the kept files of the other topic"
            for text in ERASED:
                assert not (found := files_with(member, text)), f"{member} has {text} in {found}"

    def repair_each_kind_of_damage(self):
        member = self.cluster.members[1]
        for pattern in ("kept-wal/*", "partitions/*/*.refs"):
            for damage in (lambda path: path.unlink(), overwrite_second_half):
                self.write(4)
                lists = set(member.data.glob("shard-*/partitions/*/*.refs"))
                damage(max((path for path in member.data.glob(f"shard-*/{pattern}") if path.stat().st_nlink == 1), key=stored_bytes))
                wait_until("a repair", lambda: not all(path.exists() for path in lists) and not has_unexplained_holes(member))

    def restore_a_backup(self):
        for member in self.cluster.members:
            backup = self.directory / f"backup-{member.node}"
            wait_until(f"a backup of {member}", lambda: member.run("backup", backup, status=None).returncode == 0)
        restored = Daybook(self.directory / "restored")
        restored.run("restore", backup, "--data", restored.data)
        self.check(restored.start())
        restored.stop()

    def free_a_deleted_topic(self):
        files = {member: [path for path in kept_files(member) if path.stat().st_nlink == 1] for member in self.cluster.members}
        values = [value[VALUE_BYTES // 2:][:32].encode() for value in self.written.pop("people")]
        before = sum(map(stored_bytes, files[self.member]))
        self.member.run("topic", "delete", "people")

        def is_freed(member):
            contents = [content for name, content in files_of(member.data) if member.data / name in files[member]]
            return not any(value in content for content in contents for value in values)

        for member in self.cluster.members:
            wait_until(f"holes in the files of {member}", lambda: is_freed(member))
        assert 0 < sum(stored_bytes(path) for path in files[self.member] if path.exists()) < 0.75 * before
        for member in self.cluster.members:
            member.kill()
        self.cluster.settle()
        self.check(self.member)

    def repair_a_copy_offline(self):
        """The copy has neither hard links nor holes."""
        self.cluster.stop()
        for member in self.cluster.members:
            member.check()
            member.run("log", "verify", "--data", member.data)
        copy = Daybook(shutil.copytree(self.member.data, self.directory / "copy"))

        def exported():
            text = copy.run("log", "export", "--data", copy.data, status=None).stdout
            return {value for value in self.written["others"] if value[:64] in text}

        assert exported() == set(self.written["others"])
        lost = kept_files(copy)[0]
        content = lost.read_bytes()
        lost.unlink()
        copy.run("log", "verify", "--data", copy.data, status=1)
        if self.options.members == 1:
            copy.run("log", "repair", "--accept-loss", "--data", copy.data)
            copy.run("log", "verify", "--data", copy.data)
        assert exported() >= {value for value in self.written["others"] if value.encode() not in content}

    def move_to_the_bucket(self):
        oldest = kept_files(self.member)[0]
        tier = {"tier.url": f"{self.bucket.url}/large", "tier.interval_ms": 200, "tier.local_bytes_max": 0}
        for member in self.cluster.members:
            member.settings |= self.bucket.settings | tier
        self.cluster.settle()
        wait_until("the removal of a kept file whose segments are in the bucket", lambda: not oldest.exists())
        self.check(self.member)
        self.cluster.stop()

    def write(self, rounds):
        producer = ck.Producer({"bootstrap.servers": self.member.addresses["kafka"], "enable.idempotence": True, "logger": logging.getLogger()})
        for _ in range(rounds):
            for topic, values in self.written.items():
                values.append(self.random.randbytes(VALUE_BYTES // 2).hex())
                producer.produce(topic, values[-1])
            assert producer.flush(WAIT_SECONDS_MAX) == 0, "a write was not answered"

    def check(self, server):
        for topic, values in self.written.items():
            assert server.run("consume", topic).stdout.split() == values, f"{topic} has other records"


def kept_files(member):
    return sorted(member.data.glob("shard-*/kept-wal/*"))


def files_with(member, text):
    return [name for name, content in files_of(member.data) if text in content]


def has_unexplained_holes(member):
    segments = member.data.glob("shard-*/partitions/*/*.seg")
    return any(stored_bytes(path) < path.stat().st_size and not path.with_suffix(".seg.refs").exists() for path in segments)


def stored_bytes(path):
    return path.stat().st_blocks * 512


def overwrite_second_half(path):
    half = path.stat().st_size // 2
    with path.open("r+b") as file:
        file.seek(half)
        file.write(b"?" * half)
