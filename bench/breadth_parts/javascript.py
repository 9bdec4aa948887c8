"""Functions and aggregates in JavaScript. The peer has the same functions in PL/pgSQL."""

from breadth_parts.method.rows import Rows, label
from breadth_parts.shop import define_orders

PEER = "PL/pgSQL"
IN_JAVASCRIPT = (
    """CREATE FUNCTION code(note text) RETURNS text STRICT LANGUAGE javascript
        AS $$ return note.slice(0, 4).toUpperCase() + '-' + note.length; $$""",
    """CREATE FUNCTION book(state jsonb, amount int) RETURNS jsonb LANGUAGE javascript
        AS $$ return { balance: state.balance + amount, count: state.count + 1 }; $$""",
)
IN_PLPGSQL = (
    """CREATE FUNCTION code(note text) RETURNS text STRICT LANGUAGE plpgsql
        AS $$ BEGIN RETURN upper(left(note, 4)) || '-' || length(note); END $$""",
    """CREATE FUNCTION book(state jsonb, amount int) RETURNS jsonb LANGUAGE plpgsql AS $$ BEGIN
        RETURN jsonb_build_object('balance', (state->>'balance')::int + amount, 'count', (state->>'count')::int + 1); END $$""",
)
FOLD = "SELECT customer_id, account(product_id ORDER BY id) AS state FROM orders GROUP BY 1"


def javascript(rows: Rows) -> None:
    """Functions in JavaScript, compared with PL/pgSQL."""
    def query(name: str, text: str) -> None:
        rows.each(name, lambda system, n: system.run(text), peer=PEER, answer=lambda system: system.run(text))

    count = rows.scaled(20_000)
    rows.start_servers()
    define_orders(rows, count, customers=count // 50)
    rows.prepare(rows.ours.run, *IN_JAVASCRIPT)
    rows.prepare(rows.theirs.run, *IN_PLPGSQL)
    rows.define("""CREATE AGGREGATE account(int) (SFUNC = book, STYPE = jsonb, INITCOND = '{"balance": 0, "count": 0}')""")
    rows.warm_up("orders")

    query("call_for_one_row", "SELECT code(note) FROM orders WHERE id = 7")
    query(f"call_for_{label(count)}_rows", "SELECT max(code(note)) FROM orders")
    query(f"fold_query_{label(count)}", FOLD)
    rows.once(f"fold_view_{label(count)}", peer=PEER,
              work=lambda system: system.run(f"CREATE MATERIALIZED VIEW v AS {FOLD}", "SELECT * FROM v LIMIT 1"))
