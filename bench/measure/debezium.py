"""Runs Debezium's embedded engine, and counts its records."""

import pathlib
import subprocess
import sys
import threading
import time

from harness import end, install, start
from measure.servers import memory_mb

HEAP = ("-Xms256M", "-Xmx2G")
PATIENCE_S = 900


class Debezium:
    """The Debezium engine. It can be stopped, and resumes from its offsets."""

    def __init__(self, data, connector):
        self.file = pathlib.Path(data) / "debezium.properties"
        properties = connector | {
            "name": "bench", "database.hostname": "127.0.0.1", "offset.flush.interval.ms": 1000,
            "offset.storage": "org.apache.kafka.connect.storage.FileOffsetBackingStore", "offset.storage.file.filename": f"{data}/debezium.offsets",
            "key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false",
        }
        self.file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        self.start()

    def start(self):
        self.process = start([*install.debezium(*HEAP), "measure", self.file], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=None, text=True)
        self.seen, self.ages = [], None
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            what, *words = line.split()
            if what == "seen":
                self.seen.append((int(words[0]), int(words[1]) / 1e6))
            elif what == "aged":
                self.ages = [float(word) for word in words]

    def wait(self, records):
        """Seconds from the first batch to that many records."""
        limit = time.monotonic() + PATIENCE_S
        while not self.seen or self.seen[-1][0] < records:
            if time.monotonic() > limit or self.process.poll() is not None:
                sys.exit(f"Debezium has reported {self.seen[-1][0] if self.seen else 0:,} of {records:,} records")
            time.sleep(0.01)
        return self.seen[-1][1] - self.seen[0][1]

    def memory(self):
        return memory_mb(self.process.pid, peak=True)

    def stop(self):
        self.process.stdin.close()
        self.process.wait(60)
        self.reader.join(10)
        end(self.process)
