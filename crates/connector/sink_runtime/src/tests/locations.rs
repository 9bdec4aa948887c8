//! The option that says where a sink has its position.

use super::harness::Node;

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
