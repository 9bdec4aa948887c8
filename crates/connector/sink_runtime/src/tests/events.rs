//! Sinks that append events. The rows of the table `e` cause events in the category `a`, with the stream in their column `v`.

use daybook_command::Erase;
use daybook_connector_statements::sink::SinkControl;
use daybook_handle::{Erasure, ErasureRule, LocationState, Selector};
use daybook_types::Lsn;

use super::erasure::{locations, until_waiting};
use super::harness::{Node, until};

const OF_TABLE: &str =
    "SELECT v AS stream, 'Noted' AS type, to_jsonb(-id) AS data, v AS cause, id AS cause_position FROM e";

/// The query that copies the events of `from` to the streams with the same ids in `to`.
fn copy_of(from: &str, to: &str) -> String {
    format!(
        "SELECT '{to}-' || split_part(stream, '-', 2) AS stream, type, data, stream AS cause, position AS cause_position \
         FROM events('{from}') WHERE type = 'Noted'"
    )
}

async fn with_first_sink() -> Node {
    let mut node = Node::start().await;
    node.sql(&format!("CREATE SINK s FROM ({OF_TABLE}) INTO EVENTS (category = 'a')")).await;
    node
}

/// Each event as `stream|version|data`, once `sink` has caught up.
async fn events(node: &mut Node, sink: &str, category: &str) -> Vec<String> {
    node.sql(&format!("WAIT FOR SINK {sink}")).await;
    node.sql(&format!("SELECT stream, version, data FROM events('{category}') ORDER BY position")).await
}

