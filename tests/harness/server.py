"""A server of another system."""

import pathlib
import signal

from harness.ports import free_port, is_listening
from harness.process import end, end_tree, start, wait_until

START_SECONDS_MAX = 300


class Server:
    """Its processes share one directory and one log. A subclass provides `start`, or the caller uses `spawn`."""

    def __init__(self, directory, certificates=None):
        """`certificates` is a directory with ca.pem, and server.pem and server.key for localhost and 127.0.0.1."""
        self.directory, self.certificates = pathlib.Path(directory), certificates
        self.port, self.processes = free_port(), []

    @property
    def log(self):
        return self.directory / "server.log"

    @classmethod
    def install(cls):
        """Installs the server, unless it is installed."""

    def start(self):
        """Starts the server, with its earlier port and data if it ran before, and waits until it answers."""

    def spawn(self, *words, port=None, is_ready=None, **more):
        """Starts a process that `stop` and `kill` end. Waits until `is_ready()` is true, or without it until the port accepts connections."""
        self.directory.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as log:
            process = start(words, stdout=log, stderr=log, cwd=self.directory, **more)
        self.processes.append(process)

        def has_started():
            if process.poll() is not None:
                raise RuntimeError(f"{words[0]} ended in {self.directory}:\n{self.log.read_text(errors='replace')[-2000:]}")
            return is_ready() if is_ready else is_listening(port or self.port)

        wait_until(f"the start of {words[0]}; see {self.log}", has_started, START_SECONDS_MAX)

    def stop(self, how=signal.SIGTERM):
        while self.processes:
            end(self.processes.pop(), how)

    def kill(self):
        """Ends the server without warning."""
        while self.processes:
            end_tree(self.processes.pop(), signal.SIGKILL)
