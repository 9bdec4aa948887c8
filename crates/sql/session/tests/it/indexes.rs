//! Keys and indexes serve ranges, the first rows in an order and joins, and never change an answer.

use datafusion::scalar::ScalarValue;

use crate::changing_views::wait_for;
use crate::harness::{Client, Node};
use crate::writes::run;

/// The table `t` and the view `v` have the same rows and indexes.
async fn with_indexes() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, shop TEXT, placed TIMESTAMPTZ, n INT)",
        "INSERT INTO t SELECT i, 's' || i % 3, CASE WHEN i % 10 > 0 THEN TIMESTAMPTZ '2026-01-01Z' + i / 2 * INTERVAL '1 hour' END, \
         i % 7 - 3 FROM generate_series(1, 200) AS g(i)",
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM t",
        "CREATE INDEX ON t (placed); CREATE INDEX ON t (shop, n)",
        "CREATE INDEX ON v (placed); CREATE INDEX ON v (shop, n)",
    ] {
        client.done(statement).await;
    }
    wait_for(&mut client, "SELECT count(*) FROM daybook.indexes WHERE ready", &["4"]).await;
    (node, client)
}

#[tokio::test]
async fn ranges_and_first_rows_equal_those_of_a_scan_at_every_position() {
    let (node, mut client) = with_indexes().await;
    let before = node.shard.applied();
    client.done("CREATE TABLE copy_before AS SELECT * FROM t").await;
    client
        .done(
            "DELETE FROM t WHERE id % 9 = 0; UPDATE t SET n = -n, placed = placed + INTERVAL '1 day' WHERE id % 4 = 1",
        )
        .await;
    client.done("CREATE TABLE copy_now AS SELECT * FROM t").await;

    for (rest, index) in [
        ("WHERE id > 190 ORDER BY id", "(id)"),
        ("WHERE id BETWEEN 7 AND 11 ORDER BY id", "(id)"),
        ("WHERE id > 11 AND id < 7 ORDER BY id", "(id)"),
        ("ORDER BY id DESC LIMIT 3 OFFSET 2", "(id)"),
        ("WHERE placed >= '2026-01-02Z' AND placed < '2026-01-02 03:00Z' ORDER BY id", "(placed)"),
        ("ORDER BY placed, id LIMIT 40", "(placed)"),
        ("ORDER BY placed DESC, id LIMIT 40", "(placed)"),
        ("WHERE n + id > 150 ORDER BY placed NULLS FIRST, id LIMIT 8", "(placed)"),
        ("WHERE shop = 's1' ORDER BY id + 0", "(shop, n)"),
        ("WHERE shop = 's1' AND n <= -1 ORDER BY id + 0", "(shop, n)"),
        ("WHERE shop = 's2' ORDER BY n DESC, id LIMIT 35", "(shop, n)"),
    ] {
        for relation in ["t", "v"] {
            let query = format!("SELECT id, n FROM {relation} {rest}");
            assert_eq!(
                client.rows(&query).await,
                client.rows(&format!("SELECT id, n FROM copy_now {rest}")).await,
                "{query}"
            );
            let earlier = client.rows(&format!("{query} AS OF LSN {before}")).await;
            assert_eq!(earlier, client.rows(&format!("SELECT id, n FROM copy_before {rest}")).await, "{query}");

            let plan = client.rows(&format!("EXPLAIN {query}")).await;
            let is_used = plan.iter().any(|line| line.ends_with(&format!("scan on {relation} {index}")));
            assert!(is_used || earlier.is_empty(), "{query}: {plan:#?}");
        }
    }
}

#[tokio::test]
async fn an_index_of_a_table_follows_its_columns() {
    let node = Node::start().await;
    let mut client = node.client();
    client
        .done("CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT); INSERT INTO t VALUES (1, 10, 100), (2, 20, 200)")
        .await;
    client.done("CREATE INDEX by_a ON t (a); CREATE INDEX by_b ON t (b)").await;
    assert_eq!(client.error("CREATE INDEX by_a ON t (b)").await.sqlstate, "42P07");
    assert_eq!(client.error("CREATE INDEX ON t (missing)").await.sqlstate, "42703");

    client.done("ALTER TABLE t DROP COLUMN a").await;
    wait_for(&mut client, "SELECT name, ready FROM daybook.indexes", &["by_b|true"]).await;
    assert_eq!(client.rows("SELECT id FROM t WHERE b > 150").await, ["2"]);
    client.done("DROP INDEX by_b").await;
    assert_eq!(client.rows("SELECT count(*) FROM daybook.indexes").await, ["0"]);
}

