//! Values that are masked, omitted or not granted reach no topic, whatever is done to their tables.

use crate::capture::harness::{Pair, create_source, rows};

const STOPPED: &str = r#"SELECT "table" FROM daybook.source_tables WHERE reason IS NOT NULL"#;
const NONE: &[&str] = &[];

/// Every value that must be withheld begins with `hidden`.
async fn assert_nothing_is_revealed(pair: &Pair) {
    for topic in rows(&pair.here, "SELECT name FROM daybook.topics WHERE name LIKE 'shop%'").await {
        let found = format!("SELECT value FROM records('{topic}') WHERE strpos(concat(key, value), 'hidden') > 0");
        assert_eq!(rows(&pair.here, &found).await, NONE, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masks_follow_renames_and_partitions_and_new_tables_wait() {
    let setup = r#"CREATE TABLE users (id int PRIMARY KEY, email text, note text); ALTER TABLE users REPLICA IDENTITY FULL;
        CREATE TABLE pay (id int PRIMARY KEY, card text, pin text) PARTITION BY LIST (id); CREATE TABLE old PARTITION OF pay DEFAULT;
        INSERT INTO users VALUES (1, 'hidden', 'a'); INSERT INTO pay VALUES (1, 'hidden', 'hidden');
        CREATE TABLE "заказы" (id int PRIMARY KEY); CREATE TABLE "товары" (id int PRIMARY KEY);
        INSERT INTO "заказы" VALUES (1); INSERT INTO "товары" VALUES (2)"#;
    let pair = Pair::start(setup, ", tables = '*.*, pay (card)', mask = 'users.email, pay.card'").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    pair.agree(r#"SELECT a.id, b.id FROM "заказы" a, "товары" b"#).await;

    rows(&pair.here, "ALTER SOURCE shop PAUSE").await;
    pair.expect("SELECT state FROM daybook.sources", &["paused"]).await;
    let changes = "ALTER TABLE users RENAME email TO x; UPDATE users SET note = 'b';
        ALTER TABLE users RENAME note TO mail; CREATE SCHEMA crm; ALTER TABLE users SET SCHEMA crm; UPDATE crm.users SET mail = 'c';
        ALTER TABLE crm.users RENAME mail TO note; ALTER TABLE crm.users RENAME x TO mail; ALTER TABLE pay DETACH PARTITION old;
        CREATE TABLE backup AS SELECT id, mail FROM crm.users; CREATE TABLE audit AS SELECT u FROM crm.users u;
        CREATE TABLE contacts AS SELECT 'public' AS email; CREATE TABLE _pay_new AS TABLE old";
    rows(&pair.there, changes).await;
    rows(&pair.here, "ALTER SOURCE shop RESUME").await;
    rows(&pair.here, "WAIT FOR SOURCE shop").await;
    pair.expect("SELECT * FROM crm.users", &["1|****|c"]).await;
    pair.expect(STOPPED, &["audit", "backup", "contacts"]).await;

    for (table, choice) in [("backup", "To mask them: "), ("audit", "To omit the table: "), ("contacts", "as it is: ")]
    {
        let waiting = format!(r#"FROM daybook.source_tables WHERE "table" = '{table}' AND remedy IS NOT NULL"#);
        pair.expect(&format!("SELECT count(*) {waiting}"), &["1"]).await;
        let remedy = rows(&pair.here, &format!("SELECT remedy {waiting}")).await.remove(0);
        rows(&pair.here, remedy.split_once(choice).unwrap().1.split_once(';').unwrap().0).await;
        pair.change("UPDATE crm.users SET note = 'd'").await;
    }
    pair.expect(STOPPED, NONE).await;
    for table in ["backup", "contacts", "old"] {
        rows(&pair.here, &format!("CREATE TABLE {table} FROM SOURCE shop TABLE {table}")).await;
    }
    pair.expect("SELECT * FROM backup, contacts, old", &["1|****|public|1|****"]).await;

    pair.change(
        "ALTER TABLE crm.users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (mail); UPDATE crm.users SET id = 2",
    )
    .await;
    pair.expect(STOPPED, &["users"]).await;
    assert_nothing_is_revealed(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_granted_columns_are_published() {
    let setup = "CREATE ROLE app LOGIN REPLICATION; CREATE TABLE t (id int PRIMARY KEY, secret text, note text, later text);
        ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 'hidden', 'a', 'x'); GRANT SELECT (id, note) ON t TO app;
        CREATE PUBLICATION everything FOR ALL TABLES";
    let pair = Pair::without_source(setup, |launch| launch).await;
    let create = create_source(&pair.postgres, ", publication = 'everything'").replace("user=postgres", "user=app");
    rows(&pair.here, &format!("{create} FOR ALL TABLES")).await;
    pair.change("UPDATE t SET note = 'b'; CREATE TABLE brief AS SELECT secret FROM t; DROP TABLE brief").await;
    pair.expect("SELECT * FROM t", &["1|b"]).await;

    pair.change("GRANT SELECT (later) ON t TO app").await;
    pair.expect("SELECT * FROM t", &["1|b|x"]).await;
    pair.change("REVOKE SELECT (note) ON t FROM app; UPDATE t SET note = 'hidden'").await;
    pair.expect("SELECT * FROM t", &["1|x"]).await;

    pair.change("REVOKE SELECT (id) ON t FROM app; UPDATE t SET later = 'y'").await;
    pair.expect(r#"SELECT remedy LIKE 'GRANT SELECT ("id") ON public.t TO app;%' FROM daybook.source_tables"#, &["t"])
        .await;
    pair.change("GRANT SELECT (id) ON t TO app").await;
    pair.expect("SELECT * FROM t", &["1|y"]).await;
    assert_nothing_is_revealed(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_and_exclusions_follow_renames_and_partitions() {
    let setup = "CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'hidden'), (11, 'a');
        CREATE TABLE pay (id int PRIMARY KEY, note text) PARTITION BY LIST (id); CREATE TABLE old PARTITION OF pay DEFAULT;
        CREATE TABLE secrets (id int PRIMARY KEY, note text); INSERT INTO pay TABLE orders; INSERT INTO secrets TABLE orders";
    let options = ", tables = '*.*, orders WHERE (id > 10), pay WHERE (id > 10)', exclude_tables = 'public.secrets'";
    let pair = Pair::start(setup, options).await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    pair.expect("SELECT * FROM orders", &["11|a"]).await;

    let changes = "ALTER TABLE orders RENAME TO sales; CREATE SCHEMA crm; ALTER TABLE sales SET SCHEMA crm;
        INSERT INTO crm.sales VALUES (2, 'hidden'), (12, 'b'); ALTER TABLE pay DETACH PARTITION old;
        ALTER TABLE secrets RENAME TO vault; INSERT INTO vault VALUES (2, 'hidden')";
    rows(&pair.there, changes).await;
    pair.expect(STOPPED, &["vault"]).await;
    rows(&pair.here, "WAIT FOR SOURCE shop").await;
    pair.expect("SELECT * FROM crm.sales", &["11|a", "12|b"]).await;

    rows(&pair.here, "ALTER SOURCE shop SET (exclude_tables = 'public.vault')").await;
    pair.expect(STOPPED, NONE).await;
    rows(&pair.here, "CREATE TABLE old FROM SOURCE shop TABLE old").await;
    pair.expect("SELECT * FROM old", &["11|a"]).await;
    assert_nothing_is_revealed(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_stops_while_it_contains_an_excluded_one() {
    let setup = "CREATE TABLE pay (id int PRIMARY KEY, note text) PARTITION BY LIST (id);
        CREATE TABLE one PARTITION OF pay FOR VALUES IN (1); INSERT INTO pay VALUES (1, 'a');
        CREATE TABLE tmp_two (id int PRIMARY KEY, note text); INSERT INTO tmp_two VALUES (2, 'hidden');
        CREATE TABLE sales (id int PRIMARY KEY, note text); CREATE TABLE tmp_north (PRIMARY KEY (id)) INHERITS (sales);
        INSERT INTO sales VALUES (1, 'a'); INSERT INTO tmp_north VALUES (2, 'hidden')";
    let attach = "ALTER TABLE pay ATTACH PARTITION tmp_two DEFAULT";
    let pair = Pair::start(setup, ", tables = '*.*', exclude_tables = '*.tmp_*'").await;
    pair.expect(STOPPED, &["sales"]).await;
    rows(&pair.there, "ALTER TABLE tmp_north NO INHERIT sales").await;
    pair.expect(STOPPED, NONE).await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    pair.agree("SELECT * FROM sales").await;
    pair.agree("SELECT * FROM pay").await;

    // The catalog never shows this partition to the source.
    let brief = "INSERT INTO pay VALUES (3, 'hidden'); ALTER TABLE pay DETACH PARTITION tmp_two";
    rows(&pair.there, &format!("{attach}; {brief}; UPDATE pay SET note = 'b'")).await;
    pair.agree("SELECT * FROM pay").await;
    pair.expect(STOPPED, NONE).await;

    rows(&pair.there, &format!("{attach}; INSERT INTO pay VALUES (4, 'hidden')")).await;
    let reason = "public.pay waits for a decision: it contains the rows of the excluded table public.tmp_two";
    pair.expect("SELECT reason FROM daybook.source_tables WHERE reason IS NOT NULL", &[reason]).await;

    rows(&pair.there, "UPDATE tmp_two SET note = 'c'").await;
    assert_nothing_is_revealed(&pair).await;
    rows(&pair.there, "ALTER TABLE tmp_two RENAME TO two").await;
    pair.agree("SELECT * FROM pay").await;
    pair.expect(STOPPED, NONE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_excluded_table_that_is_renamed_and_attached_is_captured() {
    let setup = "CREATE TABLE orders (id int PRIMARY KEY, note text) PARTITION BY LIST (id);
        CREATE TABLE orders_0 PARTITION OF orders FOR VALUES IN (0); INSERT INTO orders VALUES (0, 'a')";
    let pair = Pair::start(setup, ", tables = '*.*', exclude_tables = 'public.staging'").await;
    rows(&pair.here, "ALTER SOURCE shop CREATE TABLES").await;
    let load = |month: u32| {
        format!(
            "CREATE TABLE staging (id int CONSTRAINT key_{month} PRIMARY KEY, note text);
             INSERT INTO staging VALUES ({month}, 'hidden')"
        )
    };
    let clean = "UPDATE staging SET note = 'b'";
    let rename = |month: u32| format!("ALTER TABLE staging RENAME TO orders_{month}");
    let attach =
        |table: &str, month: u32| format!("ALTER TABLE orders ATTACH PARTITION {table} FOR VALUES IN ({month})");

    // The source sees the table between the rename and the attachment.
    rows(&pair.there, &format!("{}; {clean}", load(1))).await;
    pair.change("UPDATE orders SET note = 'c'").await;
    pair.change(&rename(1)).await;
    rows(&pair.there, &attach("orders_1", 1)).await;
    pair.agree("SELECT * FROM orders").await;

    // The source is behind, and the stream has changes under the excluded name.
    rows(&pair.here, "ALTER SOURCE shop PAUSE").await;
    pair.expect("SELECT state FROM daybook.sources", &["paused"]).await;
    for statement in
        [load(2), attach("staging", 2), "UPDATE staging SET note = 'hidden too'".into(), clean.into(), rename(2)]
    {
        rows(&pair.there, &statement).await;
    }
    rows(&pair.here, "ALTER SOURCE shop RESUME").await;
    pair.agree("SELECT * FROM orders").await;

    // One transaction loads the next month, and detaches the first one for retention.
    let retention = "ALTER TABLE orders DETACH PARTITION orders_1";
    pair.change(&format!("{}; {clean}; {}; {}; {retention}", load(3), rename(3), attach("orders_3", 3))).await;
    pair.agree("SELECT * FROM orders").await;
    pair.expect(STOPPED, NONE).await;
    assert_nothing_is_revealed(&pair).await;
}
