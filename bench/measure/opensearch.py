"""OpenSearch with one shard, as a peer for searches."""

import http.client
import itertools
import json
import os
import pathlib
import shutil
from collections.abc import Iterable
from typing import Any

import harness
from harness import install, wait_until

from measure.servers import VERSIONS, processor_s

BULK_DOCUMENTS = 5000


class OpenSearch(harness.Server):
    name = "OpenSearch"

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory)
        prefix = install.conda("opensearch=3.5")
        home = prefix / "libexec" / "opensearch"
        shutil.copytree(home / "config", directory / "config")
        settings = {"discovery.type": "single-node", "network.host": "127.0.0.1", "http.port": self.port, "transport.port": harness.free_port(),
                    "cluster.routing.allocation.disk.threshold_enabled": "false", "path.data": directory / "data", "path.logs": directory / "logs"}
        variables = {"OPENSEARCH_JAVA_HOME": prefix / "lib" / "jvm", "OPENSEARCH_PATH_CONF": directory / "config", "OPENSEARCH_JAVA_OPTS": "-Xms2g -Xmx2g"}
        # It does not start as root.
        as_user = ["unshare", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
        self.spawn(*as_user, home / "bin" / "opensearch", *(f"-E{name}={value}" for name, value in settings.items()), env=os.environ | variables)
        self.pid = self.processes[0].pid
        wait_until("OpenSearch is ready", lambda: self.request("GET", "/_cluster/health?wait_for_status=yellow"), 300)
        VERSIONS[self.name] = self.request("GET", "/")["version"]["number"]

    def request(self, method: str, path: str, *lines: object) -> dict[str, Any]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port)
        connection.request(method, path, "".join(f"{json.dumps(line)}\n" for line in lines) or None, {"Content-Type": "application/json"})
        answer: dict[str, Any] = json.load(connection.getresponse())
        connection.close()
        if answer.get("error") or answer.get("errors"):
            raise RuntimeError(f"OpenSearch: {path}: {str(answer)[:500]}")
        return answer

    def load(self, index: str, fields: dict[str, dict[str, str]], documents: Iterable[dict[str, object]]) -> None:
        self.request("PUT", f"/{index}", {"settings": {"number_of_replicas": 0}, "mappings": {"properties": fields}})
        for batch in itertools.batched(documents, BULK_DOCUMENTS, strict=False):
            self.request("POST", f"/{index}/_bulk", *(line for document in batch for line in ({"index": {"_id": document["id"]}}, document)))
        self.request("POST", f"/{index}/_refresh")

    def measure(self, index: str, search: dict[str, Any]) -> float:
        """Returns the processor time in milliseconds."""
        before = processor_s(self.pid)
        self.request("POST", f"/{index}/_search?request_cache=false", search)
        return float(processor_s(self.pid) - before) * 1000
