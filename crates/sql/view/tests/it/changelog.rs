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
    // The comparison precedes the second step, so its records precede the third append.
    for _ in 0..3 {
        node.append(orders, 0, &[("4", None)]).await;
        node.rows("spend").await;
    }
    let row = |customer| format!(r#"{{"customer":"{customer}","n":1,"total":1}}"#);
    let records = written(&node, "changes");
    assert_eq!(table(&records), ["not from the view".to_owned(), row("ada"), row("bob"), row("eve")]);
    assert_eq!(records.len(), 1 + 3 + 2 * wrong.len(), "only the differences are written");
}

/// Waits until the last records of the keys in the topic are `rows`, and returns the keys of all its records.
async fn keys_when(node: &Node, rows: &[&str]) -> Vec<String> {
    let mut applied = node.shard.watch_applied();
    while node.shard.catalog().topic("changes").is_none() || table(&written(node, "changes")) != rows {
        let changed = tokio::time::timeout(TEST_TIMEOUT, applied.changed()).await;
        assert!(changed.is_ok(), "{:?}", written(node, "changes"));
    }
    written(node, "changes").into_iter().map(|(key, ..)| key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_is_being_built_writes_only_its_result() {
    let node = Node::start(ViewOptions { chunk_records: 1, ..options() }).await;
    let orders = node.topic("orders", 3).await;
    node.table(ORDERS).await;
    for partition in 0..3 {
        node.append(orders, partition, &[(&partition.to_string(), Some(&order("ada", 1)))]).await;
    }

    node.view(&with_topic(SPEND)).await;
    assert_eq!(keys_when(&node, &[r#"{"customer":"ada","n":3,"total":3}"#]).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_waits_while_the_view_fails() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(&with_topic("CREATE MATERIALIZED VIEW v AS SELECT sum(12 / amount) FROM orders")).await;
    keys_when(&node, &[r#"{"sum":null}"#]).await;

    for (key, amount) in [("1", 0), ("2", 3), ("1", 4)] {
        node.append(orders, 0, &[(key, Some(&order("ada", amount)))]).await;
    }
    assert_eq!(keys_when(&node, &[r#"{"sum":7}"#]).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_view_replaces_the_rows_and_uses_its_natural_key() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(&ORDERS.replace("amount BIGINT", "amount BIGINT, PRIMARY KEY (id)")).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 5)))]).await;

    for (select, key, row) in [
        (
            "DISTINCT ON (customer) customer, amount FROM orders ORDER BY 1, id",
            r#"{"customer":"ada"}"#,
            r#"{"customer":"ada","amount":5}"#,
        ),
        (
            "DISTINCT ON (upper(customer)) upper(customer) AS u, id FROM orders",
            r#"{"u":"ADA"}"#,
            r#"{"u":"ADA","id":1}"#,
        ),
        (
            "a.id, b.amount FROM orders a LEFT JOIN orders b ON b.id = a.amount",
            r#"{"id":1}"#,
            r#"{"id":1,"amount":null}"#,
        ),
        (
            "* FROM (SELECT amount, row_number() OVER (ORDER BY id) AS n FROM orders) t WHERE n <= 3",
            r#"{"n":1}"#,
            r#"{"amount":5,"n":1}"#,
        ),
    ] {
        node.view(&with_topic(&format!("CREATE MATERIALIZED VIEW v AS SELECT {select}"))).await;
        let keys = keys_when(&node, &[row]).await;
        assert!(keys.iter().any(|found| found == key), "{select}: {keys:?}");
        node.drop_view("v").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_key_has_a_record_while_any_row_has_it() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(
        "CREATE MATERIALIZED VIEW v WITH (topic = 'changes', key = 'customer') AS SELECT id, customer FROM orders",
    )
    .await;

    node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("2", Some(&order("ada", 1)))]).await;
    keys_when(&node, &[r#"{"id":2,"customer":"ada"}"#]).await;
    node.append(orders, 0, &[("2", None)]).await;
    keys_when(&node, &[r#"{"id":1,"customer":"ada"}"#]).await;
    node.append(orders, 0, &[("1", None)]).await;
    assert_eq!(keys_when(&node, &[]).await, [r#"{"customer":"ada"}"#; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_step_is_written_in_small_batches() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(&with_topic("CREATE MATERIALIZED VIEW v AS SELECT id, repeat(customer, 100000) FROM orders")).await;

    let (keys, value) = (Vec::from_iter((0..60).map(|id| id.to_string())), order("ada", 1));
    node.append(orders, 0, &Vec::from_iter(keys.iter().map(|key| (&key[..], Some(&value[..]))))).await;
    node.rows("v").await;
    let node = node.without_views(options(), async |_| {}).await;

    let partition = crate::harness::id(node.topic_id("changes"), 0);
    assert_eq!(written(&node, "changes").len(), 60);
    for offset in (0..60).map(daybook_types::Offset) {
        assert!(node.shard.read(partition, offset, 1, true).unwrap().to_bytes().unwrap().len() <= 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_primary_key_stays_until_its_last_row_is_deleted() {
    let node = Node::start(options()).await;
    let items = node.topic("items", 1).await;
    node.table(
        "CREATE TABLE items (id BIGINT, n BIGINT, PRIMARY KEY (id)) FROM TOPIC items FORMAT JSON ENVELOPE UPSERT",
    )
    .await;
    node.view(&with_topic(
        "CREATE MATERIALIZED VIEW v AS SELECT a.id, a.n, b.n AS m FROM items a LEFT JOIN items b ON a.n = b.id",
    ))
    .await;
    node.append(items, 0, &[("a", Some(r#"{"id":1,"n":7}"#)), ("b", Some(r#"{"id":1,"n":8}"#))]).await;
    node.rows("v").await;

    node.append(items, 0, &[("b", None)]).await;
    node.rows("v").await;
    let node = node.without_views(options(), async |_| {}).await;

    let records = written(&node, "changes");
    assert_eq!(records[0].0, r#"{"id":1}"#);
    assert_eq!(table(&records), [r#"{"id":1,"n":7,"m":null}"#]);
}
