//! Queries that read one key of a view.

use datafusion::scalar::ScalarValue;

use crate::harness::Node;

#[tokio::test]
async fn a_lookup_gives_the_rows_of_a_scan() {
    let (_node, _, mut client) = Node::with_orders().await;
    let select = "SELECT nullif(id, 2)::int AS k, customer, sum(amount) AS total FROM orders GROUP BY 1, 2";
    client.done(&format!("CREATE MATERIALIZED VIEW kept AS {select}; CREATE VIEW scanned AS {select}")).await;
    let number = |value: i64| ScalarValue::from(value);
    for (query, parameter, count) in [
        ("SELECT * FROM kept WHERE k = $1 AND customer = 'ann'", 1_i32.into(), 1),
        ("SELECT total FROM kept WHERE $1::smallint = k AND customer = 'ann' LIMIT 1", 3_i16.into(), 1),
        ("SELECT total * 2 FROM kept x WHERE k = $1::bigint AND customer = 'ann'", number(3), 1),
        ("SELECT k FROM kept WHERE k = $1::bigint AND customer = 'ann'", number((1 << 32) + 1), 0),
        ("SELECT k FROM kept WHERE k = $1 AND customer = 'bob'", ScalarValue::Int32(None), 0),
        ("SELECT k FROM kept WHERE k = 1 AND customer = lower($1)", "ANN".into(), 1),
        ("SELECT k FROM kept WHERE k = $1 AND customer = 'ann' AND total > 1", 3_i32.into(), 0),
        ("SELECT k FROM kept WHERE k = 1 AND k = $1 AND customer = 'ann'", 3_i32.into(), 0),
        ("SELECT k + $1 FROM kept WHERE k = $1 AND customer = 'ann'", 3_i32.into(), 1),
    ] {
        let parameters = [parameter];
        let found = client.rows_of(query, &parameters).await.unwrap();
        assert_eq!(found, client.rows_of(&query.replace("kept", "scanned"), &parameters).await.unwrap(), "{query}");
        assert_eq!(found.len(), count, "{query}");
        let plan = client.rows_of(&format!("EXPLAIN {query}"), &parameters).await.unwrap();
        assert!(plan[0].starts_with("Short plan") && plan[1].starts_with("Key scan"), "{query}: {plan:?}");
    }
    assert_eq!(client.error("SELECT 1 / (k - 1) FROM kept WHERE k = 1 AND customer = 'ann'").await.sqlstate, "22012");
    assert_eq!(client.error("SELECT 1 / 0.0 FROM kept WHERE k = 1 AND customer = 'absent'").await.sqlstate, "22012");
}

#[tokio::test]
async fn a_prepared_lookup_follows_writes_transactions_and_definitions() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("PREPARE p AS SELECT n FROM spend WHERE customer = $1").await;
    for count in 1..=5 {
        node.order(topic, 10 + count, "eve", "1").await;
        assert_eq!(client.rows("EXECUTE p('eve')").await, [count.to_string()]);
    }
    client.rows("BEGIN; EXECUTE p('eve')").await;
    node.order(topic, 20, "eve", "1").await;
    node.client().rows("SELECT n FROM spend").await;
    assert_eq!(client.rows("EXECUTE p('eve')").await, ["5"]);
    assert_eq!(client.rows("COMMIT; EXECUTE p('eve')").await, ["6"]);
    node.client().done("DROP MATERIALIZED VIEW spend").await;
    assert_eq!(client.error("EXECUTE p('eve')").await.sqlstate, "42P01");
}
