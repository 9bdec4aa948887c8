"""What a client pays for apart from its queries: connections, transactions, settings and locks."""

import shutil

import psycopg
from harness.postgres import IS_ROOT

from breadth_parts.method.rows import PREPARED_AND_TEXT, TEXT, Rows
from breadth_parts.method.systems import System
from breadth_parts.shop import COLUMNS, define_orders

PASSWORD = "password-of-the-benchmark"


def sessions(rows: Rows) -> None:
    """Connections, settings, locks and the smallest statements."""
    rows.start_servers()
    define_orders(rows, 100)
    rows.warm_up()

    rows.query("select_1", "SELECT 1", modes=PREPARED_AND_TEXT)
    rows.statement("select_now", "SELECT now()", modes=TEXT)
    rows.query("set_config", "SELECT set_config('app.tenant', %s, false)", lambda n: [str(n)], PREPARED_AND_TEXT)
    rows.each("begin_read_commit", lambda system, n: system.run("BEGIN", read(n), "COMMIT"))
    rows.each("request_of_a_tenant", lambda system, n: system.run("BEGIN", f"SELECT set_config('app.tenant', '{n}', true)", read(n), "COMMIT"))
    rows.each("advisory_lock", lambda system, n: system.run(f"SELECT pg_advisory_lock({n})", f"SELECT pg_advisory_unlock({n})"))
    connections(rows, "connect_and_read", rows.fixed(100, smoke=2))

    rows.prepare(require_passwords_and_tls, rows)
    connections(rows, "connect_with_scram_and_tls", rows.fixed(50, smoke=2), "?sslmode=require")


def read(n: int) -> str:
    return f"SELECT * FROM orders WHERE id = {n % 100}"


def connections(rows: Rows, name: str, count: int, url_parameters: str = "") -> None:
    def connect_and_read(system: System) -> None:
        for _ in range(count):
            with psycopg.connect(system.url + url_parameters, autocommit=True) as session:
                session.execute(read(7)).fetchall()

    rows.once(name, connect_and_read, count)


def require_passwords_and_tls(rows: Rows) -> None:
    """Reconfigures PostgreSQL, and replaces Daybook with a new server."""
    ours, theirs = rows.systems
    certificates = rows.data / "certificates"
    ours.cli("cert", "dev", certificates)

    for extension in ("crt", "key"):
        copy = theirs.server.data / f"server.{extension}"
        shutil.copy(certificates / f"node.{extension}", copy)
        copy.chmod(0o600)
        if IS_ROOT:
            shutil.chown(copy, "postgres")
    (theirs.server.data / "pg_hba.conf").write_text("hostssl all all 127.0.0.1/32 scram-sha-256\n")
    theirs.run(f"ALTER USER postgres PASSWORD '{PASSWORD}'", "ALTER SYSTEM SET ssl = on", "SELECT pg_reload_conf()")
    theirs.url = theirs.url.replace("postgres@", f"postgres:{PASSWORD}@")

    ours.server.check()
    ours.server.kill()
    ours.directory = rows.data / "secure"
    ours.start(f"tls.certificate={certificates}/node.crt", f"tls.key={certificates}/node.key", f"security.admin_password={PASSWORD}",
               user=f"admin:{PASSWORD}")
    ours.run(f"CREATE TABLE orders ({COLUMNS})")
    ours.calibrate()
