"""SeaweedFS as an S3 server."""

import json
import os
import shutil
import urllib.parse
import urllib.request

from harness import install
from harness.ports import free_port
from harness.server import Server

ACCESS_KEY, SECRET_KEY = "writer", "secret-of-the-test-bucket"
LISTED_ENTRIES_MAX = 1_000_000
# In the mode of an entry, as in Go.
IS_DIRECTORY = 1 << 31


class SeaweedFs(Server):
    """Serves S3 at `plain_address`. With certificates, it also serves S3 with TLS on its `port`."""

    listen_host = "127.0.0.1"

    def __init__(self, directory, certificates=None):
        super().__init__(directory, certificates)
        self.ports = {f"{part}.port{protocol}": free_port() for part in ("s3", "filer", "volume", "master") for protocol in ("", ".grpc")}
        self.plain_address = f"127.0.0.1:{self.ports['s3.port']}"

    @classmethod
    def install(cls):
        """Returns the program. The CI step `tools` installs it too."""
        return shutil.which("weed") or install.conda("seaweedfs=4.18") / "bin" / "weed"

    def start(self):
        flags = self.ports | {"dir": ".", "ip": "127.0.0.1", "ip.bind": self.listen_host, "master.peers": "none", "master.telemetry": "false",
                              "volume.max": 100, "volume.minFreeSpace": 0, "s3.port.iceberg": 0}
        if self.certificates:
            flags |= {"s3.port.https": self.port, "s3.cert.file": self.certificates / "server.pem", "s3.key.file": self.certificates / "server.key"}
        environment = {"PATH": os.environ["PATH"], "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, "WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}

        self.spawn(self.install(), "-logtostderr", "server", "-s3", *(f"-{name}={value}" for name, value in flags.items()),
                   port=self.port if self.certificates else self.ports["s3.port"], env=environment)
        return self

    def create_bucket(self, name):
        # The S3 server treats each directory below /buckets as a bucket.
        urllib.request.urlopen(urllib.request.Request(self.filer_url(f"/buckets/{name}"), method="POST"))

    def object_sizes(self, directory):
        """The bytes of each object below a directory, such as /buckets/NAME, by its path."""
        request = urllib.request.Request(f"{self.filer_url(directory)}?limit={LISTED_ENTRIES_MAX}", headers={"Accept": "application/json"})
        sizes = {}
        for entry in json.load(urllib.request.urlopen(request))["Entries"] or []:
            path = entry["FullPath"]
            sizes |= self.object_sizes(path) if entry["Mode"] & IS_DIRECTORY else {path: entry["FileSize"]}
        return sizes

    def read_object(self, path):
        """`path` is a key of `object_sizes`."""
        return urllib.request.urlopen(self.filer_url(path).rstrip("/")).read()

    def delete_directory(self, directory):
        urllib.request.urlopen(urllib.request.Request(f"{self.filer_url(directory).rstrip('/')}?recursive=true", method="DELETE"))

    def filer_url(self, directory):
        return f"http://127.0.0.1:{self.ports['filer.port']}{urllib.parse.quote(directory)}/"
