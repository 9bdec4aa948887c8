"""A connection has one TLS rule for its test, its source and its sink."""

import contextlib
import itertools
import pathlib
import shutil
import tempfile

import psycopg
from application import Application
from harness import Daybook, Postgres, long_tier, wait_until
from harness.certificates import make_certificate

# This is not a loopback address, so it gets the rule for other machines. But it reaches the servers on 127.0.0.1.
REMOTE = "0.0.0.0"
BOTH_WAYS = ["tls_ca", "tls_verify = false"]
NUMBERS = itertools.count()


def test_postgres_is_judged_alike_by_all_uses():
    with certificates() as directory, Application({"secrets.directory": directory}) as app:
        postgres = Postgres(directory / "postgres", "wal_level=logical", "fsync=off").start()
        postgres.sql("CREATE TABLE orders (id int PRIMARY KEY)")
        app.sql("CREATE TABLE stock (id int PRIMARY KEY)")

        def check(parameters, options="", refused_with=()):
            connection = f"connection = 'port={postgres.port} user={postgres.user} dbname=postgres {parameters}' {options}"
            check_uses(app, "POSTGRES", connection, "tables = 'orders'", "table = 'public.{name}'", refused_with)

        check(f"host={REMOTE}", refused_with=["Turn on TLS", "sslmode=disable"])
        check(f"host={REMOTE} sslmode=disable")

        postgres.stop()
        for name in ("server.pem", "server.key"):
            shutil.chown(shutil.copy(directory / name, postgres.data), postgres.data.owner())
        (postgres.data / "pg_hba.conf").write_text("hostssl all all all trust\n")
        postgres.parameters += ("ssl=on", "ssl_cert_file=server.pem")
        postgres.start()

        check("host=127.0.0.1")
        check(f"host={REMOTE}", refused_with=BOTH_WAYS)
        check(f"host={REMOTE}", ", tls_ca_file = 'ca.pem'")
        check(f"host={REMOTE}", ", tls_verify = false")
        check(f"hostaddr={REMOTE} sslmode=require")
        check(f"host=db.example hostaddr={REMOTE} sslrootcert=ca.pem")
        check("host=localhost sslrootcert=ca.pem", refused_with=["not valid for name", *BOTH_WAYS])
        check("host=localhost sslrootcert=ca.pem sslmode=verify-ca")
        postgres.stop()


@long_tier
def test_kafka_is_judged_alike_by_all_uses():
    with certificates() as directory, Application({"secrets.directory": directory}) as app:
        broker = Daybook(directory / "broker").start()
        app.sql("CREATE TABLE stock (id int PRIMARY KEY)")

        def check(options="", refused_with=()):
            connection = f"brokers = '{broker.addresses['kafka'].replace('127.0.0.1', REMOTE)}' {options}"
            check_uses(app, "KAFKA", connection, "exclude_topics = '*'", "topic = '{name}'", refused_with)

        check(refused_with=["has TLS", "tls = false"])
        check(", tls = false")

        broker.settings |= {"tls.certificate": directory / "server.pem", "tls.key": directory / "server.key"}
        broker.restart()
        check(refused_with=BOTH_WAYS)
        check(", tls_ca_file = 'ca.pem'")
        check(", tls_verify = false")
        broker.stop()


def check_uses(app, kind, connection, source, sink, refused_with):
    """Each use of the connection must fail with all texts of `refused_with`. If there are none, each must work."""
    name = f"c{next(NUMBERS)}"
    app.sql(f"CREATE CONNECTION {name} TO {kind} ({connection}, targets = '*')")

    for statement in (f"PREVIEW SOURCE FROM {kind} CONNECTION {name} ({source})",
                      f"CREATE SOURCE {name}_in FROM {kind} CONNECTION {name} ({source})",
                      f"CREATE SINK {name}_out FROM stock INTO {kind} CONNECTION {name} ({sink.format(name=name)})"):
        try:
            app.sql(statement)
        except psycopg.Error as error:
            assert refused_with and all(text in str(error) for text in refused_with), f"{connection}: {statement}: {error}"
        else:
            assert not refused_with, f"{connection}: {statement} was accepted"

    # A source for PostgreSQL streams over a connection of its own.
    if not refused_with:
        wait_until(f"streaming with {connection}", lambda: app.sql("SELECT state FROM daybook.sources") == [("streaming",)])
    app.sql(f"DROP CONNECTION {name} CASCADE")


@contextlib.contextmanager
def certificates():
    """A directory with `server`, whose authority `ca` the system does not trust."""
    with tempfile.TemporaryDirectory(prefix="daybook-tls-", ignore_cleanup_errors=True) as name:
        directory = pathlib.Path(name)
        directory.chmod(0o755)
        make_certificate(directory, "ca", "ca")
        make_certificate(directory, "server", "server", f"subjectAltName=DNS:db.example,IP:{REMOTE},IP:127.0.0.1", ca="ca")
        yield directory
