"""Connections take neither the file descriptors of storage, nor the places of other clients."""

import contextlib
import re
import resource
import socket

import psycopg
import requests
from application import PASSWORD, Application, Refused
from confluent_kafka.admin import AdminClient
from harness import WAIT_SECONDS_MAX, free_port, long_tier, wait_until

FILES_MAX = 512
SETTINGS = {"checkpoint.interval_ms": 100, "sql.view_checkpoint_interval_ms": 100, "cluster.secret": "secret-of-this-test"}


class SmallServer(Application):
    launcher = ("prlimit", f"--nofile={FILES_MAX}")

    def __enter__(self):
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))

        super().__enter__()
        self.sql("CREATE TABLE notes (id int PRIMARY KEY)", "CREATE ROLE customers", "GRANT SELECT ON notes TO customers")
        self.first_processes = self.process_ids()
        return self

    def check_storage(self, connection):
        """Makes both processes create files."""
        connection.execute("CREATE TABLE later (id int PRIMARY KEY)")
        connection.execute("INSERT INTO later VALUES (1)")
        for note in (1, 2):
            before = self.checkpoint()
            connection.execute(f"INSERT INTO notes VALUES ({note})")
            wait_until("a checkpoint", lambda before=before: self.checkpoint() > before)

        assert connection.execute("SELECT id FROM later").fetchall() == [(1,)]
        assert "Too many open files" not in self.log.read_text()
        assert self.process_ids() == self.first_processes

    def checkpoint(self):
        answer = self.http("GET", "/readyz")
        assert answer.ok, answer.text
        return int(re.search(r"checkpoint lsn (\d+)", answer.text)[1])


def test_idle_connections_stop_neither_writes_nor_clients_nor_members():
    with SmallServer(SETTINGS) as app, contextlib.ExitStack() as idle:
        # The other clients of this test have the first of these addresses too.
        for address in app.addresses.values():
            for number in range(FILES_MAX):
                idle.enter_context(socket.create_connection(address.split(":"), WAIT_SECONDS_MAX, (f"127.0.0.{1 + number % 2}", 0)))

        with app.connect() as admin, app.page(app.token("ann"), "SELECT id FROM notes") as page:
            app.check_storage(admin)
            page.wait_for_rows({"id": 1}, {"id": 2})

        sign_in = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": PASSWORD}
        assert "notes" in AdminClient({"bootstrap.servers": app.addresses["kafka"]} | sign_in).list_topics(timeout=WAIT_SECONDS_MAX).topics

        with Application(SETTINGS | {"cluster.join": app.addresses["cluster"]}) as second:
            assert second.sql("SELECT id FROM later") == [(1,)]


@long_tier
def test_pages_and_sessions_leave_descriptors_for_storage_and_operators():
    end_users = f"127.0.0.1:{free_port()}"
    with SmallServer(SETTINGS | {"http.end_user_listen": end_users}) as app:
        app.addresses["end_users"] = end_users

        def open_page(number):
            return app.page(app.token(f"customer-{number}"), "SELECT id FROM notes", listener="end_users")

        with contextlib.ExitStack() as stack:
            # End users get three quarters of half of the limit, and a page needs two descriptors.
            pages = open_until_refused(stack, open_page)
            assert 90 <= len(pages) <= 96, len(pages)

            # In the SQL process, a page needs one.
            sessions = open_until_refused(stack, lambda _: app.connect())
            assert 250 <= len(pages) + len(sessions) <= 256, len(sessions)
            answer = app.http("POST", "/sql", json={"query": "SELECT 1"})
            assert answer.status_code == 503 and f"{FILES_MAX} open files" in answer.text, answer.text

            app.check_storage(sessions[0])
            pages[-1].wait_for_rows({"id": 1}, {"id": 2})

        with contextlib.ExitStack() as stack:
            wait_until("room for new pages", lambda: open_until_refused(stack, open_page))


@long_tier
def test_the_files_of_many_partitions_and_tables_fit_beside_the_connections():
    with SmallServer(SETTINGS) as app, contextlib.ExitStack() as stack:
        app.run("topic", "create", "wide", "--partitions", FILES_MAX)
        records = [{"partition": partition, "value": {"text": "x"}} for partition in range(FILES_MAX)]
        app.http("POST", "/topics/wide/records", json={"records": records}).raise_for_status()

        # A small table keeps no file open, so the sessions get their whole share.
        for number in range(100):
            app.sql(f"CREATE TABLE t{number} (id int PRIMARY KEY)", f"INSERT INTO t{number} VALUES (1)")
        sessions = open_until_refused(stack, lambda _: app.connect())
        assert 250 <= len(sessions) <= FILES_MAX // 2, len(sessions)
        app.check_storage(sessions[0])


class CrowdedServer(SmallServer):
    """Both processes inherit 250 open files. They stand for those of large tables, which would take long to fill."""

    launcher = (*SmallServer.launcher, "bash", "-c", 'for _ in $(seq 250); do exec {file}</dev/null; done; exec "$@"', "bash")


def test_sessions_get_less_than_their_share_if_storage_needs_more_than_its_reserve():
    with CrowdedServer(SETTINGS) as app, contextlib.ExitStack() as stack:
        sessions = open_until_refused(stack, lambda _: app.connect())
        assert 15 <= len(sessions) < 200, len(sessions)
        app.check_storage(sessions[0])


def open_until_refused(stack, connect):
    opened = []
    with contextlib.suppress(Refused, requests.ConnectionError, psycopg.OperationalError):
        while len(opened) < FILES_MAX:
            opened.append(stack.enter_context(connect(len(opened))))
    return opened
