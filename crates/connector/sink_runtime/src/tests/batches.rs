//! Tests sinks that append the rows of a view that only grows. Each row must arrive once, however the view divides its
//! work into steps, and must not be kept afterwards.

use daybook_command::TrimPartition;
use daybook_connector_api::sink::RefusedRow;
use daybook_handle::{Erasure, LocationState};
use daybook_view::ViewOptions;

use super::erasure::{erase, locations, until_waiting};
use super::harness::{Node, until};
use super::memory_target::Crash;

const UNION: &str = "(SELECT * FROM e UNION ALL SELECT * FROM f)";
const APPEND: &str = ", mode = 'append'";

async fn start() -> Node {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE f (id int, v text)").await;
    node
}

async fn assert_delivered(node: &mut Node, query: &str) {
    let mut delivered = node.delivered().await;
    let mut expected = node.sql(&format!("SELECT * FROM {query} AS q")).await;
    delivered.sort();
    expected.sort();
    assert_eq!(delivered, expected);
    assert_eq!(node.parked_reasons(), [""; 0]);
}

fn kept_rows(node: &Node) -> u64 {
    node.views.view("(sink) s").unwrap().status().rows
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_batch_continues_in_a_state_with_other_steps() {
    for (input, loses_state) in [(UNION, false), (UNION, true), ("merged", false), ("merged", true)] {
        let mut node = start().await;
        node.sql(&format!("CREATE MATERIALIZED VIEW merged AS {UNION}")).await;
        node.sql("INSERT INTO e VALUES (5, 'first')").await;
        node.create_sink(input, APPEND).await;
        node.delivered().await;

        // The last commit ends within the copies of a row, and some rows are too long for a key of the store.
        node.store.lock().batches_left = Some(2);
        node.sql("INSERT INTO f SELECT n % 7, repeat('x', n % 7 * 400) FROM generate_series(1, 55) AS g(n)").await;
        until(|| node.store.lock().appended.len() == 21).await;
        for id in 0..3 {
            node.sql(&format!("INSERT INTO e VALUES ({id}, 'later'), (0, '')")).await;
        }

        let options =
            ViewOptions { steps_behind_max: 0, chunk_records: 4, dirty_bytes_max: 0, ..ViewOptions::default() };
        let remove = async |node: &Node| std::fs::remove_dir_all(node.log.dir().join("views")).unwrap();
        let mut node = if loses_state { node.restart(options, remove).await } else { node.crash(0).await };
        node.store.lock().batches_left = None;
        assert_delivered(&mut node, UNION).await;
        until(|| kept_rows(&node) == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_outlast_a_failed_commit_and_the_retention_of_their_records() {
    for crash in [Crash::BeforeCommit, Crash::AfterCommit] {
        let mut node = start().await;
        node.create_sink(UNION, APPEND).await;
        node.store.lock().crash = Some(crash);
        node.sql("INSERT INTO e VALUES (2, 'a'), (2, 'a')").await;
        until(|| node.store.lock().is_down).await;

        node.sql("INSERT INTO e VALUES (1, 'b')").await;
        node.wait_for_views().await;
        node.checkpoint_views().await;
        assert_eq!(kept_rows(&node), 3);
        node.log.handle().propose(TrimPartition { partition: node.partition("e"), to: None }).await.unwrap().unwrap();

        let mut node = node.crash(0).await;
        node.store.lock().is_down = false;
        assert_eq!(node.delivered().await, ["2|a", "2|a", "1|b"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_row_keeps_its_values_and_delays_its_key() {
    let mut node = start().await;
    node.store.lock().refuses = Some("bad");
    node.create_sink(UNION, ", mode = 'append', key = 'id'").await;
    node.sql("INSERT INTO e VALUES (1, 'bad')").await;
    node.delivered().await;
    node.sql("INSERT INTO f VALUES (1, 'a'), (2, 'b')").await;
    assert_eq!(node.delivered().await, ["2|b"]);
    assert_eq!(node.parked_reasons(), ["not wanted", RefusedRow::WAITING]);

    let mut node = node.crash(0).await;
    node.store.lock().refuses = None;
    node.sql("ALTER SINK s RETRY").await;
    assert_eq!(node.delivered().await, ["2|b", "1|bad", "1|a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_waiting_rows_and_repeats_none() {
    let mut node = start().await;
    node.create_sink(UNION, APPEND).await;
    node.sql("INSERT INTO e VALUES (1, 'sent')").await;
    node.delivered().await;

    node.sql("ALTER SINK s PAUSE").await;
    node.sql("INSERT INTO e VALUES (2, 'secret'), (3, 'other')").await;
    node.wait_for_views().await;
    let lsn = erase(&node, "e", 1, Erasure::default()).await;

    // `WAIT FOR SINK` can have begun one more batch. If the pause has interrupted it, the view waits for the sink too.
    let awaits_batch =
        || node.log.handle().erasure_locations(lsn).iter().any(|at| at.reason.contains("must first deliver a batch"));
    until(|| locations(&node, lsn, LocationState::Waiting) == ["sink s"] || awaits_batch()).await;

    node.sql("ALTER SINK s RESUME").await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(node.delivered().await, ["1|sent", "3|other"]);
    assert_eq!(locations(&node, lsn, LocationState::OutOfReach), ["target of sink s"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sink_of_a_view_continues_through_an_erasure_and_a_rename() {
    let mut node = start().await;
    node.sql(&format!("CREATE MATERIALIZED VIEW merged AS {UNION}")).await;
    node.create_sink("merged", APPEND).await;
    node.sql("INSERT INTO e VALUES (1, 'secret'), (2, 'a')").await;
    node.delivered().await;

    let lsn = erase(&node, "e", 0, Erasure::default()).await;
    node.sql("INSERT INTO f VALUES (3, 'b')").await;
    until_waiting(&node, lsn, &[]).await;
    node.sql("ALTER MATERIALIZED VIEW merged RENAME TO renamed").await;
    node.sql("ALTER SINK s RENAME TO other").await;
    node.sql("INSERT INTO f VALUES (4, 'c')").await;
    node.sql("ALTER SINK other RENAME TO s").await;
    assert_eq!(node.delivered().await, ["1|secret", "2|a", "3|b", "4|c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_the_target_cannot_follow_are_refused() {
    let mut node = start().await;
    node.sql(&format!("CREATE MATERIALIZED VIEW merged AS {UNION}")).await;
    node.sql("CREATE MATERIALIZED VIEW ids AS SELECT DISTINCT id FROM merged").await;
    node.create_sink("ids", APPEND).await;
    node.sql("INSERT INTO e VALUES (1, 'a')").await;

    for (statement, words) in [
        ("TRUNCATE e", "sink \"s\""),
        ("DELETE FROM e", "sink \"s\""),
        ("ALTER SINK s RELOAD", "does not keep"),
        ("VERIFY SINK s", "appends"),
        ("CREATE SINK n FROM (SELECT count(*) FROM e) INTO TOPIC (mode = 'append')", "only grows"),
    ] {
        let error = node.try_sql(statement).await.unwrap_err();
        assert!(error.message.contains(words), "{statement}: {error:?}");
    }
    node.sql("ALTER TABLE e ADD COLUMN more int").await;
    node.sql("CREATE INDEX ON ids (id)").await;
    node.sql("INSERT INTO e VALUES (2, 'b', 0)").await;
    assert_eq!(node.delivered().await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_the_target_lacks_are_reported() {
    let mut node = start().await;
    node.sql("INSERT INTO e VALUES (6, 'before')").await;
    node.create_sink("(SELECT DISTINCT 6 / id AS n FROM e)", ", mode = 'append', load = 'false'").await;
    node.sql("INSERT INTO e VALUES (0, 'fails'), (2, 'a')").await;
    assert_eq!(node.delivered().await, ["3"]);
    assert!(node.sql("SELECT last_error FROM daybook.sinks").await[0].contains("daybook.errors"));

    node.store.lock().position = None;
    let mut node = node.crash(0).await;
    node.sql("INSERT INTO e VALUES (3, 'b')").await;
    assert_eq!(node.delivered().await, ["3", "2"]);
    assert!(node.parked_reasons()[0].contains("at row 0 of 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_waits_while_too_many_rows_wait_for_the_sink() {
    let mut node = Node::with_options(ViewOptions { held_bytes_max: 100, ..ViewOptions::default() }).await;
    node.sql("CREATE TABLE f (id int, v text)").await;
    node.create_sink(UNION, APPEND).await;
    node.delivered().await;
    node.store.lock().crash = Some(Crash::BeforeCommit);
    node.sql("INSERT INTO e SELECT n, 'a' FROM generate_series(1, 20) AS g(n)").await;
    until(|| node.store.lock().is_down).await;
    let held = node.views.view("(sink) s").unwrap().held_by_sink("s").unwrap();
    assert!(held.bytes > held.bytes_max, "{held:?}");

    // The second checkpoint follows a whole turn of the view.
    node.sql("INSERT INTO f VALUES (1, 'b')").await;
    node.checkpoint_views().await;
    node.checkpoint_views().await;
    assert_eq!(kept_rows(&node), 20);

    let mut node = node.crash(0).await;
    node.store.lock().is_down = false;
    assert_delivered(&mut node, UNION).await;
}
