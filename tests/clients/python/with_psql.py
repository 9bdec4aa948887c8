"""psql: interactive commands and scripts."""

import os
import signal
import subprocess
import time

from scenario import PATIENCE_S, equal, main, scenario, that
from sql_orders import ORDERS, Orders


class Store(Orders):
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.words = ["psql", "-X", "-h", self.host(), "-p", str(self.port()), "-U", "ann", "-d", "daybook", "-v", "ON_ERROR_STOP=1"]

    def close(self):
        pass

    def psql(self, *words, text=None, status=0):
        """Standard output followed by standard error."""
        environment = os.environ | {"PGOPTIONS": f"-c daybook.token={self.token}" if self.token else "", "PAGER": "cat", "LC_ALL": "C.UTF-8"}
        ran = subprocess.run([*self.words, *words], input=text, capture_output=True, text=True, timeout=PATIENCE_S, env=environment)
        equal(status, ran.returncode, f"status of {words}: {ran.stdout[-500:]} {ran.stderr[-500:]}")
        return ran.stdout + ran.stderr

    def made(self):
        self.create(lambda text: self.psql("-qc", text), ORDERS[:20])
        self.psql("-qc", f"CREATE VIEW paid_{self.name} AS SELECT id FROM {self.name} WHERE paid",
                  "-c", f"CREATE MATERIALIZED VIEW spend_{self.name} AS SELECT customer, sum(amount) AS total FROM {self.name} GROUP BY customer")
        return self.name


@scenario
def output(store):
    name = store.made()
    query = f"SELECT id, customer, amount, paid FROM {name} WHERE id < 3 ORDER BY id"
    equal(" id | customer | amount | paid \n----+----------+--------+------\n  1 | bob      |   1.50 | f\n  2 | çelik    |   2.50 | t\n(2 rows)\n\n",
          store.psql("-c", query), "aligned")
    equal("id,customer,amount,paid\n1,bob,1.50,f\n2,çelik,2.50,t\n", store.psql("--csv", "-c", query), "csv")
    equal("1|bob\n2|çelik\n", store.psql("-At", text=f"SELECT id, customer FROM {name} WHERE id < 3 ORDER BY id;\n"), "from standard input")
    equal("20\n", store.psql("-At", "-v", "FETCH_COUNT=7", "-c", f"SELECT count(*) FROM {name}"), "by a cursor")
    equal([str(order["id"]) for order in ORDERS[:20]],
          store.psql("-At", "-v", "FETCH_COUNT=7", text=f"SELECT id FROM {name} ORDER BY id;").split(), "rows by a cursor")
    equal("1\tbob\n", store.psql("-c", f"COPY (SELECT id, customer FROM {name} WHERE id = 1) TO STDOUT"), "copy")
    equal("2\n", store.psql("-At", text=f"SELECT id AS chosen FROM {name} WHERE id = 2 \\gset\nSELECT :chosen;\n"), "a variable")


def tell(store, commands):
    for command, words in commands.items():
        answer = store.psql("-c", command)
        that("ERROR" not in answer, f"{command}: {answer}")
        for word in words:
            that(word in answer, f"{command}: {word} is missing in {answer}")


@scenario
def commands(store):
    name = store.made()
    tell(store, {
        "\\d": [name, f"paid_{name}", f"spend_{name}"], "\\dt": [name], "\\dv": [f"paid_{name}"], "\\dm": [f"spend_{name}"],
        "\\dn": ["public"], "\\l": ["daybook"], "\\du": ["ann"], "\\df lower": [],
    })


@scenario
def rights(store):
    name = store.made()
    tell(store, {f"CREATE ROLE r{name}; CREATE ROLE m{name} IN ROLE r{name}; GRANT SELECT ON {name} TO r{name}": []})
    tell(store, {f"\\du m{name}": ["Cannot login", f"{{r{name}}}"], f"\\dp {name}": [f"r{name}=r/ann"]})


@scenario
def descriptions(store):
    name = store.made()
    tell(store, {
        "\\dT": [], "\\di": [], "\\ds": [], "\\dx": [], "\\dp": [],
        f"\\d {name}": ["customer", "text", "numeric(18,2)", "bigint", "boolean", "timestamp with time zone"],
        f"\\d+ {name}": ["customer", "extended"], f"\\d+ paid_{name}": ["SELECT"], f"\\d spend_{name}": ["total"], f"\\sv paid_{name}": ["SELECT"], "\\conninfo": ["daybook", "ann"],
        "\\encoding": ["UTF8"], "\\dconfig TimeZone": [],
    })


@scenario
def refusals(store):
    answer = store.psql("-c", "SELECT id FROM nowhere_at_all", status=1)
    that('ERROR:  relation "nowhere_at_all" does not exist\nLINE 1: SELECT id FROM nowhere_at_all\n                       ^' in answer, answer)
    answer = store.psql("-At", text="SELECT 1;\nSELEC 2;\nSELECT 3;\n", status=3)
    that(answer.startswith("1\n") and "syntax error" in answer and "\n3\n" not in answer, answer)
    answer = store.psql("-c", "\\set VERBOSITY verbose", "-c", "SELECT 1/0", status=1)
    that("22012" in answer, answer)


@scenario
def interrupt(store):
    name = store.made()
    process = subprocess.Popen([*store.words, "-c", f"SUBSCRIBE (SELECT id FROM {name})"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    time.sleep(0.5)
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=PATIENCE_S)
    that("canceling statement due to user request" in errors, f"want its cancellation, got {errors}")


@scenario
def four_statements(store):
    name = store.name
    text = f"""CREATE TABLE {name} (id int PRIMARY KEY, product text, amount numeric);
               CREATE MATERIALIZED VIEW revenue_{name} AS SELECT product, sum(amount) FROM {name} GROUP BY product;
               INSERT INTO {name} VALUES (1, 'tea', 4.50), (2, 'cake', 3.00), (3, 'tea', 2.25);
               SELECT * FROM revenue_{name} ORDER BY product"""
    equal("cake|3.00\ntea|6.75\n", store.psql("-Atqc", text), "the example of the README")
    equal('1|{"id":1,"product":"tea","amount":4.50}\n', store.psql("-Atc", f"SELECT key, value FROM records('{name}') LIMIT 1"), "a record")


@scenario
def copy_from(store):
    name = store.name
    store.psql("-c", f"CREATE TABLE {name} (id int PRIMARY KEY, note text, n int DEFAULT 2)")
    copy = f"\\copy {name} (id, note) FROM pstdin CSV HEADER"
    lines = "id,note\n" + "".join(f'{number},"a, b"\n' for number in range(30000))
    for last, message in [("x,y\n", "line 30002, column id"), ("7,y\n", "line 30002: Key (id)=(7)"), ("1\n", "line 30002")]:
        answer = store.psql("-c", copy, text=lines + last, status=1)
        that(message in answer, answer)

    equal("COPY 30000\n", store.psql("-c", copy, text=lines), "the failed attempts left no rows")
    equal("60000|a, b\n", store.psql("-Atc", f"SELECT sum(n), min(note) FROM {name}"), "the rows")


main(Store)
