"""Change capture from MariaDB. The peer is what MariaDB itself uses to write the rows, which is about the work of a replica."""

import time
from typing import Any

from harness import install
from measure.servers import VERSIONS
from sources.mysql_server import MariaDbServer, execute

from breadth_parts.method.meter import Cost, Meter
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import WAIT_MS_MAX, Daybook

PEER = "MariaDB"
ORDERS_TABLE = """CREATE TABLE orders (id bigint PRIMARY KEY, customer_id int, product_id int, status varchar(20), total decimal(10,2),
    note varchar(100), created datetime)"""
INSERT_ORDERS = """INSERT INTO orders SELECT seq, seq % 10000, seq % 500, 'paid', seq % 10000, md5(seq), '2026-01-01' + INTERVAL seq MINUTE
    FROM seq_1_to_{count}"""


class MariaDb(Meter):
    # A `MariaDbServer`. Its attribute `database` has no annotation, so mypy would allow only None.
    server: Any
    # Of the last call of `write`.
    write_cost: Cost

    def start(self, rows: Rows) -> None:
        install.need_installed("mariadb-install-db")
        self.server = MariaDbServer(rows.data / "mariadb")
        self.server.start("--innodb-flush-log-at-trx-commit=2")
        self.server.sql("CREATE DATABASE shop")
        self.server.database = "shop"
        self.server.sql(ORDERS_TABLE)
        VERSIONS[PEER] = self.server.sql("SELECT version()")[0][0].partition("-")[0]
        self.pid = self.server.processes[0].pid
        self.calibrate()

    def write(self, statements: list[str], changed: int, settles: bool = False) -> None:
        def work() -> None:
            with self.server.connect() as connection:
                for statement in statements:
                    execute(connection, statement)

        self.write_cost = self.measure(work, changed, settles)


def mysql(rows: Rows) -> None:
    """The copy and the changes of a MySQL source, per row."""
    ours = rows.ours
    mariadb = MariaDb(rows.options)
    count = rows.scaled(100_000)

    def copy() -> None:
        ours.run(f"CREATE SOURCE my FROM MYSQL (connection = '{mariadb.server.url()}') FOR ALL TABLES")
        wait_for_source(ours)

    def changes(name: str, statements: list[str], changed: int) -> None:
        def write_and_capture() -> None:
            mariadb.write(statements, changed)
            wait_for_source(ours)

        rows.compare(name, lambda: ours.once(write_and_capture, changed), lambda: mariadb.write_cost, PEER)

    rows.prepare(mariadb.start, rows)
    rows.prepare(ours.start)
    rows.prepare(ours.calibrate)
    rows.prepare(mariadb.write, [INSERT_ORDERS.format(count=count)], count, settles=True)
    rows.compare(f"copy_{label(count)}", lambda: ours.once(copy, count), lambda: mariadb.write_cost, PEER)
    rows.unless_selected(f"copy_{label(count)}", copy)
    # Work that follows the copy must not count as the idle rate.
    rows.prepare(time.sleep, rows.fixed(3, smoke=0))
    rows.prepare(ours.calibrate)

    single_count = rows.fixed(300, smoke=3)
    changes("single_changes", single_updates(single_count), single_count)
    changes(f"update_{label(count // 2)}", [f"UPDATE orders SET total = total + 1 WHERE id <= {count // 2}"], count // 2)


def single_updates(count: int) -> list[str]:
    """The pauses let Daybook receive each change separately."""
    statements = []
    for key in range(1, count + 1):
        statements += [f"UPDATE orders SET total = total + 1 WHERE id = {key}", "DO SLEEP(0.005)"]
    return statements


def wait_for_source(daybook: Daybook) -> None:
    daybook.run(f"WAIT FOR SOURCE my TIMEOUT {WAIT_MS_MAX}", "SELECT * FROM shop.orders WHERE id = 1")
