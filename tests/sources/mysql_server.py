"""Runs MySQL and MariaDB, for the tests and for bench/sources."""

import contextlib
import getpass
import shutil

import pymysql
from harness import Server, run, wait_until
from harness.install import conda

PASSWORD = "capture-secret"


class BinlogServer(Server):
    """It has the user `capture`, with the documented privileges."""

    # The default database of `connect`.
    database = None

    def start(self, *more):
        data = self.directory / "data"
        options = ["--no-defaults", f"--user={getpass.getuser()}", f"--datadir={data}", "--innodb-doublewrite=0", "--innodb-flush-log-at-trx-commit=2"]
        # A starting server removes the temporary tables in this directory, and another MariaDB that uses them then crashes.
        options.append(f"--tmpdir={self.directory}")
        if is_new := not data.exists():
            self.directory.mkdir(exist_ok=True)
            self.initialize(options)

        files = {"ca": "ca.pem", "cert": "server.pem", "key": "server.key"} if self.certificates else {}
        self.spawn(self.program(), *options, *self.flags, "--bind-address=127.0.0.1", f"--port={self.port}", f"--socket={self.directory}/socket",
                   f"--server-id={self.port}", "--log-bin=bin", "--binlog-row-metadata=FULL", "--sync-binlog=1", "--default-time-zone=+05:30",
                   "--character-set-server=utf8mb4", "--max-allowed-packet=64M", "--performance-schema=0",
                   *(f"--ssl-{option}={self.certificates / name}" for option, name in files.items()), *more)
        wait_until("the server answers", self.answers)
        if is_new:
            self.sql(f"CREATE USER capture IDENTIFIED BY '{PASSWORD}'; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO capture")

    def connect(self):
        return pymysql.connect(unix_socket=str(self.directory / "socket"), user="root", database=self.database, autocommit=True, conv={},
                               client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS, init_command="SET time_zone = '+00:00'")

    def answers(self):
        with contextlib.suppress(pymysql.OperationalError):
            return self.sql("SELECT 1")

    def sql(self, statements):
        """Runs the statements in a new session. Returns the rows of the last one, with texts or bytes."""
        with self.connect() as connection:
            return execute(connection, statements)

    def purge(self):
        self.sql("FLUSH BINARY LOGS")
        newest = self.sql("SHOW BINARY LOGS")[-1][0]
        wait_until("one binlog file", lambda: len(self.sql(f"PURGE BINARY LOGS TO '{newest}'; SHOW BINARY LOGS")) == 1)

    def replicate_from(self, primary):
        self.sql(f"FLUSH BINARY LOGS; {self.replicate.format(port=primary.port)}; START REPLICA")

    def url(self, user="capture"):
        return f"mysql://{user}:{PASSWORD}@127.0.0.1:{self.port}/{self.database}"


class MySqlServer(BinlogServer):
    flags = ("--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency=ON")
    replicate = "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1"

    @classmethod
    def install(cls):
        cls.program()

    @staticmethod
    def program():
        return conda("mysql-server=8.4") / "bin" / "mysqld"

    def initialize(self, options):
        run(self.program(), *options, "--initialize-insecure", "--auto-generate-certs=OFF")


class MariaDbServer(BinlogServer):
    flags = ("--binlog-format=ROW", "--log-slave-updates", "--innodb-flush-log-at-trx-commit=1")
    replicate = """SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos;
        CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'root', MASTER_USE_GTID = slave_pos"""

    @classmethod
    def install(cls):
        if not shutil.which("mariadb-install-db"):
            raise SystemExit("MariaDB is not installed; run `cargo xtask ci packages`")

    @staticmethod
    def program():
        return shutil.which("mariadbd") or "/usr/sbin/mariadbd"

    def initialize(self, options):
        run("mariadb-install-db", *(option for option in options if not option.startswith("--user")),
            "--auth-root-authentication-method=normal", "--skip-test-db", "--force")


def execute(connection, statements):
    with connection.cursor() as cursor:
        cursor.execute(statements)
        while cursor.nextset():
            pass
        return list(cursor.fetchall())


def numbers(count):
    """A derived table with the column n, from 0 to `count` - 1."""
    digits, places = " UNION ALL ".join(f"SELECT {digit} d" for digit in range(10)), range(len(str(count - 1)))
    total = " + ".join(f"p{place}.d * {10**place}" for place in places)
    return f"(SELECT {total} AS n FROM {', '.join(f'({digits}) p{place}' for place in places)} HAVING n < {count}) numbers"
