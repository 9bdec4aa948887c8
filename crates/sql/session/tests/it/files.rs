//! Local files in queries and in `COPY … TO`. The crate `daybook-test-system` tests them with S3 and with a sink.

mod parquet;
mod rights;
mod text;

use std::path::PathBuf;

use daybook_connector_statements::sink::{ConnectionKind, ConnectorPolicy};
use daybook_session::{FileOptions, SqlOptions};
use tempfile::TempDir;

use crate::harness::{Client, Node};

/// An engine that may use the directory `lake`, beside which is the directory `data`.
struct Lake {
    node: Node,
    client: Client,
    parent: TempDir,
}

impl Lake {
    async fn start() -> Self {
        Self::with_options(|_| {}).await
    }

    async fn with_options(change: impl FnOnce(&mut SqlOptions)) -> Self {
        let parent = tempfile::tempdir().unwrap();
        let lake = parent.path().join("lake");
        let data = parent.path().join("data");
        [&lake, &data].into_iter().try_for_each(std::fs::create_dir).unwrap();

        let policy = ConnectorPolicy { directory: Some(lake), ..ConnectorPolicy::default() };
        let mut options = Node::options();
        options.files = FileOptions { policy, own_directories: vec![data], ..FileOptions::default() };
        options.connection_kinds.push(ConnectionKind { names: &["files"], options: vec!["endpoint"] });
        change(&mut options);

        let node = Node::with_options(options).await;
        Self { client: node.client(), node, parent }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.parent.path().join("lake").join(name)
    }

    fn put(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, contents).unwrap();
    }

    /// The names and the types of the columns.
    async fn columns(&mut self, from: &str) -> String {
        let schema = self.client.schema(&format!("SELECT * FROM {from}")).await;
        let columns =
            schema.fields().iter().map(|field| format!("{} {}", field.name(), daybook_table::write::type_name(field)));
        Vec::from_iter(columns).join(", ")
    }

    async fn plan(&mut self, query: &str) -> String {
        self.client.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n")
    }
}

