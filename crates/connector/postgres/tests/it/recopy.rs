//! Tests the cases in which the PostgreSQL source must copy a table again, because the change stream omits something:
//! attached partitions, migrations, and publications that another session has changed.

use std::time::Duration;

use daybook_connector_statements::source::{Alteration, DatabaseSource, TableName};
use daybook_test_harness::postgres::Postgres;
use tokio::time::timeout;
use tokio_postgres::Client;

use crate::harness::{CaptureConsumer, connect, rows_of, version, wal_lsn};

fn copied(source: &DatabaseSource, table: &str) -> DatabaseSource {
    source.altered(&Alteration::CopyTable(TableName { schema: "public".into(), table: table.into() })).unwrap()
}

/// Asserts that the records reproduce the upstream table.
async fn assert_same(consumer: &CaptureConsumer, client: &Client, table: &str) {
    assert_eq!(consumer.rows(&format!("shop.public.{table}")), rows_of(client, table, &["id"]).await, "{table}");
}

fn reads(consumer: &CaptureConsumer, topic: &str) -> usize {
    let is_read = |value: &[u8]| value.windows(8).any(|part| part == br#""op":"r""#);
    let of_topic = consumer.records.iter().filter(|record| &*record.topic == topic);
    of_topic.filter(|record| record.value.as_ref().is_some_and(|value| is_read(value))).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_during_changes_and_restarts_finds_no_false_difference() {
    const ROWS: usize = 3000;
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client
        .batch_execute(&format!(
            "CREATE TABLE t (id int PRIMARY KEY, n int, long text);
             INSERT INTO t SELECT i, 0, repeat(md5(i::text), 100) FROM generate_series(1, {ROWS}) i"
        ))
        .await
        .unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("snapshot_chunk_rows", "100")]);
    consumer.catch_up(&client).await;
    assert_eq!(reads(&consumer, "shop.public.t"), ROWS);
    consumer.alter(copied(consumer.source(), "t"));
    let writer = connect(&postgres).await;
    let writing = tokio::spawn(async move {
        for number in 0..300 {
            let changes = format!(
                "BEGIN; UPDATE t SET n = n + 1 WHERE id % 300 = {number}; DELETE FROM t WHERE id = {number} * 7;
                 INSERT INTO t VALUES ({number} * 7 + 1, -1, 'new') ON CONFLICT (id) DO UPDATE SET n = -1; COMMIT"
            );
            writer.batch_execute(&changes).await.unwrap();
        }
    });
    for steps in [3, 8, 20] {
        for _ in 0..steps {
            consumer.step().await.unwrap();
        }
        consumer.restart();
    }
    writing.await.unwrap();
    consumer.catch_up(&client).await;
    assert_same(&consumer, &client, "t").await;
    assert_eq!(reads(&consumer, "shop.public.t"), ROWS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_brings_its_rows() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client
        .batch_execute(
            "CREATE TABLE parted (id int PRIMARY KEY, w text) PARTITION BY RANGE (id);
             CREATE TABLE parted1 PARTITION OF parted FOR VALUES FROM (0) TO (100); INSERT INTO parted VALUES (1, 'first');
             CREATE TABLE parted2 (id int PRIMARY KEY, w text); INSERT INTO parted2 SELECT i, 'early' FROM generate_series(100, 199) i",
        )
        .await
        .unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("tables", "parted")]);
    consumer.catch_up(&client).await;
    consumer.repeats = true;
    client
        .batch_execute(
            "ALTER TABLE parted ATTACH PARTITION parted2 FOR VALUES FROM (100) TO (200);
             UPDATE parted SET w = 'late' WHERE id = 150; DELETE FROM parted WHERE id = 151",
        )
        .await
        .unwrap();
    while reads(&consumer, "shop.public.parted") < 100 {
        consumer.step().await.unwrap();
    }
    consumer.catch_up(&client).await;
    assert_same(&consumer, &client, "parted").await;
    assert_eq!(reads(&consumer, "shop.public.parted"), 100, "the others are not copied again");
}

