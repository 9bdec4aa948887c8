"""What the test needs from the server that a source reads. Each file in upstreams/ defines subclasses of Upstream."""

import contextlib

from target import Adapter


class Upstream(Adapter):
    """A server with a Daybook of its own. Each method `check_NAME(self)` is a scenario."""

    # Whether this is the long form, and a seeded random.Random.
    long = random = None
    # The short form omits these, unless --scenario selects them.
    long_scenarios = ()

    @classmethod
    def scenarios(cls):
        """In the order of their definitions."""
        return [name.removeprefix("check_") for each in cls.__mro__ for name in vars(each) if name.startswith("check_")]

    def scenario(self, name):
        """A context around each scenario."""
        return contextlib.nullcontext()
