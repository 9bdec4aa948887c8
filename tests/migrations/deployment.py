"""Daybook between the database of an application and a replica of it. The source is named `app`, and the sink `replica`."""

import contextlib
import functools
import pathlib
import shutil
import tempfile

import psycopg
from databases import PostgresDatabase, run_all
from harness import WAIT_SECONDS_MAX, Daybook, wait_until

PASSWORD = "password-of-the-tests"
ADMINISTRATOR = "ANONYMOUS"
WAIT_MS_MAX = WAIT_SECONDS_MAX * 1000
# Only the users with few rights sign in.
SETTINGS = {"wal.sync": "os", "security.admin_password": PASSWORD, "security.allow_anonymous": "true", "security.administrators": ADMINISTRATOR}


class Deployment(Daybook):
    """`with Deployment() as app` starts Daybook. `app.upstream` and `app.replica` are empty databases, created at their first use.

    The block fails if Daybook has panicked or ended. After a failure, its data and its log remain in `directory`.
    """

    def __init__(self, upstream_type=PostgresDatabase, settings=()):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-migrations-"))
        super().__init__(self.directory / "data", SETTINGS | dict(settings))
        self.upstream_type = upstream_type
        self.databases = []
        self.is_replicating = False

    def __enter__(self):
        return self.start()

    def __exit__(self, _kind, error, _traceback):
        try:
            self.check()
        finally:
            self.kill()
            for database in self.databases:
                database.drop()

        if error:
            error.add_note(f"the data and the log are in {self.directory}")
        else:
            # The SQL process can still write for a moment.
            shutil.rmtree(self.directory, ignore_errors=True)

    @functools.cached_property
    def upstream(self):
        self.databases.append(self.upstream_type("app"))
        return self.databases[-1]

    @functools.cached_property
    def replica(self):
        self.databases.append(PostgresDatabase("replica"))
        return self.databases[-1]

    def connect(self, user=ADMINISTRATOR):
        session = psycopg.connect(f"postgresql://{user}:{PASSWORD}@{self.addresses['sql']}/daybook", autocommit=True, prepare_threshold=None)
        session.execute(f"SET daybook.wait_ms = {WAIT_MS_MAX}")
        if self.upstream_type.kind == "MYSQL":
            session.execute("SET search_path = public, app")
        return session

    def sql(self, *statements, user=ADMINISTRATOR):
        """Runs the statements in a new session of Daybook, and returns the rows of the last one."""
        with self.connect(user) as session:
            return run_all(session, statements)

    def refusal(self, *statements, user=ADMINISTRATOR):
        """Returns the `psycopg.Error` with which the last statement fails."""
        with self.connect(user) as session:
            for statement in statements[:-1]:
                session.execute(statement)
            try:
                rows = run_all(session, statements[-1:])
            except psycopg.Error as error:
                return error
        raise AssertionError(f"{statements[-1]} must fail, but returned {rows}")

    def create_user(self, name):
        self.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")

    def capture(self, **options):
        self.sql(f"CREATE SOURCE app FROM {self.upstream.kind} ({listed(self.upstream, options)}) FOR ALL TABLES")
        self.wait()

    def replicate(self, **options):
        self.sql(f"CREATE SINK replica FROM SOURCE app INTO POSTGRES ({listed(self.replica, options)})")
        self.is_replicating = True
        self.wait()

    def migrate(self, *statements):
        """Runs each text as one transaction of the application, and then waits."""
        self.upstream.sql(*statements)
        self.wait()

    def wait(self):
        """Waits until Daybook and the replica have everything that the application has committed."""
        self.sql(f"WAIT FOR SOURCE app TIMEOUT {WAIT_MS_MAX}")
        if self.is_replicating:
            self.sql(f"WAIT FOR SINK replica TOKEN 'sources' TIMEOUT {WAIT_MS_MAX}")

    @contextlib.contextmanager
    def paused(self):
        """The source reads the changes of the block only after the block, when the catalog already has its last state."""
        self.sql("ALTER SOURCE app PAUSE")
        self.wait_for_rows("SELECT state FROM daybook.sources WHERE name = 'app'", [("paused",)])
        yield
        self.sql("ALTER SOURCE app RESUME")
        self.wait()

    def expect(self, query, rows, user=ADMINISTRATOR):
        """Daybook must return these rows now, in any order."""
        expect_rows(query, self.sql(query, user=user), rows)

    def wait_for_rows(self, query, rows):
        """Like `expect`, for a state that no WAIT FOR statement covers."""
        wait_until(lambda: f"{query} returns {rows}, not {self.sql(query)}", lambda: ordered(self.sql(query)) == ordered(rows))

    def expect_equal(self, *tables):
        """Daybook and the replica must now have the columns and rows of these tables of the application, in any order."""
        for table in tables:
            expected = read_table(self.upstream, table)
            expect_rows(f"{table} in Daybook", read_table(self, table), expected)
            if self.is_replicating:
                schema = "app." if self.upstream.kind == "MYSQL" else ""
                expect_rows(f"{table} in the replica", read_table(self.replica, schema + table), expected)


def listed(database, options):
    options = {"connection": database.url} | options
    return ", ".join(f"{name} = {psycopg.sql.quote(str(value))}" for name, value in options.items())


def read_table(database, table):
    """The sorted names of the columns, followed by the rows with their values in that order."""
    with database.connect() as session, session.cursor() as cursor:
        cursor.execute(f"SELECT * FROM {table}")
        names = [column[0] for column in cursor.description]
        positions = sorted(range(len(names)), key=names.__getitem__)
        return [tuple(row[position] for position in positions) for row in [names, *cursor.fetchall()]]


def ordered(rows):
    return sorted(rows, key=lambda row: [str(value) for value in row])


def expect_rows(subject, actual, expected):
    extra = list(actual)
    missing = []
    for row in expected:
        if row in extra:
            extra.remove(row)
        else:
            missing.append(row)
    assert not extra and not missing, f"{subject} lacks {len(missing)} rows: {missing[:5]}, and has {len(extra)} others: {extra[:5]}"
