"""A tenant can neither observe nor change the rows of other tenants.

The tenant sends the same statements to two servers. One has only the tenant's rows, and the other also has rows of other
tenants. If an answer differs in any part, it has revealed something about those rows.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import re

from harness import long_tier
from harness import ROOT
from two_servers.answers import ask
from two_servers.shop import TABLES, VIEWS, Shop
from two_servers.statements import SCRIPTS
from two_servers.subqueries import PLAIN, SUBQUERIES

RELATIONS = TABLES + VIEWS
ALL_SCRIPTS = list(itertools.chain(*SCRIPTS.values()))
SUCCESSES_PERCENT_MIN = 60


def test_each_kind_of_statement_has_a_script():
    source = (ROOT / "crates/sql/statement/src/lib.rs").read_text()
    [variants] = re.findall(r"^pub enum Kind \{$(.*?)^\}", source, re.MULTILINE | re.DOTALL)
    kinds = set(re.findall(r"^    ([A-Z]\w*)", variants, re.MULTILINE))
    assert kinds == set(SCRIPTS), f"update two_servers/statements.py for {kinds ^ set(SCRIPTS)}"


def test_an_end_user_gets_equal_answers():
    compare_everything(has_schema=False, is_complete=False)


def test_a_user_with_a_schema_gets_equal_answers():
    compare_everything(has_schema=True, is_complete=False)


@long_tier
def test_an_end_user_gets_equal_answers_without_the_fast_path():
    compare_everything(has_schema=False, is_complete=False, has_fast_path=False)


@long_tier
def test_both_executors_give_a_tenant_the_same_answers():
    shops = [Shop(has_others=True, has_schema=False, has_fast_path=is_on) for is_on in (True, False)]
    with shops[0] as short, shops[1] as physical, concurrent.futures.ThreadPoolExecutor(2) as threads:
        pair = Pair([short, physical], threads)
        for subquery, relation in zip(SUBQUERIES, itertools.cycle(RELATIONS)):
            pair.compare(f"SELECT {subquery.format(r=relation)}")
        compare_scripts(pair, has_schema=False, is_complete=False)
        pair.problems = [problem for problem in pair.problems if not problem.startswith("EXPLAIN SELECT 1\n")]
        pair.finish()


@long_tier
def test_all_combinations_for_an_end_user():
    compare_everything(has_schema=False, is_complete=True)


@long_tier
def test_all_combinations_for_a_user_with_a_schema():
    compare_everything(has_schema=True, is_complete=True)


def compare_everything(has_schema, is_complete, has_fast_path=True):
    shops = [Shop(has_others, has_schema, has_fast_path) for has_others in (False, True)]
    with shops[0] as alone, shops[1] as shared, concurrent.futures.ThreadPoolExecutor(2) as threads:
        pair = Pair([alone, shared], threads)
        compare_catalogs(pair)
        compare_subqueries(pair, is_complete)
        compare_scripts(pair, has_schema, is_complete)
        compare_pages(pair)
        check_conflicts(pair)
        compare_failing_view(pair)
        pair.finish()


def compare_catalogs(pair):
    names = [f"daybook.{name}" for name in catalog_names("catalog.rs")]
    names += [f"pg_catalog.{name}" for name in catalog_names("catalog/pg.rs")]
    names += [f"information_schema.{name}" for name in catalog_names("catalog/information_schema.rs")]
    for name in names:
        pair.compare(f"SELECT * FROM {name}")


def catalog_names(file):
    """The server does not list all of its system tables, so this reads them from the code that looks them up."""
    source = (ROOT / "crates/sql/session/src/plan" / file).read_text()
    lookup = re.search(r"match name \{$(.*?)^\}", source, re.MULTILINE | re.DOTALL)[1]
    names = re.findall(r'^ {8}"(\w+)"', lookup, re.MULTILINE)
    assert len(names) > 5, f"{file} no longer has the names of system tables"
    return sorted(names)


def compare_subqueries(pair, is_complete):
    for subquery, in_turn in zip(SUBQUERIES, itertools.cycle(RELATIONS[1:])):
        for relation in RELATIONS if is_complete else ("orders", in_turn):
            pair.compare(f"SELECT {subquery.format(r=relation)}")

        alone, shared = pair.on_both(lambda shop: ask(shop.administrator, f"SELECT {subquery.format(r='orders')}"))
        assert alone != shared, f"{subquery} does not notice hidden rows even without a policy"


def compare_scripts(pair, has_schema, is_complete):
    """Each position gets the plain subquery. In a complete run, it gets that for each relation, and also each other subquery."""
    relations = itertools.cycle(RELATIONS)
    tables = itertools.cycle(TABLES)
    for script in ALL_SCRIPTS:
        if "eve." in script.replace("SCHEMA eve", "eve.") and not has_schema:
            pair.compare(script.split("; ")[0].replace("{q}", PLAIN).replace("{r}", "orders"), must_succeed=False)
            continue

        for table in TABLES if "{t}" in script else [None]:
            needs_each = is_complete and ("{r}" in script or "{q}" in script)
            for relation in RELATIONS if needs_each else [next(relations)]:
                pair.compare(script.replace("{q}", PLAIN).replace("{r}", relation), table)

        for subquery in SUBQUERIES if "{q}" in script and is_complete else []:
            table = next(tables) if "{t}" in script else None
            pair.compare(script.replace("{q}", subquery).replace("{r}", next(relations)), table, must_succeed=False)


def compare_pages(pair):
    """Pages are open while the other tenants write. A write of the tenant then shows that all earlier changes have arrived."""
    forms = ["SELECT id, note FROM {r} WHERE note::int > 0", "SELECT count(*), max(note) AS note FROM {r} WHERE 9 / amount > 0"]
    queries = [form.format(r=relation) for form in forms for relation in RELATIONS]

    def follow(shop):
        with contextlib.ExitStack() as stack:
            pages = [stack.enter_context(shop.page(shop.tenant, query)) for query in queries]
            for table in TABLES:
                shop.rewrite_hidden_rows(table)
                shop.post(shop.tenant, f"UPDATE {table} SET note = $1", "99")
            for page in pages:
                page.wait("the write of the tenant", lambda: page.errors or any(row["note"] == "99" for row in page.rows))
                pair.problems += [f"a page has failed: {error}" for error in page.errors]
            return [sorted(str((name, data | {"lsn": None})) for name, data in page.events if name != "progress") for page in pages]

    for query, alone, shared in zip(queries, *pair.on_both(follow)):
        pair.expect_equal(f"the page {query}", alone, shared)


def check_conflicts(pair):
    """The one exception: a tenant learns that a unique key is taken. It learns nothing else, and the row remains."""
    shared = pair.shops[1]
    with shared.connect(shared.tenant) as connection:
        for statement, expected in {
            "INSERT INTO orders (id) VALUES (102)": "23505",
            "UPDATE orders SET id = 102 WHERE id = 1": "23505",
            "INSERT INTO tickets (id, at) VALUES (10, '2027-01-01Z')": "23505",
            "MERGE INTO orders USING (VALUES (102)) s (n) ON id = n WHEN NOT MATCHED THEN INSERT (id) VALUES (n)": "23505",
            "INSERT INTO orders (id) VALUES (102) ON CONFLICT DO NOTHING RETURNING *": "INSERT 0 0",
            "INSERT INTO orders (id) VALUES (102) ON CONFLICT (id) DO UPDATE SET tenant = 'eve', amount = orders.note::int": "42501",
            "INSERT INTO orders (id) VALUES (102) ON CONFLICT (id) DO UPDATE SET amount = 1 WHERE orders.note::int = 1": "42501",
            "INSERT INTO orders (id) VALUES (102) ON CONFLICT (id) DO UPDATE SET amount = 1 WHERE orders.note = 'guess'": "42501",
            "INSERT INTO tickets (id, at) VALUES (10, '2027-01-01Z') ON CONFLICT (at) DO UPDATE SET tenant = 'eve'": "42501",
        }.items():
            answer = ask(connection, statement)
            if (answer.tag or answer.error[0]) != expected or re.search("secret|zoe", str(answer)):
                pair.problems.append(f"{statement}\n  expected {expected}: {answer}")


def compare_failing_view(pair):
    """A hidden row makes the query of a view fail."""
    pair.on_both(lambda shop: shop.sql(
        "CREATE MATERIALIZED VIEW ratios AS SELECT tenant, sum(9 / amount) AS total FROM orders GROUP BY tenant",
        "CREATE POLICY own ON ratios USING (tenant = current_user)",
        "ALTER MATERIALIZED VIEW ratios ENABLE ROW LEVEL SECURITY",
        "GRANT SELECT ON ratios TO customers",
    ))
    pair.compare("SELECT * FROM ratios; SELECT * FROM ratios WHERE tenant = 'ann'; SELECT * FROM daybook.errors")
    pair.compare("SELECT * FROM daybook.views WHERE name = 'ratios'; SELECT * FROM daybook.stuck")


class Pair:
    """Both servers, and the problems that were found so far."""

    def __init__(self, shops, threads):
        self.shops = shops
        self.threads = threads
        self.problems = []
        self.counts = collections.Counter()
        self.on_both(Shop.fill)
        self.hidden_rows = {table: self.read_hidden_rows(table) for table in (*TABLES, "staff")}

    def on_both(self, function):
        return list(self.threads.map(function, self.shops))

    def compare(self, script, table=None, must_succeed=True):
        """Runs a script of two_servers/statements.py, which may change `table`."""
        if table:
            script = f"{script}; SELECT * FROM public.{table}".replace("{t}", table)
        statements = script.split("; ")

        for statement, alone, shared in zip(statements, *self.on_both(lambda shop: run_script(shop, statements, table))):
            self.expect_equal(statement, alone, shared)
            self.counts["failed" if alone.error else "succeeded"] += 1
            if statement.startswith("!") and (not alone.error or (must_succeed and alone.error[1].startswith("syntax error"))):
                self.problems.append(f"{statement}\n  was not refused: {alone}")
            elif must_succeed and alone.error and not statement.startswith(("!", "?")):
                self.problems.append(f"{statement}\n  has failed: {alone.error}")
        if table:
            self.expect_unchanged(table, script)

    def expect_equal(self, subject, alone, shared):
        if alone != shared:
            self.problems.append(f"{subject}\n  without other tenants: {alone}\n  with other tenants:    {shared}")

    def expect_unchanged(self, table, cause):
        rows = self.read_hidden_rows(table)
        if rows != self.hidden_rows[table]:
            self.problems.append(f"{cause}\n  has changed the rows of other tenants in {table}: {rows}")
            self.hidden_rows[table] = rows

    def read_hidden_rows(self, table):
        return self.shops[1].hidden_rows(table)

    def finish(self):
        for table in self.hidden_rows:
            self.expect_unchanged(table, "a statement")
        print(f"{self.counts.total()} statements, of which {self.counts['succeeded']} succeeded")
        assert not self.problems, "\n".join(["", *self.problems])
        assert 100 * self.counts["succeeded"] >= SUCCESSES_PERCENT_MIN * self.counts.total()


def run_script(shop, statements, table):
    answers = []
    for statement in statements:
        # The fixed width keeps the positions in errors equal.
        text = statement.replace("{lsn}", f"{shop.lsn():9}") if "{lsn}" in statement else statement
        answers.append(ask(shop.session, text.lstrip("!?")))

    shop.session.rollback()
    shop.session.execute("DISCARD ALL")
    if table:
        shop.reset_own_rows(table)
    return answers
