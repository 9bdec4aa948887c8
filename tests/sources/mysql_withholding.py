"""Scenarios for MySQL and MariaDB in which values that begin with `hidden` must reach no topic."""

from harness import wait_until
from mysql_server import PASSWORD, execute


class Withholding:
    """Needs the methods of CapturedDatabase."""

    def waiting(self):
        rows = self.daybook.sql(f"SELECT * FROM daybook.source_tables WHERE source = '{self.database}' AND reason IS NOT NULL")
        return {row["table"]: row["remedy"] for row in rows}

    def topics_without_hidden_values(self):
        names = [row["name"] for row in self.daybook.sql(f"SELECT name FROM daybook.topics WHERE name LIKE '{self.database}.%'")]
        for name in names:
            assert not (found := self.daybook.sql(f"SELECT value FROM records('{name}') WHERE strpos(concat(key, value), 'hidden') > 0")), found
        return sorted(name.split(".", 2)[2] for name in names)

    def check_masks_in_migrations(self):
        self.sql("""CREATE TABLE users (id INT PRIMARY KEY, email TEXT, n INT); INSERT INTO users VALUES (1, 'hidden', 1);
            CREATE TABLE old (id INT PRIMARY KEY, card TEXT); CREATE TABLE pay LIKE old; ALTER TABLE pay PARTITION BY HASH (id);
            INSERT INTO pay VALUES (1, 'hidden')""")
        self.create(mask=f"{self.database}.users.email, {self.database}.pay.card")
        self.catch_up()

        # As gh-ost does it, while the source follows.
        for step in ("CREATE TABLE _users_gho LIKE users; ALTER TABLE _users_gho CHANGE email mail TEXT", "INSERT INTO _users_gho SELECT * FROM users",
                     "RENAME TABLE users TO _users_del, _users_gho TO users; UPDATE users SET n = 2", "DROP TABLE _users_del"):
            self.sql(step)
            self.catch_up()
        assert self.rows("users") == [("1", "****", "2")]

        # As pt-online-schema-change does it, while the source is paused.
        self.pause()
        self.sql("""UPDATE users SET n = 3; CREATE TABLE _users_new (id INT PRIMARY KEY, mail TEXT, n INT);
            ALTER TABLE _users_new CHANGE mail address TEXT, ADD mail TEXT; INSERT INTO _users_new SELECT *, 'new' FROM users;
            RENAME TABLE users TO _users_old, _users_new TO users; DROP TABLE _users_old; ALTER TABLE pay EXCHANGE PARTITION p0 WITH TABLE old;
            CREATE TABLE backup AS SELECT id, address FROM users; ALTER TABLE backup RENAME COLUMN address TO other""")
        self.alter("RESUME")
        self.catch_up()
        assert (self.rows("users"), self.rows("old")) == ([("1", "****", "3", "new")], [("1", "****")])

        (table, remedy), = self.waiting().items()
        assert table == "backup", table
        self.daybook.sql(remedy.removeprefix("To mask them: ").partition(";")[0])
        self.alter("CREATE TABLES")
        wait_until(self.status, lambda: self.rows("backup") == [("1", "****")])
        assert self.topics_without_hidden_values() == ["backup", "marks", "old", "pay", "users"]

    def check_exchange_during_copy(self):
        self.sql("""CREATE TABLE old (id INT PRIMARY KEY, card TEXT); CREATE TABLE pay LIKE old; ALTER TABLE pay PARTITION BY HASH (id);
            INSERT INTO pay VALUES (1, 'hidden')""")

        # The copy of old opens its snapshot, and then waits for the lock.
        with self.connect() as locker:
            execute(locker, "LOCK TABLES old WRITE, pay WRITE")
            self.create(mask=f"{self.database}.pay.card")
            blocked = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%' AND INFO LIKE '%`old`%'"
            wait_until(self.status, lambda: self.sql(blocked))
            execute(locker, "ALTER TABLE pay EXCHANGE PARTITION p0 WITH TABLE old; UNLOCK TABLES")

        self.catch_up()
        assert self.rows("old") == [("1", "****")]
        self.topics_without_hidden_values()

    def exchange_with_excluded_table(self, **options):
        """The option `tables` has the full name of the table that gets the excluded row."""
        self.sql("""CREATE TABLE old (id INT PRIMARY KEY, card TEXT); CREATE TABLE pay LIKE old; ALTER TABLE pay PARTITION BY HASH (id);
            INSERT INTO old VALUES (1, 'hidden')""")
        self.create(exclude_tables=f"{self.database}.old", **options)
        self.pause()
        self.alter(f"ADD TABLE {self.database}.pay")
        self.alter("RESUME")
        self.catch_up()
        self.sql("ALTER TABLE pay EXCHANGE PARTITION p0 WITH TABLE old")

    def check_exchange_with_excluded_table(self):
        self.exchange_with_excluded_table()
        self.sql("UPDATE pay SET card = 'hidden too'; DELETE FROM pay; INSERT INTO pay VALUES (2, 'open')")
        self.catch_up()
        self.daybook.sql(self.waiting()["pay"].partition("as it is then: ")[2].partition(";")[0])
        wait_until(self.status, lambda: self.rows("pay") == [("2", "open")])
        self.topics_without_hidden_values()

    def check_exchange_without_copies(self):
        """The whole source stops, and one decision lets it continue."""
        self.exchange_with_excluded_table(snapshot="never")
        wait_until(self.status, lambda: "exchanged rows" in (self.status()["reason"] or ""))
        self.topics_without_hidden_values()
        self.alter(f"COPY TABLE {self.database}.pay")
        wait_until(self.status, lambda: self.rows("pay") == [("1", "hidden")])

    def check_column_grants(self):
        self.sql(f"""CREATE TABLE t (id INT PRIMARY KEY, secret TEXT, note TEXT, later TEXT); INSERT INTO t VALUES (1, 'hidden', 'a', 'x');
            CREATE TABLE keyed (a INT, b CHAR(9), PRIMARY KEY (a, b)); INSERT INTO keyed VALUES (1, 'hidden');
            CREATE USER limited IDENTIFIED BY '{PASSWORD}'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO limited;
            GRANT SELECT ON marks TO limited; GRANT SELECT (id, note), UPDATE (secret) ON t TO limited; GRANT SELECT (a) ON keyed TO limited""")
        self.create(connection=self.url("limited"))
        self.catch_up()
        self.sql("UPDATE t SET note = 'b'; UPDATE keyed SET a = 2; GRANT SELECT (later) ON t TO limited")
        self.catch_up()
        assert (self.rows("t"), list(self.waiting())) == ([("1", "b", "x")], ["keyed"])

        self.sql("REVOKE SELECT (note) ON t FROM limited; UPDATE t SET note = 'hidden'")
        self.catch_up()
        assert self.rows("t") == [("1", "x")]
        self.topics_without_hidden_values()
