"""A cluster in two regions, with a link between them that is slower than loopback, and that can be cut."""

import asyncio
import collections
import contextlib
import json
import time

from harness.cluster import Cluster
from harness.network import Network, between
from harness.paths import PROGRAM


def region_of(member):
    return member.settings["node.region"]


class RegionNetwork(Network):
    """Delays the bytes between members of different regions. All connections of one direction share its bandwidth."""

    def __init__(self, round_trip_seconds):
        super().__init__()
        self.round_trip_seconds = round_trip_seconds
        self.bytes_per_second = None
        # For each region, the time at which its link will have sent all that it has accepted.
        self.idle_at = collections.Counter()

    async def transmit(self, sender, receiver, size):
        if not sender or not receiver or region_of(sender) == region_of(receiver):
            return 0

        # The sender waits here, so that a link without spare bandwidth fills its buffers.
        if rate := self.bytes_per_second:
            sent_at = max(self.idle_at[region_of(sender)], time.monotonic()) + size / rate
            self.idle_at[region_of(sender)] = sent_at
            await asyncio.sleep(sent_at - time.monotonic())
        return self.round_trip_seconds / 2


class TwoRegions(Cluster):
    """Begins with its voters and serving members in the region `east`, and its standbys in `west`."""

    # A switchover can move any member out of the primary region.
    has_stale_reads = True

    def __init__(self, directory, settings, voters=3, serving=0, standbys=3, round_trip_seconds=0.08, program=PROGRAM, prepare=lambda member: None,
                 network=None):
        self.network = network or RegionNetwork(round_trip_seconds)
        self.primary_region = "east"

        def attach(member):
            self.network.attach(member)
            prepare(member)

        super().__init__(directory, settings, voters, program, attach)
        for role in ["serving"] * serving + ["standby"] * standbys:
            self.add(role)
        self.settle()

    @property
    def standby_region(self):
        return "west" if self.primary_region == "east" else "east"

    @property
    def serving(self):
        return [member for member in self.members if member.settings["node.role"] == "serving"]

    @property
    def primary(self):
        return [member for member in self.in_region(self.primary_region) if member not in self.serving]

    @property
    def standbys(self):
        return [member for member in self.in_region(self.standby_region) if member not in self.serving]

    def in_region(self, region):
        return [member for member in self.members if region_of(member) == region]

    def electable(self):
        return self.primary

    def add(self, role="voter", settings=()):
        region = self.standby_region if role == "standby" else self.primary_region
        return super().add({"node.role": role, "node.region": region} | dict(settings))

    def cut(self, resets=False):
        """Cuts the link between the regions for the duration of a `with` block."""
        return self.network.cut(between(self.in_region("east"), self.in_region("west")), resets)

    @contextlib.contextmanager
    def slow(self, round_trip_seconds=None, bytes_per_second=None):
        """Slows the link between the regions for the duration of a `with` block."""
        usual = self.network.round_trip_seconds
        self.network.round_trip_seconds = round_trip_seconds or usual
        self.network.bytes_per_second = bytes_per_second
        try:
            yield
        finally:
            self.network.round_trip_seconds = usual
            self.network.bytes_per_second = None

    def switchover(self, *flags):
        """Makes the standbys the voters of all shards."""
        self.standbys[0].run("cluster", "switchover", self.standby_region, *flags)
        self.primary_region = self.standby_region

    def promote(self, *flags):
        """Promotes the standbys, and returns the report. The primary region must be stopped; `settle` starts it again."""
        report = json.loads(self.standbys[0].run("cluster", "promote", "--primary-is-stopped", "--json", *flags).stdout)
        self.primary_region = self.standby_region
        return report
