"""A read in a cluster sees every acknowledged write, and writes nothing. crates/log/shard/tests/it/reads.rs has the late messages."""

from three_members import running_cluster, session_of


def test_reads_are_current_and_add_no_entries():
    with running_cluster() as cluster:
        members = cluster.settle()
        sessions = [session_of(member) for member in members]
        sessions[0].execute("CREATE TABLE orders (id int PRIMARY KEY, amount int)")
        sessions[0].execute("INSERT INTO orders VALUES (1, 0)")

        def amounts():
            return [session.execute("SELECT amount FROM orders WHERE id = 1").fetchone()[0] for session in sessions]

        def last_lsn():
            return max(row["lsn"] or 0 for row in members[0].status()["members"])

        for amount, writer in enumerate(sessions * 3, 1):
            writer.execute(f"UPDATE orders SET amount = {amount}")
            assert amounts() == [amount] * len(members)

        before = last_lsn()
        for _ in range(50):
            amounts()
        assert last_lsn() - before < 50, "150 reads have added entries"