/// `people` has indexes, and enough rows for joins to use them. `plain` has the same rows, and no key.
async fn with_people() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    for statement in [
        "CREATE TABLE people (id INT PRIMARY KEY, email TEXT, doc JSONB, owed NUMERIC, paid NUMERIC(8, 2), score FLOAT8, at TIMESTAMPTZ)",
        "INSERT INTO people SELECT i, 'U' || i || '@x', jsonb_build_object('n', i % 500, 'tag', 't' || i % 400), i / 4.0, i / 100.0, \
         CASE i WHEN 1 THEN 'NaN' WHEN 2 THEN '-0' ELSE i::FLOAT8 END, TIMESTAMPTZ '2026-01-01Z' + i * INTERVAL '5 hours' \
         FROM generate_series(1, 1200) AS g(i)",
        "CREATE TABLE plain AS SELECT * FROM people",
        "CREATE INDEX ON people (lower(email)); CREATE INDEX ON people ((doc ->> 'tag')); CREATE INDEX ON people (((doc ->> 'n')::INT))",
        "CREATE INDEX ON people (owed); CREATE INDEX ON people (paid DESC); CREATE INDEX ON people (score); CREATE INDEX ON people (at)",
        "CREATE INDEX ON people (((at AT TIME ZONE 'UTC')::DATE))",
    ] {
        client.done(statement).await;
    }
    wait_for(&mut client, "SELECT count(*) FROM daybook.indexes WHERE ready", &["8"]).await;
    (node, client)
}

/// Checks that `query` has rows, and the same ones as without indexes. Returns its plan.
async fn plan_of(client: &mut Client, query: &str, parameters: &[ScalarValue]) -> String {
    let expected = client.rows_of(&query.replace("people", "plain"), parameters).await.unwrap();
    assert_eq!(client.rows_of(query, parameters).await.unwrap(), expected, "{query}");
    assert!(!expected.is_empty(), "{query}");
    client.rows_of(&format!("EXPLAIN {query}"), parameters).await.unwrap().join("\n")
}

#[tokio::test]
async fn expressions_lists_and_prefixes_need_no_physical_plan() {
    let (_node, mut client) = with_people().await;
    client.done("SET TIME ZONE 'Asia/Tokyo'").await;

    let none = Vec::<ScalarValue>::new;
    let mut unused = Vec::new();
    for (rest, parameters, index) in [
        ("WHERE lower(email) = $1", vec!["u7@x".into()], "lower(email)"),
        ("WHERE lower(email) IN ('u7@x', 'u8@x', NULL) ORDER BY id", none(), "lower(email)"),
        ("WHERE lower(email) IN ($1, $2) ORDER BY id", vec!["u7@x".into(), "u8@x".into()], "lower(email)"),
        ("WHERE lower(email) LIKE 'u119%' ORDER BY id", none(), "lower(email)"),
        ("WHERE lower(email) LIKE $1 ORDER BY id", vec!["u11_@%".into()], "lower(email)"),
        ("ORDER BY lower(email) DESC, id LIMIT 3", none(), "lower(email)"),
        ("WHERE doc ->> 'tag' = ANY (ARRAY['t1', 't2', 't3', 't4']) ORDER BY id", none(), "(doc ->> 'tag')"),
        ("WHERE (doc ->> 'n')::INT > 497 AND id > 0 + 0 * id ORDER BY id + 0", none(), "((doc ->> 'n')::INT)"),
        ("WHERE owed = 2.5", none(), "owed"),
        ("WHERE owed > 10 ORDER BY owed LIMIT 3", none(), "owed"),
        ("WHERE paid > 0.055 AND paid < 0.084 ORDER BY paid", none(), "paid"),
        ("WHERE score >= 0 ORDER BY score LIMIT 2", none(), "score"),
        ("ORDER BY score DESC LIMIT 2", none(), "score"),
        ("WHERE at > '2026-02-01' ORDER BY at LIMIT $1 OFFSET $2", vec![20_i64.into(), 1_i64.into()], "at"),
        ("WHERE (at AT TIME ZONE 'UTC')::DATE = '2026-01-03' ORDER BY id", none(), "((at AT TIME ZONE 'UTC')::DATE)"),
    ] {
        let plan = plan_of(&mut client, &format!("SELECT id FROM people {rest}"), &parameters).await;
        if !plan.starts_with("Short plan") || !plan.contains(&format!("Index scan on people ({index})")) {
            unused.push(format!("{rest}: {plan}"));
        }
    }
    assert!(unused.is_empty(), "{}", unused.join("\n"));

    let plan = plan_of(&mut client, "SELECT id FROM people WHERE at::DATE = '2026-01-03' ORDER BY id + 0", &[]).await;
    assert!(!plan.contains("Index scan"), "{plan}");
}

