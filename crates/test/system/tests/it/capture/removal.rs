//! What compaction must keep, and what a scavenge must remove.

use std::path::Path;
use std::time::Instant;

use daybook_test_harness::postgres::Postgres;
use daybook_test_harness::{Cluster, Launch, wait_until};

use crate::capture::harness::{Pair, TEST_TIMEOUT, command, daybook, rows, try_command};

#[tokio::test(flavor = "multi_thread")]
async fn only_topics_with_a_key_are_compacted_and_a_source_keeps_retain() {
    let pair = Pair::start("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (line text)", "").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    let policies = "SELECT configs FROM daybook.topics WHERE name LIKE 'shop.%' ORDER BY name";
    let expected = ["delete", "compact"].map(|policy| {
        format!("cleanup.policy={policy},daybook.compaction.delay.ms=60000,retention.bytes=-1,retention.ms=-1")
    });
    assert_eq!(rows(&pair.here, policies).await, expected);

    rows(&pair.here, "ALTER TABLE t SET (retain = '1 day')").await;
    pair.change("ALTER TABLE t ADD COLUMN n int; INSERT INTO t VALUES (1, 2)").await;
    pair.agree("SELECT id, n FROM t").await;
    assert_eq!(rows(&pair.here, "SELECT retain FROM daybook.tables WHERE name = 't'").await, ["1 day"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_keeps_omitted_values_and_truncations() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, likes int, a text, b text);
        ALTER TABLE t ALTER a SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL; INSERT INTO t VALUES (0)";
    let pair = Pair::without_source(setup, |launch| {
        launch.set("checkpoint.interval_ms", "100").set("cleaner.compaction_interval_ms", "100")
    })
    .await;
    pair.create_source("").await;
    pair.change(
        "TRUNCATE t; INSERT INTO t VALUES (1, 0, repeat('a', 9000), repeat('b', 9000));
         UPDATE t SET likes = 1; UPDATE t SET likes = 2, a = a || 'x'; UPDATE t SET likes = 3; UPDATE t SET likes = 4",
    )
    .await;
    rows(&pair.here, "CREATE TABLE records (likes int PATH '$.after.likes') FROM TOPIC shop.public.t").await;
    command(
        &pair.server,
        "topic alter shop.public.t --config cleanup.policy=compact --config max.compaction.lag.ms=100",
    );

    // Other rows close the segment.
    let started = Instant::now();
    while rows(&pair.here, "SELECT likes FROM records WHERE likes >= 0 ORDER BY 1").await != ["0", "2", "4"] {
        assert!(started.elapsed() < TEST_TIMEOUT, "only the superseded updates are removed");
        pair.change("INSERT INTO t SELECT max(id) + 1 FROM t").await;
    }
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;
    pair.on_both("CREATE MATERIALIZED VIEW v AS SELECT id, likes, length(a) a, length(b) b FROM t").await;
    pair.agree("SELECT id, likes, length(a), length(b) FROM t").await;
    pair.agree("SELECT * FROM v").await;
}

fn files_with(text: &str, directory: &Path) -> String {
    daybook_test_harness::files_with(text, directory).iter().map(|path| path.display().to_string() + "\n").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scavenge_removes_former_passwords_from_every_member() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(Launch::on(data.path()), 3);
    let leader = cluster.member(cluster.leader());
    let here = daybook(leader).await;
    // The password is encrypted, so the test searches for a readable part of the same value.
    let with = |mark: &str| format!("(connection = '{} password=word application_name={mark}')", postgres.connection());
    rows(&here, "CREATE TABLE t (id int PRIMARY KEY)").await;
    rows(&here, &format!("CREATE SOURCE shop FROM POSTGRES {}", with("made-up-1"))).await;
    rows(&here, &format!("CREATE SINK s FROM t INTO POSTGRES {}", with("made-up-2"))).await;
    command(leader, "stream scavenge");
    assert!(["made-up-1", "made-up-2"].iter().all(|mark| files_with(mark, data.path()).contains("index")));

    rows(&here, &format!("ALTER SINK s SET {}", with("another"))).await;
    rows(&here, "DROP SOURCE shop").await;
    command(leader, "stream scavenge");
    wait_until(TEST_TIMEOUT, || files_with("made-up-", data.path()).is_empty().then_some(()));
    assert_eq!(files_with("made-up-", data.path()), "");

    cluster.take(1).kill();
    cluster.restart(&[1]);
    assert_eq!(rows(&daybook(cluster.member(1)).await, "SELECT name FROM daybook.sinks").await, ["s"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_can_be_deleted_only_after_its_table_has_left_the_source() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (1, 'clear');
        CREATE TABLE other (id int PRIMARY KEY)";
    let delete = |pair: &Pair| try_command(&pair.server, "topic delete shop.public.t");
    let pair = Pair::start(setup, "").await;
    assert!(delete(&pair).unwrap_err().contains("source shop writes to topic"));

    rows(&pair.here, "ALTER SOURCE shop PAUSE").await;
    let pair = pair.restart().await;
    assert!(delete(&pair).unwrap_err().contains("source shop writes to topic"));

    rows(&pair.here, "ALTER SOURCE shop RESUME").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    rows(&pair.here, "ALTER SOURCE shop SET (tables = 'other', mask = 't.note')").await;
    assert!(wait_until(TEST_TIMEOUT, || delete(&pair).ok()).is_some());

    rows(&pair.here, "ALTER SOURCE shop ADD TABLE t").await;
    pair.expect("SELECT * FROM t", &["1|****"]).await;
}
