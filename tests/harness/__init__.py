"""Installs, starts, waits for and ends the servers of all suites, benchmarks and examples.

Several Python environments import this package, so it uses only the standard library. `cargo xtask` puts it on PYTHONPATH.
Every process that it starts is ended when the script exits.
"""

from harness import install
from harness.cluster import MOVES_SECONDS_MAX, Cluster, Member
from harness.daybook import Daybook
from harness.functions import long_tier
from harness.kafka import Kafka
from harness.paths import PROGRAM, ROOT
from harness.ports import free_port
from harness.postgres import Postgres
from harness.process import WAIT_SECONDS_MAX, end, end_all, process_tree, run, send_signal, start, wait_until
from harness.regions import TwoRegions
from harness.seaweedfs import SeaweedFs
from harness.server import Server
from harness.temporary import Existing, TemporaryDaybook, TemporaryKafka

__all__ = [
    "MOVES_SECONDS_MAX", "PROGRAM", "ROOT", "WAIT_SECONDS_MAX",
    "Cluster", "Daybook", "Existing", "Kafka", "Member", "Postgres", "SeaweedFs", "Server", "TemporaryDaybook", "TemporaryKafka", "TwoRegions",
    "end", "end_all", "free_port", "install", "long_tier", "process_tree", "run", "send_signal", "start", "wait_until",
]
