//! State that cannot be used is discarded only if the log can produce it again.

use std::path::PathBuf;

use bytes::Bytes;
use daybook_command::{DeleteTopic, TrimPartition};
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_types::Offset;

use crate::harness::{CLICKS, Node, id, options};

/// A view that counts ten records, of which `trimmed` were removed before it was created.
async fn counting(trimmed: i64) -> Node {
    let node = Node::start(options()).await;
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    node.append(clicks, 0, &[("", Some("{}")); 10]).await;
    trim(&node, trimmed).await;
    node.view("CREATE MATERIALIZED VIEW seen AS SELECT count(*) AS n FROM clicks").await;
    node
}

async fn trim(node: &Node, to: i64) {
    node.propose(TrimPartition { partition: id(node.topic_id("clicks"), 0), to: Some(Offset(to)) }.into()).await;
}

fn state_dir(node: &Node) -> PathBuf {
    std::fs::read_dir(node.views_dir()).unwrap().next().unwrap().unwrap().path()
}

/// Restarts the view with another description of its state. Returns the previous one.
async fn with_layout(node: Node, layout: &[u8]) -> (Node, Bytes) {
    let mut previous = None;
    let replace = async |node: &Node| {
        let tables = Tables::open(&state_dir(node), TablesOptions::default()).unwrap();
        let (table, mut batch) = (tables.table("dataflow").unwrap(), TablesBatch::default());
        previous = table.get(b"plan").unwrap();
        batch.put(&table, b"plan", layout.to_vec()).unwrap();
        tables.commit(batch, true).unwrap();
    };
    (node.without_views(options(), replace).await, previous.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_another_release_is_rebuilt_from_the_same_input() {
    for (trimmed, count) in [(0, "10"), (4, "6")] {
        let (node, _) = with_layout(counting(trimmed).await, b"unknown").await;
        assert_eq!(node.rows("seen").await, [count]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_another_release_is_kept_if_its_input_was_trimmed() {
    let node = counting(0).await;
    trim(&node, 9).await;

    let (node, layout) = with_layout(node, b"unknown").await;
    let reason = node.stalled("seen").await;
    assert!(reason.contains("topic \"clicks\"") && reason.contains("its state is kept"), "{reason}");

    let (node, _) = with_layout(node, &layout).await;
    assert_eq!(node.rows("seen").await, ["10"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_another_release_is_kept_if_its_topic_was_replaced() {
    let node = counting(0).await;
    node.views.view("seen").unwrap().checkpoint_and_wait().await;
    node.propose(DeleteTopic { id: node.topic_id("clicks") }.into()).await;
    node.topic("clicks", 1).await;

    let (node, _) = with_layout(node, b"unknown").await;
    assert!(node.stalled("seen").await.contains("its state is kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_state_is_not_replaced_by_a_partial_result() {
    let node = counting(0).await;
    trim(&node, 9).await;

    let damage = async |node: &Node| std::fs::write(state_dir(node).join("version"), "damaged").unwrap();
    let node = node.without_views(options(), damage).await;
    assert!(node.stalled("seen").await.contains("its state is kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_lost_its_journal_is_not_taken_for_a_new_one() {
    let damage = async |node: &Node| {
        std::fs::File::options().write(true).open(state_dir(node).join("0.jnl")).unwrap().set_len(20).unwrap();
    };
    let node = counting(0).await.without_views(options(), damage).await;
    assert_eq!(node.rows("seen").await, ["10"]);

    trim(&node, 9).await;
    let node = node.without_views(options(), damage).await;
    assert!(node.stalled("seen").await.contains("its checkpoint is missing"));

    let node = node.without_views(options(), async |_| {}).await;
    assert!(node.stalled("seen").await.contains("its checkpoint is missing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_a_trim_loses_nothing_that_the_view_had_read() {
    let mut node = counting(0).await;
    for count in [10, 12] {
        assert_eq!(node.rows("seen").await, [count.to_string()]);
        trim(&node, count).await;
        node.rows("seen").await;

        node = node.kill_views(async |_| {}).await;
        assert_eq!(node.rows("seen").await, [count.to_string()]);
        node.append(node.topic_id("clicks"), 0, &[("", Some("{}")); 2]).await;
    }
}
