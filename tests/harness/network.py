"""A proxy in front of each member port, which can cut or delay the network between members. Clients are not affected.

A member sends its messages on connections that it has opened itself, so a cut can have one direction. As in TCP, the bytes of a
connection that survives a cut arrive afterwards.
"""

import contextlib
import queue
import socket
import threading
import time

# The caller names its advertised address in its handshake, within this many bytes.
HANDSHAKE_BYTES_MAX = 4096
CHUNK_BYTES_MAX = 65536
# A sender waits when this many chunks of one connection are delayed.
DELAYED_CHUNKS_MAX = 1024


class Network:
    def __init__(self):
        self.advertised, self.cuts, self.resets = {}, set(), False
        self.changed = threading.Condition()

    def attach(self, member):
        self.advertised[member] = listen(self.serve, member)
        member.settings |= {"cluster.advertised": self.advertised[member], "cluster.secret": "secret-of-this-test"}

    @contextlib.contextmanager
    def cut(self, links, resets=False):
        """Stops the connections of each (caller, callee) in `links`: silently, or by closing them when they are used."""
        self.cuts, self.resets = set(links), resets
        try:
            yield
        finally:
            with self.changed:
                self.cuts = set()
                self.changed.notify_all()

    def delay(self, sender, receiver, size):
        """The seconds that `size` bytes take from one member to another. A member that has not named itself yet is None."""
        return 0

    def serve(self, caller, member):
        handshake, origin = b"", None

        def passes(data):
            nonlocal handshake, origin
            if not origin and len(handshake) < HANDSHAKE_BYTES_MAX:
                handshake += data
                named = (other for other, address in list(self.advertised.items()) if address.encode() in handshake)
                origin = next((other for other in named if other is not member), None)
            with self.changed:
                self.changed.wait_for(lambda: self.resets or (origin, member) not in self.cuts)
                return (origin, member) not in self.cuts

        def delay(source, size):
            return self.delay(origin, member, size) if source is caller else self.delay(member, origin, size)

        with contextlib.suppress(OSError), caller, socket.create_connection(member.addresses["cluster"].split(":")) as callee:
            relay(caller, callee, passes, delay)


class DelayLine:
    """Sends bytes later and in order. The delays of consecutive chunks overlap, as on a long cable."""

    def __init__(self, target):
        self.target = target
        self.chunks = queue.Queue(DELAYED_CHUNKS_MAX)
        self.thread = None

    def send(self, data, seconds):
        if seconds and not self.thread:
            self.thread = threading.Thread(target=self.deliver, daemon=True)
            self.thread.start()

        if self.thread:
            self.chunks.put((time.monotonic() + seconds, data))
        else:
            self.target.sendall(data)

    def deliver(self):
        for due, data in iter(self.chunks.get, None):
            time.sleep(max(due - time.monotonic(), 0))
            with contextlib.suppress(OSError):
                self.target.sendall(data)

    def close(self):
        """Returns when all bytes have been sent."""
        if self.thread:
            self.chunks.put(None)
            self.thread.join()


def listen(serve, argument):
    """Calls `serve(connection, argument)` on a new thread for each connection to the returned address."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept():
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0], argument), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return "{}:{}".format(*listener.getsockname())


def relay(caller, callee, passes=lambda data: True, delay=lambda source, size: 0):
    """Copies in both directions until one side closes, or `passes` returns false. It can also hold back the data and the close.

    `delay` returns the seconds after which the bytes from one of the two sockets arrive at the other.
    """

    def copy(source, target):
        with contextlib.suppress(OSError), contextlib.closing(DelayLine(target)) as line:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(CHUNK_BYTES_MAX)) and passes(data):
                line.send(data, delay(source, len(data)))
        passes(b"")
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    answers = threading.Thread(target=copy, args=(callee, caller), daemon=True)
    answers.start()
    copy(caller, callee)
    answers.join()


def between(some, others):
    """The links in both directions."""
    return [link for one in some for other in others for link in ((one, other), (other, one))]