#[tokio::test]
async fn a_join_looks_up_the_partners_of_few_rows() {
    let (_node, mut client) = with_people().await;
    let few = "(VALUES (7::BIGINT, 'u7@x'), (8, 'u7@x'), (5000000000, 'none'), (NULL, NULL)) AS few (id, email)";
    let key = "Key scan on people (id)";
    let email = "Index scan on people (lower(email))";

    let mut wrong = Vec::new();
    for (from, scan) in [
        (format!("{few} JOIN people p USING (id)"), Some(key)),
        (format!("people p JOIN {few} ON lower(p.email) = few.email"), Some(email)),
        (format!("{few} LEFT JOIN people p ON lower(p.email) = few.email AND p.id = 8"), Some(key)),
        (format!("{few} LEFT JOIN people p ON lower(p.email) = few.email"), Some(email)),
        (format!("{few} WHERE NOT EXISTS (SELECT FROM people p WHERE p.id = few.id)"), Some(key)),
        (
            format!("{few} JOIN people a USING (id) JOIN people b ON b.owed = a.owed + 1"),
            Some("Index scan on people (owed)"),
        ),
        (
            "(SELECT id FROM people ORDER BY at DESC LIMIT 5) few JOIN people p ON p.id = few.id - 1".to_owned(),
            Some(key),
        ),
        (format!("{few} RIGHT JOIN people p USING (id)"), None),
        (format!("{few} JOIN people p ON p.id IS NOT DISTINCT FROM few.id"), None),
        (format!("{few} WHERE few.id NOT IN (SELECT nullif(id, 1) FROM people) OR few.id = 7"), None),
    ] {
        let plan = plan_of(&mut client, &format!("SELECT count(*), sum(few.id) FROM {from}"), &[]).await;
        if scan.map_or(plan.contains("Key scan") || plan.contains("Index scan"), |scan| !plan.contains(scan)) {
            wrong.push(format!("{from}: {plan}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    client
        .done("BEGIN; DELETE FROM people WHERE lower(email) = 'u7@x'; UPDATE people SET email = 'U7@X' WHERE owed = 5")
        .await;
    let query = format!("SELECT DISTINCT p.id FROM {few} JOIN people p ON lower(p.email) = few.email");
    assert_eq!(client.rows(&query).await, ["20"]);
}

#[tokio::test]
async fn an_expression_must_depend_only_on_its_row() {
    let script = "
        CREATE TABLE t (id int PRIMARY KEY, s text, at timestamptz, j json); CREATE FUNCTION f(s text) RETURNS text RETURN s => CREATE FUNCTION
        CREATE INDEX ON t ((at > now())) => 42P17
        CREATE INDEX ON t ((at::date)) => 42P17
        CREATE INDEX ON t (timezone('UTC', s::date)) => 42P17
        CREATE INDEX ON t ((id + random())) => 42P17
        CREATE INDEX ON t (f(s)) => 42883
        CREATE INDEX ON t (j) => 42883
        CREATE INDEX ON t (lower(missing)) => 42703
        CREATE INDEX ON t (max(id)) => 0A000
        CREATE INDEX ON t ((SELECT 1)) => 0A000
        CREATE INDEX ON t (s) WHERE id > 0 => 0A000
        CREATE INDEX ON t ((s::int)); CREATE INDEX ON t ((s::int)); INSERT INTO t VALUES (1, '1'), (2, 'two') => INSERT 0 2
        SELECT indexname FROM pg_indexes WHERE tablename = 't' => t_expr_idx; t_expr_idx1; t_pkey
        DELETE FROM t WHERE id = 2; SELECT id FROM t WHERE s::int = 1 => 1
        ALTER TABLE t DROP COLUMN s; SELECT indexname FROM pg_indexes WHERE tablename = 't' => t_pkey";
    run(&Node::start().await, script).await;
}

/// An entry has a copy of a short row, and only the key of a long one.
#[tokio::test]
async fn an_index_has_the_current_rows_of_any_length_and_number() {
    let node = Node::start().await;
    let mut client = node.client();
    let ready = "SELECT count(*) FROM daybook.indexes WHERE ready";
    client.done("CREATE TABLE t (id INT PRIMARY KEY, n INT, note TEXT)").await;
    client.done("CREATE MATERIALIZED VIEW v AS SELECT n, note FROM t").await;
    client
        .done("INSERT INTO t VALUES (1, 5, 'a'), (2, 5, 'a'), (3, 5, 'a'), (4, 5, repeat('b', 999)), (5, 6, 'c')")
        .await;
    client.done("CREATE INDEX by_n ON v (n)").await;
    wait_for(&mut client, ready, &["1"]).await;

    let query = "SELECT length(note) FROM v WHERE n = 5 ORDER BY 1";
    assert!(plan_of(&mut client, query, &[]).await.contains("scan on v (n)"));
    assert_eq!(client.rows(query).await, ["1", "1", "1", "999"]);
    client.done("DELETE FROM t WHERE id = 1; UPDATE t SET note = 'bb' WHERE id = 4").await;
    assert_eq!(client.rows(query).await, ["1", "1", "2"]);

    client.done("DROP INDEX by_n").await;
    client.done("UPDATE t SET note = repeat('a', 500) WHERE id = 2").await;
    client.done("CREATE INDEX by_n ON v (n)").await;
    wait_for(&mut client, ready, &["1"]).await;
    assert_eq!(client.rows(query).await, ["1", "2", "500"]);
}
