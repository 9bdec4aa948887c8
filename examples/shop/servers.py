"""Installs and starts the servers around the shop, on free ports of this machine. They are those of tests/sinks."""

import concurrent.futures
import threading

from courier import Courier
from harness import Server
from harness.certificates import make_certificates
from targets.iceberg import Iceberg
from targets.opensearch import OpenSearch
from targets.postgres import Postgres
from targets.valkey import Valkey


class Cache(Server):
    """Valkey without TLS and without persistence."""

    name, install = "valkey", Valkey.install

    def start(self):
        self.spawn(Valkey.program, "--bind", "127.0.0.1", "--port", self.port, "--save", "")


class Servers:
    def __init__(self, directory):
        # PostgreSQL can run as another user.
        directory.chmod(0o755)
        make_certificates(directory / "certificates")

        self.all, self.courier = [], Courier()
        for kind in (Postgres, OpenSearch, Cache, Iceberg):
            kind.install()
            (directory / kind.name).mkdir()
            self.all.append(kind(directory / kind.name, directory / "certificates"))
        self.postgres, self.search, self.cache, self.catalog = self.all

    def __enter__(self):
        print("Starting PostgreSQL, OpenSearch, Valkey and an Iceberg catalog …", flush=True)
        threading.Thread(target=self.courier.serve_forever, daemon=True).start()
        try:
            with concurrent.futures.ThreadPoolExecutor() as pool:
                list(pool.map(lambda server: server.start(), self.all))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for server in self.all:
            server.kill()

    def variables(self):
        return {
            "SHOP_POSTGRES": f"postgresql://admin@127.0.0.1:{self.postgres.port}/postgres",
            "SHOP_SEARCH": f"http://127.0.0.1:{self.search.port}",
            "SHOP_CACHE": f"redis://127.0.0.1:{self.cache.port}",
            "SHOP_CATALOG": f"http://127.0.0.1:{self.catalog.plain_port}",
            "SHOP_COURIER": f"http://127.0.0.1:{self.courier.server_port}",
            "SHOP_COURIER_SECRET": self.courier.secret,
        }
