"""Three members with TLS and users: a scan of every port, new certificates, a failover and a snapshot.

The scenarios share one cluster from `daybook cert dev` and `daybook serve --members 3`.
"""

import atexit
import concurrent.futures
import functools
import os
import pathlib
import re
import signal
import socket
import ssl
import struct
import subprocess
import tempfile
import xml.etree.ElementTree

from kurrentdbclient import KurrentDBClient

from scenario import PATIENCE_S, equal, eventually, main, scenario, that
from secured_server import PASSWORD, SecuredServer, run

PROGRAM = os.environ.get("CLIENTS_DAYBOOK")
PORTS = ["http", "sql", "kafka", "cluster"]
# A short log, so that a new member needs a snapshot.
SETTINGS = ["cluster.log_keep_bytes=1MiB", "wal.segment_bytes=1MiB", "checkpoint.wal_bytes=1MiB", "checkpoint.interval_ms=200"]


class Cluster:
    lacks = {}

    def __init__(self):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-cluster-")
        self.directory = pathlib.Path(self.temporary.name)
        self.certs, self.log = self.directory / "certs", self.directory / "log"
        run(PROGRAM, "cert", "dev", self.certs).check_returncode()
        self.addresses = self.serve("data", "--members=3", f"--set=security.admin_password={PASSWORD}")
        self.members = self.servers(self.addresses)

    def words(self, name):
        return [PROGRAM, "serve", "--data", self.directory / name, "--certs", self.certs,
                *(f"--{port}=127.0.0.1:0" for port in PORTS), *(f"--set={setting}" for setting in SETTINGS)]

    def serve(self, name, *words):
        process = subprocess.Popen([*self.words(name), *words], stdout=subprocess.PIPE, stderr=self.log.open("ab"), text=True, env={})
        atexit.register(lambda: (process.terminate(), process.wait()))
        ready = re.findall(r"(\w+)=(\S+)", process.stdout.readline())
        that(ready, f"{name} did not start:\n{self.log.read_text()[-2000:]}")
        return {port: addresses.split(",") for port, addresses in ready}

    def servers(self, addresses):
        return [SecuredServer(",".join(each), ca=str(self.certs / "ca.crt")) for each in zip(*(addresses[port] for port in PORTS))]

    def connect(self, port):
        return socket.create_connection(tuple(self.addresses[port][0].split(":")), PATIENCE_S)

    def handshake(self, connection, *alpn, version=ssl.TLSVersion.TLSv1_3):
        context = ssl.create_default_context(cafile=self.certs / "ca.crt")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.maximum_version = version
        context.set_alpn_protocols(alpn)
        return context.wrap_socket(connection, server_hostname="localhost")

    def close(self):
        for member in self.members:
            member.close()


def is_refused(handshake):
    try:
        handshake().close()
    except OSError:
        return True
    return False


@scenario
def sslscan(cluster):
    def scan(port):
        words = {"sql": ["--starttls-psql"], "cluster": [f"--certs={cluster.certs}/node.crt", f"--pk={cluster.certs}/node.key"]}
        report = xml.etree.ElementTree.fromstring(run("sslscan", "--xml=-", *words.get(port, []), cluster.addresses[port][0]).stdout)
        equal(["1.2", "1.3"], [each.get("version") for each in report.iter("protocol") if each.get("enabled") == "1"], port)
        ciphers = [each.get("cipher") for each in report.iter("cipher")]
        that(len(ciphers) >= 6 and all(re.match("(TLS_|ECDHE-).*(GCM|POLY1305)", each) for each in ciphers), f"{port}: {ciphers}")
        weak = [each.attrib for each in report.iter() if each.get("vulnerable") == "1" or (each.tag == "group" and int(each.get("bits")) < 128)]
        equal([], weak, f"weaknesses of {port}")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(scan, PORTS))


@scenario
def sql_negotiation(cluster):
    startup = struct.pack(">ii", 20, 3 << 16) + b"user\0admin\0\0"
    with cluster.handshake(cluster.connect("sql"), "postgresql") as direct:
        direct.sendall(startup)
        equal(("postgresql", b"R"), (direct.selected_alpn_protocol(), direct.recv(1)), "direct TLS")
    that(is_refused(lambda: cluster.handshake(cluster.connect("sql"), "http/1.1")), "a browser is refused")
    with cluster.connect("sql") as plain:
        plain.sendall(startup)
        that(b"requires TLS" in plain.makefile("rb").read(), "plain text is refused")
    with cluster.connect("sql") as injected:
        injected.sendall(struct.pack(">ii", 8, 80877103) + startup)
        that(is_refused(lambda: injected.recv(1) and cluster.handshake(injected)), "plain text before the handshake is refused")


@scenario
def strangers_cannot_join(cluster):
    that(is_refused(lambda: cluster.handshake(cluster.connect("cluster"), version=ssl.TLSVersion.TLSv1_2)), "without a certificate")
    done = run(*cluster.words("stranger"), "--join", cluster.addresses["cluster"][0])
    that(done.returncode and "secret" in done.stderr, f"without the secret: {done.stderr}")


@scenario
def certificate_reload(cluster):
    run(PROGRAM, "cert", "dev", cluster.certs).check_returncode()
    new = ssl.PEM_cert_to_DER_cert((cluster.certs / "node.crt").read_text())
    for port in PORTS:
        eventually(f"the new certificate for {port}", lambda: cluster.handshake(cluster.connect(port)).getpeercert(True) == new)


@scenario
def failover_and_snapshot(cluster):
    number = cluster.members[0].json("admin", "GET", "/cluster")["leader"]
    leader, survivor = cluster.members[number - 1], cluster.members[number % 3]
    user = leader.user("read,write --category order", "all --group orders")
    for _ in range(8):
        leader.json(user, "POST", "/streams/order-1", [{"type": "t", "data": "x" * 900_000}], 201)
    os.kill(int(re.search(rf"member-{number} started with pid (\d+)", cluster.log.read_text())[1]), signal.SIGKILL)
    eventually("a write after the failover", lambda: survivor.request(user, "POST", "/streams/order-2", [{"type": "t", "data": 1}]).status == 201)
    # Only the leader serves this call, so the client must find it through gossip.
    with KurrentDBClient(survivor.kurrent_url(user).replace(survivor.http, ",".join(cluster.addresses["http"]))) as db:
        db.create_subscription_to_stream("orders", "order-1")

    token = survivor.daybook("cluster", "token", "--data", cluster.directory / "data" / f"member-{number % 3 + 1}")
    [joined] = cluster.servers(cluster.serve("joined", "--join", token))
    cluster.members.append(joined)
    that("install the snapshot" in cluster.log.read_text(), "the new member pulled a snapshot")
    for member in [survivor, joined]:
        equal(["x" * 900_000] * 8, [member.json(user, "GET", f"/streams/order-1/{version}") for version in range(8)], "events")
        equal([401, 403], [member.request(each, "GET", "/streams/other-1").status for each in [None, user]], "refusals")


if __name__ == "__main__":
    shared = functools.cache(Cluster)
    main(lambda *_: shared())
