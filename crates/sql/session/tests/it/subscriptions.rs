//! Tests SUBSCRIBE, which returns the rows of a query (the *snapshot*) and then their changes.

use std::time::Duration;

use datafusion::execution::SendableRecordBatchStream;
use daybook_session::Answer;
use futures::StreamExt;

use crate::harness::{Client, Node, lines};

pub async fn stream(client: &mut Client, text: &str) -> SendableRecordBatchStream {
    match client.answer(text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error:?}")) {
        Answer::Changes { rows, .. } => rows,
        other => panic!("{other:?}"),
    }
}

/// The next rows, at least `count`, without the LSN in front of each; sorted.
pub async fn take(stream: &mut SendableRecordBatchStream, count: usize) -> Vec<String> {
    let mut found = Vec::new();
    while found.len() < count {
        let next = tokio::time::timeout(Duration::from_secs(60), stream.next()).await.unwrap().unwrap().unwrap();
        found.extend(lines(&[next]).into_iter().map(|line| line.split_once('|').unwrap().1.to_owned()));
    }
    found.sort();
    found
}

#[tokio::test]
async fn a_view_is_followed_from_a_snapshot() {
    let (node, topic, mut client) = Node::with_orders().await;
    let mut changes = stream(&mut client, "SUBSCRIBE spend").await;
    assert_eq!(take(&mut changes, 2).await, ["1|false|ann|2|10.75", "1|false|bob|1|3.00"]);
    node.order(topic, 2, "bob", "4").await;
    assert_eq!(take(&mut changes, 2).await, ["-1|false|bob|1|3.00", "1|false|bob|1|4.00"]);
}

#[tokio::test]
async fn a_query_is_followed_as_a_view_of_its_own() {
    let (node, topic, mut client) = Node::with_orders().await;
    let mut changes = stream(&mut client, "SUBSCRIBE (SELECT DISTINCT customer FROM orders WHERE amount > 5)").await;
    assert_eq!(take(&mut changes, 1).await, ["1|false|ann"]);
    node.order(topic, 2, "bob", "40").await;
    assert_eq!(take(&mut changes, 1).await, ["1|false|bob"]);
    assert_eq!(client.error("SUBSCRIBE (SELECT random() AS r FROM orders)").await.sqlstate, "42P17");
}

#[tokio::test]
async fn changes_after_an_lsn_come_with_progress() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.sorted("SELECT * FROM spend").await;
    let from = node.shard.applied();
    node.order(topic, 7, "eve", "1").await;
    let mut changes = stream(&mut client, &format!("SUBSCRIBE spend WITH (PROGRESS) AS OF LSN {from}")).await;
    let found = take(&mut changes, 2).await;
    assert_eq!(found, ["1|false|eve|1|1.00", "NULL|true|NULL|NULL|NULL"]);
}

#[tokio::test]
async fn a_part_of_a_view_follows_that_view() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.sorted("SELECT * FROM spend").await;
    let from = node.shard.applied();
    for (id, customer, amount) in [(1, "ann", "20"), (7, "eve", "1"), (2, "bob", "40")] {
        node.order(topic, id, customer, amount).await;
    }
    // A new view would not have these earlier changes.
    let text = format!("SUBSCRIBE (SELECT upper(customer) FROM spend s WHERE total > 5) AS OF LSN {from}");
    assert_eq!(take(&mut stream(&mut client, &text).await, 1).await, ["1|false|BOB"]);
    let text = format!("SUBSCRIBE (SELECT string_agg(customer, ',' ORDER BY customer) FROM spend) AS OF LSN {from}");
    assert_eq!(take(&mut stream(&mut client, &text).await, 2).await, ["-1|false|ann,bob", "1|false|ann,bob,eve"]);
    assert_eq!(take(&mut stream(&mut client, "SUBSCRIBE (SELECT count(*) FROM spend)").await, 1).await, ["1|false|3"]);
    assert_eq!(client.error("SUBSCRIBE (SELECT now() FROM spend)").await.sqlstate, "42P17");
}

#[tokio::test]
async fn a_table_is_followed_through_a_large_transaction_and_a_new_column() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    client.done("ALTER TABLE t SET (retain = '16 kB')").await;
    client.done("INSERT INTO t SELECT i, -1 FROM generate_series(1, 3000) i").await;
    let mut subscribers = Vec::new();
    for query in ["SELECT * FROM t WHERE id = 1", "SELECT * FROM t WHERE id < 2", "SELECT min(id), max(n) FROM t"] {
        let mut session = node.client();
        let mut changes = stream(&mut session, &format!("SUBSCRIBE ({query})")).await;
        assert_eq!(take(&mut changes, 1).await, ["1|false|1|-1"]);
        subscribers.push((session, changes));
    }
    // A subscription that has returned a change has finished its scan.
    client.done("UPDATE t SET n = 0 WHERE id = 1").await;
    for (_, changes) in &mut subscribers {
        take(changes, 2).await;
    }

    for statement in
        ["UPDATE t SET n = 1", "ALTER TABLE t ADD COLUMN m int", "UPDATE t SET m = 7", "UPDATE t SET n = 2"]
    {
        client.done(statement).await;
        client.sorted("SELECT count(*) FROM t").await;
    }
    for (_, changes) in &mut subscribers {
        assert_eq!(take(changes, 4).await, ["-1|false|1|0", "-1|false|1|1", "1|false|1|1", "1|false|1|2"]);
    }
}
