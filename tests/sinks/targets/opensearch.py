"""OpenSearch. Its package has no security plugin, so a proxy provides TLS and sign-in. The proxy also injects overload."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import shutil
import ssl
import threading

from harness import free_port, install, wait_until
from harness.install import conda
from target import Secret, Target

CREDENTIALS = ["Basic " + base64.b64encode(b"writer:pass word").decode(), "ApiKey a-key", "Bearer a-token"]


class SearchServer(Target):
    """What both servers share."""

    verifies, kills_max = True, 30
    # Of its environment variables.
    prefix = "OPENSEARCH"
    own_settings = {}
    parks = ("nan", "numeric_nan", "infinite_time")
    address_option, uses_http, refuses_rows_by_size = "url", True, True
    finds_lost_rows = True
    long_scenarios = ("lost_rows", "repeated_loss", "emptied_appends", "stopped_table", "asynchronous_translog", "rollover")

    def __init__(self, *arguments):
        super().__init__(*arguments)
        # For each of the next bulk requests, whether all of it is rejected, or only its first item.
        self.overloads = []
        self.last_bulk = None
        # The data streams or aliases that roll over directly before the next bulk request.
        self.rollovers = []

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.certificates / "server.pem", self.certificates / "server.key")
        self.proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
        self.proxy.socket, self.proxy.target = tls.wrap_socket(self.proxy.socket, server_side=True, do_handshake_on_connect=False), self
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()

    def start(self):
        home, config = self.home, self.directory / "config"
        if not config.exists():
            shutil.copytree(home / "config", config)
            (self.directory / "tmp").mkdir()
            # Optimizing compilation and parallel collection cost more processor time than they save in this test.
            lines = [line for line in (config / "jvm.options").read_text().splitlines() if not any(word in line for word in ("G1", "-Xm", "-Xlog", "Heap"))]
            lines += ["-Xms512m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
            (config / "jvm.options").write_text("\n".join(lines))

        settings = {"discovery.type": "single-node", "network.host": "127.0.0.1", "http.port": self.port, "transport.port": free_port(),
                    "cluster.routing.allocation.disk.threshold_enabled": "false", "indices.breaker.total.use_real_memory": "false",
                    "http.max_content_length": "800kb"} | {f"path.{name}": self.directory / name for name in ("data", "logs", "repo")} | self.own_settings
        environment = {f"{self.prefix}_JAVA_HOME": self.java, f"{self.prefix}_PATH_CONF": config, f"{self.prefix}_TMPDIR": self.directory / "tmp"}
        # They do not start as root. Without a group, Elasticsearch cannot attach its agent.
        as_user = ["unshare", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
        self.spawn(*as_user, home / "bin" / self.name, *(f"-E{name}={value}" for name, value in settings.items()), env=os.environ | environment)
        wait_until("the indexes are open", lambda: self.forward("GET", "/_cluster/health?wait_for_status=yellow")[0] == 200)

    def forward(self, method, path, body=None):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)) as connection:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            return answer.status, answer.read()

    def request(self, method, path, body=None):
        status, answer = self.forward(method, path, body and json.dumps(body))
        assert status < 300, answer
        return json.loads(answer, parse_float=str)

    def options(self, table):
        # Nothing listens at the first address.
        return {"url": f"https://127.0.0.1:1, https://127.0.0.1:{self.proxy.server_port}", "index": table, "refresh": "true",
                "user": "writer", "password": Secret("pass word"), "tls_ca_file": "ca.pem"}

    def rows(self, table, key):
        rows, request = [], {"size": 2000, "sort": ["_seq_no"]}
        while hits := self.request("POST", f"/{table}/_search", request)["hits"]["hits"]:
            rows += [hit["_source"] for hit in hits]
            request["search_after"] = hits[-1]["sort"]
        return rows

    def damage(self, table):
        self.request("DELETE", f"/{table}/_doc/1")
        self.request("POST", f"/{table}/_update/2", {"doc": {"n": -1}})
        self.request("PUT", f"/{table}/_doc/-5", {"id": -5})

    def remove(self, table, id):
        self.forward("DELETE", f"/{table}/_doc/{id}?refresh=true")

    def truncate(self, table):
        self.request("POST", f"/{table}/_delete_by_query?refresh=true", {"query": {"match_all": {}}})

    def erase(self, table):
        self.request("DELETE", f"/{table}")

    def disown(self, table):
        self.request("DELETE", f"/daybook-sinks/_doc/{table}")

    def check_sign_in(self, test):
        table = test.table()
        test.refused("401", self, table, password=Secret("wrong"))
        test.refused("certificate", self, table, tls_ca_file="other-ca.pem")
        for option, secret in {"api_key": "a-key", "token": "a-token"}.items():
            test.sink(self, table, name=f"by_{option}", user=None, password=None, **{option: Secret(secret)}).wait()

    def check_overload(self, test):
        table = test.table()
        table.fill(range(20))
        self.overloads = [True, False, True]
        test.sink(self, table).compare()
        assert not self.overloads

    def check_limits(self, test):
        """A long id and a large document are parked. Documents that are only too large together arrive."""
        table = test.table(["id", "note", "words"])
        table.put(1, note="x" * 513)
        for id, size in {2: 900_000, 3: 500_000, 4: 500_000}.items():
            table.put(id, note=str(id), words=["x" * size])
        table.put(5, note="")
        table.put(6)
        test.sink(self, table, key=["note"]).parked_ids = {1, 2}
        test.compare()

        self.request("PUT", "/whole", {"mappings": {"properties": {"price": {"type": "long"}}}})
        test.refused("fractions", self, test.table(["id", "price"]), name="whole")

    def check_nested_fields(self, test):
        """The fields that a query builds are searchable, and the index refuses no value."""
        sql = test.daybook.sql
        sql("CREATE TABLE nested_items (id int PRIMARY KEY, shop int, name text, price numeric, sold timestamptz, extra jsonb)")
        sql("""INSERT INTO nested_items VALUES (1, 1, 'red apple', 1.5, '2026-01-01', '{"a": 1}'), (2, 1, 'pear', 2, NULL, '{"a": {"b": []}}'),
            (3, 2, '', 'NaN', 'infinity', '[1, {"": 2}]'), (4, 2, repeat('x', 40000), 1e400, '200000-01-01', '"text"'), (5, 3, NULL, NULL, '0044-03-15 BC', NULL)""")
        sql("""CREATE MATERIALIZED VIEW nested_shops AS SELECT shop, jsonb_agg(name) AS names,
            jsonb_agg(jsonb_build_object('id', id, 'name', name, 'offer', jsonb_build_object('price', price, 'sold', sold), 'extra', extra)) AS items
            FROM nested_items GROUP BY shop""")
        wide = ", ".join(f"'f{number}', id" for number in range(40))
        sql(f"""CREATE MATERIALIZED VIEW nested_documents AS SELECT id, names, coalesce(items, '[]') AS items, extra, to_jsonb(i) AS own_row,
                (SELECT json_agg(o) FROM nested_items o WHERE o.shop = i.shop) AS others, (SELECT to_jsonb(o) FROM nested_items o WHERE o.id = i.id + 1) AS next,
                CASE WHEN id = 1 THEN jsonb_build_object('a', 1) ELSE to_jsonb(name) END AS mixed,
                jsonb_build_object('a', 1, 'a.b', 2, '', 3) AS odd_keys, jsonb_build_object('a', 1) || extra AS merged, jsonb_build_object({wide}) AS wide
            FROM nested_items i LEFT JOIN nested_shops s ON s.shop = i.id""")

        self.request("PUT", "/nested_limited", {"settings": {"index.mapping.total_fields.limit": 20}})
        for index in ("nested", "nested_limited"):
            sql(f"CREATE SINK {index} FROM nested_documents INTO OPENSEARCH (url = 'http://127.0.0.1:{self.port}', refresh = 'true')")
            sql(f"WAIT FOR SINK {index} TIMEOUT 120000")
            assert self.request("GET", f"/{index}/_count")["count"] == 5, sql("SELECT reason FROM daybook.parked_rows")
            sql(f"DROP SINK {index}")

        for query, ids in [
            ({"match": {"items.name": "apple"}}, ["1"]), ({"term": {"names.keyword": "pear"}}, ["1"]), ({"term": {"items.id": 5}}, ["3"]),
            ({"range": {"items.offer.price": {"gt": 1.75}}}, ["1"]), ({"range": {"own_row.sold": {"gte": "2026", "lt": "2027"}}}, ["1"]),
            ({"term": {"others.id": 5}}, ["5"]), ({"match": {"next.name": "pear"}}, ["1"]),
            ({"term": {"wide.f39": 4}}, ["4"]), ({"exists": {"field": "items.extra"}}, []),
        ]:
            hits = self.request("POST", "/nested/_search", {"query": query})["hits"]["hits"]
            assert [hit["_id"] for hit in hits] == ids, (query, self.request("GET", "/nested/_mapping"))

    def check_vectors(self, test):
        """A vector is an array, unless the index already has its field as text."""
        sql = test.daybook.sql
        sql("CREATE TABLE embedded (id int PRIMARY KEY, v vector(2))")
        sql("INSERT INTO embedded VALUES (1, '[1,-5]'), (2, NULL)")
        self.request("PUT", "/vector_texts", {"mappings": {"properties": {"v": {"type": "text"}}}})
        for index, value in [("vector_arrays", [1, -5]), ("vector_texts", "[1,-5]")]:
            sql(f"CREATE SINK {index} FROM embedded INTO OPENSEARCH (url = 'http://127.0.0.1:{self.port}', refresh = 'true')")
            sql(f"WAIT FOR SINK {index} TIMEOUT 120000")
            assert [self.request("GET", f"/{index}/_doc/{key}")["_source"]["v"] for key in (1, 2)] == [value, None]
            sql(f"DROP SINK {index}")

    def check_changed_types(self, test):
        """The sink stops if a field cannot hold its new values, and continues when the index is deleted."""
        sql = test.daybook.sql
        sql("CREATE TABLE retyped_items (id int PRIMARY KEY, extra jsonb)")
        sql("INSERT INTO retyped_items VALUES (1, '[]')")
        for number, (before, after, field, query) in enumerate([
            ("jsonb_build_object('n', id)", "jsonb_build_object('n', id + 0.5)", "v.n", {"term": {"v.n": 1.5}}),
            ("id::real", "id + 0.000000001::float8", "v", {"range": {"v": {"gt": 1}}}),
            ("id::text", "id * 10", "v", {"range": {"v": {"gt": 9}}}),
            ("extra", "jsonb_build_object('n', id)", "v", {"term": {"v.n": 1}}),
        ]):
            name = f"retyped_{number}"
            sql(f"CREATE MATERIALIZED VIEW {name}_view AS SELECT id, {before} AS v FROM retyped_items")
            sql(f"CREATE SINK {name} FROM {name}_view INTO OPENSEARCH (url = 'http://127.0.0.1:{self.port}', refresh = 'true')")
            sql(f"WAIT FOR SINK {name} TIMEOUT 120000")

            sql(f"CREATE OR REPLACE MATERIALIZED VIEW {name}_view AS SELECT id, {after} AS v FROM retyped_items")
            failed = f"SELECT name FROM daybook.sinks WHERE name = '{name}' AND last_error LIKE '%{field} can have%delete the index%'"
            wait_until("the sink fails", lambda failed=failed: sql(failed))
            self.erase(name)
            sql(f"WAIT FOR SINK {name} TIMEOUT 120000")
            assert self.request("POST", f"/{name}/_count", {"query": query})["count"] == 1, after
            sql(f"DROP SINK {name}")

    def check_late_request(self, test):
        """Requests of an earlier writer arrive after the index has forgotten the version of a deleted document."""
        table = test.table()
        sink, late = test.sink(self, table), []
        self.request("PUT", f"/{sink.name}/_settings", {"index.gc_deletes": "0s"})
        for change in (table.put, table.delete):
            change(1)
            sink.wait()
            late.insert(0, self.last_bulk)

        sink.alter("RELOAD")
        sink.wait()
        for path, body in late:
            assert b'"error"' in self.forward("POST", path, body)[1]
        assert self.forward("GET", f"/{sink.name}/_doc/1")[0] == 404

    def check_older_snapshot(self, test):
        table = test.table()
        table.fill(range(10))
        sink = test.sink(self, table)
        sink.wait()
        self.request("PUT", "/_snapshot/local", {"type": "fs", "settings": {"location": "local"}})
        self.request("PUT", "/_snapshot/local/one?wait_for_completion=true", {"indices": sink.name})

        table.change(40)
        sink.wait()
        self.request("POST", f"/{sink.name}/_close")
        self.request("POST", "/_snapshot/local/one/_restore?wait_for_completion=true")
        sink.wait_for_repair()

    def check_asynchronous_translog(self, test):
        """A crash loses confirmed updates and deletes, which no missing key reveals."""
        self.request("PUT", "/unsynced", {"settings": {"index.translog.durability": "async", "index.translog.sync_interval": "1h"}})
        table = test.table()
        table.fill(range(5))
        sink = test.sink(self, table, name="unsynced")
        sink.compare()
        self.request("POST", "/unsynced/_flush")
        table.fill([1])
        table.delete(2)
        sink.compare()

        sink.alter("PAUSE")
        self.kill()
        self.start()
        assert sink.differences(), "the crash has lost nothing"
        sink.alter("RESUME")
        sink.compare()


class OpenSearch(SearchServer):
    name, kind = "opensearch", "OPENSEARCH"

    @classmethod
    def install(cls):
        prefix = conda("opensearch=3.5")
        cls.home, cls.java = prefix / "libexec" / "opensearch", prefix / "lib" / "jvm"

    def check_rollover(self, test):
        """Rows that are sent again after a rollover do not appear twice. A data stream that is created again gets its rows again."""
        template = {"index_patterns": ["rolling"], "data_stream": {"timestamp_field": {"name": "moment"}}}
        self.request("PUT", "/_index_template/rolling", template | {"template": {"settings": {"index.translog.durability": "async"}}})
        self.request("PUT", "/_data_stream/rolling")
        table = test.table(["id", "moment"], upserts=False)
        test.refused("index.translog.durability", self, table, name="rolling")

        self.request("PUT", "/_index_template/rolling", template)
        self.request("POST", "/rolling/_rollover")
        sink, states = test.sink(self, table, name="rolling"), []
        for id in range(3):
            table.put(id, moment="2026-01-31T12:00:00Z")
            sink.wait()
            assert self.request("GET", "/rolling/_count")["count"] == id + 1
            states.append(self.request("GET", "/daybook-sinks/_source/rolling"))
            self.request("PUT", "/daybook-sinks/_doc/rolling", states[0])
            self.request("POST", "/rolling/_rollover")

        sink.alter("PAUSE")
        self.request("DELETE", "/_data_stream/rolling")
        self.request("PUT", "/_data_stream/rolling")
        sink.alter("RESUME")
        sink.compare()

    def check_types_after_rollover(self, test):
        """A new index gets the types of the sink. If a write reaches it first and gets a wrong type, the sink fails."""
        sql = test.daybook.sql
        self.request("PUT", "/_index_template/priced", {"index_patterns": ["priced"], "data_stream": {"timestamp_field": {"name": "moment"}}})
        self.request("PUT", "/_data_stream/priced")
        self.request("PUT", "/aliased-000001", {"aliases": {"aliased": {"is_write_index": True}}})
        for name in ("priced", "aliased"):
            table = test.table(["id", "moment", "measure"], upserts=False)
            sink = test.sink(self, table, name=name)
            for id in range(2):
                self.request("POST", f"/{name}/_rollover")
                table.put(id, moment="2026-01-31T12:00:00Z", measure=1.000000001)
                sink.wait()
            assert self.request("POST", f"/{name}/_count", {"query": {"range": {"measure": {"gt": 1}}}})["count"] == 2

            self.rollovers = [name]
            table.put(2, moment="2026-01-31T12:00:00Z", measure=1.000000001)
            failed = f"SELECT name FROM daybook.sinks WHERE name = '{name}' AND last_error LIKE '%measure can have%float%'"
            wait_until("the sink fails", lambda failed=failed: sql(failed))
            sql(f"DROP SINK {name}")
            test.sinks.remove(sink)

    def check_data_stream(self, test):
        """Rows that are sent again neither stop the sink nor appear twice."""
        self.request("PUT", "/_index_template/events", {"index_patterns": ["events"], "data_stream": {"timestamp_field": {"name": "moment"}}})
        self.request("PUT", "/_data_stream/events")
        table = test.table(["id", "moment"], upserts=False)
        sink, states = test.sink(self, table, name="events"), []
        for id in range(3):
            table.put(id, moment="2026-01-31T12:00:00Z")
            sink.compare()
            states.append(self.request("GET", "/daybook-sinks/_source/events"))
            self.request("PUT", "/daybook-sinks/_doc/events", states[0])


class Elasticsearch(SearchServer):
    """The distribution on Maven Central, which has no optional modules, and so no data streams."""

    name, kind, long_only = "elasticsearch", "ELASTICSEARCH", True
    prefix = "ES"
    version = "9.2.0"
    own_settings = {"xpack.security.enabled": "false"}

    @classmethod
    def install(cls):
        directory = install.CLIENTS / f"elasticsearch-{cls.version}"
        cls.home, cls.java = directory / f"elasticsearch-{cls.version}", conda("opensearch=3.5") / "lib" / "jvm"

        def make():
            artifact = f"org.elasticsearch.distribution.integ-test-zip:elasticsearch:{cls.version}:zip"
            install.command("mvn", "--quiet", "--batch-mode", "dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={directory}")
            shutil.unpack_archive(next(directory.glob("*.zip")), directory)
            for program in (cls.home / "bin").iterdir():
                program.chmod(0o755)

        install.once(directory, [], make)


class Proxy(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def handle(self):
        # If either side is killed, the connection closes.
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def do_GET(self):
        status, answer = self.answer(self.server.target, self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response_only(status)
        self.send_header("Content-Length", len(answer))
        self.end_headers()
        self.wfile.write(answer)

    do_PUT = do_POST = do_DELETE = do_GET

    def answer(self, target, body):
        if self.headers["Authorization"] not in CREDENTIALS:
            return 401, b"Unauthorized"
        if "/_bulk" in self.path:
            target.last_bulk = self.path, body
            while target.rollovers:
                target.request("POST", f"/{target.rollovers.pop()}/_rollover")
        if "/_bulk" not in self.path or not target.overloads:
            return target.forward(self.command, self.path, body)

        rejected = {"status": 429, "error": {"type": "rejected_execution_exception"}}
        if target.overloads.pop():
            return 429, json.dumps(rejected).encode()
        others = json.loads(target.forward("POST", self.path, body.split(b"\n", 2)[2])[1])["items"]
        return 200, json.dumps({"items": [{"index": rejected}, *others]}).encode()
