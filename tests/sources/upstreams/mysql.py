"""The scenarios for MySQL and MariaDB. Each has a database and a source with its name."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import shutil
import threading
import time

import mysql_values
import psycopg
import pymysql
from harness import wait_until
from mysql_answers import Answers
from mysql_server import PASSWORD, MariaDbServer, MySqlServer, execute, numbers
from mysql_withholding import Withholding
from node import Daybook
from upstream import Upstream

ACCOUNTS = 100


class CapturedDatabase(Upstream):
    """The actions and comparisons that the scenarios share."""

    @contextlib.contextmanager
    def scenario(self, name):
        self.sql(f"CREATE DATABASE {name}; CREATE TABLE {name}.marks (id INT PRIMARY KEY)")
        self.database, self.marks = name, itertools.count()
        try:
            yield
        finally:
            self.daybook.cluster.settle()
            if self.status():
                self.alter("PAUSE")

    def create(self, **options):
        listed = ", ".join(f"{name} = '{value}'" for name, value in ({"connection": self.url()} | options).items())
        self.daybook.sql(f"CREATE SOURCE {self.database} FROM MYSQL ({listed}) FOR ALL TABLES")

    def refused(self, words, **options):
        try:
            self.create(**options)
        except psycopg.Error as error:
            assert words in str(error) and PASSWORD not in str(error), error
            return error.diag.message_hint
        raise AssertionError(f"the source was created with {options}")

    def alter(self, action):
        self.daybook.sql(f"ALTER SOURCE {self.database} {action}")

    def pause(self):
        self.alter("PAUSE")
        self.wait_for("paused")

    def status(self):
        return next(iter(self.daybook.sql(f"SELECT * FROM daybook.sources WHERE name = '{self.database}'")), None)

    def wait_for(self, state, reason=""):
        wait_until(self.status, lambda: (status := self.status())["state"] == state and reason in (status["reason"] or ""))

    def catch_up(self):
        mark = next(self.marks)
        self.sql(f"INSERT INTO marks VALUES ({mark})")
        wait_until(self.status, lambda: self.daybook.sql(f"SELECT id FROM {self.database}.marks WHERE id = {mark}"))
        self.wait_for("streaming")

    def rows(self, table, columns="*"):
        return [tuple(row.values()) for row in self.daybook.sql(f"SELECT {columns} FROM {self.database}.{table}")]

    def records(self, table):
        rows = self.daybook.sql(f"SELECT value FROM records('{self.database}.{self.database}.{table}') ORDER BY \"offset\"")
        return [row["value"] and json.loads(row["value"]) for row in rows]

    def operations(self, table):
        return "".join(record["op"] if record else "-" for record in self.records(table))

    def compare(self, *tables, columns="*"):
        self.catch_up()
        for table in tables:
            expected, found = collections.Counter(self.sql(f"SELECT {columns} FROM {table}")), collections.Counter(self.rows(table, columns))
            assert expected == found, f"{table} lacks {str(expected - found):.500} and has {str(found - expected):.500}"

    def create_types(self):
        """Returns a function that inserts all values with ids from its argument, and one that compares the table."""
        types, comparable, values = zip(*mysql_values.columns(self.random, isinstance(self, MariaDbServer)))
        self.sql(f"CREATE TABLE types (id INT PRIMARY KEY, {', '.join(f'c{at} {name}' for at, name in enumerate(types))})")
        rows = [*itertools.zip_longest(*values, fillvalue="NULL"), ["NULL"] * len(types)]

        def insert(first):
            listed = ", ".join(f"({id}, {', '.join(map(str, row))})" for id, row in enumerate(rows, first))
            self.sql(f"SET sql_mode = '', time_zone = '-08:00'; INSERT INTO types VALUES {listed}")

        def compare():
            selected = ", ".join(f"c{at} + 0e0" if name == "FLOAT" else f"c{at}" for at, name in enumerate(types))
            assert len(self.rows("types", "id")) == len(self.sql("SELECT id FROM types"))
            for id, *expected in self.sql(f"SELECT id, {selected} FROM types"):
                unfit = [at for at, value in enumerate(expected) if value and comparable[at] is mysql_values.moment and not mysql_values.moment(value)]
                [found] = self.rows(f"types WHERE id = {id}", ", ".join(f"NULL AS c{at}" if at in unfit else f"c{at}" for at in range(len(types))))
                for name, convert, *pair in zip(types, comparable, expected, found, strict=True):
                    left, right = (None if value is None else convert(value) for value in pair)
                    assert left == right, f"{name:.40}: {left!r:.300} became {right!r:.300}"

        return insert, compare

    @contextlib.contextmanager
    def load(self, statements, pause_s=0.01, sessions=2):
        """Runs the result of `statements` repeatedly in several sessions, which outlast kills of the server."""
        def write():
            while not ends.wait(0.05):
                with contextlib.suppress(pymysql.OperationalError), self.connect() as connection:
                    while not ends.wait(pause_s):
                        execute(connection, statements())
                        commits.release()

        ends, commits = threading.Event(), threading.Semaphore(0)
        with concurrent.futures.ThreadPoolExecutor(sessions) as pool:
            writers = [pool.submit(write) for _ in range(sessions)]
            try:
                wait_until("a commit of the load", lambda: commits.acquire(blocking=False))
                yield
            finally:
                ends.set()
        for writer in writers:
            writer.result()


class Scenarios(Answers, Withholding, CapturedDatabase):
    long_scenarios = ("lost_transactions",)

    def check_all_types(self):
        insert, compare = self.create_types()
        insert(0)
        self.create()
        self.wait_for("streaming")
        insert(100)
        self.catch_up()
        compare()

        copied, logged = ([record["after"] for record in self.records("types") if record["op"] == op] for op in "rc")
        for one, other in zip(copied, logged, strict=True):
            assert not (different := {name: (value, other[name]) for name, value in one.items() if name != "id" and value != other[name]}), different

    def check_character_sets(self):
        """Each row has all characters of the first plane that its character set has, and some others."""
        names = [name for name, *_ in self.sql("SHOW CHARACTER SET") if name != "binary"]
        text = "".join(map(chr, [*range(1, 0xD800), *range(0xE000, 0x10000), *range(0x10000, 0x110000, 4099)]))
        self.sql(f"CREATE TABLE texts (id SERIAL, {', '.join(f'c_{name} MEDIUMTEXT CHARSET {name}' for name in names)})")
        insert = f"SET sql_mode = '', @text = _utf8mb4 X'{text.encode().hex()}'" + "".join(
            f"; INSERT INTO texts (c_{name}) VALUES (REPLACE(CONVERT(@text USING {name}), '?', ''))" for name in names)

        self.sql(insert)
        self.create()
        self.catch_up()
        self.sql(insert)
        self.compare("texts")

    def check_record_format(self):
        self.sql("""CREATE TABLE users (id INT PRIMARY KEY, email TEXT, n INT, omitted INT); INSERT INTO users VALUES (1, 'private', 1, 1);
            CREATE TABLE outbox (id BINARY(16) PRIMARY KEY, aggregatetype TEXT, aggregateid INT, type TEXT, payload JSON);
            INSERT INTO outbox VALUES (X'fe', 'order', 7, 'Placed', '{"n": 1}')""")
        self.create(tables="*.*, record_format.users (email, n)", mask="record_format.users.email", outbox="record_format.outbox")
        self.catch_up()
        self.sql("""BEGIN; UPDATE users SET n = 2; UPDATE users SET id = 2; COMMIT; TRUNCATE users;
            BEGIN; INSERT INTO outbox VALUES (X'ff', 'order', 7, 'Paid', '{"n": 2}'); DELETE FROM outbox; COMMIT""")
        self.compare("users")

        _, update, _, _, create, _ = self.records("users")
        assert self.operations("users") == "rud-ct"
        assert (update["before"], update["after"]) == ({"id": 1, "email": "****", "n": 1}, {"id": 1, "email": "****", "n": 2}), update
        assert create["transaction"] == {"id": update["source"]["gtid"], "total_order": 3, "data_collection_order": 3}, create
        events = json.loads(self.daybook.member.get("/streams/order-7"))["events"]
        assert [(event["type"], event["data"]) for event in events] == [("Placed", {"n": 1}), ("Paid", {"n": 2})], events

        self.sql("INSERT INTO users (id, email) VALUES (3, 'private'); ALTER TABLE users RENAME COLUMN email TO mail; UPDATE users SET n = 1")
        self.alter("SET (tables = '*.*', mask = 'record_format.users.mail')")
        self.compare("users", columns="id, n")
        assert "private" not in str(self.records("users"))

    def check_registered_schemas(self):
        insert, compare = self.create_types()
        insert(0)
        self.create(format="avro")
        self.catch_up()
        insert(100)
        self.catch_up()
        compare()

    def check_stopped_tables(self):
        def stopped():
            rows = self.daybook.sql(f"SELECT * FROM daybook.source_tables WHERE source = '{self.database}' AND reason IS NOT NULL")
            return sorted(row["table"] for row in rows)

        def refuse_records(refuses):
            self.daybook.command("topic", "alter", f"{self.database}.{self.database}.t", "--config", f"daybook.key.schema.validation={refuses}")

        self.sql("""CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 1), (2, 2); CREATE TABLE typed (id INT PRIMARY KEY, n INT);
            INSERT INTO typed VALUES (1, 1); CREATE TABLE plain (n INT) ENGINE MyISAM""")
        self.create(format="avro")
        self.compare("t", "typed")
        assert stopped() == ["plain"], stopped()

        refuse_records("true")
        self.pause()
        self.alter("SET (exclude_tables = '*.pl*')")
        self.alter("RESUME")
        self.sql("DELETE FROM t WHERE id = 1; UPDATE t SET n = 7; ALTER TABLE typed MODIFY n DECIMAL(9, 2); UPDATE typed SET n = 1.5")
        wait_until(stopped, lambda: stopped() == ["t"])
        self.compare("typed")
        assert 'daybook_source_stopped_tables{source="stopped_tables"} 1' in self.daybook.member.get("/metrics")
        assert "daybook.key.schema.validation" in self.status()["warnings"], self.status()

        refuse_records("false")
        wait_until(stopped, lambda: not stopped())
        self.compare("t")

    def check_kinds_of_keys(self):
        texts = "ELT(n + 1, 'a', 'B', 'ä1', '''', 'Z', '', 'c')"
        keys = [("VARCHAR(9) CHARSET latin1 COLLATE latin1_german1_ci", texts), ("CHAR(9) CHARSET utf16", texts), ("BINARY(4)", texts),
                ("BIGINT UNSIGNED", "18446744073709551615 - n"), ("DECIMAL(40,30)", "-1 + n * 0.000000000000000000000000000001"), ("FLOAT", "n / 10"),
                ("TIMESTAMP(6)", "'2026-01-31' + INTERVAL n MICROSECOND"), ("TIME", "n - 3"), ("ENUM('z', 'y', 'x', 'a', 'b', 'c', 'd')", "n + 1")]
        tables = [(f"{name}, PRIMARY KEY (k, part)", value) for name, value in keys]
        tables += [("TEXT, PRIMARY KEY (k(3), part)", texts), ("INT NOT NULL, UNIQUE (k, part)", "n"), ("INT, PRIMARY KEY (part, k DESC)", "n"),
                   ("INT, twice INT AS (n * 2) VIRTUAL, thrice INT AS (n * 3) STORED, hidden INT INVISIBLE DEFAULT 1", "0"), (self.hidden_index, "NULL")]
        names = [f"t{number}" for number in range(len(tables))]
        for name, (definition, value) in zip(names, tables):
            self.sql(f"""CREATE TABLE {name} (part INT NOT NULL, n INT, k {definition});
                INSERT INTO {name} (part, n, k) SELECT part, n, {value} FROM {numbers(7)}, (SELECT 1 part UNION SELECT 2) parts""")

        self.create(snapshot_chunk_rows=3)
        self.catch_up()
        self.sql("".join(f"UPDATE {name} SET n = 9 WHERE n = 1; DELETE FROM {name} WHERE n = 2;" for name in names))
        self.compare(*names, columns="part, n")
        for name in names:
            records = [record for record in self.records(name) if record]
            assert "".join(record["op"] for record in records) == "r" * 14 + "uudd", name
            assert all(change["before"] in [row["after"] for row in records[:14]] for change in records[14:]), records

    def check_copy_under_load(self):
        self.sql(f"""CREATE TABLE keyed (id INT PRIMARY KEY, n INT); INSERT INTO keyed SELECT n, 0 FROM {numbers(60)};
            CREATE TABLE keyless AS SELECT * FROM keyed; GRANT LOCK TABLES ON copy_under_load.* TO capture; FLUSH BINARY LOGS""")
        with self.load(lambda: "BEGIN; UPDATE keyed SET n = n + 1 WHERE RAND() < 0.2; INSERT INTO keyless VALUES (1, 1); COMMIT", 0.002):
            self.create(snapshot_chunk_rows=2)
            self.wait_for("streaming")
        self.compare("keyed", "keyless")

        # A copied row is neither older nor newer than the changes around it.
        rows = {}
        for record in self.records("keyed"):
            before, after = record["before"] or record["after"], record["after"]
            assert rows.get(after["id"], before) == before, record
            rows[after["id"]] = after

    def check_waiting_and_verifying(self):
        self.sql(f"CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t SELECT n, 0 FROM {numbers(50)}")
        self.create(heartbeat_interval_ms=3600000, snapshot_chunk_rows=10)
        for n in range(1, 4):
            self.sql(f"UPDATE t SET n = {n}; FLUSH BINARY LOGS" if n == 2 else f"UPDATE t SET n = {n}")
            query = f"SELECT 'n=' || min(n) AS least FROM {self.database}.t"
            assert f"n={n}" in self.daybook.command("sql", "--token", "sources", "-c", f"SET daybook.wait_ms = '2min'; {query}").stdout

        def verify(words=""):
            [row] = self.daybook.sql(f"VERIFY SOURCE {self.database} TABLE {self.database}.t {words}")
            return [row[column] for column in ["missing", "different", "extra", "repaired", "problem"]]

        with self.load(lambda: "UPDATE t SET n = n + 1 WHERE RAND() < 0.2", 0.002, sessions=1):
            assert verify() == ["0", "0", "0", "0", None]
        self.sql("SET sql_log_bin = 0; DELETE FROM t WHERE id = 1; UPDATE t SET n = -1 WHERE id = 2; INSERT INTO t VALUES (99, 0); SET sql_log_bin = 1")
        assert (verify(), verify("REPAIR")) == (["1", "1", "1", "0", None], ["1", "1", "1", "3", None])
        self.compare("t")

    def check_outbox_during_copy(self):
        """The stream is longer than the part in which a repeated id is recognized."""
        def insert(first, count):
            self.sql("INSERT INTO outbox VALUES " + ", ".join(f"({n}, 'parcel', '1', '{n}', '{{}}')" for n in range(first, first + count)))

        def compare():
            self.catch_up()
            found = [int(row["type"]) for row in self.daybook.sql("SELECT type FROM events('parcel') ORDER BY version")]
            assert found == list(range(610)), f"{len(found)} events, beginning with {found[:12]}"

        self.sql(f"""CREATE TABLE outbox (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload TEXT);
            CREATE TABLE large (id INT PRIMARY KEY) SELECT n id FROM {numbers(300)}""")
        insert(0, 10)
        self.create(outbox=f"{self.database}.outbox", tables=f"{self.database}.*", snapshot_chunk_rows=3)
        insert(10, 600)
        compare()

        self.sql("ALTER TABLE outbox MODIFY id BIGINT")
        compare()

    def check_altered_tables(self):
        self.sql("CREATE TABLE t (id INT PRIMARY KEY, a DECIMAL(4,2), b INT); INSERT INTO t VALUES (1, 1.25, 1), (2, 2.75, 2), (30, 3, 3)")
        self.create()
        self.catch_up()
        self.sql("""CREATE USER other; ALTER USER other IDENTIFIED BY 'a''b'; CREATE VIEW v AS SELECT 1; CREATE PROCEDURE p() TRUNCATE t;
            OPTIMIZE TABLE t; FLUSH PRIVILEGES; ALTER TABLE t ADD c INT, ADD INDEX (b); UPDATE t SET c = 1 WHERE id = 1""")
        self.compare("t")
        assert self.operations("t") == "rrru"

        for change in ("ALTER TABLE t ADD d INT NOT NULL DEFAULT 7 FIRST", "ALTER TABLE t MODIFY a DECIMAL(4,1), DROP b",
                       "ALTER TABLE t RENAME COLUMN a TO e", "ALTER TABLE t MODIFY id DECIMAL(9,1)", "ALTER TABLE t MODIFY id INT, DROP PRIMARY KEY",
                       "ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2", "ALTER TABLE t TRUNCATE PARTITION p1",
                       "CREATE TABLE shadow (id INT PRIMARY KEY) SELECT 5 id, 6 c; RENAME TABLE t TO gone, shadow TO t; DROP TABLE gone"):
            self.sql(f"{change}; UPDATE t SET c = id LIMIT 1")
            self.compare("t")

        self.pause()
        self.sql("UPDATE t SET c = 9; ALTER TABLE t ADD f TEXT FIRST; INSERT INTO t VALUES ('f', 8, 8); ALTER TABLE t DROP c; FLUSH BINARY LOGS")
        self.alter("RESUME")
        self.wait_for("streaming")
        self.compare("t")

    def check_differences(self):
        self.sql(f"""CREATE TABLE t (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id) (PARTITION old VALUES LESS THAN (2), PARTITION new VALUES LESS THAN MAXVALUE);
            INSERT INTO t SELECT n, 1 FROM {numbers(6)}; CREATE TABLE keyless AS SELECT n FROM t""")
        self.create(snapshot_chunk_rows=2, tombstones="false")
        self.compare("t", "keyless")
        self.daybook.sql(f"CREATE MATERIALIZED VIEW {self.database}.total WITH (topic = '{self.database}.total') AS SELECT sum(n) AS total FROM {self.database}.t")

        def totals():
            rows = self.daybook.sql(f"SELECT value FROM records('{self.database}.total') WHERE value IS NOT NULL")
            return {json.loads(row["value"])["total"] for row in rows}

        # The changelog creates its topic in the background.
        wait_until("the topic", lambda: self.daybook.sql(f"SELECT name FROM daybook.topics WHERE name = '{self.database}.total'"))
        wait_until(totals, lambda: totals() == {6})
        self.pause()
        self.sql("""ALTER TABLE t DROP PARTITION old; UPDATE t SET n = 11 WHERE id = 3;
            CREATE TABLE shadow AS SELECT * FROM keyless LIMIT 5; RENAME TABLE keyless TO gone, shadow TO keyless; DROP TABLE gone""")
        self.alter("RESUME")
        self.compare("t", "keyless")
        assert (self.operations("t"), self.operations("keyless")) == ("rrrrrrddr", "rrrrrrd"), self.records("t")
        wait_until(totals, lambda: totals() == {6, 14})

    def check_xa(self):
        def prepare(id):
            self.sql(f"XA START 'x{id}', 'ÿ', 7; INSERT INTO t VALUES ({id}); XA END 'x{id}', 'ÿ', 7; XA PREPARE 'x{id}', 'ÿ', 7")

        self.sql("CREATE TABLE t (id INT PRIMARY KEY)")
        prepare(1)
        self.create()
        self.catch_up()
        self.sql("XA COMMIT 'x1', 'ÿ', 7")
        self.compare("t")

        for id in (2, 3, 4):
            prepare(id)
        self.sql("XA START 'y'; INSERT INTO t VALUES (5); XA END 'y'; XA COMMIT 'y' ONE PHASE")
        self.compare("t")
        for end in ("COMMIT 'x3'", "ROLLBACK 'x2'", "COMMIT 'x4'"):
            self.pause()
            self.alter("RESUME")
            self.sql(f"XA {end}, 'ÿ', 7")
            self.compare("t")
        assert self.operations("t") == "rccc", self.operations("t")

    def check_large_transactions(self):
        self.sql("CREATE TABLE t (id INT PRIMARY KEY, note LONGTEXT); INSERT INTO t VALUES (-1, '')")
        self.create()
        self.catch_up()
        rows = 100_000 if self.long else 6000
        self.sql(f"""SET {self.compression} = ON; TRUNCATE /* {'long ' * 100} */ t; INSERT INTO t SELECT n, MD5(n) FROM {numbers(rows)};
            SET {self.compression} = OFF""")
        assert wait_until(self.status, lambda: int(self.rows("t WHERE id >= 0", "count(*)")[0][0])) == rows

        # Above the size of one packet.
        self.sql(f"INSERT INTO t VALUES (-2, REPEAT('x', {17 << 20 if self.long else 2 << 20}))")
        self.compare("t", columns="count(*), sum(length(note))")

    def check_omitted_rows(self):
        self.sql("""CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3); CREATE TABLE plain (n INT) ENGINE MyISAM;
            CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE); INSERT INTO child VALUES (1), (2)""")
        self.create()
        self.catch_up()
        self.sql("BEGIN; UPDATE t SET n = 0 WHERE id = 1; SAVEPOINT s; DELETE FROM t; CREATE TEMPORARY TABLE kept (n INT); ROLLBACK TO s; COMMIT")
        self.compare("t")
        assert self.operations("t") == "rrru"

        for change in ("SET binlog_row_image = MINIMAL; UPDATE t SET n = 7", "SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 1"):
            self.sql(change)
            self.compare("t")
        assert all(words in self.status()["warnings"] for words in ("MyISAM", "binlog_format")), self.status()
        self.compare("child")

    def check_refusals(self):
        self.sql("SET GLOBAL binlog_row_metadata = MINIMAL, GLOBAL binlog_row_image = NOBLOB, GLOBAL binlog_format = MIXED")
        self.sql(self.refused("binlog_row_metadata is 'MINIMAL'").partition(" Then")[0])
        self.refused("without its database", tables="marks")
        self.refused("condition", tables="refusals.marks WHERE (id > 0)")
        self.refused("missing", mask="refusals.marks.missing")
        self.refused("Access denied", password="wrong")

        self.sql(f"CREATE USER secure IDENTIFIED BY '{PASSWORD}' REQUIRE X509; GRANT SELECT, REPLICATION CLIENT ON *.* TO secure")
        secure = {"connection": self.url("secure"), "tls_certificate_file": "client.pem", "tls_key_file": "client.key"}
        self.refused("Access denied", connection=self.url("secure"), tls="require")
        self.refused("certificate", tls_ca_file="other-ca.pem", **secure)
        self.refused("certificate", tls="verify", **secure)
        # This address reaches the server, but gets the rule for other machines.
        remote = secure | {"connection": secure["connection"].replace("127.0.0.1", "0.0.0.0")}
        self.refused("tls_verify = false", **remote)
        self.refused("GRANT", tls_verify="false", **remote)
        self.sql(self.refused("GRANT", tls_ca_file="ca.pem", **secure))
        self.create(tls_ca_file="ca.pem", **secure)
        self.compare("marks")

    def check_purged_binlog(self):
        self.create(heartbeat_interval_ms=100, tls="disable")
        self.catch_up()
        position = self.status()["upstream_position"]
        self.sql("CREATE DATABASE unrelated")
        wait_until(self.status, lambda: self.status()["upstream_position"] != position)
        self.pause()
        self.purge()
        self.alter("RESUME")
        self.compare("marks")

        self.pause()
        self.sql("DELETE FROM marks")
        self.purge()
        self.alter("RESUME")
        self.compare("marks")
        assert "purged" in self.status()["warnings"]

    def check_restore(self):
        """The restored server has used the GTID of the lost transaction again when the source connects."""
        data, backup = self.directory / "data", self.directory / "backup"
        self.sql("CREATE TABLE t (n INT PRIMARY KEY)")
        self.kill()
        shutil.copytree(data, backup)
        self.start()
        self.sql("INSERT INTO t VALUES (1)")
        self.create()
        self.wait_for("streaming")
        self.pause()

        self.kill()
        shutil.rmtree(data)
        backup.rename(data)
        self.start()
        self.sql("INSERT INTO t VALUES (2); INSERT INTO t VALUES (3)")
        self.alter("RESUME")
        self.compare("t")
        assert "was restored" in self.status()["warnings"]

    def check_kills(self):
        def transfer():
            one, other = sorted(self.random.sample(range(ACCOUNTS), 2))
            amount = self.random.randrange(1, 100)
            return f"""BEGIN; UPDATE accounts SET balance = balance - {amount} WHERE id = {one}; INSERT INTO ledger VALUES ({amount});
                UPDATE savings SET balance = balance + {amount} WHERE id = {other}; COMMIT"""

        insert_types, compare_types = self.create_types()
        self.sql(f"""CREATE TABLE accounts (id INT PRIMARY KEY) SELECT n id, 1000 balance FROM {numbers(ACCOUNTS)};
            CREATE TABLE savings (id INT PRIMARY KEY) SELECT * FROM accounts; CREATE TABLE ledger (amount INT);
            CREATE TABLE slow (id INT PRIMARY KEY) SELECT n id FROM {numbers(300)}""")
        self.create(snapshot_chunk_rows=2)
        self.daybook.member.kill()
        self.daybook.cluster.settle()
        self.catch_up()
        self.daybook.sql("""CREATE MATERIALIZED VIEW total WITH (topic = 'totals') AS
            SELECT sum(balance) AS total FROM (SELECT balance FROM kills.accounts UNION ALL SELECT balance FROM kills.savings) both_tables""")

        with self.load(transfer, 0.05):
            for turn in range(30 if self.long else 1):
                self.wait_for("streaming")
                insert_types(turn * 100)
                # The pauses vary the moments of the kills.
                time.sleep(self.random.random() / 5)
                self.daybook.member.kill()
                self.daybook.cluster.settle()
                self.wait_for("streaming")
                time.sleep(self.random.random() / 5)
                self.kill()
                self.start()
        self.compare("accounts", "savings", "ledger", "slow")
        compare_types()

        assert self.operations("slow") == "r" * 300 and self.operations("accounts").count("u") == len(self.rows("ledger")) > 0
        assert self.daybook.sql("SELECT * FROM total") == [{"total": str(2000 * ACCOUNTS)}]
        assert len(changes := self.daybook.sql("SELECT value FROM records('totals')")) == 1, changes

    def check_failover(self):
        """First Daybook's leader fails, then the primary. The replica has other files, and is behind at first."""
        self.sql("CREATE TABLE t (n INT)")
        self.kill()
        replica = type(self)(self.directory / "replica", self.certificates)
        shutil.copytree(self.directory / "data", replica.directory / "data", ignore=shutil.ignore_patterns("auto.cnf"))
        self.start()
        if self.long:
            self.daybook.cluster.stop()
            self.daybook = Daybook(self.directory / "cluster", {}, 3)

        try:
            replica.start("--read-only")
            self.create()
            self.catch_up()
            with self.load(lambda: "INSERT INTO t VALUES (1)", 0.05):
                self.daybook.cluster.settle()[0].kill()
                self.daybook.cluster.settle()
                self.catch_up()

            replica.database = self.database
            self.alter(f"SET (connection = '{replica.url()}')")
            self.wait_for("retrying", "lacks transactions")
            self.sql("INSERT INTO t VALUES (2)")
            replica.replicate_from(self)
            wait_until("the replica has caught up", lambda: replica.sql("SELECT n FROM t WHERE n = 2"))
        finally:
            self.kill()
            self.directory, self.port, self.processes = replica.directory, replica.port, replica.processes

        self.sql("STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF; INSERT INTO t VALUES (3)")
        self.compare("t")
        assert set(self.operations("t")) == {"c"} and "comparison" not in (self.status()["warnings"] or "")

    def check_lost_transactions(self):
        """A lagging replica is promoted, and the outbox loses no event. Then the address leads to another database."""
        def write(server, n):
            server.sql(f"INSERT INTO t VALUES ({n}); INSERT INTO outbox VALUES ({n}, 'crate', '1', '{n}', '{{}}'); DELETE FROM outbox")

        schema = "CREATE TABLE t (n INT PRIMARY KEY); CREATE TABLE outbox (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload TEXT)"
        self.sql(schema)
        self.kill()
        replica = type(self)(self.directory / "lagging", self.certificates)
        shutil.copytree(self.directory / "data", replica.directory / "data", ignore=shutil.ignore_patterns("auto.cnf"))
        self.start()
        try:
            replica.database = self.database
            replica.start("--read-only")
            url = self.url().replace("@", f"@127.0.0.1:{replica.port},")
            self.create(connection=url, outbox=f"{self.database}.outbox", tables=f"{self.database}.*")
            write(self, 1)
            self.catch_up()
            for n in range(2, 6):
                write(replica, n)
        finally:
            self.kill()
            self.directory, self.port, self.processes = replica.directory, replica.port, replica.processes

        self.wait_for("retrying", "read-only")
        self.sql("SET GLOBAL read_only = OFF")
        self.compare("t")
        assert "lacks transactions" in self.status()["warnings"]
        assert [row["type"] for row in self.daybook.sql("SELECT type FROM events('crate') ORDER BY version")] == list("12345")

        self.pause()
        self.kill()
        shutil.rmtree(self.directory / "data")
        name, self.database = self.database, None
        self.start()
        self.sql(f"CREATE DATABASE {name}; CREATE TABLE {name}.marks (id INT PRIMARY KEY)")
        self.database = name
        self.sql(schema)
        self.alter("RESUME")
        self.wait_for("stopped", "another database")
        assert len(self.rows("t")) == 4
        self.daybook.sql(self.status()["remedy"].partition(" run ")[2])
        self.compare("t")

    def check_other_gtids(self):
        """This is last, because a server keeps its tags."""
        self.sql("CREATE TABLE t (n INT)")
        self.create()
        self.catch_up()
        for purges in (False, True):
            self.sql(f"SET {self.other_gtids}; INSERT INTO t VALUES (1)")
            self.catch_up()
            self.pause()
            if purges:
                self.purge()
            self.alter("RESUME")
        self.compare("t")


