"""SeaweedFS as an S3 server."""

import os
import shutil

from harness import install
from harness.ports import free_port
from harness.server import Server

ACCESS_KEY, SECRET_KEY = "writer", "secret-of-the-test-bucket"


class SeaweedFs(Server):
    """Serves S3 at `plain_address`. With certificates, it also serves S3 with TLS on its `port`."""

    def __init__(self, directory, certificates=None):
        super().__init__(directory, certificates)
        self.ports = {f"{part}.port{protocol}": free_port() for part in ("s3", "filer", "volume", "master") for protocol in ("", ".grpc")}
        self.plain_address = f"127.0.0.1:{self.ports['s3.port']}"

    @classmethod
    def install(cls):
        """Returns the program. The CI step `tools` installs it too."""
        return shutil.which("weed") or install.conda("seaweedfs=4.18") / "bin" / "weed"

    def start(self):
        flags = self.ports | {"dir": ".", "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "master.peers": "none", "master.telemetry": "false",
                              "volume.max": 100, "volume.minFreeSpace": 0, "s3.port.iceberg": 0}
        if self.certificates:
            flags |= {"s3.port.https": self.port, "s3.cert.file": self.certificates / "server.pem", "s3.key.file": self.certificates / "server.key"}
        environment = {"PATH": os.environ["PATH"], "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, "WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}

        self.spawn(self.install(), "-logtostderr", "server", "-s3", *(f"-{name}={value}" for name, value in flags.items()),
                   port=self.port if self.certificates else self.ports["s3.port"], env=environment)
        return self
