"""Follows docs/guides/other-databases.md, with the configuration and the statement that it shows."""

import contextlib
import json
import re
import urllib.request

from harness import ROOT, Server, wait_until
from harness.install import jars
from mysql_server import MySqlServer
from upstreams.mysql import CapturedDatabase

CONNECT = ROOT / "tests" / "sources" / "upstreams" / "debezium-connect"


class Debezium(MySqlServer, CapturedDatabase):
    name, long_only, worker = "debezium", True, None

    def kill(self):
        super().kill()
        if self.worker:
            self.worker.kill()

    def check_guide(self):
        self.sql("""GRANT RELOAD, SHOW DATABASES ON *.* TO capture; CREATE DATABASE shop;
            CREATE TABLE shop.orders (id BIGINT PRIMARY KEY, total DECIMAL(10,2), placed DATETIME);
            INSERT INTO shop.orders VALUES (1, 12.50, '2026-01-31 12:00:00'), (2, NULL, NULL)""")
        (self.directory / "worker").mkdir()
        self.worker = Server(self.directory / "worker")
        self.start_worker()
        wait_until("the worker accepts the connector", self.add_connector)

        wait_until("the topic", lambda: "erp.shop.orders" in self.daybook.producer.list_topics().topics)
        self.daybook.sql(self.from_guide("sql"))
        self.wait_until_equal()
        self.sql("UPDATE shop.orders SET total = 1 WHERE id = 1; DELETE FROM shop.orders WHERE id = 2")
        self.wait_until_equal()

        self.worker.kill()
        self.sql("TRUNCATE shop.orders; INSERT INTO shop.orders VALUES (3, 3, NULL)")
        self.start_worker()
        self.wait_until_equal()
        theirs = [json.loads(row["value"]) for row in self.daybook.sql("SELECT value FROM records('erp.shop.orders') ORDER BY \"offset\"") if row["value"]]
        assert "".join(record["op"] for record in theirs) == "rrudtc", theirs

        # The records of a source have the same fields.
        self.create()
        self.catch_up()
        ours = self.records("marks")[0]
        assert (list(ours), list(ours["source"])) == (list(theirs[0]), list(theirs[0]["source"])), (ours, theirs[0])

    def from_guide(self, language):
        text = re.search(f"```{language}\n(.*?)```", (ROOT / "docs" / "guides" / "other-databases.md").read_text(), re.DOTALL)[1]
        local = {"localhost:9092": self.daybook.bootstrap, "localhost:8083": f"127.0.0.1:{self.worker.port}", "3306": str(self.port),
                 "plugin.path=/opt/connectors": "plugin.discovery=service_load\nscheduled.rebalance.max.delay.ms=0"}
        return re.sub("|".join(local), lambda found: local[found[0]], text)

    def start_worker(self):
        (self.worker.directory / "worker.properties").write_text(self.from_guide("properties"))
        self.worker.spawn("java", "-XX:TieredStopAtLevel=1", "-cp", jars(CONNECT), "org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties")

    def add_connector(self):
        url = f"http://127.0.0.1:{self.worker.port}/connectors/erp/config"
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(urllib.request.Request(url, self.from_guide("json").encode(), {"Content-Type": "application/json"}, method="PUT"))

    def wait_until_equal(self):
        def rows():
            return [tuple(row.values()) for row in self.daybook.sql("SELECT * FROM orders ORDER BY id")]

        expected = self.sql("SELECT * FROM shop.orders ORDER BY id")
        wait_until(lambda: f"{rows()} should be {expected}", lambda: rows() == expected)
