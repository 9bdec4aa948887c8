//! A view's changes as a topic.

use std::collections::BTreeMap;

use daybook_view::ViewOptions;

use crate::harness::{CLICKS, Node, ORDERS, SPEND, TEST_TIMEOUT, options, order};

/// The key, value and LSN of every record in the topic.
fn written(node: &Node, topic: &str) -> Vec<(String, Option<String>, Option<String>)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let lsn = |headers: &[(bytes::Bytes, Option<bytes::Bytes>)]| {
        headers.iter().find(|(name, _)| &name[..] == b"daybook-lsn").map(|(_, value)| text(value.as_ref().unwrap()))
    };
    let records = node.records(node.topic_id(topic), 0);
    records
        .iter()
        .map(|record| (text(record.key.as_ref().unwrap()), record.value.as_deref().map(text), lsn(&record.headers)))
        .collect()
}

fn table(written: &[(String, Option<String>, Option<String>)]) -> Vec<String> {
    let last: BTreeMap<_, _> = written.iter().map(|(key, value, _)| (key.clone(), value.clone())).collect();
    last.into_values().flatten().collect()
}

fn with_topic(view: &str) -> String {
    view.replace(" AS SELECT", " WITH (topic = 'changes') AS SELECT")
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_have_their_last_row_or_none() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(&with_topic(SPEND)).await;
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("2", Some(&order("bob", 2)))]).await;
    node.rows("spend").await;
    let second = node.append(orders, 0, &[("1", Some(&order("bob", 1)))]).await;
    node.rows("spend").await;
    let node = node.without_views(options(), async |_| {}).await;
    let mut records = written(&node, "changes");
    records[..2].sort();
    records[2..].sort();
    let record = |key: &str, value: Option<&str>, lsn: daybook_types::Lsn| {
        (format!(r#"{{"customer":"{key}"}}"#), value.map(str::to_owned), Some(lsn.to_string()))
    };
    let expected = [
        record("ada", Some(r#"{"customer":"ada","n":1,"total":1}"#), first),
        record("bob", Some(r#"{"customer":"bob","n":1,"total":2}"#), first),
        record("ada", None, second),
        record("bob", Some(r#"{"customer":"bob","n":2,"total":3}"#), second),
    ];
    assert_eq!(records, expected);
    let topic = node.shard.catalog().topic("changes").unwrap().clone();
    assert_eq!(topic.configs.get("cleanup.policy").map(String::as_str), Some("compact"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_twice_though_the_checkpoint_is_older() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(&with_topic(SPEND)).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    view.checkpoint_and_wait().await;
    for amount in 2..=4 {
        node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await;
    }
    node.rows("spend").await;
    // When the view is killed, the topic is ahead of its checkpoint.
    let node = node.kill_views(async |_| {}).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 5)))]).await;
    node.rows("spend").await;
    // The same holds if all state is lost and the view skips to the latest position.
    let few = ViewOptions { steps_behind_max: 1, ..options() };
    let node = node.without_views(few, async |node| std::fs::remove_dir_all(node.views_dir()).unwrap()).await;
    node.append(orders, 0, &[("1", None)]).await;
    assert_eq!(node.rows("spend").await, [""; 0]);
    let node = node.without_views(options(), async |_| {}).await;
    let records = written(&node, "changes");
    let values: Vec<_> = records.iter().map(|(_, value, _)| value.as_deref().unwrap_or("gone")).collect();
    let value = |amount| format!(r#"{{"customer":"ada","n":1,"total":{amount}}}"#);
    assert_eq!(values, [value(1), value(2), value(3), value(4), value(5), "gone".to_owned()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_key_the_whole_row_is_the_key() {
    let node = Node::start(options()).await;
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    node.view("CREATE MATERIALIZED VIEW seen WITH (topic = 'changes') AS SELECT page FROM clicks").await;
    let click = Some(r#"{"customer": "ada", "page": "home"}"#);
    node.append(clicks, 0, &[("", click), ("", click)]).await;
    node.rows("seen").await;
    let node = node.without_views(options(), async |_| {}).await;
    let topic = node.topic_id("changes");
    assert_eq!(table(&written(&node, "changes")), [r#"{"page":"home"}"#]);
    let last = node.records(topic, 0).pop().unwrap();
    let count = last.headers.iter().find(|(name, _)| &name[..] == b"daybook-count").unwrap();
    assert_eq!(count.1.as_deref(), Some(&b"2"[..]));
}

/// The view once returned to its checkpoint in each term, which fails if its input has been deleted since.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_term_continues_the_topic_without_reading_the_input_again() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(&with_topic(SPEND)).await;
    for amount in 1..=5 {
        node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await;
        node.rows("spend").await;
        // A change that is not written before the term ends would be combined with the next one.
        let mut applied = node.shard.watch_applied();
        while node.shard.catalog().topic("changes").is_none() || written(&node, "changes").len() < amount as usize {
            tokio::time::timeout(TEST_TIMEOUT, applied.changed()).await.unwrap().unwrap();
        }
        if amount == 1 {
            view.checkpoint_and_wait().await;
        }
        let trim = daybook_command::TrimPartition { partition: crate::harness::id(orders, 0), to: None };
        node.shard.propose(trim).await.unwrap().unwrap();
        node.log.step_down().await;
        node.log.campaign().await;
    }
    node.rows("spend").await;
    let records = written(&node, "changes");
    assert_eq!(records.len(), 5);
    assert_eq!(table(&records), [r#"{"customer":"ada","n":1,"total":5}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_view_corrects_its_topic() {
    let node = Node::start(options()).await;
    let (orders, changes) = (node.topic("orders", 1).await, node.topic("changes", 1).await);
    node.append(changes, 0, &[("earlier", Some("not from the view"))]).await;
    node.table(ORDERS).await;
    node.view(&with_topic(SPEND)).await;
    for (key, customer) in [("1", "ada"), ("2", "bob"), ("3", "eve")] {
        node.append(orders, 0, &[(key, Some(&order(customer, 1)))]).await;
    }
    node.rows("spend").await;
    // These simulate the result from before a rebuild.
    let wrong =
        [(r#"{"customer":"ada"}"#, Some("{}")), (r#"{"customer":"bob"}"#, None), (r#"{"customer":"x"}"#, Some("{}"))];
    let lose_state = async |node: &Node| {
        node.append(changes, 0, &wrong).await;
        std::fs::remove_dir_all(node.views_dir()).unwrap();
    };
    let node = node.without_views(options(), lose_state).await;
    // The comparison precedes the second step.
    for _ in 0..2 {
        node.append(orders, 0, &[("4", None)]).await;
        node.rows("spend").await;
    }
    let row = |customer| format!(r#"{{"customer":"{customer}","n":1,"total":1}}"#);
    let records = written(&node, "changes");
    assert_eq!(table(&records), ["not from the view".to_owned(), row("ada"), row("bob"), row("eve")]);
    assert_eq!(records.len(), 1 + 3 + 2 * wrong.len(), "only the differences are written");
}
