//! A wrong report of a target and a failed assertion stop only their sink, and visibly.

use daybook_connector_statements::sink::{SinkControl, SinkState};

use super::harness::{Node, until};

async fn until_failed(node: &Node, words: &str) {
    until(|| {
        let status = node.sinks.statuses().unwrap().remove(0);
        status.state == SinkState::Failed && status.last_error.is_some_and(|error| error.contains(words))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_outside_the_topic_fails_the_sink_instead_of_skipping_records() {
    let mut node = Node::start().await;
    node.create_sink("e", "").await;
    node.sql("INSERT INTO e VALUES (1, 'a')").await;
    node.delivered().await;
    node.sql("ALTER SINK s PAUSE").await;
    node.sql("INSERT INTO e VALUES (2, 'b')").await;

    let committed = node.store.lock().position.clone().unwrap();
    let mut damaged = committed.clone();
    damaged.version.0 += 1;
    for offsets in [vec![7], vec![-1], vec![1, 0]] {
        let shown = format!("has the offsets {offsets:?}");
        damaged.offsets = offsets;
        node.store.lock().position = Some(damaged.clone());
        node.sql("ALTER SINK s RESUME").await;
        until_failed(&node, &shown).await;
    }

    node.store.lock().position = Some(committed);
    assert_eq!(node.delivered().await, ["1|a", "2|b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_refusal_and_a_panic_fail_only_the_connection() {
    let mut node = Node::start().await;
    node.store.lock().refuses_unknown_row = true;
    node.sql("INSERT INTO t VALUES (1, 'a')").await;
    node.create_sink("t", "").await;
    until_failed(&node, "has refused row 1 of a batch of 1").await;

    node.store.lock().panics = true;
    until_failed(&node, "internal error").await;

    node.store.lock().refuses_unknown_row = false;
    node.store.lock().panics = false;
    node.assert_equals("t").await;
}
