"""A proxy in front of each member port, which can cut or delay the network between members. Clients are not affected.

A member sends its messages on connections that it has opened itself, so a cut can have one direction. As in TCP, the bytes of a
connection that survives a cut arrive afterwards.
"""

import asyncio
import collections
import contextlib
import functools
import os
import socket
import threading

# The caller names its advertised address in its handshake, within this many bytes.
HANDSHAKE_BYTES_MAX = 4096
CHUNK_BYTES_MAX = 65536
POLL_SECONDS = 0.04
PROXY_NICENESS = -10


class Network:
    def __init__(self):
        self.advertised, self.cuts, self.resets = {}, set(), False
        self.held = None
        self.healed = asyncio.Event()
        # The event loop has only weak references to its tasks.
        self.tasks = set()

    def attach(self, member):
        def accept(reader, writer):
            task = asyncio.create_task(Connection(self, member).serve(reader, writer))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(accept, "127.0.0.1", 0), event_loop()).result()
        self.advertised[member] = "{}:{}".format(*server.sockets[0].getsockname())
        member.settings |= {"cluster.advertised": self.advertised[member], "cluster.secret": "secret-of-this-test"}

    @contextlib.contextmanager
    def cut(self, links, resets=False):
        """Stops the connections of each (caller, callee) in `links`: silently, or by closing them when they are used."""
        self.cuts, self.resets = set(links), resets
        try:
            yield
        finally:
            self.cuts = set()
            event_loop().call_soon_threadsafe(self.healed.set)

    @contextlib.contextmanager
    def holding(self, request):
        """Closes the connections whose first bytes contain `request`, when they are used."""
        self.held = request
        try:
            yield
        finally:
            self.held = None

    async def transmit(self, sender, receiver, size):
        """Waits until the link has accepted `size` bytes, and returns the seconds until they arrive. A member that has not named itself yet is None."""
        return 0


class Connection:
    """One connection to `member`."""

    def __init__(self, network, member):
        self.network = network
        self.member = member
        self.handshake = b""
        self.origin = None

    async def serve(self, from_caller, to_caller):
        with contextlib.suppress(OSError), contextlib.closing(to_caller):
            from_callee, to_callee = await asyncio.open_connection(*self.member.addresses["cluster"].split(":"))
            await asyncio.gather(self.copy(from_caller, to_callee, is_answer=False), self.copy(from_callee, to_caller, is_answer=True))

    async def copy(self, source, target, is_answer):
        """The delays of consecutive chunks overlap, as on a long cable. The flow control of HTTP/2 limits their number."""
        delayed = collections.deque()

        def deliver():
            data = delayed.popleft()
            if not target.is_closing():
                target.write(data)

        with contextlib.suppress(OSError):
            target.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := await source.read(CHUNK_BYTES_MAX)) and await self.passes(data):
                ends = (self.member, self.origin) if is_answer else (self.origin, self.member)
                seconds = await self.network.transmit(*ends, len(data))
                delayed.append(data)
                if seconds:
                    event_loop().call_later(seconds, deliver)
                else:
                    deliver()
                await target.drain()

        await self.passes(b"")
        while delayed:
            await asyncio.sleep(POLL_SECONDS)
        target.close()

    async def passes(self, data):
        """Waits while the link is cut silently. Returns false if the connection must be closed."""
        network = self.network
        if len(self.handshake) < HANDSHAKE_BYTES_MAX:
            self.handshake += data
            named = (other for other, address in list(network.advertised.items()) if address.encode() in self.handshake)
            self.origin = self.origin or next((other for other in named if other is not self.member), None)
        if (held := network.held) and held in self.handshake:
            return False

        while (self.origin, self.member) in network.cuts:
            if network.resets:
                return False
            network.healed.clear()
            await network.healed.wait()
        return True


@functools.cache
def event_loop():
    """One thread serves all connections. Eight members have hundreds, and as many Python threads would stall each other."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    # On a busy machine, this thread would otherwise get too small a share, and all members would seem unreachable.
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, thread.native_id, PROXY_NICENESS)
    return loop


def listen(serve, argument):
    """Calls `serve(connection, argument)` on a new thread for each connection to the returned address."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept():
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0], argument), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return "{}:{}".format(*listener.getsockname())


def relay(caller, callee):
    """Copies in both directions until one side closes."""

    def copy(source, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(CHUNK_BYTES_MAX):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    answers = threading.Thread(target=copy, args=(callee, caller), daemon=True)
    answers.start()
    copy(caller, callee)
    answers.join()


def between(some, others):
    """The links in both directions."""
    return [link for one in some for other in others for link in ((one, other), (other, one))]
