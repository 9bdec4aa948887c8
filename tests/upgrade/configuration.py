"""Checks `daybook config`, which a user runs with the new program before an upgrade.

It must accept the settings of release 0.3, and name each setting with which `daybook serve` would not start.
"""

import json
import pathlib
import tempfile

import documents
from differences import expect_no_unused_entry, expect_success_or_upgrade_step
from harness import WAIT_SECONDS_MAX, Daybook

# The server refuses each of these settings, whatever the others are. Some fail only when a part of the server reads them.
BAD_SETTINGS = {
    "kafka.default_partitons": "3",
    "sql.conections_max": "10",
    "wal.sync": "sometimes",
    "sql.memory_bytes_max": "plenty",
    "source.shop.connection": "postgresql://127.0.0.1/shop",
    "sql.process_memory_bytes_max": "1MiB",
    "cluster.previous_secret": "a-secret-without-a-successor-0123456789",
    "wal.dir": "/nonexistent/wal",
    "log.level": "daybook=loud",
    "http.allowed_origins": "not an origin",
    "http.trusted_proxies": "not a network",
    "http.end_user_listen": "127.0.0.1:0",
    "oidc.issuer": "https://127.0.0.1:0",
    "tls.certificate": "/nonexistent/node.crt",
    "secrets.key_file": "/nonexistent/secrets.key",
    "security.admin_password_file": "/nonexistent/password",
}
# An error names the section of this setting.
NAMES_IN_ERRORS = {"source.shop.connection": "source.shop"}


def old_settings(options):
    """Each key of the old program is accepted with its old default, which a user may have written into the file."""
    with tempfile.TemporaryDirectory() as directory:
        old = Daybook(f"{directory}/data", program=options.old_program)
        new = Daybook(f"{directory}/data")
        defaults = {row["key"]: row["default"] for row in json.loads(old.run("config", "--keys", "--json").stdout)}
        assert "wal.sync" in defaults, defaults
        expect_no_unused_entry([*documents.COMMANDS, *(f"setting.{key}" for key in defaults)])

        for key, default in defaults.items():
            ran = check(new, {key: default})
            expect_success_or_upgrade_step(f"setting.{key}", ran.returncode == 0, ran.stderr)


def each_bad_setting(_options):
    """`config` refuses what `serve` refuses."""
    problems = []
    for key, value in BAD_SETTINGS.items():
        with tempfile.TemporaryDirectory() as directory:
            server = Daybook(f"{directory}/data")
            refusal = refusal_of_serve(server, {key: value})
            ran = check(server, {key: value})
        if not is_named(key, ran):
            problems.append(f"{key} = {value!r}: `config` ends with {ran.returncode} and {ran.stderr.strip()!r}, but `serve` with {refusal!r}")
    assert not problems, "\n  ".join(["`daybook config` does not name these settings:", *problems])


def all_bad_settings(_options):
    """One call names all of them, so that a user need not correct them one at a time."""
    with tempfile.TemporaryDirectory() as directory:
        ran = check(Daybook(f"{directory}/data"), BAD_SETTINGS)
    omitted = [key for key in BAD_SETTINGS if not is_named(key, ran)]
    assert not omitted, f"`daybook config` does not name {', '.join(omitted)}; it ends with {ran.returncode} and:\n{ran.stderr}"


TESTS = (old_settings, each_bad_setting, all_bad_settings)


def check(server, settings):
    """Runs `daybook config` with the program of `server`."""
    return server.run("config", "--config", write_file(server, settings), status=None)


def is_named(key, ran):
    return ran.returncode != 0 and NAMES_IN_ERRORS.get(key, key) in ran.stderr


def refusal_of_serve(server, settings):
    """Returns the last line of the error."""
    server.arguments = ("--config", write_file(server, settings))
    server.spawn()
    try:
        server.wait_ready()
    except RuntimeError:
        status = server.process.wait(WAIT_SECONDS_MAX)
        assert status > 0, server.explain(f"ended with signal {-status}")
        return server.log.read_text().splitlines()[-1]
    finally:
        server.kill()
    raise AssertionError(f"`daybook serve` starts with {settings}; remove that from BAD_SETTINGS")


def write_file(server, settings):
    path = pathlib.Path(f"{server.data}.toml")
    path.write_text("".join(f"{key} = {json.dumps(str(value))}\n" for key, value in settings.items()))
    return path
