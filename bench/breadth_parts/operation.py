"""The work of an operator: restarts, commands, backups and erasure. The figure of a command includes its own processor time."""

import functools
import itertools
import json
import subprocess
import time

from harness import WAIT_SECONDS_MAX, install
from measure import servers

from breadth_parts.method.meter import Cost, Work, commands_processor_s
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import Daybook, System
from breadth_parts.shop import COLUMNS, SPENDING, select_orders


def operation(rows: Rows) -> None:
    """Restarts, the command line, backups and erasure."""
    ours, theirs = rows.systems
    count = rows.scaled(100_000)
    size = label(count)
    rows.start_servers()
    rows.define(f"CREATE TABLE orders ({COLUMNS})")
    rows.both("restart_empty", measure_restart)
    rows.warm_up()
    rows.both("idle_second", System.idle_second)
    sql_command(rows, "cli_sql", "SELECT 1", times=rows.fixed(10, smoke=1))
    with rows.section():
        kafka_commands(rows, count)

    rows.prepare(theirs.run, "CHECKPOINT")
    rows.define(f"INSERT INTO orders {select_orders(count)}", "SELECT * FROM orders WHERE id = 1")
    rows.both(f"restart_after_crash_{size}", functools.partial(measure_restart, is_crash=True))
    rows.both(f"restart_{size}", measure_restart)
    rows.warm_up()
    sql_command(rows, f"cli_sql_{size}_rows", "SELECT * FROM orders", times=1)
    with rows.section():
        backups(rows, size)
    erasure(rows, size)


def measure_restart(system: System, is_crash: bool = False) -> Cost:
    system.stop(is_crash)
    return measure_start(system, system.start_again)


def measure_start(system: System, start: Work) -> Cost:
    """The new processes have started their clocks at zero."""
    begin = time.monotonic()
    start()
    system.run("SELECT * FROM orders WHERE id = 7")
    elapsed_s = time.monotonic() - begin
    system.settle()
    return Cost(system.processor_s(), elapsed_s)


def sql_command(rows: Rows, name: str, query: str, times: int) -> None:
    ours, theirs = rows.systems
    rows.compare(name, lambda: measure_command(ours, lambda: ours.cli("sql", "-c", query), times),
                 lambda: measure_command(theirs, lambda: theirs.psql(query), times), "psql")


def kafka_commands(rows: Rows, count: int) -> None:
    """Both commands use Daybook's server."""
    ours = rows.ours

    def with_kcat(name: str, words: str, kcat_words: str, text: str = "", times: int = 1, is_needed: bool = False) -> None:
        def daybook() -> None:
            ours.cli(*words.split(), text=text)

        def kcat() -> None:
            run_without_output("kcat", "-b", ours.server.bootstrap, *kcat_words.split(), text=text)

        rows.compare(name, lambda: measure_command(ours, daybook, times), lambda: measure_command(ours, kcat, times), "kcat")
        if is_needed:
            rows.unless_selected(name, daybook)
            rows.unless_selected(name, kcat)

    lines = "".join(json.dumps({"id": key, "note": "x" * 60}) + "\n" for key in range(count))
    times = rows.fixed(3, smoke=1)
    rows.prepare(install.need_installed, "kcat")
    rows.prepare(ours.cli, "topic", "create", "notes")
    rows.prepare(ours.cli, "produce", "notes", text="first\n")
    rows.at_end(lambda: ours.cli("topic", "delete", "notes"))

    with_kcat("cli_topic_list", "topic list", "-L", times=times)
    with_kcat("cli_produce", "produce notes", "-P -t notes", "a note\n", times)
    with_kcat("cli_consume", "consume notes --limit 1", "-C -t notes -c 1 -q", times=times)
    with_kcat(f"cli_produce_{label(count)}", "produce notes", "-P -t notes", lines, is_needed=True)
    with_kcat(f"cli_consume_{label(count)}", "consume notes", "-C -t notes -e -q")


def backups(rows: Rows, size: str) -> None:
    ours, theirs = rows.systems
    backup = ours.files / "backup"
    dump = rows.data / "dump"
    base_backups = (rows.data / f"base{number}" for number in itertools.count())

    def back_up() -> None:
        ours.cli("backup", backup)

    def base_backup() -> None:
        run_without_output(servers.Postgres.program("pg_basebackup"), "-d", theirs.url, "-c", "fast", "-D", next(base_backups))

    def backup_row(name: str) -> None:
        rows.compare(name, lambda: measure_command(ours, back_up), lambda: measure_command(theirs, base_backup), "pg_basebackup")
        rows.unless_selected(name, back_up)

    def restore() -> Cost:
        second = Daybook(rows.options, rows.data / "restored")
        second.directory.mkdir()
        before_s = commands_processor_s()
        begin = time.monotonic()
        ours.cli("restore", backup, "--copy", "--no-erasures", "--data", second.directory / "data")
        command = Cost(commands_processor_s() - before_s, time.monotonic() - begin)

        start = measure_start(second, second.start)
        second.server.check()
        second.server.kill()
        return Cost(command.processor_s + start.processor_s, command.elapsed_s + start.elapsed_s)

    def pg_restore() -> Cost:
        run_without_output(servers.Postgres.program("pg_dump"), "-Fc", "-f", dump, theirs.url)
        theirs.run("CREATE DATABASE second")
        url = theirs.url.rpartition("/")[0] + "/second"
        return measure_command(theirs, lambda: run_without_output(servers.Postgres.program("pg_restore"), "-d", url, dump))

    backup_row(f"backup_{size}")
    rows.define("UPDATE orders SET total = 1 WHERE id <= 100")
    backup_row(f"backup_again_{size}")
    rows.compare(f"restore_{size}", restore, pg_restore, "pg_restore")


def erasure(rows: Rows, size: str) -> None:
    ours, theirs = rows.systems

    def erase() -> None:
        number = ours.run("ERASE FROM orders WHERE id = 77")[0][0]
        ours.cli("erasure", "describe", number, "--wait")

    def delete_and_rewrite() -> None:
        theirs.run("DELETE FROM orders WHERE id = 77", "VACUUM FULL orders", "REFRESH MATERIALIZED VIEW spend")

    rows.define(f"CREATE MATERIALIZED VIEW spend AS {SPENDING}")
    for system in rows.systems:
        rows.prepare(system.warm_up, "orders")
    rows.compare(f"erase_one_of_{size}", lambda: ours.once(erase), lambda: theirs.once(delete_and_rewrite), "DELETE, VACUUM FULL and REFRESH")


def measure_command(system: System, command: Work, times: int = 1) -> Cost:
    return system.once_with_commands(lambda: [command() for _ in range(times)], times)


def run_without_output(*words: object, text: str = "") -> None:
    subprocess.run([str(word) for word in words], input=text, text=True, check=True, stdout=subprocess.DEVNULL, timeout=WAIT_SECONDS_MAX)
