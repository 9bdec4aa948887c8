"""One `daybook serve` process."""

import http.client
import json
import os
import pathlib
import re
import select
import signal
import subprocess

from harness.credentials import Credentials
from harness.paths import PROGRAM, require_program
from harness.ports import lock_port
from harness.process import WAIT_SECONDS_MAX, end, start

LISTENERS = ("kafka", "http", "sql", "cluster")


def environment_without_settings():
    """The server treats every DAYBOOK_ variable as a setting and refuses unknown ones."""
    return {name: value for name, value in os.environ.items() if not name.startswith("DAYBOOK_")}


class Daybook:
    """A server that keeps its addresses across restarts. Its log is beside its data directory.

    Changes of `program`, `settings`, `arguments` and `environment` apply to its next start.
    """

    # The words before the program, such as a command that enters a namespace.
    launcher = ()
    # With these, `run` and `request` sign in.
    credentials = Credentials()

    def __init__(self, data, settings=(), program=PROGRAM, arguments=()):
        self.data, self.log = pathlib.Path(data), pathlib.Path(f"{data}.log")
        self.settings, self.program, self.arguments = dict(settings), program, arguments
        self.environment = environment_without_settings()
        self.process, self.is_ready = None, False
        self.checked_log_bytes = 0

        # A suite can start thousands of servers, so the locks end with this object.
        self.port_locks = {name: lock_port() for name in LISTENERS}
        self.addresses = {name: "{}:{}".format(*lock.getsockname()) for name, lock in self.port_locks.items()}

    def __str__(self):
        return "Daybook"

    def start(self, seconds_max=WAIT_SECONDS_MAX):
        self.spawn()
        self.wait_ready(seconds_max)
        return self

    def spawn(self):
        require_program(self.program)
        with self.log.open("ab") as log:
            self.process = start(self.command_line(), stdout=subprocess.PIPE, stderr=log, text=True, env=self.environment)

    def command_line(self):
        listeners = [f"--{name}={address}" for name, address in self.addresses.items()]
        settings = [f"--set={key}={value}" for key, value in self.settings.items()]
        return [*self.launcher, self.program, "serve", "--data", self.data, *listeners, *settings, *self.arguments]

    def wait_ready(self, seconds_max=WAIT_SECONDS_MAX):
        """Returns the fields of the ready line."""
        output = select.poll()
        output.register(self.process.stdout, select.POLLIN)
        line = self.process.stdout.readline() if output.poll(seconds_max * 1000) else ""
        if not line.startswith("daybook ready "):
            raise RuntimeError(self.explain("did not become ready"))

        self.is_ready = True
        return dict(re.findall(r"(\w+)=(\S+)", line))

    def restart(self):
        """Kills the server and starts it again."""
        self.kill()
        self.start()

    def kill(self):
        self.end(signal.SIGKILL)

    def stop(self):
        if status := self.end(signal.SIGTERM):
            raise RuntimeError(self.explain(f"ended with status {status}"))

    def end(self, how):
        """Returns the exit status."""
        if not self.process:
            return 0
        self.is_ready = False
        status = end(self.process, how)
        self.process.stdout.close()
        self.process = None
        return status

    def check(self):
        """Fails if the server has panicked, has found its state to be different, or has ended without being asked to."""
        # A long run calls this thousands of times, so it reads only the new lines.
        with self.log.open("rb") as file:
            file.seek(self.checked_log_bytes)
            unchecked = file.read()
        log = unchecked.decode(errors="replace")
        for text in ("panicked", "state differs"):
            if (at := log.find(text)) >= 0:
                raise RuntimeError(f"{self} logged:\n{log[max(at - 200, 0):at + 1000]}")
        self.checked_log_bytes += unchecked.rfind(b"\n") + 1

        if self.process and self.process.poll() is not None:
            raise RuntimeError(self.explain(f"ended by itself with status {self.process.returncode}"))

    def explain(self, problem):
        return f"{self} {problem}:\n{self.log.read_text(errors='replace')[-2000:]}"

    def variables(self):
        """The environment variables that point the command line to this server."""
        addresses = {"DAYBOOK_BOOTSTRAP": self.addresses["kafka"], "DAYBOOK_HTTP": self.addresses["http"], "DAYBOOK_SQL": self.addresses["sql"]}
        return addresses | self.credentials.variables()

    def run(self, *words, input="", status=0):
        """Runs `daybook WORDS` against this server. It must end with `status`, unless that is None."""
        ran = subprocess.run([self.program, *map(str, words)], input=input, env=self.environment | self.variables(), capture_output=True,
                             text=True, timeout=WAIT_SECONDS_MAX)
        if status not in (None, ran.returncode):
            raise RuntimeError(f"daybook {words} ended with {ran.returncode}: {ran.stdout}{ran.stderr}")
        return ran

    def get(self, path):
        return self.request("GET", path)

    def request(self, method, path, body=None):
        data = json.dumps(body).encode() if body else None
        return self.credentials.open_http(method, self.addresses["http"], path, data, WAIT_SECONDS_MAX).read().decode()

    def metric(self, name):
        """The sum over all labels, or 0 if the server does not report the metric."""
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", self.get("/metrics"), re.MULTILINE)))

    def status(self):
        """The document of `GET /cluster`, or None if the server does not answer."""
        try:
            return json.loads(self.request("GET", "/cluster"))
        except (OSError, http.client.HTTPException):
            return None
