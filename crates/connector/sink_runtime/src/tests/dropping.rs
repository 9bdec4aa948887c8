//! Tests `DROP SINK` after retention has removed records of its input. If the sink has the only copy of results that
//! were computed from them, the user must consent.

use daybook_command::TrimPartition;
use daybook_types::Offset;

use super::harness::Node;

async fn trim(node: &Node, topic: &str) {
    let trim = TrimPartition { partition: node.partition(topic), to: Some(Offset(1)) };
    node.log.handle().propose(trim).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_with_the_only_copy_of_totals_is_dropped_only_with_consent() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE sales (id int, v text) FROM TOPIC e").await;
    node.sql("INSERT INTO e VALUES (3, 'north'), (1, 'north'), (2, 'north')").await;
    let totals = "(SELECT v, sum(id) AS total FROM sales GROUP BY v)";
    node.create_sink(totals, "").await;
    node.sql("DROP SINK s").await;

    node.create_sink(totals, "").await;
    assert_eq!(node.delivered().await, ["north|6"]);
    trim(&node, "e").await;
    for drop in ["DROP SINK s", "DROP TABLE sales CASCADE"] {
        let error = node.try_sql(drop).await.unwrap_err();
        assert!(error.message.contains(r#"sink "s""#), "{drop}: {error}");
        assert!(error.hint.is_some_and(|hint| hint.contains("PAUSE") && hint.contains("allow_data_loss")), "{drop}");
    }

    node.sql("ALTER SINK s PAUSE").await;
    node.sql("SET daybook.allow_data_loss = on").await;
    node.sql("DROP SINK s").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_only_copies_rows_needs_no_consent() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE latest (id int, v text) FROM TOPIC e").await;
    node.sql("INSERT INTO e VALUES (1, 'a'), (2, 'b')").await;
    node.sql("CREATE MATERIALIZED VIEW totals AS SELECT v, sum(id) AS total FROM e GROUP BY v").await;

    let inputs =
        ["latest", "(SELECT id, upper(v) AS v FROM e WHERE id > 0)", "totals", "(SELECT max(v) AS v FROM totals)"];
    for (number, input) in inputs.iter().enumerate() {
        node.sql(&format!("CREATE SINK s{number} FROM {input} INTO TOPIC (mode = 'upsert', key = 'v')")).await;
        node.sql(&format!("WAIT FOR SINK s{number}")).await;
    }

    trim(&node, "e").await;
    for number in 0..inputs.len() {
        node.sql(&format!("DROP SINK s{number}")).await;
    }
}
