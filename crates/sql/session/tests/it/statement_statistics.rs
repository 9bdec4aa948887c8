//! `pg_stat_statements`.

use daybook_session::Answer;
use futures::FutureExt;

use crate::activity::{secured, user};
use crate::harness::Node;

#[tokio::test]
async fn no_constant_is_kept() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id int PRIMARY KEY, name text)").await;

    for (statement, expected) in [
        ("SELECT 'Ann' /* Ann */,  1.5, true -- Ann", "SELECT $1 , $2, $3"),
        ("SELECT $a$Ann$a$, E'A\\'nn' /* a /* Ann */ b */ AS x", "SELECT $1, $2 AS x"),
        ("SELECT \"id\" FROM t WHERE id IN (1, 2, 3)", "SELECT \"id\" FROM t WHERE id IN ($1 /*, ... */)"),
        ("SELECT ARRAY['a', 'b'], 1 IN (SELECT 2)", "SELECT ARRAY[$1 /*, ... */], $2 IN (SELECT $3)"),
        ("INSERT INTO t VALUES (1, 'Ann'), (2, 'Bob')", "INSERT INTO t VALUES ($1, $2) /*, ... */"),
        ("SET app.customer = Ann", "SET app.customer = $1"),
        ("DEALLOCATE s17", "DEALLOCATE $1"),
        ("ALTER USER nobody PASSWORD 'secret'", "<a statement about a user, which contains a password>"),
        ("ERASE FROM t WHERE id = 1", "<an ERASE statement, which identifies a person>"),
    ] {
        client.rows("SELECT pg_stat_statements_reset()").await;
        let _ = client.rows_or_done(statement).await;
        let texts = client.rows("SELECT query FROM pg_stat_statements WHERE query NOT LIKE '%reset%'").await;
        assert_eq!(texts, [expected], "{statement}");
    }
}

#[tokio::test]
async fn calls_rows_and_errors_are_summed() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await;
    assert_eq!(client.error("CREATE EXTENSION postgis").await.sqlstate, "0A000");

    client.rows("SELECT 6 / g AS ratio FROM generate_series(1, 3) g").await;
    client.error("SELECT 6 / g AS ratio FROM generate_series(0, 3) g").await;
    client.done("PREPARE p AS SELECT 8 / g AS ratio FROM generate_series(1, 2) g").await;
    client.rows("EXECUTE p").await;

    let sums = "SELECT calls, rows, errors, min_exec_time < mean_exec_time AND mean_exec_time < max_exec_time, \
                stddev_exec_time > 0 FROM pg_stat_statements WHERE query LIKE 'SELECT%ratio%'";
    assert_eq!(client.rows(sums).await, ["3|5|1|true|true"]);
}

#[tokio::test]
async fn a_cursor_is_one_statement_and_a_subscription_is_none() {
    let (node, _, mut client) = Node::with_orders().await;
    client.rows("SELECT pg_stat_statements_reset()").await;
    client.done("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM generate_series(1, 5)").await;
    client.rows("FETCH 2 FROM c").await;
    client.rows("FETCH ALL FROM c").await;

    client.done("DECLARE s CURSOR FOR SUBSCRIBE spend").await;
    client.done("CLOSE s").await;
    assert!(matches!(client.answer("SUBSCRIBE spend", &[]).await, Ok(Answer::Changes { .. })));

    let listed = "SELECT split_part(query, ' ', 1), calls, rows FROM pg_stat_statements WHERE query NOT LIKE '%reset%'";
    assert_eq!(node.client().sorted(listed).await, ["CLOSE|1|0", "DECLARE|1|5"]);
}

#[tokio::test]
async fn a_statement_that_is_dropped_during_its_work_has_failed() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM generate_series(1, 1000000000)").await;
    assert!(client.answer("MOVE ALL IN c", &[]).now_or_never().is_none());

    assert_eq!(client.rows("SELECT calls, errors FROM pg_stat_statements WHERE query LIKE 'DECLARE%'").await, ["1|1"]);
}

#[tokio::test]
async fn users_see_only_their_own_statements_and_cannot_remove_others() {
    let node = secured().await;
    user(&node, "ann").rows("SELECT 1 AS report").await;

    // These are more different statements than the table holds.
    let mut bob = user(&node, "bob");
    for number in 0..5100 {
        bob.error(&format!("SHOW unknown_{number}")).await;
    }
    assert_eq!(bob.error("SELECT pg_stat_statements_reset()").await.sqlstate, "42501");

    let report = "SELECT usename FROM pg_stat_statements WHERE query LIKE '%AS report'";
    assert_eq!(bob.rows(report).await, [""; 0]);
    assert_eq!(user(&node, "ann").rows(report).await, ["ann"]);
    let mut admin = user(&node, "admin");
    assert_eq!(admin.rows(report).await, ["ann"]);
    assert_eq!(admin.rows("SELECT count(*) BETWEEN 4000 AND 5000 FROM pg_stat_statements").await, ["true"]);
}
