"""Three members with TLS and users: a scan of every port, new certificates, a failover and a snapshot.

The scenarios share one cluster from `daybook cert dev` and `daybook serve --members 3`.
"""

import concurrent.futures
import functools
import os
import re
import signal
import ssl
import struct
import xml.etree.ElementTree

from kurrentdbclient import KurrentDBClient

from harness import PROGRAM
from scenario import equal, eventually, main, scenario, that
from secured_cluster import PORTS, Cluster
from secured_server import run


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
    done = run(*cluster.daybook("stranger", "--join", cluster.addresses["cluster"][0]).command_line())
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
