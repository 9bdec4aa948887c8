//! `VERIFY SOURCE` finds and repairs the changes that a source has missed, and nothing else.

use crate::capture::harness::{Pair, command, rows, try_command, try_rows, upstream};

/// The source does not receive the changes between these statements.
const UNPUBLISHED: [&str; 2] = [
    "ALTER PUBLICATION daybook_shop SET (publish = '')",
    "ALTER PUBLICATION daybook_shop SET (publish = 'insert, update, delete, truncate')",
];

#[tokio::test(flavor = "multi_thread")]
async fn missed_changes_are_reported_and_repaired() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n int, card text);
        INSERT INTO t SELECT id, 0, 'secret' FROM generate_series(1, 100) id;
        CREATE TABLE bag (n int, card text); ALTER TABLE bag REPLICA IDENTITY FULL;
        INSERT INTO bag VALUES (1, 'secret'), (1, 'secret');
        CREATE TABLE unfit (n numeric(5, 2), id int PRIMARY KEY); INSERT INTO unfit VALUES ('NaN', 1)";
    let pair = Pair::start(setup, ", mask = 't.card, bag.card', snapshot_chunk_rows = 10").await;
    let Pair { there, here, server, .. } = &pair;
    rows(here, "ALTER SOURCE shop CREATE TABLES").await;

    let writer = upstream(&pair.postgres).await;
    let load = async {
        for id in 1..=200 {
            rows(&writer, &format!("UPDATE t SET n = n + 1 WHERE id % 10 = {id} % 10")).await;
        }
    };
    let (found, ()) = tokio::join!(rows(here, "VERIFY SOURCE shop"), load);
    assert_eq!(
        found,
        ["public.bag|2|0|0|0|0|0|NULL|NULL", "public.t|100|0|0|0|0|0|NULL|NULL", "public.unfit|1|0|0|0|0|1|NULL|NULL"]
    );

    let missed =
        "DELETE FROM t WHERE id = 1; UPDATE t SET n = -1 WHERE id = 2; INSERT INTO t VALUES (101, 0, 'secret');
        UPDATE bag SET n = 2";
    rows(there, &UNPUBLISHED.join(&format!("; {missed}; "))).await;
    let found = rows(here, "VERIFY SOURCE shop TABLE t, public.bag").await;
    assert!(found[0].starts_with("public.bag|2|2|0|2|0|0|") && !found[0].contains("secret"), "{found:?}");
    assert!(found[1].starts_with("public.t|100|1|1|1|0|0|") && !found[1].contains("secret"), "{found:?}");
    for example in [r#"missing: {"id":101}"#, r#"different: {"id":2}"#, r#"extra: {"id":1}"#] {
        assert!(found[1].contains(example), "{found:?}");
    }
    assert!(try_command(server, "source verify shop --table t").unwrap_err().contains("in 3 rows"));

    command(server, "source verify shop --table t --table bag --repair");
    for sql in ["SELECT id, n FROM t ORDER BY id", "SELECT n FROM bag"] {
        assert_eq!(rows(here, sql).await, rows(there, sql).await);
    }

    rows(here, "ALTER SOURCE shop PAUSE").await;
    let error = try_rows(here, "VERIFY SOURCE shop").await.unwrap_err();
    assert!(error.as_db_error().unwrap().message().ends_with("the source is paused"), "{error:?}");
}