#[tokio::test(flavor = "multi_thread")]
async fn external_changes_to_a_publication_lose_nothing() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t SELECT i, 'old' FROM generate_series(1, 10) i;
             CREATE PUBLICATION theirs FOR TABLE t",
        )
        .await
        .unwrap();
    for publication in ["daybook_shop", "theirs"] {
        let own = [("publication", publication), ("slot", "daybook_of_theirs")];
        let mut consumer = CaptureConsumer::new(&postgres, if publication == "theirs" { &own } else { &[] });
        consumer.catch_up(&client).await;
        let insert = "INSERT INTO t SELECT max(id) + 1, 'unseen' FROM t";
        let delete = "DELETE FROM t WHERE id IN (SELECT min(id) FROM t)";
        let alter = |what: &str| format!("ALTER PUBLICATION {publication} {what} TABLE t");
        // Remove the table and add it again between two checks; then remove it for longer.
        for statement in [&alter("DROP"), insert, delete, &alter("ADD")] {
            client.batch_execute(statement).await.unwrap();
        }
        consumer.catch_up(&client).await;
        for statement in [&alter("DROP"), insert, delete] {
            client.batch_execute(statement).await.unwrap();
        }
        consumer.look().await;
        if publication == "theirs" {
            client.batch_execute(&alter("ADD")).await.unwrap();
        }
        client.batch_execute("UPDATE t SET w = 'seen'").await.unwrap();
        while consumer.rows("shop.public.t") != rows_of(&client, "t", &["id"]).await {
            consumer.step().await.unwrap();
        }
    }
}

/// Up to PostgreSQL 17 the changes become unavailable; from 18 on they are skipped, and the rows must be copied again.
#[tokio::test(flavor = "multi_thread")]
async fn a_publication_that_is_gone_is_noticed() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    let reports_its_end = version(&client).await < 18;
    let schema =
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0); CREATE PUBLICATION everything FOR ALL TABLES";
    client.batch_execute(schema).await.unwrap();
    let theirs = [("publication", "everything"), ("slot", "daybook_of_everything")];
    for (publication, made_again, options) in
        [("daybook_shop", "", &[][..]), ("everything", "CREATE PUBLICATION everything FOR ALL TABLES", &theirs[..])]
    {
        // No periodic check runs before the stream reaches that point.
        let options: Vec<_> = options.iter().copied().chain([("heartbeat_interval_ms", "3000")]).collect();
        let mut consumer = CaptureConsumer::new(&postgres, &options);
        consumer.catch_up(&client).await;
        for statement in
            [&format!("DROP PUBLICATION {publication}"), "INSERT INTO t SELECT max(id) + 1 FROM t", made_again]
        {
            client.batch_execute(statement).await.unwrap();
        }
        if reports_its_end {
            let error = consumer.failure().await;
            assert!(error.what.contains("does not exist"), "{error:?}");
            continue;
        }
        while consumer.rows("shop.public.t") != rows_of(&client, "t", &["id"]).await {
            consumer.step().await.unwrap();
        }
    }
}

