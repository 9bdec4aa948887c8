//! A second copy publishes only the rows that differ, and no view has a state that the database never had.

use crate::capture::harness::{Pair, command, rows, upstream};

/// A copy does not begin before this transaction ends.
const HOLD_COPIES: &str = "BEGIN; SELECT pg_current_xact_id()";
const HELD: &str = "can be out of date: its source is comparing a table with the database";

/// `sales` has a key, a masked column and large values. `visits` has no key. Each has the rows 1 to 3 on days 1 to 3.
const SETUP: &str = "
    CREATE TABLE sales (id int, day int, n int, card text, large text, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
    ALTER TABLE sales ALTER large SET STORAGE EXTERNAL;
    CREATE TABLE visits (day int, n int, card text) PARTITION BY LIST (day); ALTER TABLE visits REPLICA IDENTITY FULL;
    DO $$ BEGIN FOR day IN 1..3 LOOP EXECUTE format(
        'CREATE TABLE sales%1$s PARTITION OF sales FOR VALUES IN (%1$s); CREATE TABLE visits%1$s PARTITION OF visits FOR VALUES IN (%1$s);
         ALTER TABLE visits%1$s REPLICA IDENTITY FULL', day);
    END LOOP; END $$;
    INSERT INTO sales SELECT id, day, 1, 'secret', repeat('x', 3000) FROM generate_series(1, 3) id, generate_series(1, 3) day;
    INSERT INTO visits SELECT day, n, card FROM sales;
    CREATE TABLE other (id int PRIMARY KEY)";

/// The table `totals` then has each result that the query has had.
async fn record_totals(pair: &Pair, query: &str) {
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    rows(&pair.here, &format!("CREATE MATERIALIZED VIEW v AS SELECT 0 AS id, {query}")).await;
    rows(&pair.here, "CREATE SINK s FROM v INTO TOPIC (topic = 'totals', key = 'id')").await;
    rows(&pair.here, "CREATE TABLE totals (total int) FROM TOPIC totals").await;
}

async fn expect_records(pair: &Pair, table: &str, count: usize) {
    pair.expect(&format!("SELECT count(*) FROM records('shop.public.{table}')"), &[count.to_string()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_rows_that_differ_are_published_in_each_format() {
    for format in ["json", "avro"] {
        let options = format!(", format = '{format}', mask = 'sales.card, visits.card', tables = 'sales, visits'");
        let pair = Pair::start(SETUP, &(options + ", tombstones = false, partitions = 2")).await;
        record_totals(&pair, "sum(n) AS total FROM sales").await;
        pair.expect("SELECT total FROM totals", &["9"]).await;
        // These records omit the large value.
        pair.change("UPDATE sales SET n = 2 WHERE day = 3").await;
        pair.expect("SELECT total FROM totals", &["9", "12"]).await;

        // The stream has the update, but not the removal. The total is never 15.
        pair.change("DROP TABLE sales1, visits1; UPDATE sales SET n = 2 WHERE day = 2").await;
        pair.change(
            "ALTER TABLE sales ALTER n TYPE int USING n + id / 3; UPDATE sales SET n = 10 WHERE id = 3 AND day = 3",
        )
        .await;
        pair.expect("SELECT DISTINCT total FROM totals", &["9", "12", "21"]).await;
        pair.agree("SELECT id, day, n, large FROM sales").await;
        pair.agree("SELECT day, n FROM visits").await;
        expect_records(&pair, "sales", 9 + 3 + 6 + 2).await;
        expect_records(&pair, "visits", 9 + 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_tables_continue_unless_a_view_combines_them_and_a_restart_shows_nothing_half() {
    let pair = Pair::start(SETUP, "").await;
    record_totals(&pair, "sum(n) AS total FROM sales").await;
    pair.expect("SELECT total FROM totals", &["9"]).await;

    let holder = upstream(&pair.postgres).await;
    rows(&holder, HOLD_COPIES).await;
    rows(&pair.there, "DROP TABLE sales1; UPDATE sales SET n = 2; INSERT INTO other VALUES (1)").await;
    pair.expect("SELECT * FROM other", &["1"]).await;
    pair.expect_notices("SELECT * FROM v", &[&format!("\"v\" {HELD}")]).await;
    pair.expect_notices("SELECT * FROM other", &[]).await;

    rows(&pair.here, "CREATE MATERIALIZED VIEW joined AS SELECT sum(n) FROM sales JOIN other USING (id)").await;
    let pair = pair.restart().await;
    rows(&pair.there, "INSERT INTO other VALUES (2)").await;
    pair.expect_notices("SELECT * FROM other", &[&format!("\"other\" {HELD}")]).await;
    let pair = pair.restart().await;
    assert_eq!(rows(&pair.here, "SELECT * FROM joined, v").await, ["3|0|9"]);

    rows(&holder, "COMMIT").await;
    pair.expect("SELECT * FROM joined", &["8"]).await;
    pair.expect("SELECT DISTINCT total FROM totals", &["9", "12"]).await;
    pair.agree("SELECT * FROM other").await;
    pair.expect_notices("SELECT * FROM joined", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_row_stays_erased_and_a_trimmed_topic_is_replaced_at_once() {
    let pair = Pair::start(SETUP, ", tables = 'sales'").await;
    expect_records(&pair, "sales", 9).await;
    pair.change("DELETE FROM sales WHERE id = 1 AND day = 3").await;
    expect_records(&pair, "sales", 11).await;
    command(&pair.server, r#"erase --topic shop.public.sales --key {"id":1,"day":3} --wait"#);
    record_totals(&pair, "sum(n) AS total FROM sales").await;
    pair.expect("SELECT total FROM totals", &["8"]).await;

    pair.change("DROP TABLE sales1").await;
    pair.expect("SELECT total FROM totals", &["8", "5"]).await;

    // Only the stored table still has the rows of the next day.
    command(&pair.server, "topic alter shop.public.sales --config cleanup.policy=delete");
    command(&pair.server, "topic trim shop.public.sales --before 9");
    pair.change("DROP TABLE sales2").await;
    pair.expect("SELECT id, day FROM sales", &["2|3", "3|3"]).await;
    pair.expect("SELECT total FROM totals", &["8", "5", "2"]).await;
}
