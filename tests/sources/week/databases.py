"""The databases of the week: what an administrator does with each, in its own dialect.

Each has two servers with fixed addresses. One is the primary, and the other runs only during a failover.
"""

import contextlib
import pathlib
import shutil
import signal

import psycopg
import pymysql
from harness import Postgres, install, run, wait_until
from harness.postgres import ENGLISH
from mysql_server import PASSWORD, MariaDbServer, MySqlServer
from values import text_rows


class Database:
    # The word after FROM, the client's exception, and further options of the source.
    kind = error = None
    options = {}

    def __init__(self, directory):
        self.directory = directory
        self.primary, self.standby = (self.server(directory / name) for name in ("one", "two"))
        self.hosts = f"127.0.0.1:{self.primary.port},127.0.0.1:{self.standby.port}"

    def sql(self, *statements, server=None):
        """Returns the rows of the last statement, as dictionaries of texts."""
        with self.connect(server or self.primary) as connection:
            return [self.execute(connection, statement) for statement in statements][-1]

    def crash(self, server):
        server.kill()

    def close(self):
        for server in (self.primary, self.standby):
            self.crash(server)

    def copy_disk(self, destination):
        """The copy has the state after a crash, as the snapshot of a disk has."""
        self.crash(self.primary)
        copy(self.primary.directory / "data", destination)
        self.start(self.primary)

    def restore_disk(self, origin):
        self.crash(self.primary)
        copy(origin, self.primary.directory / "data")
        self.start(self.primary)

    def fail_over(self):
        self.crash(self.primary)
        self.promote_standby()
        self.primary, self.standby = self.standby, self.primary


def copy(origin, destination):
    """Keeps the owner, because PostgreSQL runs as another user."""
    shutil.rmtree(destination, ignore_errors=True)
    destination.parent.mkdir(exist_ok=True)
    run("cp", "--archive", origin, destination)


class PostgresDatabase(Database):
    kind, error = "POSTGRES", psycopg.Error
    parameters = ("wal_level=logical", "fsync=off", "shared_buffers=16MB")
    partitioning = "PARTITION BY LIST (month); CREATE TABLE payments_1 PARTITION OF payments FOR VALUES IN (1)"

    def server(self, directory):
        return Postgres(directory, *self.parameters, user="postgres", locale=ENGLISH)

    def url(self):
        return f"postgresql://application@{self.hosts}/postgres"

    def start(self, server):
        server.start()

    def crash(self, server):
        """The next start recovers from the WAL. SIGKILL would leave shared memory behind."""
        server.stop(signal.SIGQUIT)

    def connect(self, server):
        return psycopg.connect(f"postgresql://application@127.0.0.1:{server.port}/postgres", options="-c search_path=shop", autocommit=True)

    def execute(self, connection, statement):
        return text_rows(connection.execute(statement))

    def is_transient(self, error):
        return error.sqlstate is None or error.sqlstate[:2] in ("08", "40", "57")

    def create(self, schema):
        self.start(self.primary)
        self.primary.sql("""CREATE ROLE application LOGIN REPLICATION; GRANT CREATE ON DATABASE postgres TO application;
            CREATE SCHEMA shop AUTHORIZATION application; CREATE ROLE analyst; CREATE SCHEMA sandbox AUTHORIZATION analyst""")
        self.sql(*schema, "ALTER TABLE ledger REPLICA IDENTITY FULL")

    def create_without_grant(self, table, query):
        self.primary.sql(f"SET ROLE analyst; CREATE TABLE sandbox.{table} AS {query}")

    def start_standby(self, *flags):
        shutil.rmtree(self.standby.data, ignore_errors=True)
        self.standby.directory.mkdir(exist_ok=True)
        shutil.chown(self.standby.directory, self.primary.data.owner())
        self.primary.client("pg_basebackup", "--pgdata", self.standby.data, "--write-recovery-conf", "--checkpoint=fast", "--no-sync", *flags)
        self.start(self.standby)

    def cut_off_standby(self):
        self.standby.sql("ALTER SYSTEM SET primary_conninfo = ''")
        self.standby.sql("SELECT pg_reload_conf()")
        wait_until("the standby is disconnected", lambda: not self.standby.sql("SELECT pid FROM pg_stat_wal_receiver"))

    def promote_standby(self):
        assert self.standby.sql("SELECT pg_promote()").strip() == "t"

    def discard_changes(self):
        """The source must be paused."""
        wait_until("the slot is free", lambda: not self.primary.sql("SELECT 1 FROM pg_replication_slots WHERE active"))
        self.primary.sql("SELECT pg_drop_replication_slot('daybook_shop')")

    def add_partition(self, month):
        self.sql(f"CREATE TABLE payments_{month} PARTITION OF payments FOR VALUES IN ({month})")

    def attach_partition(self, month, rows):
        self.sql(f"CREATE TABLE payments_{month} (LIKE payments INCLUDING ALL)", f"INSERT INTO payments_{month} {rows}",
                 f"ALTER TABLE payments ATTACH PARTITION payments_{month} FOR VALUES IN ({month})")

    def detach_partition(self, month):
        self.sql(f"ALTER TABLE payments DETACH PARTITION payments_{month}")

    def drop_partition(self, month):
        self.sql(f"DROP TABLE payments_{month}")

    def change_type(self, table, column, sql_type):
        self.sql(f"ALTER TABLE {table} ALTER {column} TYPE {sql_type}")

    def rewrite_online(self, table):
        version = self.primary.sql("SHOW server_version").partition(".")[0]
        install.need_program(str(program := self.primary.program("pg_repack")), f"postgresql-{version}-repack")
        self.primary.sql("CREATE EXTENSION IF NOT EXISTS pg_repack")
        self.primary.client(program.name, "--parent-table", f"shop.{table}", "postgres")


