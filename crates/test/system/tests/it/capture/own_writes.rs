//! A client reads what it has just committed in the database, or learns why it cannot.

use daybook_test_harness::postgres::Postgres;
use daybook_test_harness::{Cluster, Launch, http_get, http_post};
use tokio_postgres::Client;

use crate::capture::harness::{Pair, command, create_source, daybook, rows, try_rows, upstream};

/// No heartbeat helps a waiting client.
const WITHOUT_HEARTBEAT: &str = "ALTER SOURCE shop SET (heartbeat_interval_ms = 3600000)";
const WITH_TOKEN: &str = "SET daybook.token = 'sources'";

async fn expect_error(client: &Client, sql: &str, sqlstate: &str, words: &str) {
    let error = try_rows(client, sql).await.expect_err(sql);
    let error = error.as_db_error().unwrap();
    assert!(error.code().code() == sqlstate && error.message().contains(words), "{sql}: {error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_subscriptions_and_sinks_include_the_last_commit() {
    let pair = Pair::start("CREATE TABLE t (id int PRIMARY KEY)", "").await;
    let Pair { there, here, server, .. } = &pair;
    for sql in [
        "ALTER SOURCE shop CREATE TABLES",
        WITHOUT_HEARTBEAT,
        "CREATE MATERIALIZED VIEW v AS SELECT 0 AS id, count(*) n FROM t",
        "CREATE SINK s FROM v INTO TOPIC (topic = 'counts', key = 'id')",
        "CREATE TABLE counts (n int) FROM TOPIC counts",
        WITH_TOKEN,
    ] {
        rows(here, sql).await;
    }

    let insert = async |id: u32| rows(there, &format!("INSERT INTO t VALUES ({id})")).await;
    insert(1).await;
    assert_eq!(rows(here, "SELECT id FROM t WHERE id = 1").await, ["1"]);

    // These commits return before PostgreSQL has flushed them.
    rows(there, "SET synchronous_commit = off").await;
    insert(2).await;
    assert_eq!(rows(here, "SELECT n FROM v").await, ["2"]);
    insert(3).await;
    let subscribe = "BEGIN; DECLARE c CURSOR FOR SUBSCRIBE (SELECT count(*) FROM t); FETCH 1 FROM c; ROLLBACK";
    assert!(rows(here, subscribe).await[0].ends_with("|1|f|3"));
    insert(4).await;
    command(server, "sink wait s --token sources");
    assert_eq!(rows(&daybook(server).await, "SELECT n FROM counts ORDER BY n DESC LIMIT 1").await, ["4"]);
    insert(5).await;
    let request = r#"{"query": "SET daybook.wait_ms = 25000; SELECT 'n=' || n FROM v", "token": "sources"}"#;
    assert!(http_post(server.http(), "/sql", request).unwrap().body.contains("n=5"));

    // The stream does not announce a new column.
    rows(there, "ALTER TABLE t ADD note text DEFAULT 'new'").await;
    assert_eq!(rows(here, "SELECT * FROM t WHERE id = 1").await, ["1|new"]);

    // The WAL ends with the changes of an open transaction.
    rows(there, "BEGIN; INSERT INTO t VALUES (6)").await;
    let answer = http_get(server.http(), "/sources/shop/wait?timeout_ms=25000").unwrap();
    assert!(answer.body.contains(r#""stopped_tables":0"#));
    rows(there, "ROLLBACK").await;
    command(server, "source wait shop");

    expect_error(here, "BEGIN; SELECT * FROM counts; SELECT * FROM t", "25001", "without waiting").await;
    rows(here, "ROLLBACK; BEGIN; WAIT FOR SOURCE shop; SELECT * FROM counts; SELECT * FROM t; COMMIT").await;

    rows(there, "DROP TABLE t").await;
    expect_error(here, "SELECT * FROM v", "55000", "no longer captured").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_waits_too_and_explains_a_copy_and_a_pause() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(Launch::on(data.path()), 3);
    let there = upstream(&postgres).await;
    let leader = daybook(cluster.member(cluster.leader())).await;
    rows(&there, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY)").await;
    rows(&leader, &(create_source(&postgres, "") + " FOR ALL TABLES")).await;
    rows(&leader, WITHOUT_HEARTBEAT).await;

    let follower = daybook(cluster.member(cluster.leader() % 3 + 1)).await;
    rows(&follower, "WAIT FOR SOURCE shop").await;
    rows(&follower, &format!("{WITH_TOKEN}; SET daybook.stale_reads = on")).await;
    for id in 1..=3 {
        rows(&there, &format!("INSERT INTO t VALUES ({id})")).await;
        assert_eq!(rows(&follower, "SELECT max(id) FROM t").await, [id.to_string()]);
    }
    assert_eq!(rows(&follower, "VERIFY SOURCE shop TABLE t").await, ["public.t|3|0|0|0|0|0|NULL|NULL"]);

    // A copy does not begin before this transaction ends. Only the readers of its table wait.
    rows(&there, "BEGIN; SELECT pg_current_xact_id()").await;
    rows(&upstream(&postgres).await, "CREATE TABLE late (id int PRIMARY KEY)").await;
    rows(&follower, "SELECT * FROM other").await;
    expect_error(&follower, "WAIT FOR SOURCE shop TIMEOUT 300", "57014", "has not caught up").await;

    rows(&leader, "ALTER SOURCE shop PAUSE").await;
    expect_error(&follower, "SELECT * FROM t", "55000", "the source is paused").await;
}
