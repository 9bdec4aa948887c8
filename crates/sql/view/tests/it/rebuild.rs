//! Tests what happens when the stored state of a view is damaged, missing or from another release. It may be discarded
//! only if the log still has all its input, because it can be the only copy of what removed records contributed.

use std::path::PathBuf;

use bytes::Bytes;
use daybook_command::{AlterTopicConfigs, CompactedTo, DeleteTopic, TrimPartition};
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_types::Offset;

use crate::harness::{CLICKS, Node, ORDERS, SPEND, TEST_TIMEOUT, id, options, order, reset_to_first_build};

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

/// Decides two compactions up to `to`. The second lets the tombstones expire.
async fn expire_tombstones(node: &Node, topic: &str, to: i64) {
    let topic = node.topic_id(topic);
    let configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "0")];
    let changes = configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
    node.propose(AlterTopicConfigs { id: topic, changes }.into()).await;

    let compacted = || CompactedTo { partition: id(topic, 0), to: Offset(to), done_to: Offset(0) };
    node.propose(compacted().into()).await;
    node.propose(compacted().into()).await;
}

fn state_dir(node: &Node) -> PathBuf {
    std::fs::read_dir(node.views_dir()).unwrap().next().unwrap().unwrap().path()
}

/// Restarts the view with another description of its state. Returns the previous one.
async fn with_layout(node: Node, layout: &[u8]) -> (Node, Bytes) {
    let mut previous = None;
    let replace = async |node: &Node| {
        let tables = Tables::open(&state_dir(node), TablesOptions::default()).unwrap();
        let table = tables.table("dataflow").unwrap();
        let mut batch = TablesBatch::default();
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

    let damage = async |node: &Node| std::fs::write(state_dir(node).join("journal"), "damaged").unwrap();
    let node = node.without_views(options(), damage).await;
    assert!(node.stalled("seen").await.contains("its state is kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_lost_its_journal_is_not_taken_for_a_new_one() {
    let damage = async |node: &Node| {
        std::fs::remove_file(state_dir(node).join("journal")).unwrap();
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

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_a_compaction_loses_nothing_that_the_view_had_read() {
    let node = counting(0).await;
    let view = node.views.view("seen").unwrap();
    view.checkpoint_and_wait().await;
    let appended = node.append(node.topic_id("clicks"), 0, &[("", Some("{}")); 2]).await;
    assert_eq!(node.rows("seen").await, ["12"]);

    expire_tombstones(&node, "clicks", 12).await;
    let is_stored = async {
        while view.status().checkpoint.is_none_or(|(lsn, _)| lsn < appended) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, is_stored).await.unwrap();

    let node = node.kill_views(async |_| {}).await;
    assert_eq!(node.rows("seen").await, ["12"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_expired_tombstones_only_a_view_of_keyed_tables_is_rebuilt() {
    let node = counting(0).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("2", Some(&order("bob", 2)))]).await;
    node.view(SPEND).await;
    node.view("CREATE MATERIALIZED VIEW customers AS SELECT count(*) AS n FROM spend").await;

    let compact = async |node: &Node| {
        node.append(orders, 0, &[("1", None)]).await;
        expire_tombstones(node, "orders", 3).await;
        node.append(node.topic_id("clicks"), 0, &[("", Some("{}"))]).await;
        expire_tombstones(node, "clicks", 11).await;
    };
    let node = node.without_views(options(), compact).await;

    assert_eq!(node.rows("spend").await, ["bob|1|2"]);
    assert_eq!(node.rows("customers").await, ["1"]);
    assert!(node.stalled("seen").await.contains("tombstones in partition 0 after offset 10"));
}

async fn without_state(node: Node) -> Node {
    node.without_views(options(), async |node| std::fs::remove_dir_all(state_dir(node)).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_without_its_directory_is_rebuilt_only_from_the_same_input() {
    let node = without_state(counting(4).await).await;
    assert_eq!(node.rows("seen").await, ["6"]);

    trim(&node, 5).await;
    let node = without_state(node).await;
    assert!(node.stalled("seen").await.contains("records of topic \"clicks\" that it had read"));

    // The attempt has left a directory, which does not make the view a new one.
    let node = node.without_views(options(), async |_| {}).await;
    assert!(node.stalled("seen").await.contains("records of topic \"clicks\" that it had read"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_build_that_was_never_readable_may_miss_records() {
    let node = counting(0).await;
    assert!(!state_dir(&node).join("first-build").exists());

    let interrupt_first_build = async |node: &Node| {
        reset_to_first_build(&state_dir(node));
        trim(node, 3).await;
    };
    let node = node.without_views(options(), interrupt_first_build).await;
    assert_eq!(node.rows("seen").await, ["7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_without_state_does_not_answer_from_a_later_topic_with_the_same_name() {
    let node = counting(0).await;
    node.propose(DeleteTopic { id: node.topic_id("clicks") }.into()).await;
    node.topic("clicks", 1).await;

    let node = without_state(node).await.kill().await;
    assert!(node.stalled("seen").await.contains("topic \"clicks\" was deleted after the view was created"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_input_of_a_view_without_a_plan_is_checked() {
    let node = counting(4).await;
    node.event_topic("cart").await;
    node.view("CREATE MATERIALIZED VIEW carts AS SELECT count(*) FROM events('cart')").await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("1", None)]).await;
    expire_tombstones(&node, "orders", 2).await;

    let suspended = daybook_view::ViewOptions { runs_views: false, ..options() };
    let node = node.without_views(suspended, async |_| {}).await;
    let loss = |view| node.views.rebuild_loss(view, &|| false).unwrap();
    assert_eq!(["seen", "carts", "spend"].map(loss), [None, None, None]);

    node.propose(DeleteTopic { id: orders }.into()).await;
    node.topic("orders", 1).await;
    assert!(loss("spend").unwrap().contains("topic \"orders\""));
}
