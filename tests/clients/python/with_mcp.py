"""The official MCP client against the source and the views of examples/shop, with a real PostgreSQL."""

import asyncio
import contextlib
import functools
import json
import pathlib
import string
import tempfile

import httpx2
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

from harness import ROOT, Daybook, Postgres, end_all
from scenario import PATIENCE_S, equal, eventually, main, scenario, that

EXAMPLE = ROOT / "examples/shop"
PASSWORD = "the-password-of-admin"
ORDERS = """
    INSERT INTO orders VALUES (1, 'ann', 'sencha', 8.50, 'paid'), (2, 'ann', 'kettle', 39.90, 'paid'), (3, 'bob', 'sencha', 8.50, 'open');
    INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', id, 'OrderPlaced', to_jsonb(orders) FROM orders;
    INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 1, 'OrderPaid', '{}')"""


class Shop(Daybook):
    """The shop without its sinks. All scenarios share it."""

    lacks = {}

    def __init__(self, directory):
        directory.chmod(0o755)
        postgres = Postgres(directory / "postgres", "wal_level=logical").start()
        postgres.sql((EXAMPLE / "postgres.sql").read_text())

        self.files = directory / "files"
        self.files.mkdir()
        self.base_settings = {"security.admin_password": PASSWORD, "sinks.directory": self.files}
        super().__init__(directory / "data", self.base_settings)
        self.start()
        self.admin = httpx2.Client(base_url=f"http://{self.addresses['http']}", auth=("admin", PASSWORD), headers={"Connection": "close"},
                                   timeout=PATIENCE_S, trust_env=False)

        address = f"postgresql://{postgres.user}@127.0.0.1:{postgres.port}/postgres"
        for name in "source.sql", "views.sql":
            self.sql(string.Template((EXAMPLE / "project" / name).read_text()).safe_substitute(SHOP_POSTGRES=address))
        self.sql((EXAMPLE / "analyst.sql").read_text())
        self.sql("WAIT FOR SOURCE shop")
        postgres.sql(ORDERS)
        self.sql("WAIT FOR SOURCE shop")

    def post(self, path, body):
        response = self.admin.post(path, json=body)
        that(response.is_success, f"{path}: {response.text}")
        return response.json()

    def sql(self, query):
        return self.post("/sql", {"query": query})["rows"]

    def configure(self, settings):
        if self.settings != self.base_settings | settings:
            self.settings = self.base_settings | settings
            self.restart()

    @contextlib.asynccontextmanager
    async def agent(self, user, mode="auto"):
        token = self.post("/tokens", {"user": user, "lifetime_seconds": 600})["token"]
        async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {token}"}, timeout=2 * PATIENCE_S, trust_env=False) as http:
            async with Client(streamable_http_client(f"http://{self.addresses['http']}/mcp", http_client=http), mode=mode) as client:
                yield Agent(client)

    def close(self):
        pass


class Agent:
    def __init__(self, client):
        self.client = client

    async def call(self, tool, **arguments):
        result = await self.client.call_tool(tool, arguments)
        that(not result.is_error, f"{tool} {arguments}: {result.content[0].text}")
        return json.loads(result.content[0].text, parse_float=str)

    async def fails(self, reason, tool, **arguments):
        result = await self.client.call_tool(tool, arguments)
        that(result.is_error and reason in result.content[0].text, f"{tool} {arguments} must fail with {reason}: {result.content[0].text}")

    async def writing_tools(self):
        return [tool.name for tool in (await self.client.list_tools()).tools if not tool.annotations.read_only_hint]


def with_settings(settings):
    """Registers a coroutine as a scenario."""
    def register(function):
        @functools.wraps(function)
        def run(shop):
            shop.configure(settings)
            asyncio.run(function(shop))
            shop.check()
        return scenario(run)
    return register


def mentioning(word, result):
    """The name in the only row whose comment has the word."""
    [name] = [name for name, *_, comment in result["rows"] if word in (comment or "")]
    return name


@with_settings({})
async def answers_a_question(shop):
    """Which product has the highest revenue? The comments lead to the view and to the column."""
    for mode in ["auto", "legacy"]:
        async with shop.agent("analyst", mode) as agent:
            view = mentioning("revenue", await agent.call("list_tables"))
            described = await agent.call("describe_table", name=view)
            equal("materialized view", described["definition"]["rows"][0][0], "the kind")
            column = mentioning("revenue", described["columns"])
            answer = await agent.call("query", sql=f"SELECT product, sum({column}) FROM {view} GROUP BY 1 ORDER BY 2 DESC")
            equal([["kettle", "39.90"], ["sencha", "17.00"]], answer["rows"], "the revenue of each product")


