"""Starts, kills and observes the members of a cluster on this machine. Uses only the standard library."""

import atexit
import http.client
import json
import os
import pathlib
import random
import select
import signal
import socket
import subprocess
import time
import urllib.request

BINARY = os.environ.get("DAYBOOK_BIN", pathlib.Path(__file__).resolve().parents[2] / "target" / "debug" / "daybook")
# Detects a hang. It is not a performance requirement.
WAIT_SECONDS_MAX = 120
# Below the ports of outgoing connections, one of which could take the port of a member while that member is down.
PORTS = iter(random.sample(range(10_000, 32_000), 22_000))


def free_address():
    for port in PORTS:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return f"127.0.0.1:{port}"
    raise RuntimeError("no port is free")


def wait_until(what, look, seconds_max=WAIT_SECONDS_MAX):
    """Polls until `look` returns a true value, and returns it. `what` is a text, or a function that returns one."""
    deadline = time.monotonic() + seconds_max
    while not (seen := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds_max} s: {what() if callable(what) else what}")
        time.sleep(0.1)
    return seen


class Member:
    """A server that keeps its addresses across restarts. Changes of `binary`, `settings` and `environment` apply to its next start."""

    def __init__(self, directory, node, settings, binary):
        self.node, self.binary, self.process, self.is_ready = node, binary, None, False
        self.data, self.log = pathlib.Path(directory, str(node)), pathlib.Path(directory, f"{node}.log")
        self.settings = {"node.rack": f"rack-{node}"} | settings
        self.addresses = {name: free_address() for name in ("kafka", "http", "sql", "cluster")}
        # The server treats every DAYBOOK_ variable as a setting and refuses unknown ones.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("DAYBOOK_")}
        atexit.register(self.kill)

    def spawn(self):
        words = [self.binary, "serve", "--data", self.data, *(f"--{name}={address}" for name, address in self.addresses.items()),
                 *(f"--set={key}={value}" for key, value in self.settings.items())]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True, env=self.environment)

    def wait_ready(self, seconds_max=WAIT_SECONDS_MAX):
        output = self.process.stdout
        if not (select.select([output], [], [], seconds_max)[0] and output.readline().startswith("daybook ready ")):
            raise RuntimeError(self.explain("did not become ready"))
        self.is_ready = True

    def kill(self):
        self.end(signal.SIGKILL)

    def stop(self):
        if status := self.end(signal.SIGTERM):
            raise RuntimeError(self.explain(f"ended with status {status}"))

    def end(self, how):
        if not self.process:
            return 0
        self.is_ready = False
        self.process.send_signal(how)
        self.process.communicate(timeout=WAIT_SECONDS_MAX)
        status, self.process = self.process.returncode, None
        return status

    def check(self):
        """Fails if the member has panicked, has found its state to be different, or has ended without being asked to."""
        log = self.log.read_text(errors="replace")
        for text in ("panicked", "state differs"):
            if (at := log.find(text)) >= 0:
                raise RuntimeError(f"member {self.node} logged:\n{log[max(at - 200, 0):at + 1000]}")
        if self.process and self.process.poll() is not None:
            raise RuntimeError(self.explain(f"ended by itself with status {self.process.returncode}"))

    def explain(self, problem):
        return f"member {self.node} {problem}:\n{self.log.read_text(errors='replace')[-2000:]}"

    def get(self, path):
        return self.request("GET", path)

    def request(self, method, path):
        request = urllib.request.Request(f"http://{self.addresses['http']}{path}", method=method)
        return urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX).read().decode()

    def status(self):
        """The document of `GET /cluster`, or None if the member does not answer."""
        try:
            return json.loads(self.get("/cluster"))
        except (OSError, http.client.HTTPException):
            return None


class Cluster:
    """Three or five voters with their data and logs in `directory`. `prepare` is called with each member before its first start."""

    member_type = Member

    def __init__(self, directory, settings, size=3, binary=BINARY, prepare=lambda member: None):
        self.members = [self.member_type(directory, node, settings, binary) for node in range(1, size + 1)]
        for member in self.members:
            if member.node > 1:
                member.settings["cluster.join"] = self.members[0].addresses["cluster"]
            prepare(member)
            member.spawn()
            member.wait_ready()
        self.settle()

    def addresses(self, listener):
        return ",".join(member.addresses[listener] for member in self.members)

    def settle(self, seconds_max=WAIT_SECONDS_MAX):
        """Starts the stopped members and waits until all are ready voters. Returns the members, the leader first."""
        stopped = [member for member in self.members if not member.process]
        for member in stopped:
            member.spawn()
        for member in stopped:
            member.wait_ready(seconds_max)

        def leader():
            for member in self.members:
                member.check()
            status = self.members[0].status()
            if status and status["leader"] not in (None, 1):
                status = self.members[status["leader"] - 1].status()
            if status and status["leader"] == status["node"] and not status["changing"]:
                ready = [row for row in status["members"] if not row["problem"] and row["role"] != "learner"]
                return len(ready) == len(self.members) and status["leader"]

        node = wait_until(lambda: f"ready voters: {self.members[0].status()}", leader)
        return sorted(self.members, key=lambda member: member.node != node)

    def stop(self):
        for member in self.members:
            member.stop()
            member.check()
