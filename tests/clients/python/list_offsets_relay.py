"""A Kafka relay that converts ListOffsets version 0, which Kafka 4 removed, to version 1."""

import contextlib
import io
import socket
import socketserver
import struct
import threading

LIST_OFFSETS_0 = struct.pack(">hh", 2, 0)
LIST_OFFSETS_1 = struct.pack(">hh", 2, 1)
METADATA = struct.pack(">h", 3)


@contextlib.contextmanager
def relay(bootstrap):
    """Yields the address of a relay to a single broker. Every request must have a response."""
    host, port = bootstrap.rsplit(":", 1)

    class Connection(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection((host, port)) as broker, broker.makefile("rb") as responses:
                while request := sized(self.rfile, 4)[4:]:
                    is_old = request.startswith(LIST_OFFSETS_0)
                    broker.sendall(framed(newer_request(request) if is_old else request))
                    response = sized(responses, 4)[4:]
                    if request.startswith(METADATA):
                        real, own = (host.encode() + struct.pack(">i", int(number)) for number in [port, server.server_address[1]])
                        response = response.replace(real, own)
                    self.wfile.write(framed(older_response(response) if is_old else response))

    with socketserver.ThreadingTCPServer((host, 0), Connection) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{host}:{server.server_address[1]}"
        finally:
            server.shutdown()


def newer_request(request):
    """Removes max_num_offsets. The correlation id, the client id and the replica id precede the topics."""
    old = io.BytesIO(request[4:])
    return LIST_OFFSETS_1 + old.read(4) + sized(old, 2) + old.read(4) + topics(old, 16, lambda partition: partition[:12])


def older_response(response):
    """Replaces the timestamp and the offset by a list of one offset."""
    new = io.BytesIO(response)
    return new.read(4) + topics(new, 22, lambda partition: partition[:6] + struct.pack(">i", 1) + partition[14:])


def topics(stream, partition_bytes, convert):
    def array(element):
        count = stream.read(4)
        return count + b"".join(element() for _ in range(int.from_bytes(count, "big")))

    return array(lambda: sized(stream, 2) + array(lambda: convert(stream.read(partition_bytes))))


def sized(stream, length_bytes):
    length = stream.read(length_bytes)
    return length + stream.read(int.from_bytes(length, "big"))


def framed(message):
    return struct.pack(">i", len(message)) + message
