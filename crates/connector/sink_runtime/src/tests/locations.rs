//! The options that say where a sink has its rows and its position.

use daybook_connector_statements::sink::SinkOptions;

use super::harness::Node;
use crate::progress::location_hash;

#[test]
fn the_stored_hash_of_a_location_keeps_its_input() {
    let options = [("connection", "host=db"), ("table", "t"), ("schema", "shop"), ("overwrite", "true")];
    let options = SinkOptions::from_iter(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let hash = |text: &str| xxhash_rust::xxh3::xxh3_64(text.as_bytes());

    let declared = ["connection", "database", "table", "schema"];
    assert_eq!(location_hash(&declared, &options), hash(r#"["host=db",null,"t","shop"]"#));
    assert_eq!(location_hash(&[], &options), hash("[]"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_location_of_the_position_changes_only_with_the_target() {
    let mut node = Node::start().await;
    let store = format!("store = '{}'", node.log.dir().display());
    node.create_sink("e", ", table = 'a', positions = 'p'").await;
    node.sql(&format!("CREATE CONNECTION c TO MEMORY ({store}, positions = 'q', targets = '*')")).await;
    node.sql("CREATE SINK connected FROM e INTO MEMORY CONNECTION c (table = 'c')").await;

    for refused in [
        "ALTER SINK s SET (positions = 'q')",
        "ALTER SINK s SET (positions_env = 'Q')",
        "ALTER SINK s RESET (positions)",
        &format!("CREATE OR REPLACE SINK s FROM e INTO MEMORY ({store}, table = 'a')"),
        "CREATE OR REPLACE SINK s FROM e INTO MEMORY CONNECTION c (table = 'a')",
        "ALTER CONNECTION c SET (positions = 'r')",
        "ALTER CONNECTION c RESET (positions)",
    ] {
        let message = node.try_sql(refused).await.unwrap_err().message;
        assert!(message.starts_with("the option positions of sink"), "{refused}: {message}");
    }

    for accepted in [
        "ALTER SINK s SET (positions = 'p', interval = '1 ms')",
        "ALTER SINK s SET (table = 'b', positions = 'q')",
        "ALTER CONNECTION c SET (targets = 'c')",
        "DROP SINK connected",
        "ALTER CONNECTION c SET (positions = 'r')",
    ] {
        node.sql(accepted).await;
    }
}
