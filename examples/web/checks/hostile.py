"""Eve is a customer who takes her token out of the page and sends her own requests."""

import contextlib
import http.client
import itertools
import json

import httpx
import jwt
import psycopg
import pytest
from harness import WAIT_SECONDS_MAX, wait_until
from sign_in import STATEMENTS

# Parts of the other customers' rows and names.
SECRETS = ["for ann", "for bob", "customer:ann", "customer:bob"]
ORDERS = {"id": "orders", "query": "SELECT * FROM orders"}
REFUSED = [
    "INSERT INTO orders (customer, product) VALUES ('customer:ann', 'Tea')",
    "INSERT INTO orders (customer, product, status) VALUES (current_user, 'Tea', 'ready')",
    "UPDATE orders SET customer = current_user",
    "UPDATE products SET price = 0",
    "DELETE FROM orders",
    'SET ROLE "customer:ann"',
    "SELECT set_config('request.jwt.claims', '{}', false)",
    "SET row_security = off; SELECT * FROM orders",
    "SELECT * FROM records('orders')",
    "EXPLAIN ANALYZE SELECT * FROM orders",
    "CREATE MATERIALIZED VIEW stolen AS SELECT * FROM orders",
    "DROP POLICY read_own ON orders",
]


def check(site, node):
    send_other_statements(site.token("eve", daybook_statements=STATEMENTS), node)
    print("The token of the page allows only the statements of the page.")

    # The rows must also be safe from a token that allows every statement.
    with client(node, site.token("eve")) as eve, client(node, site.token("ann")) as ann:
        with subscribe(ann, ORDERS) as messages:
            position = read_until(messages, "progress")[-1][1]["position"]
            read_other_rows(eve, position)
        guess_hidden_values(eve, node)
        forge_tokens(site, node)
        print("A hostile customer cannot read or change the orders of others, or learn their names.")

        exceed_limits(eve, ann, node)
        print("A customer who exceeds a limit does not affect the others.")
        lose_access(eve, node)
        print("Blocking a customer or revoking a token ends its subscriptions.")


def send_other_statements(token, node):
    with client(node, token) as eve:
        assert eve.post("/sql", json={"query": "SELECT * FROM products"}).status_code == 200
        assert eve.post("/sql", json={"query": "SELECT * FROM products; SELECT 1"}).status_code == 403
        assert eve.post("/sql", json={"query": "SELECT * FROM products", "rebuild": True}).status_code == 403
        with subscribe(eve, ORDERS) as messages:
            assert next(messages)[1]["status"] == 403
    with pytest.raises(psycopg.OperationalError, match="daybook_statements"):
        psycopg.connect(f"postgresql://token:{token}@{node.addresses['sql']}/daybook")


def read_other_rows(eve, position_of_ann):
    def sql(query):
        return eve.post("/sql", json={"query": query})

    for statement in REFUSED:
        response = sql(statement)
        assert response.json().get("sqlstate") in ("42501", "55P02"), (statement, response.text)
    for condition in ["true", "customer = 'customer:ann'", "note::int = 1"]:
        assert sql(f"SELECT * FROM orders WHERE {condition}").json()["rows"] == []

    tables = sql("SELECT 'daybook.' || table_name FROM information_schema.tables WHERE table_schema = 'daybook'").json()["rows"]
    assert tables
    responses = [sql(f"SELECT * FROM {name}") for name in [*itertools.chain(*tables), "pg_stat_activity", "pg_roles"]]
    responses += [eve.get(path) for path in ["/topics/orders/records", "/topics/_audit/records", "/all", "/metrics", "/users", "/distances"]]
    for response in responses:
        assert not any(secret in response.text for secret in SECRETS), response.text

    with subscribe(eve, ORDERS | {"from": position_of_ann}) as messages:
        assert [event for event, _ in read_until(messages, "progress")] == ["reset", "progress"]


