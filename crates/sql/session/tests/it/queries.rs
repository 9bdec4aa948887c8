//! Tests SELECT over tables, views and events, with parameters, and COPY of a result.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;

use daybook_session::{Answer, CopyFormat};

use crate::harness::Node;

#[tokio::test]
async fn a_view_is_looked_up_by_its_key() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    assert_eq!(client.rows("SELECT total FROM spend WHERE customer = 'ann'").await, ["10.75"]);
    assert_eq!(client.rows("SELECT total FROM spend WHERE customer = 'nobody'").await, Vec::<String>::new());
    let made = "SELECT upper(s.customer) || n AS who, 1 FROM spend AS s WHERE 'ann' = s.customer AND n > 1";
    assert_eq!(client.rows(made).await, ["ANN2|1"]);
    assert_eq!(client.rows("SELECT count(*) FROM spend WHERE customer = 'ann' AND n > 2").await, ["0"]);
    // The error is the same as with a regular plan.
    assert_eq!(client.error("SELECT 1 / (n - 2) FROM spend WHERE customer = 'ann'").await.sqlstate, "22012");
    let plan = client.rows("EXPLAIN SELECT total FROM spend WHERE customer = 'ann'").await.join("\n");
    assert!(plan.starts_with("Short plan") && plan.contains("Key scan on spend"), "{plan}");
    let plan = client.rows("EXPLAIN SELECT total FROM spend WHERE n = 1").await.join("\n");
    assert!(plan.contains("Full scan on spend"), "{plan}");
}

#[tokio::test]
async fn branches_of_several_types_lose_nothing() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    assert_eq!(client.rows("SELECT 0 AS amount UNION ALL SELECT 19.99 ORDER BY 1").await, ["0", "19.99"]);
    let cases = "SELECT CASE WHEN x > 1 THEN 0 ELSE 0.75 END, CASE WHEN x = 1 THEN 0.9 ELSE 1 END FROM (VALUES (1), (2)) t(x) ORDER BY x";
    assert_eq!(client.rows(cases).await, ["0.75|0.9", "0|1"]);
    let times = "SELECT DATE '2026-01-01' AS t UNION ALL SELECT TIMESTAMP '2026-01-01 12:00' ORDER BY 1";
    assert_eq!(client.rows(times).await, ["2026-01-01T00:00:00", "2026-01-01T12:00:00"]);
}

#[tokio::test]
async fn parameters_are_described_and_bound() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let statement = client.session.parse("SELECT total FROM spend WHERE customer = $1 AND n >= $2").unwrap().remove(0);
    let described = client.session.describe(&statement, &[]).await.unwrap();
    let types: Vec<_> = described.parameters.iter().map(|parameter| parameter.data_type().clone()).collect();
    assert_eq!(types, [DataType::Utf8, DataType::Int64]);
    assert_eq!(described.schema.unwrap().field(0).name(), "total");
    for (customer, wanted) in [("ann", vec!["10.75"]), ("bob", vec![])] {
        let parameters = [ScalarValue::from(customer), ScalarValue::Int64(Some(2))];
        let found =
            client.rows_of("SELECT total FROM spend WHERE customer = $1 AND n >= $2", &parameters).await.unwrap();
        assert_eq!(found, wanted, "{customer}");
    }
    // More digits than the column has.
    let precise = [ScalarValue::Decimal128(Some(10_500_001), 38, 6)];
    assert_eq!(
        client.rows_of("SELECT id FROM orders WHERE amount < $1 ORDER BY id", &precise).await.unwrap(),
        ["1", "2", "3"]
    );
    // A factor must not take the scale of the column.
    let product = client.session.parse("SELECT amount * $1 FROM orders WHERE amount = $2").unwrap().remove(0);
    let types = client.session.describe(&product, &[]).await.unwrap().parameters;
    assert_eq!(
        [types[0].data_type(), types[1].data_type()],
        [&DataType::Decimal128(38, 10), &DataType::Decimal128(18, 2)]
    );
    let text = client.session.parse("SELECT $1").unwrap().remove(0);
    assert_eq!(client.session.describe(&text, &[]).await.unwrap().parameters[0].data_type(), &DataType::Utf8);
    let error = client.rows_of("SELECT id FROM orders WHERE id = $1", &[]).await.unwrap_err();
    assert_eq!(error.sqlstate, "08P01");
    let limited = [ScalarValue::Int64(Some(1))];
    assert_eq!(client.rows_of("SELECT id FROM orders ORDER BY id DESC LIMIT $1", &limited).await.unwrap(), ["3"]);
}

#[tokio::test]
async fn a_constant_without_a_cast_has_no_type() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let query = "SELECT pg_typeof('a'), pg_typeof((NULL)), pg_typeof('a'::text), pg_typeof(x) FROM (SELECT 'a' AS x) s";
    assert_eq!(client.rows(query).await, ["unknown|unknown|text|text"]);
}

#[tokio::test]
async fn columns_keep_the_names_and_types_clients_expect() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let schema =
        client.schema("SELECT count(*), row_number() OVER (ORDER BY id), 1, 1, id, id FROM orders GROUP BY id").await;
    let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    assert_eq!(names, ["count", "row_number", "?column?", "?column?", "id", "id"]);
    assert_eq!(schema.field(1).data_type(), &DataType::Int64);
}

#[tokio::test]
async fn copies_are_rows_with_a_format() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    match client.answer("COPY (SELECT id FROM orders) TO STDOUT (FORMAT csv, HEADER)", &[]).await.unwrap() {
        Answer::CopyOut { format, .. } => {
            assert!(matches!(format, CopyFormat::Lines(lines) if lines.header && lines.csv.is_some()))
        }
        other => panic!("{other:?}"),
    }
    let mut rows = client.rows("COPY orders (id, customer) TO STDOUT").await;
    rows.sort();
    assert_eq!(rows, ["1|ann", "2|bob", "3|ann"]);
}

#[tokio::test]
async fn mistakes_have_codes_positions_and_hints() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    for (text, sqlstate, position) in [
        ("SELECT * FROM ordrs", "42P01", Some(15)),
        ("SELECT 1; SELECT cstomer FROM orders", "42703", Some(18)),
        ("SELECT 1 / 0", "22012", None),
        ("CREATE MATERIALIZED VIEW v AS SELECT 1 / 0.0 AS a FROM orders WHERE customer = 'absent'", "22012", None),
        ("SUBSCRIBE (SELECT 1 / 0.0 AS a FROM spend WHERE n = 99)", "22012", None),
        ("INSERT INTO orders VALUES (1)", "23505", None),
        ("SELECT * FROM events('nothing')", "42P01", None),
    ] {
        let error = client.error(text).await;
        assert_eq!(error.sqlstate, sqlstate, "{text}: {error:?}");
        if position.is_some() {
            assert_eq!(error.position, position, "{text}: {error:?}");
        }
    }
    assert!(client.error("SELECT * FROM ordrs").await.hint.unwrap().contains("\"orders\""));
    let long = format!("SELECT '{}'", "x".repeat(2 << 20));
    assert_eq!(client.error(&long).await.sqlstate, "54000");
}
