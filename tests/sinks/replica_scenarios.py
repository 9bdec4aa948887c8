"""The scenarios for the constraints, types and migrations of a PostgreSQL database that one sink writes."""

from control import refuses
from harness import wait_until
from replica import Replica
from scenarios import scenario

# More than one batch.
MANY_ROWS = 18_000
CONSTRAINED = """
    CREATE TABLE teams (id int PRIMARY KEY, name text NOT NULL UNIQUE, captain int NOT NULL);
    CREATE TABLE players (id int PRIMARY KEY, team int NOT NULL REFERENCES teams ON DELETE RESTRICT, mentor int REFERENCES players,
        shirt int NOT NULL UNIQUE, twice int GENERATED ALWAYS AS (2 * shirt) STORED);
    ALTER TABLE teams ADD FOREIGN KEY (captain) REFERENCES players DEFERRABLE INITIALLY DEFERRED;
    CREATE TABLE prices (amount numeric PRIMARY KEY, place int UNIQUE DEFERRABLE, serial int GENERATED ALWAYS AS IDENTITY);
    CREATE TABLE tickets (id int PRIMARY KEY, amount numeric REFERENCES prices)"""
DEFINITION = """SELECT concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull) FROM pg_attribute
    WHERE attrelid = to_regclass('{0}') AND attnum > 0 AND NOT attisdropped AND attname <> 'lost'
    UNION SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = to_regclass('{0}') AND contype = 'p' ORDER BY 1"""


@scenario("replicates")
def ordered_writes(test):
    """Cycles, references to later rows, and exchanged unique values, with and without enforced constraints."""
    rows = MANY_ROWS if test.options.long else 300
    for user in ("writer", "admin"):
        with Replica(test, user) as replica:
            replica.both(CONSTRAINED)
            replica.target("ALTER TABLE players ADD own text; ALTER TABLE tickets DROP CONSTRAINT tickets_pkey, ADD PRIMARY KEY (id) DEFERRABLE")
            replica.both("CREATE INDEX ON players (mentor)")
            replica.source(f"""INSERT INTO teams VALUES (1, 'red', 1), (2, 'blue', 2);
                INSERT INTO players SELECT n, 1 + n % 2, {rows} + 1 - n, n FROM generate_series(1, {rows}) n;
                INSERT INTO prices SELECT n + 0.0, n FROM generate_series(1, {rows}) n; INSERT INTO tickets VALUES (1, 1)""")
            replica.capture()
            replica.replicate()
            replica.compare()

            replica.target("UPDATE players SET own = 'kept' WHERE id = 1")
            replica.source(f"""UPDATE players SET shirt = -shirt; UPDATE players SET shirt = {rows} + 1 + shirt;
                UPDATE teams SET name = id; UPDATE teams SET name = (ARRAY['blue', 'red'])[id];
                UPDATE prices SET amount = amount + 0.00, place = {rows} + 1 - place; UPDATE tickets SET amount = 2""")
            replica.compare()
            assert replica.target("SELECT id FROM players WHERE own = 'kept'") == [(1,)]

            replace_team(replica, 1, 3)
            replica.source("UPDATE prices SET amount = round(amount), serial = DEFAULT")
            replica.compare()

            # The load finds a stale team to which stale players still refer.
            replica.alter("PAUSE")
            replace_team(replica, 3, 4)
            replica.alter("RELOAD")
            replica.alter("RESUME")
            replica.compare()
            replica.verify()


def replace_team(replica, old, new):
    """A new row takes the children and the unique name of a deleted one."""
    replica.source(f"""INSERT INTO teams VALUES ({new}, 'new', 1); UPDATE players SET team = {new} WHERE team = {old};
        DELETE FROM teams WHERE id = {old}; UPDATE teams SET name = 'blue' WHERE id = {new}""")