def guess_hidden_values(eve, node):
    """The query runs out of memory if its expression gets the hidden row, which would confirm Eve's guess."""
    node.sql("CREATE TABLE coupons (id int PRIMARY KEY, code text); CREATE TABLE reserved (id int PRIMARY KEY)")
    node.sql("INSERT INTO coupons VALUES (1, 'public'), (2, 'secret'); INSERT INTO reserved VALUES (2)")
    node.sql("ALTER TABLE coupons ENABLE ROW LEVEL SECURITY")
    node.sql("CREATE POLICY unreserved ON coupons USING (NOT EXISTS (SELECT 1 FROM reserved r WHERE r.id = coupons.id))")
    node.sql("GRANT SELECT ON coupons, reserved TO customers")

    guess = "SELECT generate_series(1, CASE WHEN code = 'secret' THEN 2000000000 ELSE 1 END) FROM coupons"
    with subscribe(eve, {"id": "stored rows", "query": guess}) as messages:
        assert [event for event, _ in read_until(messages, "progress")] == ["", "progress"]
    with subscribe(eve, {"id": "temporary view", "query": f"{guess} WHERE to_timestamp(id) < now()"}) as messages:
        assert "could reveal hidden rows" in next(messages)[1]["detail"]


def forge_tokens(site, node):
    header, _, signature = site.token("eve").split(".")
    claims_of_ann = site.token("ann").split(".")[1]
    unsigned_header = jwt.encode({}, None, "none").split(".")[0]
    for token in [f"{header}.{claims_of_ann}.{signature}", f"{unsigned_header}.{claims_of_ann}.", site.token("ann", seconds=-1)]:
        with client(node, token) as forger:
            assert forger.get("/session").status_code == 401

    with client(node, site.token("admin")) as impostor:
        assert not impostor.get("/session").json()["administrator"]


def exceed_limits(eve, ann, node):
    limits = dict(eve.post("/sql", json={"query": "SELECT name, value FROM daybook.limits"}).json()["rows"])
    too_many = [ORDERS | {"id": str(number)} for number in range(int(limits["daybook.subscriptions_max"]) + 1)]
    with subscribe(eve, *too_many) as messages, contextlib.ExitStack() as connections:
        assert read_until(messages, "problem")[-1][1]["status"] == 429

        statuses = set()
        for _ in range(int(limits["daybook.connections_max"])):
            connection = connections.enter_context(contextlib.closing(http.client.HTTPConnection(node.addresses["http"])))
            connection.request("GET", "/session", headers=dict(eve.headers))
            statuses.add(connection.getresponse().status)
        assert statuses == {200, 429}, statuses

        with subscribe(ann, ORDERS) as of_ann:
            read_until(of_ann, "progress")
    wait_until("the end of Eve's subscriptions", lambda: not node.sql("SELECT 1 FROM pg_stat_activity WHERE usename = 'customer:eve'")["rows"])


def lose_access(eve, node):
    with subscribe(eve, ORDERS) as messages:
        read_until(messages, "progress")
        node.sql("""CREATE ACL DENY ALL ON VIEW '*' TO "customer:eve" """)
        assert read_until(messages, "problem")[-1][1]["status"] == 403
    assert eve.post("/sql", json={"query": "INSERT INTO orders (customer, product) VALUES (current_user, 'Tea')"}).status_code == 403

    created = json.loads(node.request("POST", "/tokens", {"user": "admin", "lifetime_seconds": 3600}))
    with client(node, created["token"]) as kitchen, subscribe(kitchen, ORDERS) as messages:
        read_until(messages, "progress")
        node.request("DELETE", f"/tokens/{created['id']}")
        assert list(messages)[-1][1]["status"] == 401


def client(node, token):
    return httpx.Client(base_url=node.url, headers={"authorization": f"Bearer {token}"}, timeout=WAIT_SECONDS_MAX, trust_env=False)


@contextlib.contextmanager
def subscribe(customer, *subscriptions):
    """Yields an iterator over the event and the data of each message."""
    with customer.stream("POST", "/sql/subscribe", json={"subscriptions": subscriptions}) as response:
        lines = itertools.pairwise(itertools.chain([""], response.raise_for_status().iter_lines()))
        yield ((before.removeprefix("event: "), json.loads(line.removeprefix("data: "))) for before, line in lines if line.startswith("data: "))


def read_until(messages, last_event):
    received = []
    for event, data in messages:
        received.append((event, data))
        if event == last_event:
            return received
    raise AssertionError(f"the response has ended without {last_event}: {received}")
