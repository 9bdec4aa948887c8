"""Checks that an existing view and an existing sink keep the form of their vectors."""

import contextlib

from databases import VectorDatabase
from deployment import Deployment
from harness import PROGRAM
from harness.certificates import make_certificates
from targets.opensearch import OpenSearch


def keep_their_form(options):
    app = Deployment(VectorDatabase)
    app.program = options.old_program
    with app, opensearch(app.directory) as search:
        sink = f"FROM items INTO OPENSEARCH (url = 'http://127.0.0.1:{search.port}')"
        app.upstream.sql("CREATE EXTENSION vector; CREATE TABLE items (id int PRIMARY KEY, v vector(2)); INSERT INTO items VALUES (1, '[1,2]')")
        app.capture()
        app.sql("CREATE MATERIALIZED VIEW objects AS SELECT to_jsonb(items) AS object, v <-> '[1,0]' AS distance FROM items")
        app.sql(f"CREATE SINK earlier {sink}", "WAIT FOR SINK earlier TIMEOUT 120000")
        app.stop()

        app.program = PROGRAM
        app.start()
        app.migrate("INSERT INTO items VALUES (2, '[1,4]')")
        app.expect("SELECT * FROM objects", [({"id": 1, "v": "[1,2]"}, 2), ({"id": 2, "v": "[1,4]"}, 4)])
        app.sql(f"CREATE SINK later {sink}")
        for name, form in [("earlier", "[1,4]"), ("later", [1, 4])]:
            app.sql(f"WAIT FOR SINK {name} TIMEOUT 120000")
            document = search.request("GET", f"/{name}/_doc/2")["_source"]
            assert document["v"] == form, (name, document)


@contextlib.contextmanager
def opensearch(directory):
    OpenSearch.install()
    make_certificates(directory / "certificates")
    (directory / "opensearch").mkdir()
    server = OpenSearch(directory / "opensearch", directory / "certificates")
    try:
        server.start()
        yield server
    finally:
        server.kill()
