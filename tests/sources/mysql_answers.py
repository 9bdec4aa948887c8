"""The scenarios in which a query must have the answer that MySQL has, or a notice."""

import random

from harness import wait_until
from mysql_server import numbers

FAMILY = """
    CREATE TABLE countries (code VARCHAR(9) PRIMARY KEY);
    CREATE TABLE customers (country VARCHAR(9), id INT, boss INT, name TEXT, PRIMARY KEY (country, id), UNIQUE (id),
        FOREIGN KEY (country) REFERENCES countries (code) ON DELETE CASCADE ON UPDATE CASCADE,
        FOREIGN KEY (boss) REFERENCES customers (id) ON DELETE CASCADE);
    CREATE TABLE orders (id INT PRIMARY KEY, country VARCHAR(9), customer INT, agent INT, note BLOB,
        FOREIGN KEY (country, customer) REFERENCES customers (country, id) ON DELETE CASCADE ON UPDATE CASCADE,
        FOREIGN KEY (agent) REFERENCES customers (id) ON DELETE SET NULL ON UPDATE SET NULL);
    CREATE TABLE items (parent INT, weight FLOAT, FOREIGN KEY (parent) REFERENCES orders (id) ON DELETE CASCADE ON UPDATE CASCADE);
    INSERT INTO countries VALUES ('DE'), ('FR'), ('IT'), ('ES'), ('PL');
    INSERT INTO customers VALUES ('de', 1, NULL, 'Ann'), ('DÉ', 2, 1, 'Bob'), ('FR', 3, 2, 'Cy'), ('FR', 4, NULL, 'Di'), ('IT', 5, NULL, 'Ed'),
        ('ES', 6, NULL, 'Flo'), ('PL', 7, NULL, 'Gus'), ('PL', 8, NULL, 'Hal');
    INSERT INTO orders SELECT id, UPPER(country), id, IF(id = 8, 1, id + 1), X'00ff' FROM customers;
    INSERT INTO items SELECT id, 1.5 FROM orders, countries"""