class MySql(MySqlServer, Scenarios):
    name = "mysql"
    default_collation = "utf8mb4_0900_ai_ci"
    compression = "binlog_transaction_compression"
    hidden_index = "INT, INDEX ((n + 1))"
    other_gtids = "gtid_next = 'AUTOMATIC:maintenance'"

    def check_busy_table_without_key(self):
        """With slow commits that overlap, a snapshot can be placed only under a lock."""
        def has_locked():
            self.alter(f"COPY TABLE {self.database}.t")
            self.catch_up()
            return self.sql("SHOW GLOBAL STATUS LIKE 'Com_unlock_tables'")[0][1] != "0"

        self.sql(f"CREATE TABLE t (n INT); GRANT LOCK TABLES ON {self.database}.* TO capture; SET GLOBAL binlog_group_commit_sync_delay = 10000")
        with self.load(lambda: "INSERT INTO t VALUES (1);" * 25, 0, sessions=6):
            self.create()
            wait_until("a lock", has_locked)
        self.sql("SET GLOBAL binlog_group_commit_sync_delay = 0")
        self.compare("t")


class MariaDb(MariaDbServer, Scenarios):
    name = "mariadb"
    default_collation = "utf8mb4_uca1400_ai_ci"
    compression = "GLOBAL log_bin_compress"
    hidden_index = "TEXT, UNIQUE (k)"
    other_gtids = "gtid_domain_id = 7"
