"""Each reader of a view gets every change once, although the server is killed in each phase of a switch."""

import collections
import json
import random
import threading
import time

import psycopg
from deployment import WAIT_MS_MAX, Deployment
from harness import long_tier, wait_until
from webhooks import Receiver

ROWS = 3000
SINKS = ("hook", "copy", "appended", "derived")
# What the directory of the switches has in each phase. "decided" is before that of this switch exists.
PHASES = ("decided", "keeping", "comparing", "serving")


class Scene:
    """A captured table, a view of it, and a reader of each kind."""

    def __init__(self, app, seed):
        self.app = app
        self.rng = random.Random(seed)
        self.receiver = Receiver()
        self.switches = app.directory / "data" / "shard-0" / "views" / "handovers"
        self.logged = 0
        self.is_wide = False
        self.erased = []

        app.upstream.sql(f"CREATE TABLE items (id int PRIMARY KEY, n int, label text); INSERT INTO items SELECT i, i % 7, 'a' FROM generate_series(1, {ROWS}) i")
        app.capture()
        app.sql("CREATE TABLE log (id int)", self.view(0), self.log_view(0),
                "CREATE MATERIALIZED VIEW summary AS SELECT n, count(*) FROM listed GROUP BY n",
                "CREATE SINK hook FROM listed INTO " + self.receiver.target("load = 'false', changes = 'all'"),
                f"CREATE SINK copy FROM summary INTO POSTGRES (connection = '{app.replica.url}')",
                "CREATE SINK appended FROM logged INTO TOPIC (mode = 'append')",
                """CREATE SINK derived FROM (SELECT 'seen-1' AS stream, 'Seen' AS type, jsonb_build_object('id', id) AS data, id::text AS cause,
                   id AS cause_position FROM logged) INTO EVENTS (category = 'seen')""")
        self.wait()
        self.sent = self.rows()

    @staticmethod
    def view(version):
        return f"CREATE OR REPLACE MATERIALIZED VIEW listed AS SELECT id, n, label FROM items WHERE id % 97 <> {version}"

    @staticmethod
    def log_view(version):
        return f"CREATE OR REPLACE MATERIALIZED VIEW logged AS SELECT id FROM log WHERE id <> {-version}"

    def rows(self):
        return {row[0]: row for row in self.app.sql("SELECT * FROM listed")}

    def wait(self):
        self.app.wait()
        self.app.sql(*(f"WAIT FOR SINK {sink} TIMEOUT {WAIT_MS_MAX}" for sink in SINKS))

    def write(self):
        for _ in range(3):
            self.app.migrate(f"UPDATE items SET label = '{self.rng.random()}' WHERE id = {self.rng.randint(100, ROWS)}")
            self.logged += 1
            self.app.sql(f"INSERT INTO log VALUES ({self.logged})")

    def replace(self):
        self.app.sql(self.view(self.rng.randint(1, 96)))

    def retype(self):
        self.is_wide = not self.is_wide
        self.app.upstream.sql(f"ALTER TABLE items ALTER n TYPE {'bigint' if self.is_wide else 'int'} USING CASE id WHEN 200 THEN n + 1 ELSE n END")
        self.app.wait()

    def erase(self):
        self.app.sql(f"ERASE FROM items WHERE id = {self.erased[-1]}")

    def prepare(self, cause):
        if cause == "erase":
            self.erased.append(len(self.erased) + 1)
            self.app.migrate(f"UPDATE items SET label = 'Xq7person' WHERE id = {self.erased[-1]}", f"DELETE FROM items WHERE id = {self.erased[-1]}")

    def phase_of(self, known):
        """The phase of the newest switch that is not among the directories `known`."""
        for directory in set(self.switches.glob("*")) - known:
            return "comparing" if (directory / "earlier").exists() else "keeping"
        return None

    def crash_in(self, cause, phase):
        """Kills the server in `phase`, or soon afterwards."""
        known = set(self.switches.glob("*"))
        thread = threading.Thread(target=self.run_until_killed, args=[getattr(self, cause)])
        thread.start()

        seen = []
        deadline = time.monotonic() + 3
        if phase == "decided":
            time.sleep(self.rng.random() * 0.15)
        while phase != "decided" and phase not in seen and time.monotonic() < deadline:
            found = self.phase_of(known)
            seen.append("serving" if found == "keeping" and "comparing" in seen else found)
            time.sleep(0.001)
        self.app.kill()
        thread.join()
        self.app.start()

    @staticmethod
    def run_until_killed(change):
        try:
            change()
        except psycopg.OperationalError:
            pass

    def check(self, what):
        self.wait()
        rows = self.rows()
        for event in sorted(self.receiver.events, key=lambda event: event.get("version", "")):
            if event["type"] == "row.deleted":
                self.sent.pop(event["key"]["id"], None)
            elif event["type"] == "row.upserted":
                row = tuple(event["data"].values())
                assert self.sent.get(row[0]) != row, f"{what}: {row} was sent again"
                self.sent[row[0]] = row
        self.receiver.events.clear()
        assert self.sent == rows, (what, set(self.sent.values()) ^ set(rows.values()))

        counts = sorted(collections.Counter(n for _, n, _ in rows.values()).items())
        assert self.app.sql("SELECT * FROM summary ORDER BY n") == self.app.replica.sql("TABLE copy ORDER BY n") == counts, what
        logged = list(range(1, self.logged + 1))
        assert sorted(json.loads(value)["id"] for value, in self.app.sql("SELECT value FROM records('appended')")) == logged, what
        assert [id for id, in self.app.sql("SELECT (data ->> 'id')::int FROM events('seen') ORDER BY position")] == logged, what


