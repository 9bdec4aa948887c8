"""A sink into local files writes no second copy of its rows if the members of a cluster have separate directories."""

import pathlib
import tempfile

from harness import wait_until
from three_members import running_cluster, sql


def test_a_sink_fails_on_a_member_that_lacks_its_files():
    def link(member, owner):
        (root / "next").symlink_to(f"own-{owner.node}")
        (root / "next").replace(root / f"link-{member.node}")

    def prepare(member):
        (root / f"own-{member.node}").mkdir()
        link(member, member)
        member.settings["sinks.directory"] = root / f"link-{member.node}"

    def rows(sink):
        return sorted(line for file in root.glob(f"own-*/{sink}/*.jsonl") for line in file.read_text().splitlines())

    with tempfile.TemporaryDirectory() as directory:
        root = pathlib.Path(directory)
        with running_cluster(prepare=prepare) as cluster:
            first, *others = cluster.settle()
            sql(first, "CREATE TABLE log (id int)")
            sql(first, "INSERT INTO log VALUES (1)")
            for sink in ("shared", "reloaded"):
                sql(first, f"CREATE SINK {sink} FROM log INTO FILES (path = '{sink}', format = 'json', commit_interval = '50 ms')")
                sql(first, f"WAIT FOR SINK {sink}")

            first.stop()
            wait_until("another leader", lambda: (others[0].status() or {}).get("leader") in [member.node for member in others])
            failed = "SELECT count(*) FROM daybook.sinks WHERE state = 'failed' AND last_error LIKE '%share sinks.directory%'"
            wait_until("both sinks fail", lambda: sql(others[0], failed) == [(2,)])
            assert rows("shared") == rows("reloaded") == ['{"id":1}']

            sql(others[0], "ALTER SINK reloaded RELOAD")
            wait_until("the requested copy", lambda: rows("reloaded") == ['{"id":1}'] * 2)
            sql(others[0], "DROP SINK reloaded")

            for member in others:
                link(member, first)
            sql(others[0], "INSERT INTO log VALUES (2)")
            wait_until("the next row", lambda: '{"id":2}' in rows("shared"))
            assert rows("shared") == ['{"id":1}', '{"id":2}']
