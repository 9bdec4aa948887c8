//! The server's log has no access rules, so it must not contain values.

use daybook_test_harness::Launch;

use crate::tables::database::{Database, Line};

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_view_and_a_failed_query_log_no_values() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::on(directory.path()).set("log.level", "debug").start().unwrap();
    let database = Database::connect(&server).await;
    database.create_topic("pay", 1).await;
    let value = Some(r#"{"note":"hidden-value"}"#.to_owned());
    database.produce("pay", &[Line { key: None, value, partition: None }]).await;

    let create = "CREATE TABLE pay (note TEXT) FROM TOPIC pay; CREATE MATERIALIZED VIEW m AS SELECT note::int FROM pay";
    database.client.batch_execute(create).await.unwrap();
    for query in ["SELECT * FROM m", "SELECT note::int FROM pay WHERE note = 'hidden-value'"] {
        let error = database.client.batch_execute(query).await.unwrap_err();
        assert!(format!("{error:?}").contains("hidden-value"), "{error:?}");
    }

    let log = server.terminate().stderr;
    assert!(log.contains("view has failing rows") && !log.contains("hidden-value"), "{log}");
}
