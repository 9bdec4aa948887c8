//! The statements about connections. The suite `sinks` tests the sinks that use them.

use crate::harness::Node;
use crate::privileges::{outcome, secured, user};

const CREATE: &str = "CREATE CONNECTION db TO POSTGRES (connection = 'host=db password=sesame', password_file = 'x', targets = 'shop.*')";

#[tokio::test]
async fn only_administrators_change_a_connection_and_no_user_sees_its_secrets() {
    let (node, _, mut admin) = secured().await;
    admin.done(CREATE).await;
    admin.done("GRANT ALL ON '*' TO ann; GRANT ALL ON SINK '*' TO ann").await;
    assert!(user(&node, "ann").rows("SHOW CONNECTIONS").await.is_empty());

    // This server runs no sinks, which is reported after the rights are checked.
    let sink = "CREATE SINK s FROM spend INTO POSTGRES CONNECTION db (table = 'shop.t')";
    assert_eq!(outcome(user(&node, "ann"), sink).await, "42501");
    admin.done("GRANT USAGE ON CONNECTION db TO ann").await;
    assert_eq!(outcome(user(&node, "ann"), sink).await, "55000");

    for refused in [
        "CREATE SINK s FROM spend INTO POSTGRES (connection = 'host=other')",
        "CREATE SINK s FROM spend INTO POSTGRES CONNECTION missing",
        "CREATE CONNECTION own TO POSTGRES (connection = 'host=other')",
        "ALTER CONNECTION db SET (targets = '*')",
        "ALTER CONNECTION db RENAME TO other",
        "DROP CONNECTION db",
        "PREVIEW SOURCE FROM POSTGRES CONNECTION db",
        "PREVIEW SOURCE FROM POSTGRES (connection = 'host=other')",
        "SHOW DUMP",
    ] {
        assert_eq!(outcome(user(&node, "ann"), refused).await, "42501", "{refused}");
    }

    admin.done("ALTER CONNECTION db SET (password = 'sesame2') RESET (targets)").await;
    admin.done("ALTER CONNECTION db RENAME TO warehouse").await;
    let shown = "CREATE CONNECTION warehouse TO POSTGRES (connection = 'postgresql://db/****', password = '****')";
    assert_eq!(user(&node, "ann").rows("SELECT definition FROM daybook.connections").await, [shown]);
    assert_eq!(admin.rows("SHOW CREATE CONNECTION warehouse").await, [format!("warehouse|{shown}")]);
    assert!(!admin.rows("SELECT * FROM daybook.definitions").await.concat().contains("sesame"));

    admin.done("DROP CONNECTION warehouse").await;
    admin.done("DROP CONNECTION IF EXISTS warehouse").await;
}

#[tokio::test]
async fn invalid_connections_are_refused() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done(CREATE).await;

    for (statement, sqlstate) in [
        (CREATE, "42710"),
        ("CREATE CONNECTION other TO ORACLE ()", "42704"),
        ("CREATE CONNECTION other TO POSTGRES (tables = 'shop.*')", "22023"),
        (r#"CREATE CONNECTION "a.b" TO POSTGRES ()"#, "22023"),
        ("ALTER CONNECTION db SET (targets = '*.orders')", "22023"),
        ("ALTER CONNECTION missing SET (targets = '*')", "42704"),
        (r#"CREATE VIEW "other (connection)" AS SELECT 1"#, "42939"),
    ] {
        assert_eq!(client.error(statement).await.sqlstate, sqlstate, "{statement}");
    }
}

#[tokio::test]
async fn one_rule_can_be_created_and_dropped() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT SELECT ON spend TO ann").await;

    let rule = "ACL DENY READ ON VIEW 'public.spend' TO ann FROM HOST '127.0.0.1'";
    assert_eq!(outcome(user(&node, "ann"), &format!("CREATE {rule}")).await, "42501");
    admin.done(&format!("CREATE {rule}")).await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM spend").await, "42501");

    admin.done(&format!("DROP {rule}")).await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT * FROM spend").await, "ok");
    assert_eq!(admin.error(&format!("DROP {rule}")).await.sqlstate, "42704");
}
