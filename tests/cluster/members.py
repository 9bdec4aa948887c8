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
# A member receives its replicas one after the other.
MOVES_SECONDS_MAX = 5 * WAIT_SECONDS_MAX
# For the status, the leader asks every member, so frequent requests would slow the moves.
MOVE_POLL_SECONDS = 1
# Below the ports of outgoing connections, one of which could take the port of a member while that member is down.
PORTS = iter(random.sample(range(10_000, 32_000), 22_000))


def free_address():
    for port in PORTS:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return f"127.0.0.1:{port}"
    raise RuntimeError("no port is free")


def wait_until(what, look, seconds_max=WAIT_SECONDS_MAX, pause_seconds=0.1):
    """Polls until `look` returns a true value, and returns it. `what` is a text, or a function that returns one."""
    deadline = time.monotonic() + seconds_max
    while not (seen := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds_max} s: {what() if callable(what) else what}")
        time.sleep(pause_seconds)
    return seen


class Member:
    """A server that keeps its addresses across restarts. Changes of `binary`, `settings` and `environment` apply to its next start."""

    # The words before the program, such as a command that enters a namespace.
    launcher = ()

    def __init__(self, directory, node, settings, binary):
        self.node, self.binary, self.process, self.is_ready = node, binary, None, False
        self.data, self.log = pathlib.Path(directory, str(node)), pathlib.Path(directory, f"{node}.log")
        self.settings = {"node.rack": f"rack-{node}"} | settings
        self.addresses = {name: free_address() for name in ("kafka", "http", "sql", "cluster")}
        # The server treats every DAYBOOK_ variable as a setting and refuses unknown ones.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("DAYBOOK_")}
        atexit.register(self.kill)

    def spawn(self):
        words = [*self.launcher, self.binary, "serve", "--data", self.data, *(f"--{name}={address}" for name, address in self.addresses.items()),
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

    def request(self, method, path, body=None):
        data, headers = (json.dumps(body).encode(), {"Content-Type": "application/json"}) if body else (None, {})
        request = urllib.request.Request(f"http://{self.addresses['http']}{path}", data, headers, method=method)
        return urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX).read().decode()

    def status(self):
        """The document of `GET /cluster`, or None if the member does not answer."""
        try:
            return json.loads(self.get("/cluster"))
        except (OSError, http.client.HTTPException):
            return None


class Cluster:
    """Members with their data and logs in `directory`. `prepare` is called with each member before its first start."""

    member_type = Member

    def __init__(self, directory, settings, size=3, binary=BINARY, prepare=lambda member: None):
        self.directory, self.settings, self.binary, self.prepare = directory, settings, binary, prepare
        # A member moves through these lists in this order.
        self.members, self.leaving, self.removed = [], [], []
        for _ in range(size):
            self.add()
        self.settle()

    def addresses(self, listener):
        return ",".join(member.addresses[listener] for member in self.members)

    def add(self):
        """Starts a new member, and returns it when it serves clients."""
        node = len(self.members + self.leaving + self.removed) + 1
        member = self.member_type(self.directory, node, self.settings, self.binary)
        if self.members:
            member.settings["cluster.join"] = self.members[0].addresses["cluster"]
        self.prepare(member)

        member.spawn()
        member.wait_ready()
        self.members = [*self.members, member]
        return member

    def remove(self, member):
        """Returns when the member is empty and its process has ended."""
        self.begin_removal(member)
        wait_until(lambda: f"the removal of member {member.node}: {self.status()}", lambda: self.settle() and member in self.removed,
                   MOVES_SECONDS_MAX, MOVE_POLL_SECONDS)

    def begin_removal(self, member):
        """`settle` ends its process once the cluster has removed it."""
        self.members = [other for other in self.members if other is not member]
        self.leaving.append(member)
        self.members[0].request("DELETE", f"/cluster/members/{member.node}")

    def create_shards(self, count):
        self.members[0].request("POST", "/cluster/shards", {"count": count})
        self.balanced()

    def balanced(self):
        """Waits until the data shards and their leaders are spread evenly, and none moves. Returns their rows in the status."""
        def is_even(nodes):
            counts = [nodes.count(member.node) for member in self.members]
            return max(counts) - min(counts) <= 1

        def is_settled(row):
            return not row["moving"] and not row["problem"] and row["leader"] == row["wanted"][0] and sorted(row["in_sync"]) == sorted(row["wanted"])

        def shards():
            self.settle()
            rows = self.shards()
            replicas, leaders = [node for row in rows for node in row["wanted"]], [row["leader"] for row in rows]
            return not self.leaving and all(map(is_settled, rows)) and is_even(replicas) and is_even(leaders) and rows

        return wait_until(lambda: f"balanced data shards: {self.status()}", shards, MOVES_SECONDS_MAX, MOVE_POLL_SECONDS)

    def shards(self):
        return [row for row in wait_until("the status of the leader", self.status)["shards"] if not row["abandoned"]]

    def status(self):
        """The leader's document of `GET /cluster`, or None."""
        status = self.members[0].status()
        for member in self.members[1:]:
            if status and status["leader"] == member.node:
                status = member.status()
        return status if status and status["leader"] == status["node"] else None

    def settle(self, seconds_max=WAIT_SECONDS_MAX):
        """Starts the stopped members, and waits until all are ready and have their votes. Returns the leader, the other voters and the learners."""
        stopped = [member for member in self.members if not member.process]
        for member in stopped + [member for member in self.leaving if not member.process]:
            member.spawn()
        for member in stopped:
            member.wait_ready(seconds_max)

        def settled():
            for member in self.members:
                member.check()
            if not (status := self.status()) or status["changing"]:
                return None
            self.end_removed(status)

            roles = {row["node"]: row["role"] for row in status["members"] if not row["problem"]}
            voters = [member for member in self.members if roles.get(member.node) != "learner"]
            voters_min = max(count for count in (1, 3, 5) if count <= len(self.members))
            if len(voters) >= voters_min and all(member.node in roles for member in self.members):
                return sorted(self.members, key=lambda member: (member.node != status["leader"], member not in voters))

        return wait_until(lambda: f"ready members: {self.members[0].status()}", settled, pause_seconds=0.25)

    def end_removed(self, status):
        listed = {row["node"] for row in status["members"]}
        for member in [member for member in self.leaving if member.node not in listed]:
            member.kill()
            member.check()
            self.leaving.remove(member)
            self.removed.append(member)

    def stop(self):
        for member in self.members:
            member.stop()
            member.check()
