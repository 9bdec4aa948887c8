//! Materialized views store the rows that PostgreSQL returns for their queries.

use crate::harness::Node;

#[tokio::test]
async fn views_store_the_rows_of_postgres() {
    let node = Node::start().await;
    let mut client = node.client();
    for (name, columns, records) in [
        ("z", "x text, id bigint", &[r#"{"x":"p","id":1}"#, r#"{"x":"q","id":2}"#, r#"{"x":"r","id":3}"#][..]),
        ("b", "id bigint, y bigint", &[r#"{"id":1,"y":10}"#, r#"{"id":2}"#, r#"{"id":4,"y":40}"#, r#"{"id":null}"#]),
        (
            "m",
            "k bigint, amount numeric(10, 2)",
            &[r#"{"k":1,"amount":1.5}"#, r#"{"k":2,"amount":2.26}"#, r#"{"k":3,"amount":9.99}"#, r#"{"k":4}"#],
        ),
    ] {
        let topic = node.topic(name).await;
        for record in records {
            node.append(topic, record, Some(record)).await;
        }
        client.done(&format!("CREATE TABLE {name} ({columns}) FROM TOPIC {name}")).await;
    }
    for (query, expected) in [
        ("SELECT * FROM z FULL JOIN b USING (id)", "1|p|10; 2|q|NULL; 3|r|NULL; 4|NULL|40; NULL|NULL|NULL"),
        ("SELECT id FROM z WHERE id > 1 AND ln(id - 1) > 0.5", "3"),
        ("SELECT count(b.*) FROM z LEFT JOIN b USING (id)", "2"),
        ("SELECT id FROM z WHERE id NOT IN (SELECT id FROM b) OR id = 1", "1"),
        (
            "SELECT n FROM (SELECT coalesce(k, 0) AS n FROM m) s WHERE nullif(n, 2) NOT IN (SELECT count(*) FROM z)",
            "1; 4",
        ),
        ("SELECT count(*) FROM z WHERE coalesce(7, id) NOT IN (SELECT id FROM b)", "0"),
        ("SELECT id FROM (SELECT id, (SELECT k FROM m) AS unused FROM z) s", "1; 2; 3"),
        ("SELECT id, (SELECT k FROM m) FROM z WHERE id < 0", ""),
        ("SELECT CASE WHEN id > 0 THEN id ELSE (SELECT k FROM m) END FROM z", "1; 2; 3"),
        ("SELECT (SELECT x FROM z WHERE id = 2), (SELECT y FROM b WHERE id = 3)", "q|NULL"),
        ("SELECT k FROM m WHERE round(amount, 1) > 2.25", "2; 3"),
        ("SELECT avg(k), sum(amount / 2) FROM m", "2.5000000000000000|6.87500000000000000000"),
        ("SELECT avg(k * interval '1 day')::text, sum(k * interval '1 h')::text FROM m", "2 days 12:00:00|10:00:00"),
        ("SELECT count(*) OVER (ORDER BY date '2024-01-01' + id::int RANGE '25 h' PRECEDING) FROM z", "1; 2; 2"),
        ("SELECT sum(amount), count(DISTINCT k) FROM m", "13.75|4"),
        ("SELECT * FROM (SELECT k FROM m ORDER BY k DESC) s LIMIT 2", "3; 4"),
        ("SELECT string_agg(x, ',') FROM (SELECT x FROM z ORDER BY id DESC) s", "r,q,p"),
        ("SELECT DISTINCT ON (k % 3) k FROM m ORDER BY k % 3 DESC, k LIMIT 1", "2"),
        ("SELECT k FROM m WHERE k >= ALL (SELECT k FROM m)", "4"),
        ("SELECT x FROM z WHERE EXISTS (SELECT FROM b, m WHERE b.id = z.id AND m.k = b.id + 1 AND y > 0)", "p"),
        ("SELECT x, (SELECT y FROM b WHERE id = z.id) FROM z", "p|10; q|NULL; r|NULL"),
        ("SELECT DISTINCT ON (k % 2) k % 2 AS odd FROM m", "0; 1"),
        ("SELECT DISTINCT ON (1) count(*) OVER (ORDER BY k / 3)::int AS n FROM m ORDER BY 1", "2; 4"),
        ("SELECT g, count(id) FROM generate_series(2, 4) g LEFT JOIN z ON id = g GROUP BY g", "2|1; 3|1; 4|0"),
        ("SELECT ARRAY(SELECT e FROM unnest(ARRAY[9, id, 5]) e) FROM z WHERE id < 3", "[9, 1, 5]; [9, 2, 5]"),
        ("SELECT string_agg(e, '') FROM z, unnest(ARRAY['z', x, 'a']) e GROUP BY id", "zpa; zqa; zra"),
        ("SELECT ARRAY(SELECT unnest(ARRAY[9, id]) FROM (SELECT id FROM z ORDER BY id DESC) s)", "[9, 3, 9, 2, 9, 1]"),
        ("SELECT id, unnest(ARRAY[9, 1, 5]) FROM z ORDER BY id DESC LIMIT 4", "2|9; 3|1; 3|5; 3|9"),
        ("SELECT id, count(*) OVER () FROM (SELECT id FROM z ORDER BY id DESC) s LIMIT 1", "3|3"),
        // The elements of a row stay together if rows tie, are unsorted or are equal.
        ("SELECT id * 0 AS a, unnest(ARRAY[9, 1]) FROM z ORDER BY a LIMIT 2", "0|1; 0|9"),
        ("SELECT array_agg(e) FROM z, unnest(ARRAY[9, id * 0]) e", "[9, 0, 9, 0, 9, 0]"),
        ("SELECT array_agg(e) FROM (SELECT unnest(ARRAY[9, 1]) AS e FROM (SELECT FROM z) s) u", "[9, 1, 9, 1, 9, 1]"),
        (
            "SELECT array_agg(e) FROM (SELECT id, x::char(2), id / 3.0 AS n FROM z) s, unnest(ARRAY[9, id * 0]) e",
            "[9, 0, 9, 0, 9, 0]",
        ),
        ("SELECT ARRAY(SELECT unnest(ARRAY[9, 1]) FROM z GROUP BY id)", "[9, 1, 9, 1, 9, 1]"),
        ("SELECT ARRAY(SELECT unnest(ARRAY[9, 1]) FROM z GROUP BY ROLLUP (id > 0))", "[9, 1, 9, 1]"),
        // The order of such rows needs no column that is unused, and no row that WHERE excludes.
        (
            "SELECT array_agg(e) FROM (SELECT id, 1 / (id - 1) AS n FROM z) s, unnest(ARRAY[9, id * 0]) e",
            "[9, 0, 9, 0, 9, 0]",
        ),
        (
            "SELECT array_agg(e + n) FROM (SELECT id, 1 / (id - 1) * 0 AS n FROM z) s, unnest(ARRAY[9, id * 0]) e WHERE id <> 1",
            "[9, 0, 9, 0]",
        ),
        // Two copies have the same order, although they need different columns.
        (
            "WITH w AS (SELECT array_agg(e) AS l, max(z) AS top FROM (SELECT k, k::text AS z FROM m) s, unnest(ARRAY[9, k]) e) \
             SELECT a.top, a.l = b.l FROM w a, w b",
            "4|true",
        ),
        ("SELECT * FROM (VALUES (3), (1), (2)) v LIMIT 1", "3"),
        ("SELECT max(x) FROM z UNION ALL SELECT 'default' LIMIT 1", "r"),
        ("SELECT ARRAY(SELECT 7 UNION ALL (SELECT id FROM z ORDER BY id DESC) UNION ALL SELECT 5)", "[7, 3, 2, 1, 5]"),
        ("SELECT (SELECT y FROM b WHERE id = z.id UNION ALL SELECT 0 LIMIT 1) FROM z", "0; 10; NULL"),
        // The limit has only ties, and the subquery needs another column of its rows than the result does.
        (
            "SELECT (SELECT count(*) FROM z WHERE id > s.down), k \
             FROM (SELECT k, -k AS down FROM m ORDER BY k * 0 LIMIT 1) s",
            "3|1",
        ),
        (
            "SELECT (SELECT count(*) FROM z WHERE id > s.down), k FROM b AS o, \
             LATERAL (SELECT k, -k AS down FROM m WHERE k < o.y ORDER BY k * 0 LIMIT 1) s",
            "3|1; 3|1",
        ),
    ] {
        client.done(&format!("CREATE MATERIALIZED VIEW v AS {query}")).await;
        assert_eq!(client.sorted("SELECT * FROM v").await.join("; "), expected, "{query}");
        client.done("DROP MATERIALIZED VIEW v").await;
    }
}

#[tokio::test]
async fn a_view_can_have_more_constant_parts_than_a_task_has_budget() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let parts = (0..8).fold("SELECT 1".to_owned(), |half, _| format!("({half}) UNION ALL ({half})"));
    client.done(&format!("CREATE MATERIALIZED VIEW v AS SELECT count(*) FROM ({parts}) s")).await;
    assert_eq!(client.sorted("SELECT * FROM v").await, ["256"]);
}

#[tokio::test]
async fn a_sum_of_more_than_38_digits_fails_the_view() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    // Modulo 2^128, this sum has 38 digits.
    client.done("CREATE MATERIALIZED VIEW v AS SELECT sum(9.9e35::numeric(38, 2)) FROM orders").await;
    let error = client.error("SELECT * FROM v").await;
    assert!(format!("{error:?}").contains("overflows numeric"), "{error:?}");
}

#[tokio::test]
async fn a_second_row_of_a_scalar_subquery_fails_the_view() {
    let (node, topic, mut client) = Node::with_orders().await;
    let query = "SELECT id FROM orders WHERE id > (SELECT id FROM orders WHERE customer = 'bob')";
    client.done(&format!("CREATE MATERIALIZED VIEW v AS {query}")).await;
    assert_eq!(client.sorted("SELECT * FROM v").await, ["3"]);
    node.order(topic, 0, "bob", "1.00").await;
    let error = client.error("SELECT * FROM v").await;
    assert!(format!("{error:?}").contains("more than one row"), "{error:?}");
}

#[tokio::test]
async fn a_fold_keeps_one_state_for_a_stream_in_two_partitions() {
    let node = Node::start().await;
    let topic = node.topic_with("word", 2, vec![("daybook.streams".to_owned(), "true".to_owned())]).await;
    for digit in 0..10 {
        node.append_to(topic, digit % 2, 1, "word-1", Some(&digit.to_string())).await;
    }

    let mut client = node.client();
    client.done("CREATE FUNCTION joined(a TEXT, b TEXT) RETURNS TEXT RETURN concat(a, b)").await;
    client.done("CREATE AGGREGATE spell(TEXT) (SFUNC = joined, STYPE = TEXT)").await;
    client
        .done("CREATE MATERIALIZED VIEW v AS SELECT spell(data ORDER BY version) FROM events('word') GROUP BY stream")
        .await;
    assert_eq!(client.rows("SELECT * FROM v").await, ["0123456789"]);

    // The group and its state.
    let plan = client.rows("EXPLAIN MATERIALIZED VIEW v").await.concat();
    assert!(plan.contains("(state 2 rows"), "{plan}");
}

#[tokio::test]
async fn a_fold_of_many_groups_fails_only_in_the_group_of_the_failing_row() {
    let node = Node::start().await;
    let mut client = node.client();
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, n INT)",
        "CREATE FUNCTION joined(a TEXT, n INT) RETURNS TEXT RETURN concat(a, ' ', 10000 / n)",
        "CREATE AGGREGATE spell(INT) (SFUNC = joined, STYPE = TEXT)",
        "CREATE MATERIALIZED VIEW v AS SELECT k, spell(n ORDER BY id) FILTER (WHERE id % 7 > 0) FROM t GROUP BY k",
        // The groups do not fit in one batch, and have different numbers of rows.
        "INSERT INTO t SELECT i, i % 1100, nullif(i - 1500, 1) FROM generate_series(1, 3000) AS s (i)",
    ] {
        client.done(statement).await;
    }
    let error = client.error("SELECT * FROM v").await;
    assert!(error.message.contains("division by zero"), "{}", error.message);

    client.done("DELETE FROM t WHERE n = 0").await;
    let query = "SELECT k, spell(n ORDER BY id) FILTER (WHERE id % 7 > 0) FROM t GROUP BY k";
    let expected = client.sorted(query).await;
    assert_eq!(client.sorted("SELECT * FROM v").await, expected);
}