@with_settings({})
async def explores_topics_and_streams(shop):
    async with shop.agent("admin") as agent:
        [[topic, *_]] = (await agent.call("list_topics", search="PRODUCTS"))["rows"]
        described = await agent.call("describe_topic", name=topic)
        equal([["products", "All that the shop sells"]], described["tables"]["rows"], "the tables of the topic")
        that(described["partitions"]["items"], "the topic has partitions")
        items = (await agent.call("read_topic", name=topic, limit=2))["items"]
        equal(2, [item["type"] for item in items].count("record"), "records")

        equal(["order-1", "order-2", "order-3"], sorted(row[1] for row in (await agent.call("list_streams", category="order"))["rows"]), "streams")
        equal(2, (await agent.call("describe_stream", name="order-1"))["next_version"], "the next version")
        for arguments, types in [({}, ["OrderPlaced", "OrderPaid"]), ({"from": 1}, ["OrderPaid"]), ({"backwards": True, "limit": 1}, ["OrderPaid"])]:
            equal(types, [event["type"] for event in (await agent.call("read_stream", name="order-1", **arguments))["events"]], f"events of {arguments}")

        status = await agent.call("show_status")
        equal(1, len(status["cluster"]["members"]), "members")
        that(["source", "shop", "streaming", None] in status["states"]["rows"], f"the source is in {status}")
        eventually("a measurement", lambda: "sales" in shop.admin.get("/distances/readers").text)
        that("sales" in [reader["name"] for reader in (await agent.call("show_distances"))["readers"]["items"]], "the view is a reader")

        shop.sql("""CREATE SCHEMA odd; CREATE TABLE odd."It's" (id int PRIMARY KEY, n int); CREATE INDEX by_n ON odd."It's" (n)""")
        [[name, *_]] = (await agent.call("list_tables", search="it's"))["rows"]
        equal([2, 1, 1], [len(part["rows"]) for part in (await agent.call("describe_table", name=name)).values()], "columns, definitions and indexes")


@with_settings({})
async def has_the_rights_of_its_user(shop):
    equal(401, shop.admin.post("/mcp", json={}, auth=None).status_code, "the status without credentials")
    equal(403, shop.admin.post("/mcp", json={}, headers={"Origin": "https://other.example"}).status_code, "the status for another origin")
    [[topic]] = shop.sql("SELECT topic FROM daybook.tables WHERE name = 'orders'")

    async with shop.agent("analyst") as agent:
        equal(["listings", "products", "sales"], [row[0] for row in (await agent.call("list_tables"))["rows"]], "visible tables")
        equal([], (await agent.call("list_tables", search="') OR true --"))["rows"], "tables for a search with SQL")
        equal([], (await agent.call("list_streams"))["rows"], "visible streams")
        for relation in ["orders", "accounts", "events('order')"]:
            await agent.fails("42501", "query", sql=f"SELECT * FROM {relation}")
        await agent.fails("does not exist", "describe_table", name="orders")
        for tool, name in [("read_topic", topic), ("describe_topic", topic), ("read_stream", "order-1"), ("describe_stream", "../users?")]:
            await agent.fails("access-denied", tool, name=name)

        status = await agent.call("show_status")
        equal(["error"], list(status["cluster"]), "the cluster's status")
        that("accounts" not in json.dumps([status, await agent.call("show_distances")]), "a denied view is hidden")

        shop.sql("ALTER MATERIALIZED VIEW listings ENABLE ROW LEVEL SECURITY; CREATE POLICY cheap ON listings USING (price < 7)")
        equal([["assam"]], (await agent.call("query", sql="SELECT name FROM listings"))["rows"], "rows under a policy")
        shop.sql("REVOKE SELECT ON listings FROM analyst")
        await agent.fails("42501", "query", sql="SELECT name FROM listings")


