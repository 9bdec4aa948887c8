"""Two databases of the PostgreSQL target, with one source from the first and one sink into the second."""

import psycopg
from harness import wait_until

TABLES = """SELECT oid::regclass::text FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition
    AND relnamespace::regnamespace::text !~ '^(pg_|information_schema)' AND relname !~ '^daybook_'"""


class Replica:
    """The sink signs in as `user`: the superuser `admin`, or `writer`, for whom the target enforces its constraints."""

    def __init__(self, test, user):
        self.daybook = test.daybook
        self.server = test.targets[0]
        self.user = user
        # The name of the captured database, and of the sink.
        self.name = f"{test.scenario}_{user}"
        self.copy = f"{self.name}_copy"

    def __enter__(self):
        self.server.sql(f"CREATE DATABASE {self.name}")
        self.server.sql(f"CREATE DATABASE {self.copy} OWNER {self.user}")
        self.earlier_tables = self.daybook_tables()
        return self

    def __exit__(self, *_):
        self.daybook.cluster.settle()
        self.daybook.sql(f"DROP SINK IF EXISTS {self.name}")
        self.daybook.sql(f"DROP SOURCE IF EXISTS {self.name}_in")
        for table in self.daybook_tables() - self.earlier_tables:
            self.daybook.sql(f"DROP TABLE IF EXISTS {table}")

    def daybook_tables(self):
        return {f"{row['schemaname']}.{row['tablename']}" for row in self.daybook.sql("SELECT schemaname, tablename FROM pg_tables")}

    def url(self, database, user="admin"):
        return f"postgresql://{user}@127.0.0.1:{self.server.port}/{database}"

    def connect(self, database, role="admin"):
        return psycopg.connect(self.url(database), sslmode="disable", options=f"-c role={role} -c datestyle=ISO", autocommit=True)

    def source(self, statements):
        with self.connect(self.name) as connection:
            return rows_of(connection.execute(statements))

    def target(self, statements):
        with self.connect(self.copy, self.user) as connection:
            return rows_of(connection.execute(statements))

    def both(self, statements):
        self.target(statements)
        self.source(statements)

    def capture(self):
        self.daybook.sql(f"""CREATE SOURCE {self.name}_in FROM POSTGRES
            (connection = '{self.url(self.name)}?sslmode=disable', heartbeat_interval_ms = 500) FOR ALL TABLES""")

    def replicate(self, options=""):
        self.daybook.sql(f"""CREATE SINK {self.name} FROM SOURCE {self.name}_in INTO POSTGRES
            (connection = '{self.url(self.copy, self.user)}', password = 'pass word', tls_ca_file = 'ca.pem' {options})""")

    def alter(self, action):
        self.daybook.sql(f"ALTER SINK {self.name} {action}")

    def parked(self):
        return self.daybook.sql(f"SELECT table_name, data, reason FROM daybook.parked_rows WHERE sink = '{self.name}'")

    def status(self):
        return [self.daybook.sql(f"SELECT * FROM daybook.{kind} WHERE name LIKE '{self.name}%'") for kind in ("sinks", "sources")] + self.parked()[:5]

    def wait(self):
        """Returns when every change of the captured database is written or parked."""
        errors = []

        def arrived():
            try:
                self.daybook.sql(f"WAIT FOR SINK {self.name} TOKEN 'sources' TIMEOUT 5000")
                return True
            except psycopg.OperationalError as error:
                errors.append(error)

        wait_until(lambda: f"{errors[-1]}: {self.status()}", arrived)

    def differences(self):
        """Compares the dumps of all captured tables. The target can have further columns."""
        found = []
        with self.connect(self.name) as source, self.connect(self.copy) as target:
            for (table,) in source.execute(TABLES).fetchall():
                columns = ", ".join(f'"{column.name}"' for column in source.execute(f"TABLE {table} LIMIT 0").description)
                dump = f"SELECT ROW({columns})::text FROM {table} ORDER BY 1"
                expected = source.execute(dump).fetchall()
                try:
                    stored = target.execute(dump).fetchall()
                except psycopg.ProgrammingError as error:
                    stored = [(str(error),)]
                if stored != expected:
                    found.append(f"{table} has {len(stored)} of {len(expected)} rows; on one side: {sorted(set(stored) ^ set(expected))[:4]}")
        return found

    def compare(self):
        """Reads the target only once, so a row that needs a second attempt is a failure."""
        self.wait()
        found = self.parked()[:5] + self.differences()
        assert not found, f"{found}\n{self.status()}"

    def converge(self):
        """For what the source notices only later, such as a migration."""
        wait_until(lambda: f"{self.differences()}\n{self.status()}", lambda: not self.differences() and not self.parked(), pause_seconds=0.3)

    def verify(self):
        self.daybook.command("sink", "verify", self.name)


def rows_of(cursor):
    return cursor.fetchall() if cursor.description else None
