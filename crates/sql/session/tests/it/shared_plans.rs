//! Tests *short plans*, which read a few rows without a physical plan. Queries that differ only in their
//! constants share such a plan, also between sessions.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_session::Answer;
use futures::TryStreamExt;

use crate::harness::{Client, Node, lines};
use crate::privileges::secured;

const SHOP: &str = "
    CREATE TABLE customers (id INT PRIMARY KEY, name TEXT, code CHAR(4), token UUID, joined TIMESTAMPTZ, doc JSONB);
    CREATE TABLE sales (id BIGINT PRIMARY KEY, customer INT, day DATE, price NUMERIC(8, 2), weight FLOAT8);
    CREATE TABLE items (sale BIGINT, line INT, count INT, PRIMARY KEY (sale, line));
    INSERT INTO customers SELECT i, 'n''' || i, 'c' || i % 3, ('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a' || 10 + i)::UUID,
        TIMESTAMPTZ '2026-01-01Z' + i * INTERVAL '7 hours', jsonb_build_object('tag', 't' || i % 4) FROM generate_series(1, 20) g(i);
    INSERT INTO sales SELECT i, nullif(i % 23, 0), DATE '2026-01-01' + i % 9, i / 4.0, i / 8.0 FROM generate_series(1, 1500) g(i);
    INSERT INTO items SELECT i / 3, i % 3, nullif(i % 5, 0) FROM generate_series(3, 90) g(i) WHERE i % 7 > 0";
const INDEXES: &str =
    "CREATE INDEX ON sales (customer, id); CREATE INDEX ON customers (token); CREATE INDEX ON customers (name);
    CREATE INDEX ON customers (joined); CREATE INDEX ON customers ((doc ->> 'tag'))";

/// `{}` stands for a number. One shared plan answers each query from the second of [`NUMBERS`] on.
const SHARED: &[&str] = &[
    "SELECT * FROM customers WHERE id = {}",
    "/* a comment with 'a quote */ SELECT id * {} + 1, upper(name) FROM customers WHERE id = {} - 1; -- and {}",
    "SELECT name FROM customers WHERE id IN ({}, 3, -{}, 3) ORDER BY 1",
    "SELECT name FROM customers WHERE id = ANY (ARRAY[{}, 2]) ORDER BY id DESC",
    "SELECT id FROM customers WHERE name = 'n''{}'",
    "SELECT id FROM customers WHERE doc ->> 'tag' IN ('t{}', 't0') ORDER BY id",
    "SELECT id FROM customers WHERE name LIKE 'n''{}%' OR name ILIKE '%N_1{}' ORDER BY id",
    "SELECT id FROM customers WHERE id = '{}'",
    "SELECT id FROM customers WHERE token = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A1{}'",
    "SELECT id FROM customers WHERE token = 'A0EEBC999C0B4EF8BB6D6BB9BD380A1{}'::uuid AND joined < now()",
    "SELECT id FROM customers WHERE joined BETWEEN '2026-01-0{}' AND '2026-01-0{} 20:00' ORDER BY id",
    "SELECT id, day FROM sales WHERE customer = {} AND day > '2026-01-0{}' ORDER BY id DESC LIMIT 3 OFFSET {}",
    "SELECT sum(price), avg(weight), count(*), count(DISTINCT day), min(day) FROM sales WHERE id BETWEEN {} AND {} + 19",
    "SELECT sum(price), count(*), array_agg(id) FROM sales WHERE id < -{}",
    "SELECT day, string_agg(id::text, ',' ORDER BY id DESC), count(*) FILTER (WHERE id > 700) FROM sales \
     WHERE customer = {} GROUP BY day HAVING count(*) > 2 ORDER BY day",
    "SELECT DISTINCT count FROM items WHERE sale BETWEEN {} AND 12 ORDER BY 1",
    "SELECT s.price, c.name FROM sales s JOIN customers c ON c.id = s.customer WHERE s.id = {} + 16",
    "SELECT s.id, c.name FROM customers c JOIN sales s ON c.id = s.customer WHERE s.id BETWEEN {} AND 30 ORDER BY 1",
    "SELECT s.id, c.name FROM sales s LEFT JOIN customers c ON c.id = s.customer AND c.id + s.id > {} + 9 \
     WHERE s.id BETWEEN 1 AND 30 ORDER BY 1",
    "SELECT s.id, i.line FROM items i RIGHT JOIN sales s ON i.sale = s.id AND i.count > 2 WHERE s.id IN ({}, 40) ORDER BY 1, 2",
    "SELECT c.name, sum(i.count) FROM customers c JOIN sales s ON c.id = s.customer JOIN items i ON i.sale = s.id \
     WHERE i.sale BETWEEN {} AND 9 GROUP BY c.name ORDER BY 1",
    "SELECT a.line, b.sale FROM items a JOIN items b ON b.sale = a.count AND b.line = a.line WHERE a.sale = {} ORDER BY 1",
    "SELECT id FROM sales s WHERE id BETWEEN {} AND 30 AND EXISTS (SELECT FROM customers WHERE id = s.customer) ORDER BY 1",
    "SELECT id FROM sales s WHERE id BETWEEN {} AND 30 AND NOT EXISTS (SELECT FROM customers WHERE id = s.customer) ORDER BY 1",
    "SELECT id, (SELECT count(*) FROM items WHERE sale = s.id) FROM sales s WHERE id IN ({}, 99) ORDER BY 1",
    "SELECT name FROM customers WHERE id = (SELECT customer FROM sales WHERE id = {} + 20)",
    "SELECT id FROM sales WHERE (customer, id) > ({}, 40) ORDER BY customer, id LIMIT 3",
    "SELECT id FROM sales WHERE id = {} OR customer = {} ORDER BY id",
    "SELECT c.id, s.id FROM customers c, LATERAL (SELECT id FROM sales WHERE customer = c.id ORDER BY id LIMIT 2) s \
     WHERE c.id = {} ORDER BY 2",
    "SELECT id FROM customers WHERE id = {} UNION ALL SELECT line FROM items WHERE sale = {} ORDER BY 1",
];

