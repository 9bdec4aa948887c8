//! Tests sinks `INTO TOPIC`, which write to a topic of the same node. Each record must be written once across crashes,
//! and the records of other writers must stay.

use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_types::Offset;

use super::harness::Node;

/// Each record as `key=value`.
pub fn records(node: &Node, topic: &str) -> Vec<String> {
    let text = |bytes: Option<bytes::Bytes>| String::from_utf8(bytes.unwrap_or_default().into()).unwrap();
    stored_records(node, topic).into_iter().map(|record| text(record.key) + "=" + &text(record.value)).collect()
}

pub fn stored_records(node: &Node, topic: &str) -> Vec<Record> {
    let shard = ShardClient::from(node.log.handle());
    let partition = node.partition(topic);
    let mut found = Vec::new();
    let mut next = Offset(0);
    let end = shard.partition(partition).unwrap().end_offset;
    while next < end {
        let chunk = crate::records::read(&shard, partition, next..end, usize::MAX).unwrap();
        found.extend(chunk.records.records);
        next = chunk.next;
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_stream_jobs_writes_each_record_once_across_crashes() {
    let mut node = Node::start().await;
    node.sql("CREATE SINK a FROM (SELECT id FROM e) INTO TOPIC (topic = 'ids')").await;
    node.sql("CREATE SINK b FROM TOPIC ids INTO TOPIC (topic = 'copy')").await;
    for id in 0..30 {
        node.sql(&format!("INSERT INTO e VALUES ({id}, '')")).await;
        if id % 4 == 3 {
            node = node.crash(100).await;
        }
    }

    node.sql("WAIT FOR SINK a").await;
    node.sql("WAIT FOR SINK b").await;
    assert_eq!(records(&node, "copy"), Vec::from_iter((0..30).map(|id| format!(r#"={{"id":{id}}}"#))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_adds_only_what_a_topic_lacks() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, repeat('x', 2000))").await;
    node.sql(r#"CREATE TABLE small (id int) WITH ("max.message.bytes" = '1000')"#).await;
    node.sql("CREATE SINK s FROM t INTO TOPIC (topic = 'small')").await;
    for statement in [
        "WAIT FOR SINK s",
        "ALTER SINK s PAUSE",
        "DELETE FROM t WHERE id = 1",
        "ALTER SINK s RELOAD",
        "ALTER SINK s RESUME",
        "WAIT FOR SINK s",
    ] {
        node.sql(statement).await;
    }

    assert_eq!(
        records(&node, "small"),
        [r#"{"id":1}={"id":1,"v":"a"}"#, r#"{"id":2}={"id":2,"v":"b"}"#, r#"{"id":1}="#]
    );
    assert!(node.parked_reasons()[0].contains("max.message.bytes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sinks_that_cannot_work_are_refused() {
    let mut node = Node::start().await;
    node.sql("CREATE SINK first FROM t INTO TOPIC (topic = 'taken')").await;

    for (rest, expected) in [
        ("e INTO TOPIC (topic = 'e')", "its own input"),
        ("e INTO TOPIC (topic = 'e', allow_cycle = 'true')", "an input of the sink itself"),
        ("e INTO TOPIC (topic = 'taken')", "already writes"),
        ("(SELECT * FROM e) INTO TOPIC (topic = 'x', mode = 'upsert')", "identify a row"),
        ("t INTO TOPIC (mode = 'append')", "only grows"),
        ("t INTO TOPIC (key = 'x')", "no column \"x\""),
        ("t INTO TOPIC (colour = 'x')", "no option \"colour\""),
        ("t INTO PRINTER (a = 'b')", "not a kind of target"),
    ] {
        let error = node.try_sql(&format!("CREATE SINK s FROM {rest}")).await.unwrap_err();
        assert!(error.message.contains(expected), "{rest}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cycle_of_topics_needs_the_permission_of_each_sink() {
    let mut node = Node::start().await;
    node.sql("CREATE TOPIC a").await;
    node.sql("CREATE SINK forth FROM TOPIC a INTO TOPIC (topic = 'b')").await;

    let allowed = "CREATE SINK back FROM TOPIC b INTO TOPIC (topic = 'a', allow_cycle = 'true')";
    for statement in ["CREATE SINK back FROM TOPIC b INTO TOPIC (topic = 'a')", allowed] {
        let error = node.try_sql(statement).await.unwrap_err();
        assert!(error.message.contains("cycle"), "{statement}: {error}");
    }

    node.sql("ALTER SINK forth SET (allow_cycle = 'true')").await;
    node.sql(allowed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_cannot_close_a_cycle() {
    let mut node = Node::start().await;
    for statement in [
        "CREATE TOPIC a WITH (cleanup.policy = 'compact')",
        "CREATE SINK forth FROM TOPIC a INTO TOPIC (topic = 'b')",
        "CREATE TABLE b (v text) FROM TOPIC b",
        "CREATE VIEW input AS SELECT v FROM t",
    ] {
        node.sql(statement).await;
    }
    let counts = |input: &str| {
        format!("CREATE MATERIALIZED VIEW m WITH (topic = 'a') AS SELECT v, count(*) FROM {input} GROUP BY v")
    };

    let error = node.try_sql(&counts("b")).await.unwrap_err();
    assert!(error.message.contains("cycle"), "{error}");

    node.sql(&counts("input")).await;
    let replace = "CREATE OR REPLACE VIEW input AS SELECT v FROM b";
    let error = node.try_sql(replace).await.unwrap_err();
    assert!(error.message.contains("cycle"), "{error}");

    node.sql("ALTER SINK forth SET (allow_cycle = 'true')").await;
    node.sql(replace).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_delete_the_keys_of_another_writer_only_on_request() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE other (id int PRIMARY KEY)").await;
    node.sql("INSERT INTO other VALUES (7)").await;

    let error = node.try_sql("CREATE SINK s FROM t INTO TOPIC (topic = 'other')").await.unwrap_err();
    assert!(error.message.contains("would delete"), "{error}");

    node.sql("CREATE SINK s FROM t INTO TOPIC (topic = 'other', overwrite = 'true')").await;
    node.sql("WAIT FOR SINK s").await;
    assert_eq!(records(&node, "other")[1..], ["7="]);
    node.sql("ALTER SINK s RESET (overwrite)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_does_not_inherit_the_target_of_a_dropped_one_with_its_name() {
    const CREATE: &str = "CREATE SINK s FROM t INTO TOPIC (topic = 'copy')";
    let mut node = Node::start().await;
    for statement in ["INSERT INTO t VALUES (1, 'a')", CREATE, "WAIT FOR SINK s", "BEGIN", "DROP SINK s", CREATE] {
        node.sql(statement).await;
    }
    let error = node.try_sql("COMMIT").await.unwrap_err();
    assert!(error.message.contains("would delete"), "{error}");

    // The running sink keeps it.
    node.sql(&CREATE.replace("CREATE", "CREATE OR REPLACE")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_sink_that_appends_keeps_a_table_append_only() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO e VALUES (1, 'a'), (2, 'b')").await;
    node.create_sink("e", ", mode = 'upsert', key = 'id'").await;
    for (input, hint) in [("(SELECT id FROM e)", "mode = 'upsert'"), ("TOPIC e", "append_only = false")] {
        node.sql(&format!("CREATE SINK copy FROM {input} INTO TOPIC (topic = 'copy{}')", input.len())).await;
        let error = node.try_sql("DELETE FROM e").await.unwrap_err();
        assert!(error.message.contains("sink \"copy\"") && error.hint.as_ref().unwrap().contains(hint), "{error:?}");
        node.sql("DROP SINK copy").await;
    }

    node.sql("DELETE FROM e WHERE id = 1").await;
    node.sql("UPDATE e SET v = 'c'").await;
    node.assert_equals("e").await;
}
