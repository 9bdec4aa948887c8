"""The network between one browser and the members. It records what the browser receives, and can be disconnected."""

import contextlib
import socket
import threading


def in_thread(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Network:
    def __init__(self, members):
        self.is_connected = True
        self.urls = []
        self.sockets = []
        self.responses = []
        for member in members:
            listener = socket.create_server(("127.0.0.1", 0))
            self.urls.append(f"http://127.0.0.1:{listener.getsockname()[1]}")
            in_thread(self.accept, listener, tuple(member.addresses["http"].split(":")))

    def count(self, text):
        """How often the browser has received this text."""
        return sum(received.count(text.encode()) for received in self.responses)

    def disconnect(self):
        self.is_connected = False
        for peer in self.sockets:
            with contextlib.suppress(OSError):
                peer.shutdown(socket.SHUT_RDWR)

    def accept(self, listener, address):
        while True:
            in_thread(self.serve, listener.accept()[0], address)

    def serve(self, browser, address):
        received = bytearray()
        self.sockets.append(browser)
        self.responses.append(received)
        with browser, contextlib.suppress(OSError), socket.create_connection(address) as server:
            in_thread(self.copy, browser, server, bytearray())
            self.copy(server, browser, received)

    def copy(self, source, target, record):
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and self.is_connected:
                record += data
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