async fn erase_key(node: &Node, topic: &str, key: &'static str) -> Lsn {
    let rules = vec![ErasureRule::new(node.partition(topic).topic, topic, &[Selector::Key(key.into())])];
    let erase = Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() });

    let lsn = node.log.handle().propose(erase).await.unwrap();
    node.log.handle().wait_applied(lsn).await;
    lsn
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_appended_once_in_the_order_of_their_causes_across_crashes() {
    let mut node = with_first_sink().await;
    for first in (1..30).step_by(3) {
        // Sorted by their data, these rows would be in the opposite order.
        node.sql(&format!("INSERT INTO e VALUES ({first}, 'a-1'), ({}, 'a-1'), ({}, 'a-1')", first + 1, first + 2))
            .await;
        if first % 2 == 0 {
            node = node.crash(100).await;
        }
    }

    let expected = Vec::from_iter((1..=30).map(|id| format!("a-1|{}|-{id}", id - 1)));
    assert_eq!(events(&mut node, "s", "a").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_state_omits_handled_causes_but_one_state_can_repeat_them() {
    let mut node = with_first_sink().await;
    for _ in 0..2 {
        node.sql("INSERT INTO e VALUES (1, 'a-1')").await;
        node.sql("WAIT FOR SINK s").await;
    }

    node.sql("DROP SINK s").await;
    node.sql("INSERT INTO e VALUES (2, 'a-1')").await;
    node.sql(&format!("CREATE SINK s FROM ({OF_TABLE}) INTO EVENTS (category = 'a')")).await;
    assert_eq!(events(&mut node, "s", "a").await, ["a-1|0|-1", "a-1|1|-1", "a-1|2|-2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_state_does_not_omit_the_parked_events_of_a_cause() {
    let mut node = Node::start().await;
    // The rows 1 to 9 have one cause. Row 2 has no type, so the later rows wait for it.
    let select = "SELECT v AS stream, CASE WHEN id <> 2 THEN 'Noted' END AS type, to_jsonb(id) AS data, v AS cause, \
                  id / 10 AS cause_position, id AS ordinal FROM e";
    node.sql(&format!("CREATE SINK s FROM ({select}) INTO EVENTS (category = 'a')")).await;
    node.sql("INSERT INTO e VALUES (1, 'a-1'), (2, 'a-1'), (3, 'a-1')").await;
    assert_eq!(events(&mut node, "s", "a").await, ["a-1|0|1"]);

    // The new state has already produced the appended row of that cause, so row 4 is new, and waits too.
    node.sql(&format!("CREATE OR REPLACE SINK s FROM ({select} WHERE id > 0) INTO EVENTS (category = 'a')")).await;
    node.sql("INSERT INTO e VALUES (4, 'a-1'), (10, 'a-1')").await;
    node.sql("WAIT FOR SINK s").await;
    assert_eq!(node.parked_reasons().len(), 4);

    let invalid = node.sinks.parked("s").unwrap().remove(0).id;
    node.sinks.skip("s", Some(invalid)).await.unwrap();
    until(|| node.parked_reasons().is_empty()).await;
    assert_eq!(events(&mut node, "s", "a").await, ["a-1|0|1", "a-1|1|3", "a-1|2|4", "a-1|3|10"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_for_other_categories_and_for_metadata_are_parked() {
    let mut node = with_first_sink().await;
    node.sql("INSERT INTO e VALUES (1, 'b-1'), (2, '$$a-1'), (3, NULL), (4, 'a-1')").await;

    assert_eq!(events(&mut node, "s", "a").await, ["a-1|0|-4"]);
    assert_eq!(node.parked_reasons().len(), 3);
    assert!(node.log.handle().catalog().topic("b").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_events_that_are_appended_and_those_that_wait() {
    let mut node = with_first_sink().await;
    node.sql(&format!("CREATE SINK copy FROM ({}) INTO EVENTS (category = 'b')", copy_of("a", "b"))).await;
    node.sql("INSERT INTO e VALUES (1, 'a-1'), (2, 'a-2')").await;
    node.sql("WAIT FOR SINK s").await;
    assert_eq!(events(&mut node, "copy", "b").await, ["b-1|0|-1", "b-2|0|-2"]);

    node.sql("ALTER SINK copy PAUSE").await;
    node.sql("INSERT INTO e VALUES (3, 'a-1'), (4, 'a-2')").await;
    node.sql("WAIT FOR SINK s").await;
    node.wait_for_views().await;
    let lsn = erase_key(&node, "a", "a-1").await;
    node.sql("ALTER SINK copy RESUME").await;

    until_waiting(&node, lsn, &[]).await;
    assert_eq!(events(&mut node, "copy", "b").await, ["b-2|0|-2", "b-2|1|-4"]);
    assert!(locations(&node, lsn, LocationState::OutOfReach).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_row_is_not_appended_after_its_cause_was_erased() {
    let mut node = with_first_sink().await;
    let select = "SELECT 'b-1' AS stream, nullif(type || data::text, 'Noted-1') AS type, data, stream AS cause, \
                  position AS cause_position FROM events('a')";
    node.sql(&format!("CREATE SINK copy FROM ({select}) INTO EVENTS (category = 'b')")).await;
    node.sql("INSERT INTO e VALUES (1, 'a-1'), (2, 'a-2'), (3, 'a-3')").await;
    node.sql("WAIT FOR SINK s").await;
    assert!(events(&mut node, "copy", "b").await.is_empty());

    // The first row has no type, and the others wait for it.
    let lsn = erase_key(&node, "a", "a-2").await;
    until_waiting(&node, lsn, &["sink copy"]).await;
    let invalid = node.sinks.parked("copy").unwrap().remove(0).id;
    node.sinks.skip("copy", Some(invalid)).await.unwrap();

    until_waiting(&node, lsn, &[]).await;
    assert_eq!(events(&mut node, "copy", "b").await, ["b-1|0|-3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cycle_needs_the_permission_of_each_sink() {
    let mut node = with_first_sink().await;
    let create = |name: &str, from: &str, to: &str, options: &str| {
        format!("CREATE SINK {name} FROM ({}) INTO EVENTS (category = '{to}'{options})", copy_of(from, to))
    };
    node.sql(&create("forth", "a", "b", "")).await;

    let allowed = ", allow_cycle = 'true'";
    for statement in [create("own", "a", "a", ""), create("back", "b", "a", ""), create("back", "b", "a", allowed)] {
        let error = node.try_sql(&statement).await.unwrap_err();
        assert!(error.message.contains("cycle"), "{statement}: {error}");
    }

    node.sql("ALTER SINK forth SET (allow_cycle = 'true')").await;
    node.sql(&create("back", "b", "a", allowed)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sinks_that_cannot_append_events_are_refused() {
    let mut node = Node::start().await;
    let keyed = OF_TABLE.replace("FROM e", "FROM t");
    let without_cause = OF_TABLE.replace("v AS cause, ", "");
    let with_text = OF_TABLE.replace("to_jsonb(-id)", "v");
    let with_more = OF_TABLE.replace("FROM e", ", id AS colour FROM e");

    for (select, options, expected) in [
        (OF_TABLE, "load = 'true'", "needs the option category"),
        (OF_TABLE, "category = 'a-b'", "is not valid"),
        (OF_TABLE, "category = '_streams'", "is not valid"),
        (OF_TABLE, "category = 't'", "ordinary topic"),
        (OF_TABLE, "category = 'a', mode = 'upsert'", "always appends"),
        (OF_TABLE, "category = 'a', cause_topic = 't'", "must name a topic that the sink reads"),
        (keyed.as_str(), "category = 'a'", "only grows"),
        (without_cause.as_str(), "category = 'a'", "needs the column \"cause\""),
        (with_text.as_str(), "category = 'a'", "has the type text"),
        (with_more.as_str(), "category = 'a'", "cannot store the column \"colour\""),
    ] {
        let error = node.try_sql(&format!("CREATE SINK s FROM ({select}) INTO EVENTS ({options})")).await.unwrap_err();
        assert!(error.message.contains(expected), "{select} with {options}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mark_of_a_sink_follows_records_that_cause_no_event() {
    let mut node = Node::start().await;
    node.sql(&format!("CREATE SINK s FROM ({OF_TABLE} WHERE id > 0) INTO EVENTS (category = 'a')")).await;
    node.sql("WAIT FOR SINK s").await;

    let before = node.log.handle().applied();
    node.sql("INSERT INTO e VALUES (0, 'a-1')").await;
    until(|| node.log.handle().sink("s").mark > Some(before)).await;
}

/// Starts a sink that fails within its first batch, after it has committed some of the events of `causes`, which
/// selects rows of `e`. The reason is that it can park only 10,000 rows, and three invalid ones follow those events.
async fn interrupted_within(causes: &str, condition: &str) -> Node {
    let mut node = Node::start().await;
    node.sql("INSERT INTO e SELECT n, NULL FROM generate_series(1, 9998) AS g(n)").await;
    node.sql(&format!("INSERT INTO e {causes}")).await;
    node.sql("INSERT INTO e VALUES (90001, NULL), (90002, NULL), (90003, NULL)").await;

    node.sql(&format!("CREATE SINK s FROM ({OF_TABLE} WHERE {condition}) INTO EVENTS (category = 'a')")).await;
    until_error(&node, "too many rows would be parked").await;
    node
}

async fn until_error(node: &Node, words: &str) {
    until(|| node.sinks.statuses().unwrap()[0].last_error.as_ref().is_some_and(|error| error.contains(words))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_batch_leaves_no_cause_with_only_some_of_its_events() {
    // Each cause has three events. The last cause includes the rows 10,240 and 10,241, and a commit has up to 2,048.
    let causes = "SELECT 20000 + n % 81, 'a-1' FROM generate_series(1, 243) AS g(n)";
    let mut node = interrupted_within(causes, "id > 0").await;

    node.sql("DROP SINK s").await;
    node.sql(&format!("CREATE SINK s FROM ({OF_TABLE} WHERE v IS NOT NULL) INTO EVENTS (category = 'a')")).await;
    assert_eq!(events(&mut node, "s", "a").await.len(), 243);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_does_not_continue_within_the_events_of_one_cause() {
    let causes = "SELECT 20000, 'a-1' FROM generate_series(1, 3000) AS g(n)";
    let mut node = interrupted_within(causes, "100000 / id > 0").await;

    // A failing row lets the replacement interrupt the batch.
    node.sql("INSERT INTO e VALUES (0, 'a-1')").await;
    node.sql(&format!("CREATE OR REPLACE SINK s FROM ({OF_TABLE} WHERE v IS NOT NULL) INTO EVENTS (category = 'a')"))
        .await;
    until_error(&node, "cause_position 20000").await;
}
