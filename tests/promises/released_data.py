"""An application continues on the data that each release has written. crates/test/harness/fixtures/README.md describes the directory `application/`."""

import json

import psycopg
from deployment import Deployment
from harness import ROOT, later_clock, long_tier, run, wait_until
from webhooks import SECRET, Receiver

FIXTURES = ROOT / "crates" / "test" / "harness" / "fixtures"
WITHOUT_APPLICATION = "data-0.2.0.tar.gz"
# If a record of the archive can expire, it does so during the test.
FAST_CLEANING = {"cleaner.retention_interval_ms": 100, "cleaner.compaction_interval_ms": 100}
HOURS = "SELECT extract(hour FROM start AT TIME ZONE 'UTC')::int, total FROM hourly"


def test_an_application_continues_on_the_data_of_each_release():
    continue_each_release(days_later=0)


def test_the_data_of_each_release_does_not_expire():
    continue_each_release(days_later=3650)


@long_tier
def test_sinks_that_were_paused_during_replacements_send_only_the_difference():
    for days_later in (0, 3650):
        app = Deployment(settings=FAST_CLEANING)
        app.data.mkdir()
        run("tar", "-xmzf", FIXTURES / "paused-sinks-0.3.0.tar.gz", "-C", app.data)
        if days_later:
            later_clock.set_ahead(app, days_later)
        assert len(list(app.data.rglob("handovers/*"))) == 5, "each sink has one for each replacement that it has missed"

        since_second = [("deleted", 4), ("upserted", 3, 30), ("upserted", 5, 50)]
        since_first = sorted([("deleted", 2), ("upserted", 1, 10), *since_second])
        with app:
            for sink, expected in {"later": since_second, "changes": since_first, "loaded": since_first}.items():
                receiver = Receiver()
                app.sql(f"ALTER SINK {sink} SET (url = '{receiver.url}', secret = '{SECRET}')", f"ALTER SINK {sink} RESUME", f"WAIT FOR SINK {sink}")
                assert receiver.take() == expected, sink
            # The removal waits a minute for other readers, so it is checked only once.
            if not days_later:
                wait_until("the removal of the inherited changes", lambda app=app: not list(app.data.rglob("handovers/*")))


def continue_each_release(days_later):
    archives = [path for path in sorted(FIXTURES.glob("data-*.tar.gz")) if path.name != WITHOUT_APPLICATION]
    assert archives, f"{FIXTURES} has no archive of a release"

    for archive in archives:
        app = Deployment(settings=FAST_CLEANING)
        app.data.mkdir()
        run("tar", "-xmzf", archive, "-C", app.data, "--strip-components=1", "application")
        if days_later:
            later_clock.set_ahead(app, days_later)

        with app:
            expect_stored_results(app)
            write_more(app)
            expect_new_results(app)
            app.restart()
            expect_new_results(app)
            expect_rules(app)


def expect_stored_results(app):
    app.expect("SELECT * FROM accounts", [(1, "ann", 10, "north"), (2, "bob", 20, "north"), (3, "cy", 30, "south")])
    app.wait_for_rows("SELECT * FROM assets", [(60, 3, 30)])
    app.wait_for_rows("SELECT * FROM names", [("ann",), ("bob",), ("cy",)])
    app.wait_for_rows("SELECT path FROM paths WHERE id = 4", [("home/photos/summer/beach",)])
    app.wait_for_rows(HOURS, [(0, 3), (1, 12)])

    # The first two payments were trimmed, so only the state of the fold has them.
    app.expect("SELECT version FROM events('wallet')", [(2,)])
    app.wait_for_rows("SELECT * FROM wallets", [("wallet-1", [1, 2, 4])])
    assert receipts_of(app) == [[1], [1, 2], [1, 2, 4]]


def write_more(app):
    # An identity column may skip values after a crash.
    assert app.sql("INSERT INTO accounts (name, balance) VALUES ('dee', 5) RETURNING id > 3") == [(True,)]
    app.sql("UPDATE accounts SET balance = 11 WHERE name = 'ann'", "DELETE FROM accounts WHERE name = 'cy'")
    app.sql("INSERT INTO folders VALUES (5, 1, 'archive')", "UPDATE folders SET parent = 5 WHERE name = 'photos'")
    app.run("stream", "append", "wallet-1", "--type", "Paid", input='{"amount": 8}')

    # The first reading is behind the stored watermark, and must not change its closed window. The last one closes the open window.
    readings = {"00:30": 1000, "02:20": 32, "03:10": 64}
    app.run("produce", "readings", input="".join(json.dumps({"at": f"2026-01-01T{at}:00Z", "value": value}) + "\n" for at, value in readings.items()))


def expect_new_results(app):
    app.expect("SELECT name, balance, region FROM accounts", [("ann", 11, "north"), ("bob", 20, "north"), ("dee", 5, "north")])
    app.wait_for_rows("SELECT * FROM assets", [(36, 3, 20)])
    app.wait_for_rows("SELECT * FROM names", [("ann",), ("bob",), ("dee",)])
    paths = ["home", "home/archive", "home/archive/photos", "home/archive/photos/summer", "home/archive/photos/summer/beach"]
    app.wait_for_rows("SELECT path FROM paths", [(path,) for path in paths])
    app.wait_for_rows(HOURS, [(0, 3), (1, 12), (2, 48)])
    app.wait_for_rows("SELECT * FROM wallets", [("wallet-1", [1, 2, 4, 8])])
    assert receipts_of(app) == [[1], [1, 2], [1, 2, 4], [1, 2, 4, 8]]


def expect_rules(app):
    """Checks the constraints, the rights and the secret."""
    refused = {"(name, balance) VALUES ('bob', 1)": "23505", "(name, balance) VALUES ('eve', -1)": "23514", "(name, note) VALUES ('eve', '')": "42703"}
    for row, state in refused.items():
        assert app.refusal(f"INSERT INTO accounts {row}").sqlstate == state, row

    with psycopg.connect(f"postgresql://ann:fixture-password@{app.addresses['sql']}/daybook", autocommit=True) as ann:
        assert ann.execute("SELECT name FROM accounts").fetchall() == [("ann",)]
        assert ann.execute("SELECT has_table_privilege('folders', 'SELECT')").fetchall() == [(False,)]

    assert "fixture-secret" in str(app.sql("SHOW DUMP WITH SECRETS"))


def receipts_of(app):
    return [amounts for (amounts,) in app.sql("WAIT FOR SINK receipts", "SELECT data FROM events('receipt') ORDER BY position")]