/// A commit is streamed before it is visible to other sessions; much earlier if it waits for a standby.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_copied_when_all_streamed_commits_are_visible() {
    const LATE: i32 = 1500;
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    let schema =
        "CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t SELECT i, 'old' FROM generate_series(1, 3000) i";
    client.batch_execute(schema).await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("snapshot_chunk_rows", "10")]);
    while reads(&consumer, "shop.public.t") == 0 {
        consumer.step().await.unwrap();
    }
    let standby = async |names: &str| {
        client.batch_execute(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'")).await.unwrap();
        client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    };
    standby("nobody").await;
    let writer = connect(&postgres).await;
    while writer.query_one("SHOW synchronous_standby_names", &[]).await.unwrap().get::<_, &str>(0).is_empty() {}
    let writing = tokio::spawn(async move {
        writer.batch_execute(&format!("UPDATE t SET w = 'new' WHERE id = {LATE}")).await.unwrap();
    });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    while client.query_one(waiting, &[]).await.unwrap().get::<_, i64>(0) == 0 {}
    let target = wal_lsn(&client).await;
    while consumer.lsn() < target {
        consumer.step().await.unwrap();
    }
    assert!(reads(&consumer, "shop.public.t") < LATE as usize, "else this tests nothing");
    consumer.restart();
    // Allow enough time for an incorrect copy of the old row.
    let copying = async {
        loop {
            consumer.step().await.unwrap();
        }
    };
    let _: Result<(), _> = timeout(Duration::from_secs(2), copying).await;
    consumer.restart();
    standby("").await;
    writing.await.unwrap();
    consumer.catch_up(&client).await;
    assert_same(&consumer, &client, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_masked_column_is_hidden_under_each_of_its_names() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    let schema = "CREATE TABLE t (id int PRIMARY KEY, email text)";
    client.batch_execute(schema).await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("mask", "t.email")]);
    consumer.catch_up(&client).await;
    consumer.repeats = true;
    let changes = "ALTER TABLE t RENAME email TO mail; INSERT INTO t VALUES (1, 'secret');
        ALTER TABLE t RENAME TO u; INSERT INTO u VALUES (2, 'secret');
        ALTER TABLE u RENAME TO t; ALTER TABLE t RENAME mail TO email";
    client.batch_execute(changes).await.unwrap();
    consumer.catch_up(&client).await;
    assert_eq!(consumer.rows("shop.public.t")[r#"{"id":1}"#]["mail"], "****");
    assert_eq!(consumer.rows("shop.public.t")[r#"{"id":2}"#]["mail"], "****");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_follow_changes_that_the_stream_omits() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    let schema = "CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (a int, b mood[]);
        CREATE FUNCTION own(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1;
        CREATE TABLE t (id int PRIMARY KEY, p pair, g int GENERATED ALWAYS AS (own(id)) STORED) PARTITION BY LIST (id);
        CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2);
        CREATE TABLE t3 PARTITION OF t FOR VALUES IN (3);
        INSERT INTO t SELECT i, '(1,{sad})' FROM generate_series(1, 3) i";
    client.batch_execute(schema).await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("tables", "t")]);
    consumer.catch_up(&client).await;
    consumer.repeats = true;
    for (change, copied) in [
        ("ALTER TYPE mood ADD VALUE 'glad'; CREATE TABLE t4 PARTITION OF t DEFAULT", 0),
        ("ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'", 3),
        ("ALTER TYPE pair ADD ATTRIBUTE c int", 3),
        ("ALTER TABLE t ALTER g DROP EXPRESSION", 3),
        ("ALTER TABLE t DETACH PARTITION t1", 0),
        ("DROP TABLE t3", 0),
        (
            "CREATE TABLE t5 (LIKE t); INSERT INTO t5 (id, g) VALUES (5, 5); ALTER TABLE t5 ADD PRIMARY KEY (id);
             ALTER TABLE t ATTACH PARTITION t5 FOR VALUES IN (5)",
            1,
        ),
    ] {
        let before = reads(&consumer, "shop.public.t");
        client.batch_execute(change).await.unwrap();
        consumer.restart();
        consumer.catch_up(&client).await;
        assert_eq!(reads(&consumer, "shop.public.t") - before, copied, "{change}");
    }
    assert_eq!(consumer.rows("shop.public.t"), rows_of(&client, "(SELECT id, p::text, g FROM t)", &["id"]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_change_that_is_not_yet_visible_keeps_its_large_value() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    let schema = "CREATE TABLE t (id int PRIMARY KEY, w text); ALTER TABLE t ALTER w SET STORAGE EXTERNAL;
        INSERT INTO t VALUES (1, repeat('a', 3000)), (2, repeat('b', 3000))";
    client.batch_execute(schema).await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[]);
    consumer.catch_up(&client).await;
    consumer.repeats = true;
    client.batch_execute("ALTER SYSTEM SET synchronous_standby_names = 'missing_standby'").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    // The checkpointer activates the setting.
    while client.query_one("SHOW synchronous_standby_names", &[]).await.unwrap().get::<_, &str>(0).is_empty() {}
    client.batch_execute("CHECKPOINT").await.unwrap();
    let writer = connect(&postgres).await;
    let writing = tokio::spawn(async move {
        writer.batch_execute("DELETE FROM t WHERE id = 2; UPDATE t SET id = 2").await.unwrap();
    });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    while client.query_one(waiting, &[]).await.unwrap().get::<_, i64>(0) == 0 {}
    let target = wal_lsn(&client).await;
    while consumer.lsn() < target {
        consumer.step().await.unwrap();
    }
    assert_eq!(consumer.rows("shop.public.t").len(), 2, "the change waits for the comparison");
    client.batch_execute("ALTER SYSTEM RESET synchronous_standby_names").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    writing.await.unwrap();
    consumer.catch_up(&client).await;
    assert_same(&consumer, &client, "t").await;
}
