"""One source and one sink replicate a shop and pgbench's tables, with all their constraints, under load, migrations and kills."""

import concurrent.futures
import itertools
import pathlib
import random
import threading
import time

import psycopg
from harness import wait_until
from replica import Replica
from scenarios import scenario

TRANSFER = """UPDATE pgbench_accounts SET abalance = abalance + {delta} WHERE aid = {account};
    UPDATE pgbench_tellers SET tbalance = tbalance + {delta} WHERE tid = 1 + {account} % 10;
    UPDATE pgbench_branches SET bbalance = bbalance + {delta};
    INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (1 + {account} % 10, 1, {account}, {delta}, now())"""
RENT = """WITH rented AS (INSERT INTO rental (rental_date, inventory_id, customer_id, staff_id) VALUES (clock_timestamp(), {n}, {n}, 1) RETURNING *)
    INSERT INTO payment (payment_date, rental_id, customer_id, staff_id, amount) SELECT date '2022-02-01' + {n}, rental_id, {n}, 1, 1.5 FROM rented"""
CANCEL = """DELETE FROM payment WHERE rental_id = (SELECT min(rental_id) FROM rental);
    DELETE FROM rental WHERE rental_id = (SELECT min(rental_id) FROM rental)"""
MOVE_PAYMENT = "UPDATE payment SET payment_date = date '2022-02-01' + {n} WHERE rental_id = (SELECT max(rental_id) FROM rental)"
EXCHANGE_MANAGERS = """UPDATE store SET manager_staff_id = -manager_staff_id WHERE store_id IN (1, 2);
    UPDATE store SET manager_staff_id = manager_staff_id - (SELECT sum(manager_staff_id) FROM store WHERE store_id IN (1, 2)) WHERE store_id IN (1, 2)"""
CHANGES = [TRANSFER, TRANSFER, TRANSFER, RENT, RENT, CANCEL, MOVE_PAYMENT, EXCHANGE_MANAGERS]

# The sink changes the types only of its own tables, so one migration runs in both databases.
MIGRATIONS = [
    (Replica.source, "ALTER TABLE pgbench_tellers ADD added_{0} int DEFAULT 1; ALTER TABLE customer ADD added_{0} text"),
    (Replica.source, "CREATE TABLE notes_{0} (id int PRIMARY KEY, note varchar(5)); INSERT INTO notes_{0} VALUES (1, 'first')"),
    (Replica.both, "ALTER TABLE pgbench_tellers ALTER added_{0} TYPE bigint"),
    (Replica.source, "ALTER TABLE notes_{0} ALTER note TYPE text; INSERT INTO notes_{0} VALUES (2, 'a longer one')"),
    (Replica.source, "ALTER TABLE notes_{0} RENAME note TO remark; ALTER TABLE pgbench_tellers DROP added_{0}"),
    (Replica.source, "ALTER TABLE notes_{0} RENAME TO remarks_{0}"),
]

# Each of these queries returns a row if the target is inconsistent. All foreign keys have one column.
ORPHANS = """SELECT format('SELECT %L FROM %s c WHERE c.%I IS NOT NULL AND NOT EXISTS (SELECT FROM %s p WHERE p.%I = c.%3$I)',
        conname, conrelid::regclass, c.attname, confrelid::regclass, p.attname)
    FROM pg_constraint JOIN pg_attribute c ON (c.attrelid, c.attnum) = (conrelid, conkey[1])
    JOIN pg_attribute p ON (p.attrelid, p.attnum) = (confrelid, confkey[1])"""
IMBALANCE = """SELECT 'balances ' || sums::text FROM (SELECT ARRAY[(SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers),
    (SELECT sum(bbalance) FROM pgbench_branches), (SELECT coalesce(sum(delta), 0) FROM pgbench_history)] AS sums) s WHERE sums[1] <> ANY (sums)"""
TRANSFERS = "SELECT count(*) FROM pgbench_history"


@scenario("replicates")
def whole_database(test):
    replicate(test, "writer")


@scenario("replicates", long_only=True)
def whole_database_as_superuser(test):
    replicate(test, "admin")


@scenario("replicates", members=3, long_only=True)
def whole_database_in_cluster(test):
    replicate(test, "admin")


