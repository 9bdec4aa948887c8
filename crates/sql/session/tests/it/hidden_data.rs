//! Tests that a user cannot get around the access rules through the server's internal relations, or through the schemas
//! of other users.

use daybook_auth::{Acl, Operation, Permission, Resource};
use daybook_command::{AppendBatch, Command, CreateDefinition, DefinitionKind};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{PartitionId, PartitionIndex, SchemaKey, TimestampMs};

use crate::harness::Node;
use crate::privileges::{outcome, secured, user};

pub(crate) async fn deny(node: &Node, name: &str, resource: Resource<'_>) {
    let denial = Acl { permission: Permission::Deny, ..resource.allow(name, Operation::All) };
    node.sql.access().internal().create_acls(vec![denial]).await.unwrap();
}

/// Stores a copy of the view `spend` under another name, as the server does for a sink or a replacement.
async fn copy_spend(node: &Node, name: &str, future_name: &str) {
    let spend = node.shard.definitions().get("spend").cloned().unwrap();
    let text = spend.text.replace(r#""future_name":null"#, &format!(r#""future_name":{future_name}"#));
    let kind = DefinitionKind::MaterializedView;
    node.propose(CreateDefinition { kind, name: name.to_owned(), text, uses: spend.uses.clone() }.into()).await;
    assert!(node.shard.definitions().get(name).is_some());
}

#[tokio::test]
async fn no_statement_reaches_an_internal_view_by_its_name() {
    let (node, _, mut admin) = secured().await;
    copy_spend(&node, "(sink) out", "null").await;
    copy_spend(&node, "spend (replacement)", r#""spend""#).await;
    copy_spend(&node, "(sink) out (replacement)", r#""(sink) out""#).await;
    admin.done("GRANT ALL ON '*' TO ann; GRANT ALL ON SINK '*' TO ann").await;
    deny(&node, "ann", Resource::sink("out")).await;
    deny(&node, "ann", Resource::view("spend")).await;

    let statements = [
        "SELECT * FROM X",
        "COPY X TO STDOUT",
        "SUBSCRIBE X",
        "SUBSCRIBE (SELECT count(*) FROM X, large)",
        "EXPLAIN SELECT * FROM X",
        "EXPLAIN MATERIALIZED VIEW X",
        "EXPLAIN CREATE MATERIALIZED VIEW v AS SELECT * FROM X",
        "SHOW CREATE X",
        "DESCRIBE X",
        "CREATE VIEW v AS SELECT * FROM public.X",
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM X",
        "CREATE TABLE v AS SELECT * FROM X",
        "CREATE SINK s FROM X INTO TOPIC",
        "CREATE INDEX i ON X (n)",
        "ALTER MATERIALIZED VIEW X RENAME TO v",
        "REFRESH MATERIALIZED VIEW X",
        "DELETE FROM X",
    ];
    for name in [r#""(sink) out""#, r#""spend (replacement)""#, r#""(sink) out (replacement)""#] {
        for statement in
            statements.map(|text| text.replace(" X", &format!(" {name}")).replace(".X", &format!(".{name}")))
        {
            for client in [user(&node, "ann"), node.client()] {
                let found = outcome(client, &statement).await;
                assert!(matches!(found, "42P01" | "42939" | "42501" | "42809"), "{statement}: {found}");
            }
        }
        assert_ne!(outcome(user(&node, "ann"), &format!("DROP MATERIALIZED VIEW {name} CASCADE")).await, "ok");
        assert_eq!(
            user(&node, "ann").rows(&format!("SELECT has_table_privilege('{name}', 'SELECT')")).await,
            ["false"]
        );
    }
    assert_eq!(user(&node, "ann").sorted("SELECT name FROM daybook.definitions").await, ["large", "orders"]);

    assert_eq!(admin.error(r#"DROP MATERIALIZED VIEW "(sink) out" CASCADE"#).await.sqlstate, "42939");
    admin.done(r#"DROP MATERIALIZED VIEW "spend (replacement)", "(sink) out (replacement)""#).await;
}

#[tokio::test]
async fn the_rows_of_an_unfinished_write_have_no_name() {
    let (node, _, mut admin) = secured().await;
    node.topic("_uncommitted.1.a").await;
    admin.done("GRANT ALL ON TOPIC '*' TO ann; CREATE TABLE t (id int PRIMARY KEY)").await;

    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM records('_uncommitted.1.a')").await, "42501");
    assert!(!user(&node, "ann").rows("SHOW TOPICS").await.concat().contains("_uncommitted"));
    let statement = "INSERT INTO t VALUES (1) RETURNING (SELECT count(*) FROM \"\0written\".existing)";
    assert_eq!(admin.error(statement).await.sqlstate, "22021");
}

#[tokio::test]
async fn a_table_does_not_reveal_the_schema_of_another_subject() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE TABLE pay (bonus int) FORMAT AVRO; CREATE TABLE ann_t (a int) FORMAT AVRO").await;
    admin.done("GRANT ALL ON PREFIX ann_ TO ann; GRANT ALL ON TOPIC PREFIX ann_ TO ann").await;

    // The last byte is a NULL in the only field.
    let id = node.shard.schema(SchemaKey::Latest("pay-value".to_owned())).unwrap().id.0;
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(0), None, Some(&[&[0][..], &id.to_be_bytes(), &[0]].concat()), &[]);
    let partition = PartitionId { topic: node.shard.catalog().topic("ann_t").unwrap().id, index: PartitionIndex(0) };
    node.propose(Command::AppendBatch(AppendBatch { partition, batch: batch.build().unwrap() })).await;

    let mut ann = user(&node, "ann");
    let whole = "(whole jsonb PATH '$') FROM TOPIC ann_t FORMAT AVRO";
    ann.done(&format!("CREATE TABLE ann_all {whole}; CREATE MATERIALIZED VIEW ann_v AS SELECT * FROM ann_all")).await;
    assert!(ann.rows("SELECT * FROM ann_all").await.is_empty() && ann.rows("SELECT * FROM ann_v").await.is_empty());
    let reasons = ann.rows("SELECT reason FROM daybook.errors").await.concat() + &ann.notices().concat();
    assert!(reasons.contains("ann_t-value") && !reasons.contains("bonus"), "{reasons}");

    admin.done(&format!("CREATE TABLE ann_wide {whole} SUBJECT 'pay*'")).await;
    assert!(ann.rows("SELECT * FROM ann_wide").await.concat().contains("bonus"));
    for (statement, expected) in [
        (format!("CREATE TABLE ann_x {whole} SUBJECT 'pay-value'"), "42501"),
        (format!("CREATE TABLE ann_x {whole} SUBJECT '*'"), "42501"),
        (format!("CREATE TABLE ann_x (a int) FORMAT AVRO SCHEMA ID {id}"), "42704"),
        (
            "CREATE TABLE ann_x (a int) WITH (daybook.value.schema.subject = 'pay-value') FORMAT AVRO".to_owned(),
            "42501",
        ),
        ("ALTER TABLE ann_wide ADD COLUMN bonus int".to_owned(), "42501"),
    ] {
        assert_eq!(outcome(user(&node, "ann"), &statement).await, expected, "{statement}");
    }

    admin.done("GRANT READ ON SUBJECT '*' TO ann").await;
    deny(&node, "ann", Resource::subject("pay-value")).await;
    for statement in [
        "SELECT * FROM ann_wide",
        "CREATE MATERIALIZED VIEW ann_x AS SELECT * FROM ann_wide",
        &format!("CREATE TABLE ann_x {whole} SUBJECT '*'"),
    ] {
        assert_eq!(outcome(user(&node, "ann"), statement).await, "42501", "{statement}");
    }
}
