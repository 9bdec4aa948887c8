//! The option `retain` of tables, `AS OF` after a compaction, and `row_versions`.

use daybook_command::{AppendBatch, CompactedTo, Erase, Outcome};
use daybook_handle::{Erasure, ErasureRule, Selector};
use daybook_record::{BatchBuilder, Compression};
use daybook_session::Answer;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use crate::changing_views::trim;
use crate::harness::{Client, Node, ORDERS};
use crate::privileges::{secured, user};
use crate::writes::run;

async fn compacted_topic(node: &Node, name: &str) -> TopicId {
    node.topic_with(name, 1, vec![("cleanup.policy".to_owned(), "compact".to_owned())]).await
}

fn first_partition(topic: TopicId) -> PartitionId {
    PartitionId { topic, index: PartitionIndex(0) }
}

async fn notice_of(client: &mut Client, statement: &str) -> String {
    let Answer::Done { notice, .. } = client.answer(statement, &[]).await.unwrap() else { panic!("{statement}") };
    notice.into_iter().chain(client.notices()).collect()
}

/// The notices of `row_versions` that say where the history begins.
fn start_of_history(client: &Client) -> String {
    client.notices().into_iter().filter(|notice| notice.starts_with("the history of table")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn retain_is_set_altered_and_checked() {
    let node = Node::start().await;
    node.topic("orders").await;
    let script = "
        CREATE TABLE a (id int PRIMARY KEY) WITH (partitions = 2, retain = '1 day') => CREATE TABLE
        CREATE TABLE b (id int PRIMARY KEY) FROM TOPIC orders ENVELOPE UPSERT WITH (retain = '2 days') => CREATE TABLE
        CREATE TABLE IF NOT EXISTS b (id int) FROM TOPIC orders WITH (retain = '3 days') ENVELOPE UPSERT => CREATE TABLE
        SELECT name, retain FROM daybook.tables => a|1 day; b|2 days
        SELECT count(*) FROM daybook.definitions WHERE definition LIKE '%retain%' => 0
        ALTER TABLE a RESET (retain); ALTER TABLE b SET (retain = '1 GB'); ALTER TABLE b ADD COLUMN n int => ALTER TABLE
        ALTER TABLE b RENAME TO c; BEGIN; ALTER TABLE c RESET (retain); ROLLBACK => ROLLBACK
        SELECT name, retain FROM daybook.tables => a|NULL; c|1 GB
        ALTER TABLE a SET (retain = 'long') => 22023
        ALTER TABLE a SET (fillfactor = 70) => 22023
        CREATE TABLE d (id int) WITH (retain = '1 day') => 0A000
        CREATE TEMPORARY TABLE d (id int PRIMARY KEY) WITH (retain = '1 day') => 0A000
        CREATE TABLE d (id int) FROM TOPIC orders WITH (retention.ms = 1) => 42601";
    run(&node, script).await;
}

#[tokio::test]
async fn after_a_compaction_as_of_is_exact_within_retain_and_refused_before() {
    let node = Node::start().await;
    let topic = compacted_topic(&node, "orders").await;
    let mut client = node.client();
    client.done(&format!("{ORDERS} WITH (retain = '3 changes')")).await;
    client.rows("SELECT * FROM orders").await;

    let mut lsns = Vec::new();
    for amount in 0..6 {
        lsns.push(node.order(topic, 1, "ann", &amount.to_string()).await);
    }
    assert_eq!(client.rows("SELECT amount FROM orders").await, ["5.00"]);
    let compacted = CompactedTo { partition: first_partition(topic), to: Offset(6), done_to: Offset(0) };
    assert!(matches!(node.propose(compacted.into()).await.1, Outcome::CompactedTo(Ok(_))));

    for (amount, lsn) in lsns.iter().enumerate() {
        let rows = client.rows_of(&format!("SELECT amount FROM orders AS OF LSN {lsn}"), &[]).await;
        assert_eq!(rows.ok(), (amount >= 2).then(|| vec![format!("{amount}.00")]));
    }

    // A higher limit keeps what the table has.
    client.done("ALTER TABLE orders SET (retain = '100 changes')").await;
    node.order(topic, 1, "ann", "6").await;
    assert_eq!(client.rows("SELECT amount FROM orders").await, ["6.00"]);
    assert_eq!(client.rows(&format!("SELECT amount FROM orders AS OF LSN {}", lsns[2])).await, ["2.00"]);
}

#[tokio::test]
async fn row_versions_has_each_version_with_its_period_until_an_erasure() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.rows("SELECT * FROM orders").await;
    let added = node.order(topic, 7, "eve", "1").await;
    let changed = node.order(topic, 7, "eve", "2").await;
    let deleted = node.append(topic, "7", None).await;
    let again = node.order(topic, 7, "eve", "1").await;
    client.rows("SELECT * FROM orders").await;
    trim(&node, topic).await;

    let select = "SELECT amount, version_start_lsn, version_end_lsn FROM row_versions(orders)";
    let expected =
        [format!("1.00|{added}|{changed}"), format!("2.00|{changed}|{deleted}"), format!("1.00|{again}|NULL")];
    for condition in ["id = 7", "customer = 'eve'"] {
        assert_eq!(client.rows(&format!("{select} WHERE {condition} ORDER BY 2")).await, expected);
    }
    let earlier = client.rows(&format!("{select} WHERE id = 7 AS OF LSN {added}")).await;
    assert_eq!(earlier, [format!("1.00|{added}|NULL")]);

    client.done("SET TIME ZONE 'Asia/Tokyo'").await;
    let start = "SELECT (extract(epoch FROM version_start) * 1000)::bigint FROM row_versions(public.orders) \
                 WHERE id = 7 AND version_end IS NULL";
    assert_eq!(client.rows(start).await, [node.shard.cut_at(again).unwrap().time.0.to_string()]);

    client.done("CREATE VIEW audit AS SELECT * FROM row_versions(orders); ALTER TABLE orders RENAME TO sales").await;
    assert_eq!(client.rows("SELECT count(*) FROM audit WHERE id = 7").await, ["3"]);
    assert_eq!(client.error("SELECT * FROM row_versions(spend)").await.sqlstate, "42809");
    assert_eq!(client.error("CREATE MATERIALIZED VIEW copy AS SELECT * FROM audit").await.sqlstate, "0A000");

    let rules = vec![ErasureRule::new(topic, "orders", &[Selector::Key("7".into())])];
    node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;
    assert_eq!(client.sorted("SELECT id FROM audit").await, ["1", "2", "3"]);
    assert_eq!(start_of_history(&client), "");
    assert_eq!(client.sorted(&format!("SELECT id FROM audit AS OF LSN {changed}")).await, ["1", "2", "3"]);

    let fields = vec![vec!["amount".to_owned()]];
    let rules = vec![ErasureRule { fields, ..ErasureRule::new(topic, "orders", &[Selector::Key("1".into())]) }];
    node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;
    assert_eq!(client.rows("SELECT id FROM audit WHERE amount IS NULL").await, ["1"]);
    assert!(start_of_history(&client).ends_with("were erased"));
    client.error(&format!("SELECT * FROM audit AS OF LSN {changed}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_survives_added_and_dropped_columns() {
    let node = Node::start().await;
    let script = "
        CREATE TABLE t (id int PRIMARY KEY, a int, b int) WITH (retain = '1 day') => CREATE TABLE
        SELECT count(*) FROM t => 0
        INSERT INTO t VALUES (1, 1, 1) => INSERT 0 1
        UPDATE t SET a = 2 => UPDATE 1
        UPDATE t SET b = 2 => UPDATE 1
        SELECT count(*) FROM row_versions(t) => 3
        ALTER TABLE t ADD COLUMN c int => ALTER TABLE
        SELECT a, b, c FROM row_versions(t) ORDER BY version_start_lsn => 1|1|NULL; 2|1|NULL; 2|2|NULL
        UPDATE t SET c = 3 => UPDATE 1
        SELECT count(*), count(version_start), count(version_end) FROM row_versions(t) => 4|4|3
        ALTER TABLE t DROP COLUMN b => ALTER TABLE
        SELECT a, c, count(version_start), count(version_end) FROM row_versions(t) GROUP BY a, c ORDER BY a, c => 1|NULL|1|1; 2|3|1|0; 2|NULL|1|1";
    run(&node, script).await;
}

#[tokio::test]
async fn only_the_current_version_has_a_field_that_was_written_before_its_column() {
    let node = Node::start().await;
    let topic = node.topic("t").await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id INT PRIMARY KEY, n INT) FROM TOPIC t ENVELOPE UPSERT").await;
    client.rows("SELECT * FROM t").await;
    let first = node.append(topic, "1", Some(r#"{"id": 1, "n": 1, "note": "old"}"#)).await;
    let second = node.append(topic, "1", Some(r#"{"id": 1, "n": 2, "note": "new"}"#)).await;
    client.rows("SELECT * FROM t").await;

    client.done("ALTER TABLE t ADD COLUMN note TEXT").await;
    let versions = client.sorted("SELECT n, note, version_start_lsn, version_end_lsn FROM row_versions(t)").await;
    assert_eq!(versions, [format!("1|NULL|{first}|{second}"), format!("2|new|{second}|NULL")]);
    assert_eq!(client.rows(&format!("SELECT n FROM t AS OF LSN {first}")).await, ["1"]);
    assert_eq!(start_of_history(&client), "");
}

#[tokio::test]
async fn row_versions_says_why_the_history_is_short() {
    let node = Node::start().await;
    let topic = node.topic("t").await;
    let mut client = node.client();
    let columns = "(id INT PRIMARY KEY, n INT)";
    client.done(&format!("CREATE TABLE t {columns} FROM TOPIC t ENVELOPE UPSERT WITH (retain = '1 change')")).await;
    client.rows("SELECT * FROM t").await;
    for n in 0..3 {
        node.append(topic, "1", Some(&format!(r#"{{"id": 1, "n": {n}, "rank": "high"}}"#))).await;
    }
    assert_eq!(client.sorted("SELECT n FROM row_versions(t)").await, ["1", "2"]);
    assert!(start_of_history(&client).ends_with("that retain allows"));

    client.done("ALTER TABLE t ADD COLUMN note TEXT").await;
    assert_eq!(client.sorted("SELECT n FROM row_versions(t)").await, ["1", "2"]);
    assert!(start_of_history(&client).ends_with("that retain allows"));

    client.done("ALTER TABLE t ADD COLUMN rank INT").await;
    assert_eq!(client.sorted("SELECT n FROM row_versions(t)").await, ["1", "2"]);
    assert!(start_of_history(&client).ends_with("that retain allows"));

    client.done("ALTER TABLE t ALTER COLUMN rank TYPE text").await;
    assert_eq!(client.rows("SELECT count(*) FROM row_versions(t)").await, ["1"]);
    assert!(start_of_history(&client).ends_with("do not fit its new columns"));
}

#[tokio::test]
async fn row_versions_needs_the_rights_of_the_table_and_applies_its_policies() {
    let (node, topic, mut admin) = secured().await;
    admin.rows("SELECT * FROM orders").await;
    node.order(topic, 1, "bob", "7").await;

    let mut ann = user(&node, "ann");
    let versions = "SELECT customer, amount FROM row_versions(orders) WHERE id = 1";
    assert_eq!(ann.error(versions).await.sqlstate, "42501");
    admin.done("GRANT SELECT ON orders, spend TO ann").await;
    assert_eq!(ann.sorted(versions).await, ["ann|10.50", "bob|7.00"]);

    admin.done("ALTER TABLE orders ENABLE ROW LEVEL SECURITY").await;
    admin.done("CREATE POLICY mine ON orders USING (customer = current_user)").await;
    assert_eq!(ann.sorted(versions).await, ["ann|10.50"]);
    assert_eq!(ann.error("ALTER TABLE orders SET (retain = '1 day')").await.sqlstate, "42501");

    admin.done("CREATE POLICY recent ON orders USING (now() > '2000-01-01')").await;
    assert_eq!(ann.error(versions).await.sqlstate, "42501");
}

#[tokio::test]
async fn create_table_says_when_it_will_outlive_its_records() {
    let node = Node::start().await;
    let mut client = node.client();
    node.topic_with("expiring", 1, vec![("retention.ms".to_owned(), "3600000".to_owned())]).await;
    compacted_topic(&node, "compacted").await;

    for (rest, has_notice) in [
        ("a (id int PRIMARY KEY) FROM TOPIC expiring ENVELOPE UPSERT", true),
        ("b (id int) FROM TOPIC expiring", false),
        ("c (id int PRIMARY KEY) FROM TOPIC compacted ENVELOPE UPSERT", false),
        ("d (id int PRIMARY KEY)", false),
        ("e (id int PRIMARY KEY) WITH (cleanup.policy = 'delete', retention.ms = 3600000)", true),
    ] {
        let notice = notice_of(&mut client, &format!("CREATE TABLE {rest}")).await;
        assert_eq!(notice.contains("keeps their rows"), has_notice, "{rest}: {notice}");
    }
}

#[tokio::test]
async fn create_table_says_when_its_topic_has_lost_records() {
    let (node, topic, mut client) = Node::with_orders().await;
    let create = |name: &str| format!("CREATE TABLE {name} (id int PRIMARY KEY) FROM TOPIC orders ENVELOPE UPSERT");
    assert!(!notice_of(&mut client, &create("early")).await.contains("lacks the rows"));

    trim(&node, topic).await;
    assert!(notice_of(&mut client, &create("late")).await.contains("table \"late\" lacks the rows"));
    let unkeyed = notice_of(&mut client, "CREATE TABLE appended (id int) FROM TOPIC orders").await;
    assert!(!unkeyed.contains("lacks the rows"), "{unkeyed}");
}

#[tokio::test]
async fn a_table_without_a_key_stores_equal_rows_and_their_versions() {
    let node = Node::start().await;
    let topic = node.topic("visits").await;
    let mut client = node.client();
    client.done("CREATE TABLE visits (page TEXT) FROM TOPIC visits ENVELOPE DEBEZIUM").await;
    let mut change = async |value: &str| {
        client.rows("SELECT * FROM visits").await;
        trim(&node, topic).await;

        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(TimestampMs(1), None, Some(value.as_bytes()), &[]);
        node.propose(AppendBatch { partition: first_partition(topic), batch: batch.build().unwrap() }.into()).await;
    };
    for _ in 0..3 {
        change(r#"{"op": "c", "before": null, "after": {"page": "home"}}"#).await;
    }
    change(r#"{"op": "d", "before": {"page": "home"}, "after": null}"#).await;

    assert_eq!(client.rows("SELECT * FROM visits").await, ["home", "home"]);
    assert_eq!(client.rows("SELECT count(*), count(version_end) FROM row_versions(visits)").await, ["3|1"]);
}