/// Here the number decides the plan or a type, or a value makes the query fail.
const NOT_SHARED: &[&str] = &[
    "SELECT id, -id, id % 2, 1, 1, 1, 1 FROM customers WHERE id < 4 ORDER BY {}, 1",
    "SELECT round(price, {}), price::numeric(9, {}) FROM sales WHERE id = 3",
    "SELECT id FROM sales WHERE id < 9 AND price > 1.{} ORDER BY id LIMIT {}",
    "SELECT id FROM customers WHERE id < 9 AND code = 'c{}  ' ORDER BY id",
    "SELECT id FROM customers WHERE id < 9 AND doc = '{\"tag\":\"t{}\"}' ORDER BY id",
    "SELECT id % {} FROM customers WHERE id < 9 GROUP BY id % {} ORDER BY 1",
    "SELECT id + 214748364{} FROM customers WHERE id = 3",
    "SELECT id - -214748364{} - 2, pg_typeof(-214748364{}) FROM customers WHERE id = 1",
    "SELECT id FROM customers WHERE id = 9 / ({} - 2) AND id > 30",
    "SELECT id FROM customers WHERE joined < '2026-02-2{}' AND joined < '2026-02-{}8' AND id = 1",
    "SELECT count(*) FROM sales WHERE id < {} * 300",
    "SELECT (SELECT line FROM items WHERE sale = 1 AND line < {}) FROM customers WHERE id = 1",
];

const NUMBERS: [&str; 4] = ["1", "2", "4", "7"];

async fn shop() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    client.done(SHOP).await;
    client.done(INDEXES).await;
    wait_for_indexes(&mut client).await;
    (node, client)
}

async fn wait_for_indexes(client: &mut Client) {
    crate::changing_views::wait_for(client, "SELECT bool_and(ready) FROM daybook.indexes", &["true"]).await;
}

/// The columns and the rows, or the error.
async fn outcome(client: &mut Client, query: &str) -> String {
    let (schema, rows) = match client.answer(query, &[]).await {
        Ok(Answer::Rows { schema, rows, .. }) => (schema, rows),
        other => return format!("{:?}", other.err()),
    };
    let columns = Vec::from_iter(schema.fields().iter().map(|field| (field.name(), field.data_type())));
    match rows.try_collect::<Vec<_>>().await {
        Ok(rows) => format!("{columns:?} {:?}", lines(&rows)),
        Err(error) => format!("{:?}", Some(daybook_session::to_sql_error(error))),
    }
}