class Postgres17Server(Postgres):
    def program(self, name):
        return self.directory.parent / "programs" / "bin" / name


class Postgres17Database(PostgresDatabase):
    """Its slot is synchronized to the standby, so it still exists after a failover."""

    options = {"failover": "true"}
    parameters = (*PostgresDatabase.parameters, "hot_standby_feedback=on", "sync_replication_slots=on")

    def __init__(self, directory):
        super().__init__(directory)
        # The user of PostgreSQL may be unable to reach the installation.
        copy(install.conda("postgresql=17"), directory / "programs")

    def server(self, directory):
        return Postgres17Server(directory, *self.parameters, user="postgres", locale=ENGLISH)

    def start_standby(self):
        def is_synchronized():
            self.primary.sql("SELECT pg_log_standby_snapshot()")
            return self.standby.sql("SELECT 1 FROM pg_replication_slots WHERE synced AND NOT temporary")

        super().start_standby("--create-slot", "--slot=standby", "--dbname=dbname=postgres")
        wait_until("the standby has the slot of the source", is_synchronized, pause_seconds=0.5)

    def rewrite_online(self, table):
        """pg_repack is not packaged for this installation."""
        self.sql(f"VACUUM FULL {table}")


class BinlogDatabase(Database):
    kind, error = "MYSQL", pymysql.Error
    partitioning = "PARTITION BY LIST (month) (PARTITION payments_1 VALUES IN (1))"
    # No server, a lost connection, a deadlock, a changed table, and a killed statement.
    TRANSIENT_ERRORS = (2003, 2006, 2013, 1213, 1412, 1053)
    LOCK_TIMEOUT_ERROR = 1205
    ALTER_ATTEMPTS_MAX = 5

    def url(self):
        return f"mysql://capture:{PASSWORD}@{self.hosts}"

    def start(self, server, *flags):
        server.start(self.small_redo_log, *flags)

    def connect(self, server):
        return server.connect()

    def execute(self, connection, statement):
        with connection.cursor(pymysql.cursors.DictCursor) as cursor:
            if statement.startswith("ALTER TABLE"):
                self.alter_table(cursor, statement)
            else:
                cursor.execute(statement)
            return list(cursor.fetchall())

    def alter_table(self, cursor, statement):
        """Repeats a migration that has deadlocked with the application.

        MariaDB locks the altered table, and then waits for the tables whose foreign keys refer to it. The application can take
        these locks in the other order, and only a timeout ends that. The source takes no locks to which this timeout applies.
        """
        cursor.execute("SET innodb_lock_wait_timeout = 2")
        for attempts_left in reversed(range(self.ALTER_ATTEMPTS_MAX)):
            try:
                return cursor.execute(statement)
            except pymysql.OperationalError as error:
                if error.args[0] != self.LOCK_TIMEOUT_ERROR or not attempts_left:
                    raise

    def is_transient(self, error):
        return error.args[0] in self.TRANSIENT_ERRORS

    def create(self, schema):
        self.start(self.primary)
        self.sql("CREATE DATABASE shop", "CREATE DATABASE sandbox", "REVOKE SELECT ON *.* FROM capture", "GRANT SELECT, LOCK TABLES ON shop.* TO capture")
        self.primary.database = self.standby.database = "shop"
        self.sql(*schema)

    def create_without_grant(self, table, query):
        self.sql(f"CREATE TABLE sandbox.{table} AS {query}")

    def start_standby(self):
        self.copy_disk(self.standby.directory / "data")
        # It has the id of the server.
        pathlib.Path(self.standby.directory, "data", "auto.cnf").unlink(missing_ok=True)
        self.start(self.standby, "--read-only")
        self.standby.replicate_from(self.primary)

    def cut_off_standby(self):
        self.sql("STOP REPLICA", server=self.standby)

    def promote_standby(self):
        self.sql("RESET REPLICA ALL", "SET GLOBAL read_only = OFF", server=self.standby)

    def discard_changes(self):
        self.primary.purge()

    def add_partition(self, month):
        self.sql(f"ALTER TABLE payments ADD PARTITION (PARTITION payments_{month} VALUES IN ({month}))")

    def attach_partition(self, month, rows):
        self.add_partition(month)
        with self.exchanged(month):
            self.sql(f"INSERT INTO payments_{month} {rows}")
        self.sql(f"DROP TABLE payments_{month}")

    def detach_partition(self, month):
        with self.exchanged(month):
            pass
        self.drop_partition(month)

    @contextlib.contextmanager
    def exchanged(self, month):
        """Creates a table with the name of the partition, and at the end exchanges their rows."""
        self.sql(f"CREATE TABLE payments_{month} LIKE payments", f"ALTER TABLE payments_{month} REMOVE PARTITIONING")
        yield
        exchange = f"ALTER TABLE payments EXCHANGE PARTITION payments_{month} WITH TABLE payments_{month}"
        try:
            self.sql(exchange)
        except pymysql.OperationalError as error:
            # MySQL adds and drops a column without writing the rows again, and then refuses an exchange until it has.
            if "INSTANT COLUMN" not in str(error):
                raise
            self.sql("ALTER TABLE payments FORCE", exchange)

    def drop_partition(self, month):
        self.sql(f"ALTER TABLE payments DROP PARTITION payments_{month}")

    def change_type(self, table, column, sql_type):
        self.sql(f"ALTER TABLE {table} MODIFY {column} {sql_type} NOT NULL")

    def rewrite_online(self, table):
        install.need_program("pt-online-schema-change", "percona-toolkit")
        run("pt-online-schema-change", "--execute", "--alter", "ENGINE = InnoDB", "--chunk-size=5", "--sleep=0.05", "--recursion-method=none",
            "--no-version-check", f"S={self.primary.directory}/socket,u=root,D=shop,t={table}")


class MySqlDatabase(BinlogDatabase):
    server, small_redo_log = MySqlServer, "--innodb-redo-log-capacity=8M"


class MariaDbDatabase(BinlogDatabase):
    server, small_redo_log = MariaDbServer, "--innodb-log-file-size=8M"
