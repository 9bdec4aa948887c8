"""The servers against which a suite of clients can run. Each has `addresses` by listener, and `close`, which returns its problems.

By default, both systems wait three seconds before the first rebalance of each group. These servers do not.
"""

import tempfile

from harness.daybook import Daybook
from harness.kafka import Kafka


class TemporaryDaybook(Daybook):
    """A started server with a temporary data directory."""

    # The settings of all such servers.
    shared_settings = {}

    def __init__(self, settings=()):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-test-")
        super().__init__(f"{self.temporary.name}/data", {"group.initial_rebalance_delay_ms": 0} | self.shared_settings | dict(settings))
        self.start()

    def close(self):
        problems = []
        for step in (self.stop, self.check):
            try:
                step()
            except RuntimeError as error:
                problems.append(str(error))
        self.temporary.cleanup()
        return problems


class TemporaryKafka(Kafka):
    """A started broker with a temporary directory."""

    def __init__(self, properties=()):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-kafka-")
        super().__init__(self.temporary.name, {"group.initial.rebalance.delay.ms": 0} | dict(properties))
        self.addresses = {"kafka": self.address}
        self.start()

    def restart(self):
        self.stop()
        self.start()

    def close(self):
        self.stop()
        self.temporary.cleanup()
        return []


class Existing:
    """A server that the user has started."""

    def __init__(self, **addresses):
        self.addresses = {listener: address for listener, address in addresses.items() if address}

    def close(self):
        return []