def replicate(test, user):
    accounts = 100_000 if test.options.long else 500
    kills = 30 if test.options.long else 2
    pause_seconds = 0.01 if test.options.long else 0.04
    with Replica(test, user) as replica, concurrent.futures.ThreadPoolExecutor() as pool:
        create_databases(test, replica, accounts)
        stop = threading.Event()
        try:
            writer = pool.submit(write, replica, accounts, stop, pause_seconds)
            replica.capture()
            replica.replicate(", consistent = 'true'")
            replica.wait()

            reader = pool.submit(read, replica, stop)
            for kill, (execute, migration) in zip(range(kills), itertools.cycle(MIGRATIONS)):
                retry_deadlock(lambda: execute(replica, migration.format(kill // len(MIGRATIONS))))
                kill_and_catch_up(replica)
                if writer.done() or reader.done():
                    break
        finally:
            stop.set()
        print(f"{kills} kills, {writer.result()} transactions, {reader.result()} consistent reads", flush=True)

        replica.converge()
        replica.verify()
        finish(replica)


def create_databases(test, replica, accounts):
    def run_file(path, database, role):
        # The programs of PostgreSQL can run as another user, who cannot read the original.
        copy = test.directory / "statements.sql"
        copy.write_text(path.read_text().replace("TO postgres;", "TO admin;"))
        replica.server.client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", f"SET ROLE {role}", "-f", copy)

    pagila = test.options.pagila
    for path in [pagila / "pagila-schema.sql", pagila / "pagila-data.sql"] if pagila else [pathlib.Path(__file__).with_suffix(".sql")]:
        run_file(path, replica.name, "admin")
    replica.server.client("pgbench", "--initialize", "--init-steps=tpf", replica.name)
    replica.source("ALTER TABLE pgbench_history REPLICA IDENTITY FULL")
    replica.source(f"""INSERT INTO pgbench_branches VALUES (1, 0); INSERT INTO pgbench_tellers SELECT generate_series(1, 10), 1, 0;
        INSERT INTO pgbench_accounts SELECT generate_series(1, {accounts}), 1, 0, ''""")

    schema = test.directory / "schema.sql"
    schema.write_text(replica.server.client("pg_dump", "--schema-only", "--no-owner", "--no-privileges", replica.name))
    run_file(schema, replica.copy, replica.user)
    if replica.user == "writer":
        for (table,) in replica.target("SELECT DISTINCT tgrelid::regclass::text FROM pg_trigger WHERE NOT tgisinternal"):
            replica.target(f"ALTER TABLE {table} DISABLE TRIGGER USER")


def write(replica, accounts, stop, pause_seconds):
    """Returns the number of transactions."""
    count = 0
    with replica.connect(replica.name) as connection:
        while not stop.wait(pause_seconds):
            values = {"account": random.randint(1, accounts), "delta": random.randint(-5000, 5000), "n": random.randint(1, 140)}
            connection.execute(random.choice(CHANGES).format(**values))
            count += 1
    return count


def read(replica, stop):
    """Checks all foreign keys and the balance in one snapshot, again and again. Returns the number of reads."""
    count = 0
    with replica.connect(replica.copy) as connection:
        checks = [check for (check,) in connection.execute(ORPHANS)]
        assert len(checks) >= 10, checks
        connection.execute("SET jit = off")
        while not stop.wait(0.05):
            violations = retry_deadlock(lambda: connection.execute(" UNION ".join([*checks, IMBALANCE]))).fetchall()
            assert not violations, f"read {count}: {violations}"
            count += 1
    assert count, "the target was never read"
    return count


def retry_deadlock(action):
    """A migration of several tables can deadlock with a statement that uses them."""
    try:
        return action()
    except psycopg.errors.DeadlockDetected:
        return action()


def kill_and_catch_up(replica):
    cluster = replica.daybook.cluster
    time.sleep(random.uniform(0, 1.5))
    cluster.settle()[0].kill()
    cluster.settle()

    transfers = replica.source(TRANSFERS)
    wait_until(replica.status, lambda: replica.target(TRANSFERS) >= transfers)
    assert not replica.parked(), replica.status()


def finish(replica):
    """Afterwards the application can insert into the target. A sequence that is ahead stays there."""
    replica.target("SELECT setval('customer_customer_id_seq', 9000)")
    replica.alter("FINISH TIMEOUT 600000")

    highest = "SELECT max(rental_id), max(payment_id) FROM rental LEFT JOIN payment USING (rental_id)"
    [(rental, payment)] = replica.target(highest)
    replica.target(RENT.format(n=1))
    assert replica.target(highest) == [(rental + 1, payment + 1)]
    assert replica.target("SELECT nextval('customer_customer_id_seq')") == [(9001,)]