#[tokio::test]
async fn queries_of_one_shape_share_a_plan_and_have_the_results_of_physical_plans() {
    let (node, mut slow) = shop().await;
    slow.done("SET daybook.fast_path = off").await;

    let mut problems = Vec::new();
    for form in SHARED.iter().chain(NOT_SHARED) {
        let before = node.sql.shared_plan_counts();
        for query in NUMBERS.map(|number| form.replace("{}", number)) {
            let found = outcome(&mut node.client(), &query).await;
            let expected = outcome(&mut slow, &query).await;
            problems.extend((found != expected).then(|| format!("{query}\n  {found}\n  {expected}")));
        }

        let after = node.sql.shared_plan_counts();
        let counts = (after.made - before.made, after.runs - before.runs);
        problems.extend((SHARED.contains(form) && counts != (1, 3)).then(|| format!("{form}\n  {counts:?}")));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[tokio::test]
async fn a_real_is_compared_with_an_array_of_integers_as_a_double() {
    let node = Node::start().await;
    let mut client = node.client();
    // 16777217 is the first integer that a `real` cannot hold.
    client.done("CREATE TABLE t (id INT PRIMARY KEY, x REAL); INSERT INTO t VALUES (1, 16777216), (2, 3)").await;
    for (test, expected) in [
        ("x = ANY (ARRAY[3, 16777217])", &["2"][..]),
        ("x <> ALL (ARRAY[3, 16777217])", &["1"]),
        ("x IN (3, 16777217)", &["1", "2"]),
    ] {
        let query = format!("SELECT id FROM t WHERE id IN (1, 2) AND {test} ORDER BY id");
        for fast_path in ["on", "on", "off"] {
            client.done(&format!("SET daybook.fast_path = {fast_path}")).await;
            assert_eq!(client.rows(&query).await, expected, "{test}");
        }
    }

    client.done("PREPARE p (INT, INT) AS SELECT id FROM t WHERE x = ANY (ARRAY[$1, $2])").await;
    assert_eq!(client.rows("EXECUTE p (3, 16777217)").await, ["2"]);
}

#[tokio::test]
async fn a_thousand_users_share_one_plan_and_get_only_their_rows() {
    let (node, _, mut server) = secured().await;
    for statement in [
        "CREATE TABLE notes (owner TEXT, id INT, team INT, PRIMARY KEY (owner, id))",
        "INSERT INTO notes SELECT 'u' || i / 3, i, i % 3 FROM generate_series(0, 2999) g(i)",
        "CREATE POLICY own ON notes USING (owner = current_user AND team <> current_setting('app.hidden')::INT)",
        "ALTER TABLE notes ENABLE ROW LEVEL SECURITY; GRANT SELECT ON notes TO PUBLIC",
    ] {
        server.done(statement).await;
    }

    let before = node.sql.shared_plan_counts();
    let page = |after: usize| format!("SELECT id, current_user FROM notes WHERE id >= {after} ORDER BY id LIMIT 20");
    let mut clients = Vec::new();
    for number in 0..1000 {
        let mut client = crate::policies::user(&node, &format!("u{number}"));
        client.done(&format!("SET app.hidden = {}", number % 3)).await;
        let own = (0..3).filter(|team| *team != number % 3).map(|team| format!("{}|u{number}", 3 * number + team));
        assert_eq!(client.rows(&page(number)).await, Vec::from_iter(own));
        clients.push(client);
    }
    let after = node.sql.shared_plan_counts();
    assert_eq!((after.made - before.made, after.runs - before.runs), (1, 999));

    // Other policies apply to the administrator, and the setting of another user is missing.
    assert_eq!(server.rows(&page(0)).await.len(), 20);
    assert_eq!(crate::policies::user(&node, "u1").error(&page(0)).await.sqlstate, "42704");
    clients[0].done("SET row_security = off").await;
    assert_eq!(clients[0].error(&page(0)).await.sqlstate, "42501");

    node.sql.access().internal().put_user(daybook_auth::PutUser::new("u1")).await.unwrap();
    server.done("REVOKE SELECT ON notes FROM PUBLIC; GRANT SELECT ON notes TO u1").await;
    assert_eq!(clients[1].rows(&page(0)).await, ["3|u1", "5|u1"]);
    for client in &mut clients[2..] {
        assert_eq!(client.error(&page(0)).await.sqlstate, "42501");
    }
}

#[tokio::test]
async fn a_shared_plan_follows_the_settings_the_definitions_and_the_transaction_of_its_session() {
    let (node, mut client) = shop().await;
    client.done("CREATE SCHEMA other; CREATE TABLE other.customers (id INT PRIMARY KEY, joined TIMESTAMPTZ)").await;
    let query = "SELECT joined::text FROM customers WHERE id = 1";

    for (preparation, expected) in [
        ("SET TIME ZONE 'Asia/Tokyo'", &["2026-01-01 16:00:00+09"][..]),
        ("SET search_path = other", &[]),
        ("CREATE TEMPORARY TABLE customers (id INT PRIMARY KEY, joined TIMESTAMPTZ)", &[]),
        ("BEGIN; DELETE FROM customers WHERE id = 1", &[]),
        ("BEGIN; UPDATE customers SET joined = '2030-01-01Z' WHERE id = 1", &["2030-01-01 00:00:00+00"]),
        ("BEGIN; DELETE FROM items WHERE sale = 1", &["2026-01-01 07:00:00+00"]),
    ] {
        assert_eq!(client.rows(query).await, ["2026-01-01 07:00:00+00"]);
        let mut other = node.client();
        other.done(preparation).await;
        assert_eq!(other.rows(query).await, expected, "{preparation}");
    }

    let join = "SELECT c.name FROM sales s JOIN customers c ON c.id = s.customer WHERE s.id = 1";
    let mut reader = node.client();
    reader.done("BEGIN").await;
    assert_eq!(reader.rows(join).await, ["n'1"]);
    client.done("BEGIN; UPDATE customers SET name = 'new' WHERE id = 1").await;
    assert_eq!(client.rows(join).await, ["new"]);
    client.done("COMMIT").await;
    assert_eq!(client.rows(join).await, ["new"]);
    assert_eq!(reader.rows(join).await, ["n'1"]);

    let now = "SELECT now() FROM customers WHERE id = 1";
    assert_ne!(client.rows(now).await, client.rows(now).await);
}

#[tokio::test]
async fn writes_by_key_share_a_plan_and_see_their_transaction() {
    let (node, mut client) = shop().await;
    let before = node.sql.shared_plan_counts();
    client.done("BEGIN").await;
    for (sale, added, tag) in [(1, 10, "UPDATE 1"), (1, 200, "UPDATE 1"), (2, 5, "UPDATE 1"), (99, 1, "UPDATE 0")] {
        let update = format!("UPDATE items SET count = count + {added} WHERE sale = {sale} AND line = 0");
        assert_eq!(client.done(&update).await, tag);
    }
    for tag in ["DELETE 1", "DELETE 0"] {
        assert_eq!(client.done("DELETE FROM items WHERE sale = 3 AND line = 0").await, tag);
    }
    client.done("COMMIT").await;

    let after = node.sql.shared_plan_counts();
    assert_eq!((after.made - before.made, after.runs - before.runs), (2, 4));
    assert_eq!(client.rows("SELECT count FROM items WHERE sale < 4 AND line = 0 ORDER BY sale").await, ["213", "6"]);
}

#[tokio::test]
async fn a_statement_has_its_described_columns_also_if_the_shared_plan_gives_no_result() {
    let (node, _) = shop().await;
    for _ in 0..3 {
        let mut session = node.client().session;
        let statement = session.parse("SELECT $1 FROM (SELECT id FROM customers WHERE id = $1) c").unwrap().remove(0);
        let described = session.describe(&statement, &[None]).await.unwrap();

        let executed = session.execute(&statement, vec![ScalarValue::from(2_i32)]).await;
        let Ok(Answer::Rows { schema, rows, .. }) = executed else { panic!() };
        assert_eq!(Some(schema), described.schema);
        assert_eq!(lines(&rows.try_collect::<Vec<_>>().await.unwrap()), ["2"]);
    }
}

#[tokio::test]
async fn an_unnamed_statement_is_described_with_the_types_that_its_client_has_given() {
    let (node, _) = shop().await;
    let before = node.sql.shared_plan_counts();
    for _ in 0..2 {
        for (given, value) in [(None, ScalarValue::from(2_i32)), (Some(DataType::Int64), ScalarValue::from(2_i64))] {
            let mut session = node.client().session;
            let statement = session.parse("SELECT name FROM customers WHERE id = $1").unwrap().remove(0);
            let described = session.describe(&statement, &[given]).await.unwrap();
            assert_eq!(Vec::from_iter(described.parameters.iter().map(|own| own.data_type())), [&value.data_type()]);

            let Ok(Answer::Rows { rows, .. }) = session.execute(&statement, vec![value]).await else { panic!() };
            assert_eq!(lines(&rows.try_collect::<Vec<_>>().await.unwrap()), ["n'2"]);
        }
    }
    let after = node.sql.shared_plan_counts();
    assert_eq!((after.made - before.made, after.runs - before.runs), (2, 4));
}
