"""SeaweedFS, and the few signed requests that read all of a bucket."""

import functools
import hashlib
import hmac
import re
import time
import urllib.error
import urllib.parse
import urllib.request

from harness import WAIT_SECONDS_MAX, SeaweedFs, wait_until
from harness.seaweedfs import ACCESS_KEY, SECRET_KEY

ENCRYPTION = "AES256"


class Bucket:
    url = "s3://data"

    def __init__(self, directory):
        self.address = SeaweedFs(directory).start().plain_address
        self.settings = {"tier.url": self.url, "tier.endpoint": f"http://{self.address}", "tier.access_key_id": ACCESS_KEY,
                         "tier.secret_access_key": SECRET_KEY, "tier.encryption": ENCRYPTION}
        self.flags = [f"--set={key}={value}" for key, value in self.settings.items()]

    def create(self):
        def is_created():
            try:
                return self.request("PUT", "")
            except OSError:
                return False

        wait_until("SeaweedFS creates the bucket", is_created)

    def names(self):
        names = []
        while True:
            listing = self.request("GET", "", {"marker": names[-1]} if names else {}).read().decode()
            names += re.findall("<Key>(.*?)</Key>", listing)
            if "<IsTruncated>true" not in listing:
                return names

    def objects(self):
        for name in self.names():
            try:
                answer = self.request("GET", f"/{name}")
            except urllib.error.HTTPError as error:
                assert error.code == 404, f"{name}: {error}"
                continue
            assert answer.headers["x-amz-server-side-encryption"] == ENCRYPTION, f"{name} is not encrypted"
            yield name, answer.read()

    def request(self, method, path, parameters=()):
        """Signs with AWS Signature Version 4."""
        now, path, query = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), f"/data{path}", urllib.parse.urlencode(parameters)
        headers = {"host": self.address, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        signed, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        canonical = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", signed, "UNSIGNED-PAYLOAD"])
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        signature = functools.reduce(lambda key, part: hmac.digest(key, part.encode(), "sha256"), [*scope.split("/"), text], f"AWS4{SECRET_KEY}".encode())

        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={signed}, Signature={signature.hex()}"
        return urllib.request.urlopen(urllib.request.Request(f"http://{self.address}{path}?{query}", None, headers, method=method), timeout=WAIT_SECONDS_MAX)
