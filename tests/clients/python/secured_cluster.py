"""Three members with TLS and users, from `daybook cert dev` and `daybook serve --members 3`."""

import pathlib
import socket
import ssl
import tempfile

from harness import PROGRAM, Daybook
from scenario import PATIENCE_S
from secured_server import PASSWORD, SecuredServer, run

PORTS = ["http", "sql", "kafka", "cluster"]
# A short log, so that a new member needs a snapshot.
SETTINGS = {"cluster.log_keep_bytes": "1MiB", "wal.segment_bytes": "1MiB", "checkpoint.wal_bytes": "1MiB", "checkpoint.interval_ms": 200}


class Cluster:
    lacks = {}

    def __init__(self):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-cluster-")
        self.directory = pathlib.Path(self.temporary.name)
        self.certs, self.log = self.directory / "certs", self.directory / "log"
        run(PROGRAM, "cert", "dev", self.certs).check_returncode()
        self.addresses = self.serve("data", "--members=3", f"--set=security.admin_password={PASSWORD}")
        self.members = self.servers(self.addresses)

    def daybook(self, name, *words):
        return Daybook(self.directory / name, SETTINGS, arguments=["--certs", self.certs, *words])

    def serve(self, name, *words):
        """Returns the addresses of all new members, by listener."""
        server = self.daybook(name, *words)
        server.log = self.log
        server.spawn()
        return {port: addresses.split(",") for port, addresses in server.wait_ready().items()}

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
