//! What the schema `daybook` reports about tables, and to which users.

use daybook_auth::PutUser;
use daybook_distance::{Distance, Reader, ReaderKind, Sample, Subject};

use crate::changing_views::wait_for;
use crate::harness::Node;
use crate::privileges::{secured, user};

#[tokio::test]
async fn tables_are_listed_with_their_state_and_their_readers() {
    let (node, topic, mut client) = Node::with_orders().await;
    let lsn = node.append(topic, "x", Some("no json")).await;
    client.done("CREATE TABLE log (id BIGINT) FROM TOPIC orders; CREATE TEMPORARY TABLE own (id INT)").await;
    client.done("CREATE TABLE early (id INT PRIMARY KEY) FROM TOPIC later ENVELOPE UPSERT").await;
    client.done("CREATE VIEW plain AS SELECT * FROM orders; ALTER TABLE orders RENAME TO sales").await;
    client.rows("SELECT * FROM sales").await;

    assert_eq!(
        client.sorted("SELECT name, topic, stored, key, state, rows, rejected FROM daybook.tables").await,
        [
            "early|later|true|id|waiting|NULL|NULL",
            "log|orders|false|NULL|not stored|NULL|NULL",
            "sales|orders|true|id|live|3|1"
        ]
    );
    assert_eq!(client.rows(&format!("SELECT name FROM daybook.tables WHERE lsn >= {lsn}")).await, ["sales"]);
    assert_eq!(client.rows("SELECT name FROM daybook.views").await, ["spend"]);

    let errors = r#"SELECT "table", topic, "offset" FROM daybook.table_errors"#;
    assert_eq!(client.rows(errors).await, ["sales|orders|3"]);
    assert_eq!(
        client.sorted("SELECT * FROM daybook.dependencies").await,
        ["plain|view|sales|table", "spend|materialized view|sales|table"]
    );
}

#[tokio::test]
async fn a_user_gets_nothing_about_hidden_tables_readers_or_rows() {
    let (node, topic, mut admin) = secured().await;
    node.sql.access().internal().put_user(PutUser::new("ann")).await.unwrap();
    node.append(topic, "x", Some("no json")).await;
    admin.rows("SELECT * FROM orders").await;

    let mut ann = user(&node, "ann");
    let figures = "SELECT state, rows, rejected FROM daybook.tables";
    assert_eq!(ann.rows(figures).await, [""; 0]);

    admin.done("GRANT SELECT ON orders, large TO ann; CREATE INDEX ON orders (lower(customer))").await;
    let size = "SELECT bytes BETWEEN 60 AND 600 FROM daybook.indexes";
    wait_for(&mut ann, size, &["true"]).await;
    assert_eq!(ann.rows(figures).await, ["live|3|1"]);
    assert_eq!(ann.rows("SELECT name FROM daybook.dependencies").await, ["large"]);
    assert_eq!(ann.rows("SELECT * FROM daybook.table_errors").await, [""; 0]);

    admin.done("GRANT READ ON TOPIC orders TO ann; ALTER TABLE orders OWNER TO ann").await;
    assert_eq!(ann.rows("SELECT count(*) FROM daybook.table_errors").await, ["1"]);
    admin.done("REVOKE READ ON TOPIC orders FROM ann").await;
    assert_eq!(ann.rows(figures).await, ["stopped|NULL|NULL"]);
    assert_eq!(ann.rows(size).await, ["NULL"]);

    admin.done("ALTER TABLE orders OWNER TO admin; GRANT SELECT ON orders TO ann").await;
    admin.done("ALTER TABLE orders ENABLE ROW LEVEL SECURITY").await;
    let row = ann.rows("SELECT * FROM daybook.tables").await.remove(0);
    let (_, after_state) = row.split_once("|live|").unwrap();
    assert!(after_state.split('|').all(|value| value == "NULL"), "{row}");
    assert_eq!(ann.rows(size).await, ["NULL"]);

    // The rates and the lag of the table count hidden rows too.
    let identity = node.sql.access().on_behalf_of("ann", std::net::Ipv4Addr::LOCALHOST.into());
    for has_row_security in [false, true] {
        let name = "orders".to_owned();
        let subject = Subject::Table { name: name.clone(), topic: name.clone(), has_row_security };
        let distance = Distance::default();
        let reader = Reader { kind: ReaderKind::Table, name, protocol: None, subject, distance, topics: Vec::new() };
        let sample = Sample { readers: vec![reader], ..Sample::default() };
        assert_eq!(sample.readers_for(&identity).count(), usize::from(!has_row_security));
    }
}
