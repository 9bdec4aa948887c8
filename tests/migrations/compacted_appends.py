"""A sink that appends a growing result, after compaction has removed input that it would need to compute its state again."""

import contextlib
import itertools
import shutil

from deployment import WAIT_MS_MAX, Deployment
from harness import long_tier, wait_until

SETTINGS = {"checkpoint.interval_ms": 200, "cleaner.compaction_interval_ms": 100}
WAIT = f"WAIT FOR SINK appended TIMEOUT {WAIT_MS_MAX}"
APPENDED = "SELECT n FROM appended ORDER BY n"


@long_tier
def test_an_appending_sink_continues_from_its_stored_state_after_compaction():
    with compacted_input() as (app, count):
        app.stop()
        app.start()
        app.sql("ALTER SINK appended RESUME", WAIT)
        assert app.replica.sql(APPENDED) == [(n,) for n in range(count)]


@long_tier
def test_an_appending_sink_without_its_state_appends_nothing_after_compaction():
    with compacted_input() as (app, _):
        app.stop()
        shutil.rmtree(views_directory(app))
        app.start()
        expect_failure(app, "daybook.views has the reason")
        assert "no longer available" in str(app.sql("SELECT * FROM daybook.views"))


@long_tier
def test_an_appending_sink_with_an_earlier_state_appends_nothing_after_compaction():
    with compacted_input() as (app, _):
        app.stop()
        views = views_directory(app)
        shutil.rmtree(views)
        (app.directory / "earlier").rename(views)
        app.start()
        expect_failure(app, "cannot tell which rows are new")


@contextlib.contextmanager
def compacted_input():
    """The sink has appended 0 and 1, and is paused. Yields Daybook, and the number of different values in the input.

    The directory `earlier` has the state from before the value 1.
    """
    with Deployment(settings=SETTINGS) as app:
        def write(n):
            app.run("produce", "numbers", "--key-separator", "=", input=f'key={{"n":{n}}}\n')

        def write_until_compacted():
            write(next(values))
            return app.sql("SELECT min(n) > 2 FROM numbers") == [(True,)]

        app.run("topic", "create", "numbers", "--partitions", "1", "--config", "cleanup.policy=compact", "--config", "segment.ms=100")
        app.sql("CREATE TABLE numbers (n int) FROM TOPIC numbers ENVELOPE APPEND")
        app.sql(f"CREATE SINK appended FROM (SELECT DISTINCT n FROM numbers) INTO POSTGRES (connection = '{app.replica.url}', mode = 'append')")
        write(0)
        app.sql(WAIT)
        app.stop()
        shutil.copytree(views_directory(app), app.directory / "earlier")
        app.start()
        write(1)
        app.sql(WAIT, "ALTER SINK appended PAUSE")

        values = itertools.count(2)
        wait_until("compaction", write_until_compacted)
        # A state that lacks the removed records would take this value for a new one.
        write(1)
        yield app, next(values)


def views_directory(app):
    return next(app.data.rglob("views"))


def expect_failure(app, words):
    app.sql("ALTER SINK appended RESUME")
    app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])
    [(error,)] = app.sql("SELECT last_error FROM daybook.sinks")
    assert words in error, error
    assert app.replica.sql(APPENDED) == [(0,), (1,)]
