"""Loopback ports that stay free while a server restarts. The Rust tests use the same locks; see crates/test/harness/src/ports.rs."""

import random
import socket

# Below the ports of outgoing connections, one of which could take the port of a server while that server is down.
PORTS = range(20_000, 32_768)
ATTEMPTS_MAX = 1000


def lock_port():
    """Returns a UDP socket. Until it is closed, no other test gets the TCP port with the same number."""
    for _ in range(ATTEMPTS_MAX):
        # The suites seed the global generator, and must not depend on how many ports were taken.
        address = ("127.0.0.1", random.SystemRandom().choice(PORTS))
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            lock.bind(address)
            with socket.socket() as probe:
                probe.bind(address)
            return lock
        except OSError:
            lock.close()
    raise RuntimeError(f"no loopback port from {PORTS[0]} to {PORTS[-1]} is free")


def free_port():
    """A port that no other test gets until this process ends."""
    lock = lock_port()
    port = lock.getsockname()[1]
    lock.detach()
    return port


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
