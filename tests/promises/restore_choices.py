"""A restore asks whether it replaces the original and what was erased since. A copy leaves all other systems to the original."""

import json
import shutil

from deployment import PASSWORD, Deployment
from harness import Daybook, long_tier, wait_until
from starting_members import start_bucket, temporary_directory
from three_members import sql
from timelines import back_up

SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"


def test_a_restore_and_a_recovery_need_both_choices():
    with Deployment() as app:
        app.sql("CREATE TABLE people (id int PRIMARY KEY)", "INSERT INTO people VALUES (7), (8)")
        back_up(app)
        app.stop()
        shutil.copytree(app.data, app.directory / "files")
        app.start().sql("ERASE FROM people WHERE id = 7")
        app.run("erasure", "export", app.directory / "erasures")
        app.stop()

        commands = {"restored": ["restore", app.directory / "backup"], "files": ["cluster", "recover", "--accept-loss"]}
        for name, command in commands.items():
            app.data = app.directory / name
            before = contents(app.data)
            for flags, missing in [([], ["sink", "--erasures"]), (["--copy"], ["--erasures"]), (["--no-erasures"], ["sink"])]:
                refusal = app.run(*command, *flags, "--data", app.data, status=1).stderr
                assert [word for word in ["sink", "--erasures"] if word in refusal] == missing, refusal
            app.run(*command, "--copy", "--replace", "--no-erasures", "--data", app.data, status=2)
            assert contents(app.data) == before

            app.run(*command, "--replace", "--erasures", app.directory / "erasures", "--data", app.data)
            app.start().wait_for_rows("SELECT * FROM people", [(8,)])
            app.stop()
        app.start()


def test_a_copy_touches_no_slot_and_no_target_until_it_is_resumed():
    paused = "SELECT paused_by FROM daybook.sources UNION ALL SELECT paused_by FROM daybook.sinks"
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (1)")
        app.capture()
        app.replicate()
        back_up(app)
        slots = app.upstream.sql(SLOTS)
        ends = app.sql("SELECT end_offset FROM daybook.partitions WHERE topic LIKE '%orders'")

        with copy_of(app) as copy:
            copy.restart()
            copy.expect(paused, [("copy",), ("copy",)])
            copy.expect("SELECT end_offset FROM daybook.partitions WHERE topic LIKE '%orders'", ends)
            # A check of the target would find that this database does not exist.
            copy.sql(f"ALTER SINK replica SET (connection = '{app.replica.url.replace(app.replica.name, 'missing')}')")
            copy.expect(paused, [("copy",), ("copy",)])

            # A paused source does not use its slot, so nothing else protects that.
            with app.paused():
                copy.sql("DROP SINK replica", "DROP SOURCE app")
                assert slots and app.upstream.sql(SLOTS) == slots
        app.migrate("INSERT INTO orders VALUES (2)")
        app.expect_equal("orders")

        app.kill()
        with copy_of(app) as copy:
            copy.environment = copy.environment | {"DAYBOOK_USER": "admin", "DAYBOOK_PASSWORD": PASSWORD}
            copy.run("cluster", "resume")
            app.upstream.sql("INSERT INTO orders VALUES (3)")
            wait_until("the row in the target", lambda: app.replica.sql("SELECT 1 FROM orders WHERE id = 3"))
        app.start()


@long_tier
def test_a_copy_uses_the_bucket_only_if_a_setting_allows_it():
    with temporary_directory() as directory:
        bucket = start_bucket(directory) | {"tier.interval_ms": 200}
        flags = [f"--set={key}={value}" for key, value in bucket.items()]
        original = Daybook(directory / "original", bucket).start()
        restore = ["restore", bucket["tier.url"], *flags]

        def clusters():
            return {point["cluster_id"] for point in json.loads(original.run(*restore, "--list", "--json", status=None).stdout or "[]")}

        sql(original, "CREATE TABLE t (n int)")
        wait_until("a restore point", clusters)
        original.stop()

        copy = Daybook(directory / "copy", bucket)
        restore_copy = [*restore, "--copy", "--no-erasures", "--data", copy.data]
        assert "--erasures" in copy.run(*restore, "--copy", "--data", copy.data, status=1).stderr
        assert "tier.use_in_copy" in copy.run(*restore_copy, "--keep-in-bucket", status=1).stderr
        copy.run(*restore_copy)
        # An orderly stop would upload the log.
        for _ in range(2):
            sql(copy.start(), "INSERT INTO t VALUES (1)")
            copy.stop()
        assert len(clusters()) == 1 and "ignores tier.url" in copy.log.read_text()

        copy.settings["tier.use_in_copy"] = "true"
        copy.start()
        wait_until("a restore point of the copy", lambda: len(clusters()) == 2)
        copy.kill()


def copy_of(app):
    copy = Deployment()
    copy.run("restore", app.directory / "backup", "--copy", "--no-erasures", "--data", copy.data)
    shutil.copy(app.data / "secrets.key", copy.data)
    return copy


def contents(directory):
    return {path: path.is_file() and path.read_bytes() for path in directory.rglob("*")} if directory.exists() else None