#[tokio::test]
async fn files_are_joined_with_tables_and_copied_into_them() {
    let mut lake = Lake::start().await;
    lake.put("orders.csv", "id,customer,amount\n1,7,10.50\n2,8,3\n3,7,0.25\n");
    lake.put("customers.json", r#"[{"id": 7, "name": "ann"}, {"id": 8, "name": "bob"}]"#);
    let client = &mut lake.client;

    assert_eq!(client.done("CREATE TABLE customers AS SELECT * FROM read_json('customers.json')").await, "SELECT 2");
    let spend =
        "SELECT name, sum(amount) FROM read_csv('orders.csv') o JOIN customers c ON c.id = o.customer GROUP BY 1";
    assert_eq!(client.sorted(spend).await, ["ann|10.75", "bob|3"]);

    client.done("CREATE TABLE orders (id int PRIMARY KEY, customer int, amount numeric(6, 2))").await;
    assert_eq!(client.done("INSERT INTO orders SELECT * FROM read_csv('orders.csv')").await, "INSERT 0 3");
    assert_eq!(client.done("COPY orders (id, amount) TO 'out/orders.parquet'").await, "COPY 3");

    let counts = "SELECT (SELECT count(*) FROM read_parquet('out')), (SELECT count(*) FROM read_json('*.json'))";
    assert_eq!(client.rows(counts).await, ["3|2"]);
    let using = "SELECT amount FROM read_parquet('out') AS p RIGHT JOIN read_csv('orders.csv') c USING (id, amount) WHERE id = 3";
    assert_eq!(client.rows(using).await, ["0.25"]);
}

#[tokio::test]
async fn a_path_is_a_file_a_directory_or_a_pattern() {
    let mut lake = Lake::start().await;
    for (name, id) in [("a/1.csv", 1), ("a/b/2.csv", 2), ("a/b/c/3.csv", 3), ("ab.csv", 4), ("a/notes.txt", 5)] {
        lake.put(name, format!("id\n{id}\n"));
    }
    ["a/.6.csv", "a/_temporary/7.csv", "a/_daybook/8.csv"].iter().for_each(|hidden| lake.put(hidden, "id\n0\n"));

    let absolute = lake.path("ab.csv").display().to_string();
    for (path, ids) in [
        ("a/1.csv", "1"),
        ("a", "123"),
        ("a/", "123"),
        ("a/*", "15"),
        ("a/*/*.csv", "2"),
        ("**/?.csv", "123"),
        ("a/**", "1235"),
        ("*b*", "4"),
        (absolute.as_str(), "4"),
    ] {
        assert_eq!(lake.client.sorted(&format!("SELECT id FROM read_csv('{path}')")).await.concat(), ids, "{path}");
    }
    assert_eq!(lake.client.error("SELECT * FROM read_csv('a/*.tsv')").await.sqlstate, "58P01");
    assert_eq!(lake.client.rows("SELECT * FROM read_csv('a/b/c', filename => true)").await, ["3|a/b/c/3.csv"]);
}

#[tokio::test]
async fn the_directories_of_partitions_are_columns_that_skip_files() {
    let mut lake = Lake::start().await;
    lake.put("sales/day=2026-01-01/shop=a%20b/1.csv", "n\n1\n");
    lake.put("sales/day=2026-01-02/shop=c/1.csv", "n\n2\n");
    lake.put("sales/day=2026-01-03/shop=__HIVE_DEFAULT_PARTITION__/1.csv", "n\n3\n");

    assert_eq!(lake.columns("read_csv('sales')").await, "n bigint, day date, shop text");
    assert_eq!(lake.columns("read_csv('sales', hive_partitioning = false)").await, "n bigint");
    let query = "SELECT n, shop FROM read_csv('sales') WHERE day <> '2026-01-02' AND day >= '2026-01-01'";
    assert_eq!(lake.client.sorted(query).await, ["1|a b", "3|NULL"]);
    assert_eq!(lake.client.rows("SELECT n FROM read_csv('sales') WHERE shop IS NULL").await, ["3"]);

    let plan = lake.plan("SELECT n FROM read_csv('sales') WHERE day > '2026-01-02'").await;
    assert!(plan.contains("read_csv('sales'), files=1 of 3"), "{plan}");
}

#[tokio::test]
async fn a_prepared_statement_sees_new_files() {
    let mut lake = Lake::start().await;
    lake.put("in/1.csv", "n\n1\n");
    lake.client.done("CREATE TABLE seen (n int)").await;
    lake.client.done("PREPARE total AS SELECT sum(n) FROM read_csv('in') WHERE n > $1").await;
    lake.client.done("PREPARE keep AS INSERT INTO seen SELECT n FROM read_csv('in')").await;
    assert_eq!(lake.client.rows("EXECUTE total(0)").await, ["1"]);
    assert_eq!(lake.client.done("EXECUTE keep").await, "INSERT 0 1");

    lake.put("in/2.csv", "n\n2\n");
    assert_eq!(lake.client.rows("EXECUTE total(0)").await, ["3"]);
    assert_eq!(lake.client.done("EXECUTE keep").await, "INSERT 0 2");
}

#[tokio::test]
async fn nothing_that_is_stored_or_maintained_reads_files() {
    let mut lake = Lake::start().await;
    lake.put("a.csv", "id\n1\n");
    lake.client.done("CREATE TABLE t (id int PRIMARY KEY)").await;

    for statement in [
        "CREATE VIEW v AS SELECT * FROM read_csv('a.csv')",
        "CREATE MATERIALIZED VIEW v AS SELECT id FROM t JOIN read_csv('a.csv') f USING (id)",
        "CREATE SINK s FROM (SELECT * FROM read_csv('a.csv')) INTO TOPIC (topic = 'out')",
        "CREATE POLICY p ON t USING (id IN (SELECT id FROM read_csv('a.csv')))",
        "SUBSCRIBE (SELECT * FROM read_csv('a.csv'))",
    ] {
        let error = lake.client.error(statement).await;
        assert!(error.message.contains("read_csv cannot be used in"), "{statement}: {error:?}");
    }
    for (statement, sqlstate) in [
        ("CREATE TABLE u (id bigint DEFAULT (SELECT max(id) FROM read_csv('a.csv')))", "0A000"),
        ("SELECT * FROM read_csv($1)", "22023"),
        ("SELECT * FROM read_csv(current_user)", "22023"),
        ("SELECT * FROM read_parquet('a.csv', header => true)", "22023"),
        ("COPY t TO 'a.bin' (FORMAT binary)", "0A000"),
        ("COPY t FROM STDIN (FORMAT parquet)", "0A000"),
    ] {
        assert_eq!(lake.client.error(statement).await.sqlstate, sqlstate, "{statement}");
    }
}