def simulate(seed, causes):
    with Deployment() as app:
        scene = Scene(app, seed)
        for number, (cause, phase) in enumerate((cause, phase) for cause in causes for phase in PHASES):
            app.sql(scene.log_view(number + 1), *(f"ALTER SINK {sink} PAUSE" for sink in SINKS))
            scene.write()
            scene.prepare(cause)
            scene.crash_in(cause, phase)
            scene.write()
            app.sql(*(f"ALTER SINK {sink} RESUME" for sink in SINKS))
            scene.check(f"seed {seed}, {cause}, {phase}")


def test_a_crash_during_a_replacement():
    simulate(1, ["replace"])


@long_tier
def test_a_crash_during_a_change_of_type():
    simulate(1, ["retype"])


def test_a_crash_during_an_erasure():
    simulate(1, ["erase"])


@long_tier
def test_crashes_with_more_seeds():
    for seed in range(2, 5):
        simulate(seed, random.Random(seed).sample(["replace", "retype", "erase"], 3))


def test_a_subscriber_gets_the_difference_and_a_new_reader_cannot_reach_the_earlier_rows():
    def fetch(count):
        changes = []
        while len(changes) < count:
            changes += [(diff, *row) for _, diff, is_progress, *row in session.execute("FETCH 1 FROM changes") if not is_progress]
        return sorted(changes)

    with Deployment() as app, app.connect() as session:
        app.sql("CREATE TABLE pay (id int PRIMARY KEY, amount int); INSERT INTO pay VALUES (1, 10), (2, 900)",
                "CREATE MATERIALIZED VIEW shown AS SELECT id, amount FROM pay")
        session.execute("BEGIN; DECLARE changes CURSOR FOR SUBSCRIBE shown")
        assert fetch(2) == [(1, 1, 10), (1, 2, 900)]
        [(before,)] = app.sql("SHOW daybook.lsn")

        app.sql("CREATE OR REPLACE MATERIALIZED VIEW shown AS SELECT id, amount FROM pay WHERE amount < 100")
        assert fetch(1) == [(-1, 2, 900)]

        # The replaced view remains for its readers until the restart.
        session.execute("ROLLBACK")
        app.restart()
        for statement in "SELECT * FROM shown", "SUBSCRIBE shown":
            assert "keeps its changes" in str(error := app.refusal(f"{statement} AS OF LSN {before}")), error
        receiver = Receiver()
        app.sql("CREATE SINK late FROM shown INTO " + receiver.target("load = 'false', changes = 'all'"), "INSERT INTO pay VALUES (3, 30)")
        wait_until("the new row", lambda: any(event["type"] == "row.upserted" for event in receiver.events))
        assert receiver.take() == [("upserted", 3, 30)]