@with_settings({})
async def even_an_administrator_cannot_write(shop):
    shop.sql("CREATE TABLE notes (id serial PRIMARY KEY, body text); INSERT INTO notes (body) VALUES ('kept')")
    shop.sql("CREATE VIEW next_note AS SELECT nextval('notes_id_seq')")
    before = shop.sql("SHOW DUMP")
    async with shop.agent("admin") as agent:
        equal([], await agent.writing_tools(), "tools that write")
        await agent.fails("mcp.allow_writes", "execute", sql="DELETE FROM notes")
        await agent.fails("mcp.allow_writes", "append_event", stream="order-1", type="Forged", data="1")
        await agent.fails("unknown field", "query", sql="DELETE FROM notes", read_only=False)

        for sql in [
            "DELETE FROM notes", "TRUNCATE notes", "DROP TABLE notes", "CREATE TEMPORARY TABLE t (a int)", "GRANT SELECT ON orders TO analyst",
            "SELECT 1; DELETE FROM notes", "COMMIT; DELETE FROM notes", "SET transaction_read_only = off", "BEGIN READ WRITE",
            "COPY notes TO 'notes.parquet'", "WITH one AS (SELECT 1) DELETE FROM notes",
            "SELECT nextval('notes_id_seq')", "SELECT setval('notes_id_seq', 99)", "EXPLAIN ANALYZE SELECT nextval('notes_id_seq')",
            "SELECT set_config('transaction_read_only', 'off', false), nextval('notes_id_seq')",
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity", "SELECT pg_cancel_backend(1)",
            "SELECT * FROM next_note", "SUBSCRIBE sales", "VERIFY SOURCE shop", "SHOW DUMP WITH SECRETS",
        ]:
            await agent.fails("25006", "query", sql=sql)
        # No session supports these. If one ever does, a read-only request must still refuse them.
        for sql in ["WITH gone AS (DELETE FROM notes RETURNING id) SELECT * FROM gone", "SELECT * INTO copied FROM notes",
                    "WITH added AS (INSERT INTO notes VALUES (7, '') RETURNING id) SELECT 1", "(DELETE FROM notes)", "EXPLAIN ANALYZE DELETE FROM notes"]:
            await agent.fails("sqlstate", "query", sql=sql)
        for sql in ["EXPLAIN ANALYZE SELECT * FROM notes", "SHOW TABLES", "DESCRIBE notes", "SHOW TimeZone", "SELECT ';';"]:
            that((await agent.call("query", sql=sql))["rows"], f"{sql} has rows")

    equal([["1", "kept"]], shop.sql("SELECT * FROM notes"), "rows")
    equal(before, shop.sql("SHOW DUMP"), "definitions, sequences and rights")
    equal([], list(shop.files.iterdir()), "files")


@with_settings({})
async def results_are_limited(shop):
    shop.post("/streams/large-1", [{"type": "large", "data": "x" * 30_000}] * 3)
    async with shop.agent("admin") as agent:
        for value, limit, rows in [("1", None, 100), ("1", 10**9, 1000), ("repeat('x', 10000)", None, 6), ("repeat('x', 70000)", 1, 0)]:
            result = await agent.call("query", sql=f"SELECT {value} FROM generate_series(1, 1001)", limit=limit)
            equal((rows, True), (len(result["rows"]), result["truncated"]), f"rows of {value}")

        page = await agent.call("read_stream", name="large-1")
        equal((2, None, None), (len(page["events"]), page.get("next"), page.get("at_end")), "a shortened page")


@with_settings({"mcp.timeout_ms": 500})
async def a_slow_query_is_cancelled(shop):
    shop.sql("SELECT 1")
    async with shop.agent("analyst") as agent:
        await agent.fails("mcp.timeout_ms", "query", sql="SELECT max(n % 7) FROM generate_series(1, 1000000000000) AS t (n)")
        eventually("the end of the statement", lambda: not shop.sql("SELECT pid FROM pg_stat_activity WHERE usename = 'analyst'"))


@with_settings({"mcp.allow_writes": "true"})
async def writes_when_enabled(shop):
    async with shop.agent("admin") as agent:
        equal(["execute", "append_event"], await agent.writing_tools(), "tools that write")
        await agent.call("execute", sql="CREATE TABLE plans (id int PRIMARY KEY); INSERT INTO plans VALUES (1)")
        await agent.fails("25006", "query", sql="DELETE FROM plans")

        event = {"stream": "plan-a/b", "type": "Made", "data": "12345678901234567890.10", "expected_version": -1}
        for _ in range(2):
            await agent.call("append_event", **event, id="once")
        await agent.fails("expected", "append_event", **event)
        equal([event["data"]], [each["data"] for each in (await agent.call("read_stream", name="plan-a/b"))["events"]], "exact data")

    async with shop.agent("analyst") as agent:
        await agent.fails("42501", "execute", sql="DELETE FROM plans")
        await agent.fails("access-denied", "append_event", **event)
    equal([["1"]], shop.sql("SELECT * FROM plans"), "rows")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="daybook-mcp-") as temporary:
        shared = functools.cache(lambda: Shop(pathlib.Path(temporary)))
        try:
            main(lambda *_: shared())
        finally:
            end_all()
