//! Tests sinks that append the records of a topic. Each row must reach the target once and in the order of its key,
//! also if commits fail or rows are refused.

use daybook_command::TrimPartition;
use daybook_connector_api::sink::RefusedRow;
use daybook_types::Offset;

use super::harness::{Node, until};
use super::memory_target::Crash;

#[tokio::test(flavor = "multi_thread")]
async fn equal_rows_arrive_once_each_whichever_way_a_commit_fails() {
    let mut node = Node::start().await;
    node.create_sink("(SELECT unnest(ARRAY[id, -id]) AS n FROM e WHERE v = 'a')", "").await;

    for (id, crash) in [(1, Crash::BeforeCommit), (2, Crash::AfterCommit)] {
        node.store.lock().crash = Some(crash);
        node.sql(&format!("INSERT INTO e VALUES ({id}, 'a'), (9, 'b'), ({id}, 'a')")).await;
        until(|| std::mem::take(&mut node.store.lock().is_down)).await;
        node.delivered().await;
    }
    assert_eq!(node.delivered().await, ["1", "-1", "1", "-1", "2", "-2", "2", "-2"]);
    assert!(node.sql("SELECT name FROM daybook.views").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_a_target_would_keep_cannot_be_removed() {
    let mut node = Node::start().await;
    node.create_sink("(SELECT id FROM e)", "").await;
    node.sql("INSERT INTO e VALUES (1, 'a')").await;

    for statement in ["TRUNCATE e", "DELETE FROM e"] {
        let error = node.try_sql(statement).await.unwrap_err();
        assert!(error.message.contains("sink \"s\""), "{error:?}");
    }
    assert_eq!(node.sql("SELECT id FROM e").await, ["1"]);

    node.sql("DROP SINK s").await;
    node.sql("TRUNCATE e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_rows_of_a_parked_key_wait_and_their_records_are_kept() {
    let mut node = Node::start().await;
    node.store.lock().refuses = Some("bad");
    node.create_sink("e", ", key = 'id', interval = '1 hour'").await;
    node.sql("INSERT INTO e VALUES (1, 'a'), (1, 'bad')").await;
    node.delivered().await;

    node.sql("INSERT INTO e VALUES (1, 'b'), (2, 'c'), (1, 'd')").await;
    node.sql("ALTER SINK s RETRY").await;
    assert_eq!(node.delivered().await, ["1|a", "2|c"]);
    assert_eq!(node.parked_reasons(), ["not wanted", RefusedRow::WAITING, RefusedRow::WAITING]);
    assert_eq!(node.log.handle().needed_by_sinks(node.partition("e")), Some(Offset(1)));

    node.store.lock().refuses = None;
    node.store.lock().crash = Some(Crash::AfterCommit);
    node.sql("ALTER SINK s RETRY").await;
    let store = node.store.clone();
    let (rows, ()) = tokio::join!(node.delivered(), until(|| std::mem::take(&mut store.lock().is_down)));
    assert_eq!(rows, ["1|a", "2|c", "1|bad", "1|b", "1|d"]);
    assert!(node.parked_reasons().is_empty());
    assert_eq!(node.log.handle().needed_by_sinks(node.partition("e")), Some(Offset(5)));

    node.sql("DROP SINK s").await;
    assert_eq!(node.log.handle().needed_by_sinks(node.partition("e")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_and_deleted_records_are_parked() {
    let mut node = Node::start().await;
    node.create_sink("(SELECT 6 / id AS n FROM e)", "").await;
    node.sql("INSERT INTO e VALUES (1, ''), (0, ''), (2, '')").await;
    assert_eq!(node.delivered().await, ["6", "3"]);

    node.sql("ALTER SINK s PAUSE").await;
    node.sql("INSERT INTO e VALUES (3, ''), (6, '')").await;
    node.log
        .handle()
        .propose(TrimPartition { partition: node.partition("e"), to: Some(Offset(4)) })
        .await
        .unwrap()
        .unwrap();
    node.sql("ALTER SINK s RESUME").await;
    assert_eq!(node.delivered().await, ["6", "3", "1"]);

    let reasons = node.parked_reasons();
    assert!(reasons[0].contains("division by zero") && reasons[1].contains("from offset 3 to 3"), "{reasons:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_target_commits_a_backlog_in_parts() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO e SELECT n, 'a' FROM generate_series(1, 55) AS g(n)").await;
    node.store.lock().batches_left = Some(2);
    node.create_sink("(SELECT id FROM e)", "").await;
    until(|| node.store.lock().appended.len() == 20).await;

    let mut node = node.crash(100).await;
    node.store.lock().batches_left = None;
    assert_eq!(node.delivered().await, Vec::from_iter((1..=55).map(|id| id.to_string())));
    assert_eq!(node.store.lock().written, 55);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_for_a_sink_that_has_never_reached_its_target() {
    for options in [", paused = true", ""] {
        let mut node = Node::start().await;
        node.sql("INSERT INTO e VALUES (1, 'a')").await;
        node.store.lock().is_down = true;
        node.create_sink("e", options).await;
        until(|| node.log.handle().needed_by_sinks(node.partition("e")) == Some(Offset(0))).await;

        node.store.lock().is_down = false;
        node.sql("ALTER SINK s RESUME").await;
        assert_eq!(node.delivered().await, ["1|a"]);
        assert_eq!(node.log.handle().needed_by_sinks(node.partition("e")), Some(Offset(1)));
    }
}
