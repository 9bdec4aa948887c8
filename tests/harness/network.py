"""A proxy in front of each member port, which can cut the network between members. Clients are not affected.

A member sends its messages on connections that it has opened itself, so a cut can have one direction. As in TCP, the bytes of a
connection that survives a cut arrive afterwards.
"""

import contextlib
import socket
import threading

# The caller names its advertised address in its handshake, within this many bytes.
HANDSHAKE_BYTES_MAX = 4096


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

        with contextlib.suppress(OSError), caller, socket.create_connection(member.addresses["cluster"].split(":")) as callee:
            relay(caller, callee, passes)


def listen(serve, argument):
    """Calls `serve(connection, argument)` on a new thread for each connection to the returned address."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept():
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0], argument), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return "{}:{}".format(*listener.getsockname())


def relay(caller, callee, passes=lambda data: True):
    """Copies in both directions until one side closes, or `passes` returns false. It can also delay the data and the close."""

    def copy(source, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65536)) and passes(data):
                target.sendall(data)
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
