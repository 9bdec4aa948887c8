"""A lateral call in a new view gets only the rows that pass the conditions. A view of the old release must keep its plan and its state."""

from deployment import Deployment
from harness import PROGRAM

VIEWS = {
    "ordered": "SELECT id, item FROM messages, jsonb_array_elements_text(body) item WHERE kind = 'order'",
    "popular": "SELECT item, count(*) FROM messages, jsonb_array_elements_text(body) item WHERE kind = 'order' GROUP BY item",
    # Only this view would now get other operators. In the others, the old release also applied the condition first.
    "sizes": "SELECT id, items FROM messages, LATERAL (SELECT count(*) AS items FROM jsonb_array_elements(body)) counted WHERE kind = 'order'",
}


def lateral_calls(old_program):
    app = Deployment()
    app.program = old_program
    with app:
        app.run("topic", "create", "messages")
        app.sql("CREATE TABLE messages (id int, kind text, body jsonb) FROM TOPIC messages")
        app.sql(*(f"CREATE MATERIALIZED VIEW {name} AS {query}" for name, query in VIEWS.items()))
        app.sql("""INSERT INTO messages VALUES (1, 'order', '["tea", "jam"]'), (2, 'return', '["oil"]')""")
        expect_orders(app, {1: ["tea", "jam"]})
        app.run("topic", "trim", "messages", "--all")
        app.stop()

        app.program = PROGRAM
        app.start()
        app.expect("SELECT * FROM messages", [])
        expect_orders(app, {1: ["tea", "jam"]})

        # The same query does not replace a view. The body of order 3 is already in the state, from the return.
        app.sql(*(f"CREATE OR REPLACE MATERIALIZED VIEW {name} AS {query}" for name, query in VIEWS.items()))
        app.sql("""INSERT INTO messages VALUES (3, 'order', '["oil"]'), (4, 'return', '["jam"]')""")
        expect_orders(app, {1: ["tea", "jam"], 3: ["oil"]})
        app.restart()
        app.sql("""INSERT INTO messages VALUES (5, 'order', '["tea", "jam"]')""")
        expect_orders(app, {1: ["tea", "jam"], 3: ["oil"], 5: ["tea", "jam"]})

        # The plans differ for a body that is not an array: only the old one calls the function for it.
        app.sql(f"CREATE MATERIALIZED VIEW new_sizes AS {VIEWS['sizes']}", """INSERT INTO messages VALUES (6, 'remark', '"ring twice"')""")
        app.expect("SELECT * FROM new_sizes", [(3, 1), (5, 2)])
        assert "cannot call jsonb_array_elements" in str(app.refusal("SELECT * FROM sizes"))


def expect_orders(app, orders):
    """`orders` has the items for each id."""
    lines = [(id, item) for id, items in orders.items() for item in items]
    all_items = [item for _, item in lines]
    app.expect("SELECT * FROM ordered", lines)
    app.expect("SELECT * FROM popular", [(item, all_items.count(item)) for item in set(all_items)])
    app.expect("SELECT * FROM sizes", [(id, len(items)) for id, items in orders.items()])
