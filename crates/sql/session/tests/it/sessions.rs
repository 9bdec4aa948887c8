//! Tests the settings of a session.

use crate::harness::Node;

#[tokio::test]
async fn settings_are_set_shown_reported_and_reset() {
    let node = Node::start().await;
    let mut client = node.client();
    let first = client.session.parameter_status();
    let last_reported = |changes: &[(String, String)], name: &str| {
        changes.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone())
    };
    assert_eq!(last_reported(&first, "server_version").as_deref(), Some("16.0"));
    assert_eq!(last_reported(&first, "TimeZone").as_deref(), Some("UTC"));
    assert!(client.session.parameter_status().is_empty());
    client.done("SET TIME ZONE 'europe/berlin'").await;
    assert_eq!(client.session.parameter_status(), [("TimeZone".to_owned(), "Europe/Berlin".to_owned())]);
    assert_eq!(client.rows("SHOW timezone").await, ["Europe/Berlin"]);
    let hour = "SELECT extract(hour FROM timestamptz '2024-07-01 12:00+00')";
    assert_eq!(client.rows(hour).await, ["14"]);
    client.done("RESET ALL").await;
    assert_eq!(client.rows(hour).await, ["12"]);
    client.done("SET statement_timeout = '2s'").await;
    assert_eq!(client.rows("SHOW statement_timeout").await, ["2000"]);
    assert_eq!(client.rows("SELECT current_setting('statement_timeout')").await, ["2000"]);
    client.done("BEGIN; SET LOCAL statement_timeout = 5; COMMIT").await;
    assert_eq!(client.rows("SHOW statement_timeout").await, ["2000"]);
    assert_eq!(client.error("SET nothing = 1").await.sqlstate, "42704");
    assert_eq!(client.error("SET server_version = '9'").await.sqlstate, "55P02");
    assert_eq!(client.error("SET timezone = 'Mars/Olympus'").await.sqlstate, "22023");
    assert!(client.rows("SHOW ALL").await.len() > 30);
    assert_eq!(
        client.rows("SELECT current_user, current_database(), current_schema()").await,
        ["tester|daybook|public"]
    );
    client.done("SET client_encoding TO 'utf-8'; SET extra_float_digits = 3; DISCARD ALL").await;
}

#[tokio::test]
async fn a_statement_that_takes_too_long_is_ended() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("SET statement_timeout = 50").await;
    let error = client
        .error("SELECT count(*) FROM generate_series(1, 1000000000) AS a, generate_series(1, 1000000) AS b")
        .await;
    assert_eq!(error.sqlstate, "57014", "{error:?}");
}