@scenario("replicates")
def unsafe_target(test):
    """What could change rows is refused or bypassed. A row that really violates a constraint is parked alone, and returns."""
    with Replica(test, "admin") as replica:
        replica.both("CREATE TABLE parents (id int PRIMARY KEY, code int UNIQUE); CREATE TABLE children (id int PRIMARY KEY, parent int)")
        replica.source("INSERT INTO parents VALUES (1, 1), (2, 2); INSERT INTO children VALUES (1, 1)")
        replica.capture()

        link = "ALTER TABLE children ADD CONSTRAINT link FOREIGN KEY (parent) REFERENCES parents"
        unlink = "ALTER TABLE children DROP CONSTRAINT link"
        trigger = "CREATE TRIGGER ignore BEFORE INSERT ON children FOR EACH ROW EXECUTE FUNCTION ignore()"
        replica.target("CREATE FUNCTION ignore() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
        for constraints, words, create, drop in [
            ("enforce", "foreign key link", f"{link} ON DELETE SET NULL", unlink),
            ("enforce", "foreign key link", f"{link} (code) ON UPDATE CASCADE", unlink),
            ("skip", "cannot write both", "ALTER TABLE children ADD code int, INHERIT parents", "ALTER TABLE children NO INHERIT parents"),
            ("enforce", "DISABLE RULE", "CREATE RULE keep AS ON DELETE TO parents DO INSTEAD NOTHING", "DROP RULE keep ON parents"),
            ("enforce", "DISABLE TRIGGER", trigger, "SELECT"),
            ("skip", "DISABLE TRIGGER", "ALTER TABLE children ENABLE ALWAYS TRIGGER ignore", "ALTER TABLE children ENABLE TRIGGER ignore"),
        ]:
            replica.target(create)
            refuses(replica.replicate, f", constraints = '{constraints}'", words)
            replica.target(drop)

        replica.target(f"{link} ON DELETE CASCADE")
        replica.replicate()
        replica.compare()
        replica.source("DELETE FROM parents WHERE id = 1")
        replica.compare()
        replica.source("UPDATE children SET parent = 2")
        replica.compare()

        replica.target(f"DROP TRIGGER ignore ON children; {unlink}; {link}; ALTER TABLE children ADD CHECK (id <> 13)")
        replica.alter("SET (constraints = 'enforce')")
        replica.source("""DELETE FROM parents; INSERT INTO parents VALUES (3, 3); UPDATE children SET parent = 3;
            INSERT INTO children VALUES (2, 3), (3, 99), (4, 3), (13, 3)""")
        replica.wait()
        assert replica.target("SELECT id FROM children ORDER BY id") == [(1,), (2,), (4,)] and len(replica.parked()) == 2, replica.status()
        replica.source("INSERT INTO parents VALUES (99, 99); DELETE FROM children WHERE id = 13")
        replica.converge()

        replica.target(f"{unlink}; {link} ON DELETE CASCADE")
        wait_until(replica.status, lambda: "foreign key link" in str(replica.status()))


@scenario("replicates")
def created_tables(test):
    """A table that the sink has created has the types and the key of the captured one, also after migrations."""
    def is_defined_alike(table):
        query = DEFINITION.format(table)
        replica.converge()
        wait_until(lambda: f"{replica.target(query)} {replica.status()}", lambda: replica.source(query) == replica.target(query))

    with Replica(test, "writer") as replica:
        replica.source("""CREATE SCHEMA web; CREATE TYPE mood AS ENUM ('calm');
            CREATE TABLE logins (id int PRIMARY KEY, language char(5) NOT NULL, address inet, amount numeric(6, 2), code text, lost int NOT NULL);
            INSERT INTO logins VALUES (1, 'en', '10.0.0.1', 9.5, 'a', 0), (2, 'en-GB', '10.0.0.0/8', NULL, 'a', 0);
            CREATE TABLE web.visits (page text, doc json, spot point, mood mood); ALTER TABLE web.visits REPLICA IDENTITY FULL;
            INSERT INTO web.visits SELECT page, '{"a": 1}', '(1,2)', 'calm' FROM unnest(ARRAY['home', 'home', NULL, NULL, 'help']) page""")
        replica.capture()
        replica.replicate()
        is_defined_alike("logins")

        replica.source("DELETE FROM web.visits WHERE ctid IN ('(0,1)', '(0,3)'); UPDATE web.visits SET page = 'home' WHERE page = 'help'")
        replica.compare()
        replica.verify()

        replica.source("""ALTER TABLE logins ALTER id TYPE bigint, ALTER amount TYPE numeric(12, 2), ALTER language DROP NOT NULL,
                DROP lost, ADD place int NOT NULL DEFAULT 7; ALTER TABLE logins RENAME address TO peer;
            INSERT INTO logins VALUES (3000000000, NULL, NULL, 50000, 'b', 1); TRUNCATE web.visits""")
        is_defined_alike("logins")
        if not test.options.long:
            return

        # The old rows of the target allow neither the new type nor the new key.
        replica.source("ALTER TABLE logins ALTER code TYPE bigint USING id, DROP CONSTRAINT logins_pkey, ADD PRIMARY KEY (code)")
        is_defined_alike("logins")

        table = replica.target("SELECT 'logins'::regclass::oid")
        replica.source("ALTER TABLE logins RENAME TO sessions; UPDATE sessions SET place = 8")
        is_defined_alike("sessions")
        assert replica.target("SELECT 'sessions'::regclass::oid") == table

        # Daybook cannot hold this value, and it must not arrive as NULL.
        replica.source("UPDATE sessions SET amount = 'NaN' WHERE id = 1")
        replica.wait()
        assert replica.parked() and replica.target("SELECT amount::text FROM sessions WHERE id = 1") == [("9.50",)]


@scenario("replicates", long_only=True)
def many_tables(test):
    """All tables share one connection, and a commit changes only the positions of those that it has written."""
    with Replica(test, "writer") as replica:
        replica.source("".join(f"CREATE TABLE t{n} (id int PRIMARY KEY); INSERT INTO t{n} VALUES (1);" for n in range(110)))
        replica.capture()
        replica.replicate()
        replica.compare()

        before = set(replica.target("TABLE daybook_sinks"))
        replica.source("INSERT INTO t7 VALUES (2)")
        replica.compare()
        assert [row[0] for row in set(replica.target("TABLE daybook_sinks")) - before] == ["t7"]
        assert replica.source(f"SELECT count(*) FROM pg_stat_activity WHERE datname = '{replica.copy}' AND usename = 'writer'") == [(1,)]