class Answers:
    def notices(self, sql):
        return self.daybook.command("sql", "-c", sql).stderr

    def compare_family(self):
        self.compare("countries", "customers")
        self.compare("orders", columns="id, country, customer, agent, octet_length(note)")
        self.compare("items")

    def check_cascades(self):
        self.sql(FAMILY)
        self.create(format="avro", partitions=2, snapshot_chunk_rows=3)
        self.catch_up()
        self.daybook.sql("""CREATE MATERIALIZED VIEW orphans WITH (topic = 'orphans') AS
            SELECT count(*) AS n FROM cascades.items LEFT JOIN cascades.orders ON parent = id WHERE id IS NULL""")

        for change in ("UPDATE countries SET code = 'fr' WHERE code = 'FR'; UPDATE orders SET id = id + 100 WHERE id > 3",
                       "BEGIN; INSERT INTO items VALUES (1, 2.5); DELETE FROM countries WHERE code = 'DE'; COMMIT",
                       "UPDATE customers SET id = 50 WHERE id = 5; REPLACE INTO countries VALUES ('ES')"):
            self.sql(change)
            self.compare_family()
        # The source must find the rows in the topics.
        self.pause()
        self.sql("DELETE FROM customers WHERE id = 7; UPDATE countries SET code = 'PO' WHERE code = 'PL'")
        self.alter("RESUME")
        self.compare_family()
        assert len(changes := self.daybook.sql("SELECT value FROM records('orphans')")) == 1, changes

        for change in ("SET foreign_key_checks = 0; DELETE FROM countries WHERE code = 'IT'", "SET binlog_format = STATEMENT; DELETE FROM countries"):
            self.sql(change)
            self.compare_family()
        assert "NOTICE" not in self.notices("SELECT * FROM cascades.items")
        self.alter("SET (exclude_tables = 'cascades.countries')")
        wait_until(self.status, lambda: "foreign key" in self.notices("SELECT * FROM cascades.items"))

    def check_cascades_during_copies(self):
        def replace():
            parent = self.random.randrange(20)
            return f"""BEGIN; REPLACE INTO z VALUES ({parent}); INSERT INTO y VALUES ({parent}, {parent}), ({parent + 20}, {parent});
                INSERT INTO x SELECT id, id FROM y WHERE parent = {parent}; COMMIT"""

        self.sql(f"""CREATE TABLE z (id INT PRIMARY KEY) SELECT n id FROM {numbers(20)};
            CREATE TABLE y (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES z (id) ON DELETE CASCADE);
            CREATE TABLE x (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES y (id) ON DELETE CASCADE);
            INSERT INTO y SELECT n, n % 20 FROM {numbers(40)}; INSERT INTO x SELECT id, id FROM y""")
        with self.load(replace, 0.05, sessions=1):
            self.create(snapshot_chunk_rows=15)
            self.wait_for("streaming")
            rows = self.daybook.sql(f"VERIFY SOURCE {self.database} REPAIR")
            assert all(row["repaired"] == "0" for row in rows), rows
        self.compare("x", "y")

        # The deletions need several log entries.
        self.sql(f"INSERT INTO x SELECT n + 40, 0 FROM {numbers(3000)}; DELETE FROM z")
        self.compare("x", "y")

    def check_collations(self):
        collations = [self.default_collation, "utf8mb4_general_ci", "utf8mb4_unicode_ci", "utf8mb4_unicode_520_ci", "utf8mb4_bin", "latin1_swedish_ci"]
        characters = "aAáÄsSßeEÆ1 \t_%-" * 4 + "иЙйЁеσςΣ中日あアｱ😀😁\u0301\u0306"
        rng = random.Random(1)
        texts = ["".join(rng.choices(characters, k=rng.randrange(4))) for _ in range(200)]
        columns = ", ".join(f"c{at} VARCHAR(9) COLLATE {name}" for at, name in enumerate(collations))
        rows = ", ".join(f"({id}, {f'_utf8mb4 X{text.encode().hex()!r}, ' * len(collations)}{id % 3 + 1})" for id, text in enumerate(texts))
        self.sql(f"""CREATE TABLE t (id INT PRIMARY KEY, {columns}, size ENUM('small', 'Large', 'it''s')); SET sql_mode = ''; INSERT INTO t VALUES {rows};
            CREATE TABLE other (name TEXT COLLATE utf8mb4_turkish_ci)""")
        self.create()
        self.catch_up()

        queries = ["SELECT id FROM ^ ORDER BY @, id", "SELECT min(id) FROM ^ GROUP BY @ ORDER BY 1", "SELECT count(DISTINCT @) FROM ^",
                   "SELECT id FROM ^ WHERE @ LIKE 'a_%' OR @ LIKE '%\\%' OR @ IN ('SS', 'e ') OR upper(@) = 'a' ORDER BY id",
                   "SELECT count(*) FROM ^ a JOIN ^ b ON a.@ = b.@"]
        queries = [query.replace("@", f"c{at}") for query in queries for at in range(len(collations))]
        queries += ["SELECT id FROM ^ ORDER BY size, id", "SELECT max(size) FROM ^", "SELECT count(*) FROM ^ WHERE size = 'LARGE' OR size > 'm'",
                    "SELECT size FROM ^ GROUP BY size ORDER BY size", "SELECT count(*) FROM ^ WHERE c0 = c4 AND concat(c1, 'x') LIKE '%X'"]
        for query in queries:
            query = query.replace("^", "collations.t")
            expected, found = self.sql(query), [tuple(row.values()) for row in self.daybook.sql(query)]
            assert expected == found, f"{query}: {found!s:.300} instead of {expected!s:.300}"

        self.daybook.sql("CREATE MATERIALIZED VIEW sizes AS SELECT size, c0, count(*) AS n FROM collations.t WHERE c1 LIKE '%' GROUP BY size, c0")
        assert len(self.daybook.sql("SELECT n FROM sizes")) == len(self.sql("SELECT 1 FROM t GROUP BY size, c0"))
        assert "NOTICE" not in self.notices("SELECT count(*) FROM collations.t")
        assert "collation" in self.notices("SELECT count(*) FROM collations.other")

    def check_migration_during_copy(self):
        self.sql("CREATE TABLE t (id INT PRIMARY KEY, price DECIMAL(4, 2)); INSERT INTO t VALUES (1, 1.25)")

        # The copy opens its snapshot, and then waits for the lock.
        with self.connect() as locker:
            locker.cursor().execute("LOCK TABLES t WRITE")
            self.create()
            blocked = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%' AND INFO LIKE '%`t`%'"
            wait_until(self.status, lambda: self.sql(blocked))
            locker.cursor().execute("ALTER TABLE t MODIFY price DECIMAL(4, 1)")

        self.daybook.sql(f"WAIT FOR SOURCE {self.database} TIMEOUT 60000")
        self.compare("t")

    def check_harmless_alterations(self):
        def copies():
            return self.sql("SHOW GLOBAL STATUS LIKE 'Com_stmt_execute'")

        self.sql("""CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(9), state ENUM('new', 'paid'), price DECIMAL(4, 2));
            INSERT INTO t VALUES (1, 'a', 'paid', 1.25)""")
        self.create()
        self.catch_up()
        before = copies()
        self.sql("""ALTER TABLE t ADD note INT DEFAULT NULL; ALTER TABLE t MODIFY name VARCHAR(20), MODIFY id BIGINT;
            ALTER TABLE t CHANGE state state ENUM('sent', 'new', 'paid')""")
        self.compare("t")
        assert copies() == before and self.operations("t") == "r", self.operations("t")

        for change in ("ALTER TABLE t MODIFY price DECIMAL(4, 1); ALTER TABLE t MODIFY price DECIMAL(9, 2)", "ALTER TABLE t DROP name, ADD name VARCHAR(20)",
                       "ALTER TABLE t ADD n INT DEFAULT 5; ALTER TABLE t ALTER n DROP DEFAULT"):
            self.sql(change)
            self.compare("t", columns="id, name, price")
        self.compare("t", columns="n")
