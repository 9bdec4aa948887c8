//! `UPDATE`, `DELETE` and `MERGE` in tables without a key, and the concurrent changes of definitions that dbt makes.

use daybook_command::{CommitOffsets, OffsetToCommit};
use daybook_session::to_sql_error;
use daybook_types::{GroupId, Offset, PartitionId, PartitionIndex};
use futures::StreamExt;

use crate::harness::Node;
use crate::subscriptions::{stream, take};
use crate::writes::run;

const FACTS: &str = "CREATE TABLE facts (id int, v text); INSERT INTO facts VALUES (1, 'a'), (2, 'b')";

#[tokio::test(flavor = "multi_thread")]
async fn rows_without_a_key_change_as_in_postgresql() {
    run(&Node::start().await, include_str!("removals.txt")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_applies_the_first_clause_that_fits_each_row() {
    let script = "
        CREATE TABLE t (id int KEY, n int, note text DEFAULT 'new') => CREATE TABLE
        INSERT INTO t VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c') => INSERT 0 3
        CREATE TABLE s (id int, n int); INSERT INTO s VALUES (1, 1), (2, NULL), (4, 4), (5, -5) => INSERT 0 4
        MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED AND n < 0 THEN DO NOTHING \
            WHEN NOT MATCHED THEN INSERT (id, n, note) VALUES (id, n, DEFAULT) \
            WHEN MATCHED AND s.n > 0 THEN UPDATE SET n = CASE WHEN t.n > 0 THEN t.n + s.n END \
            WHEN MATCHED THEN DELETE => MERGE 3
        SELECT * FROM t => 1|11|a; 3|30|c; 4|4|new
        MERGE INTO t AS d USING (VALUES (1), (1)) v (id) ON d.id = v.id WHEN MATCHED THEN UPDATE SET n = 0 => 21000
        MERGE INTO t d USING (VALUES (1, 1), (1, 2)) v (id, k) ON d.id = v.id WHEN MATCHED AND k = 1 THEN UPDATE SET n = 0 \
            WHEN MATCHED THEN DELETE => 21000
        WITH w AS (SELECT 4 AS id) MERGE INTO t USING w JOIN s ON s.id = w.id ON t.id = w.id \
            WHEN NOT MATCHED BY SOURCE AND t.n > 20 THEN DELETE WHEN MATCHED THEN UPDATE SET id = 6 => MERGE 2
        MERGE INTO t USING (SELECT 7 AS id) v ON false WHEN NOT MATCHED THEN INSERT VALUES (v.id, 0, 'z') => MERGE 1
        MERGE INTO t USING s ON true WHEN MATCHED THEN DELETE WHEN MATCHED THEN DELETE => 42601
        MERGE INTO t USING (SELECT id, random() AS r FROM s) v ON t.id = v.id WHEN MATCHED AND r < 0.5 THEN DELETE \
            WHEN MATCHED THEN UPDATE SET n = 0 => 0A000
        MERGE INTO t USING s ON t.id = s.id WHEN MATCHED AND random() < 0.5 THEN DELETE \
            WHEN MATCHED THEN UPDATE SET n = 0 => 0A000
        CREATE VIEW sampled AS SELECT id FROM s WHERE random() < 0.5 => CREATE VIEW
        MERGE INTO t USING sampled v ON t.id = v.id WHEN MATCHED THEN DELETE \
            WHEN NOT MATCHED THEN INSERT (id) VALUES (v.id) => 0A000
        CREATE FUNCTION coin() RETURNS boolean LANGUAGE sql RETURN random() < 0.5 => CREATE FUNCTION
        MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED BY SOURCE AND coin() THEN DELETE \
            WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = 0 => 0A000
        MERGE INTO t USING s ON t.id = s.id WHEN MATCHED AND s.n < 0 THEN DELETE \
            WHEN MATCHED AND s.n > 9 THEN UPDATE SET n = (random() * 9)::int => MERGE 0
        SELECT * FROM t => 1|11|a; 6|4|new; 7|0|z";
    for key in ["", "PRIMARY KEY"] {
        run(&Node::start().await, &script.replace("KEY", key)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_neither_lose_nor_double_a_row() {
    let node = Node::start().await;
    node.client().done("CREATE TABLE counters (n int); INSERT INTO counters VALUES (0), (0)").await;
    let add = || {
        let mut client = node.client();
        async move {
            for _ in 0..5 {
                assert_eq!(client.done("UPDATE counters SET n = n + 1").await, "UPDATE 2");
            }
        }
    };

    futures::future::join_all([add(), add(), add()]).await;
    assert_eq!(node.client().rows("SELECT * FROM counters").await, ["15", "15"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_past_has_the_removed_rows() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done(FACTS).await;
    let before = node.shard.applied();
    client.done("DELETE FROM facts WHERE id = 1").await;
    let between = node.shard.applied();
    client.done("UPDATE facts SET v = 'c'").await;

    assert_eq!(client.sorted(&format!("SELECT * FROM facts AS OF LSN {before}")).await, ["1|a", "2|b"]);
    assert_eq!(client.sorted(&format!("SELECT * FROM facts AS OF LSN {between}")).await, ["2|b"]);
    assert_eq!(client.sorted("SELECT * FROM facts").await, ["2|c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_group_needs_consent_and_a_subscription_ends() {
    let node = Node::start().await;
    let mut client = node.client();
    let mut subscriber = node.client();
    client.done(FACTS).await;
    let mut changes = stream(&mut subscriber, "SUBSCRIBE (SELECT max(id) FROM facts)").await;
    take(&mut changes, 1).await;

    let partition = PartitionId { topic: node.shard.catalog().topic("facts").unwrap().id, index: PartitionIndex(0) };
    let offsets = vec![OffsetToCommit { partition, offset: Offset(1), leader_epoch: -1, metadata: String::new() }];
    let commit = CommitOffsets { group: GroupId("billing".into()), protocol_type: String::new(), offsets };
    node.propose(commit.into()).await;

    let error = client.error("DELETE FROM facts WHERE id = 2").await;
    assert!(error.message.contains("consumer group \"billing\""), "{error:?}");
    assert!(error.hint.is_some_and(|hint| hint.contains("SET (append_only = false)")));
    client.done("ALTER TABLE facts SET (append_only = false)").await;
    assert_eq!(client.done("DELETE FROM facts WHERE id = 2").await, "DELETE 1");

    let error = to_sql_error(changes.next().await.unwrap().unwrap_err());
    assert!(error.message.contains("subscribe again"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_producers_can_be_removed_and_do_not_return() {
    let node = Node::start().await;
    node.client().done(FACTS).await;
    let topic = node.shard.catalog().topic("facts").unwrap().id;
    node.append(topic, "same", Some(r#"{"v": "x", "id": 3, "extra": 1}"#)).await;
    node.append(topic, "same", Some(r#"{"id": 4}"#)).await;
    node.append(topic, "same", Some("invalid")).await;

    let script = "
        DELETE FROM facts WHERE id IN (1, 3) => DELETE 2
        SELECT * FROM facts => 2|b; 4|NULL
        ALTER TABLE facts ADD COLUMN extra int => 55000
        ALTER TABLE facts ADD COLUMN other int => ALTER TABLE";
    run(&node, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_transactions_can_change_different_inputs_of_a_view() {
    let script = "
        CREATE TABLE a AS SELECT 1 AS x; CREATE TABLE b AS SELECT 1 AS y => SELECT 1
        CREATE VIEW plain AS SELECT * FROM a, b; CREATE MATERIALIZED VIEW stored AS SELECT * FROM a, b => CREATE MATERIALIZED VIEW
        BEGIN; CREATE TABLE a_new AS SELECT 2 AS x; ALTER TABLE a RENAME TO a_old; ALTER TABLE a_new RENAME TO a => ALTER TABLE
        B: BEGIN; CREATE TABLE b_new AS SELECT 3 AS y; ALTER TABLE b RENAME TO b_old; ALTER TABLE b_new RENAME TO b => ALTER TABLE
        COMMIT; DROP TABLE a_old => DROP TABLE
        B: COMMIT; DROP TABLE b_old => DROP TABLE
        SELECT * FROM plain, stored => 2|3|2|3

        BEGIN; UPDATE a SET x = 4 => UPDATE 1
        B: UPDATE b SET y = 5 => UPDATE 1
        COMMIT => COMMIT
        SELECT * FROM plain, stored => 4|5|4|5

        BEGIN; ALTER TABLE a RENAME TO a_old; CREATE TABLE a AS SELECT 6 AS x => SELECT 1
        B: CREATE OR REPLACE VIEW plain AS SELECT x + 1 AS x, y FROM a, b => CREATE VIEW
        COMMIT => 40001";
    run(&Node::start().await, script).await;
}
