"""Tests the installed wheel. packaging/check runs this file, and the examples of docs/guides/tests.md."""

import os
import select
import subprocess
import sys

import psycopg
import pytest
from daybook_server import Server, ServerError, SqlError

pytest_plugins = ["pytester"]


def test_servers_share_nothing_and_leave_nothing(daybook, monkeypatch):
    daybook.sql("CREATE TABLE notes (id int)")
    monkeypatch.setenv("DAYBOOK_SECURITY_ADMIN_PASSWORD", "of another server")
    with Server() as other, pytest.raises(SqlError) as failure:
        other.sql("SELECT * FROM notes")
    assert failure.value.sqlstate == "42P01"
    assert not other.data.parent.exists()


def test_a_given_directory_is_kept(tmp_path):
    with Server(data=tmp_path / "data") as server:
        server.sql("CREATE TABLE notes (id int, body text); INSERT INTO notes VALUES (1, NULL)")
    with Server(data=tmp_path / "data") as server:
        assert server.sql("SELECT * FROM notes") == [("1", None)]
        with pytest.raises(SqlError, match="too large"):
            server.sql("SELECT * FROM generate_series(0, 10000)")


@pytest.mark.parametrize("daybook_settings", [{"security.admin_password": "with @ and /"}])
def test_clients_sign_in_as_the_administrator(daybook):
    assert daybook.sql("SELECT current_user") == [("admin",)]
    with psycopg.connect(daybook.postgres_url) as connection:
        assert connection.execute("SELECT current_user").fetchall() == [("admin",)]


def test_a_failed_start_shows_its_cause():
    with pytest.raises(ServerError, match="sometimes"), Server({"wal.sync": "sometimes"}):
        pass


def test_a_failed_test_shows_the_log(pytester):
    pytester.makepyfile("def test_fails(daybook): assert False")
    pytester.runpytest().stdout.fnmatch_lines(["*Daybook's log*", "*serving*"])


def test_the_server_ends_with_a_killed_caller(tmp_path):
    script = "import daybook_server; server = daybook_server.Server().start(); print(server._process.pid, flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={"TMPDIR": tmp_path}) as caller:
        server = os.pidfd_open(int(caller.stdout.readline()))
        caller.kill()
    assert select.select([server], [], [], 60)[0]
