//! A sink sends nothing that was written while its owner lacked a right.

use daybook_auth::{Access, PutUser};
use daybook_connector_statements::sink::{SinkControl, SinkState};
use daybook_view::ViewHandle;

use super::harness::{Node, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_stops_across_a_restart_and_continues_without_loss() {
    for input in ["t", "e"] {
        let mut node = Node::start().await;
        let administrator = PutUser { administrator: Some(true), ..PutUser::new("admin") };
        Access::open(node.log.handle()).internal().put_user(administrator).await.unwrap();

        node.create_sink(input, "").await;
        node.sql(&format!("GRANT SELECT ON {input} TO bob")).await;
        node.sql("ALTER SINK s OWNER TO bob").await;
        node.sql(&format!("INSERT INTO {input} VALUES (1, 'before')")).await;
        assert_eq!(node.delivered().await, ["1|before"]);

        node.sql(&format!("REVOKE SELECT ON {input} FROM bob")).await;
        node.sql(&format!("INSERT INTO {input} VALUES (2, 'after')")).await;
        let shown = node.sql("SELECT state, owner, last_error FROM daybook.sinks").await.concat();
        assert!(shown.starts_with("failed|bob|its owner \"bob\" does not have SELECT on table"), "{shown}");
        until(|| node.sinks.statuses().unwrap()[0].state == SinkState::Failed).await;

        let mut node = node.crash(usize::MAX / 2).await;
        node.wait_for_views().await;
        assert_eq!(node.try_sql("WAIT FOR SINK s TIMEOUT 100").await.unwrap_err().sqlstate, "57014");
        let count = |node: &Node| {
            let store = node.store.lock();
            store.rows.len() + store.appended.len()
        };
        assert_eq!(count(&node), 1);

        node.sql("REASSIGN OWNED BY bob TO admin").await;
        assert_eq!(node.delivered().await, ["1|before", "2|after"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_sink_of_a_query_has_a_view_and_its_owner_is_not_asked_to_drop_it() {
    let mut node = Node::start().await;
    for statement in [
        "CREATE MATERIALIZED VIEW m AS SELECT v, count(*) AS n FROM t GROUP BY v",
        "CREATE SINK of_table FROM t INTO TOPIC",
        "CREATE SINK by_column FROM t INTO TOPIC (key = 'v')",
        "CREATE SINK of_view FROM m INTO TOPIC",
        "CREATE SINK of_query FROM (SELECT id FROM t) INTO TOPIC",
        "CREATE ROLE team",
        "GRANT SELECT ON t TO team",
        "GRANT WRITE, CREATE ON TOPIC 'of_query' TO team",
        "ALTER SINK of_query OWNER TO team",
    ] {
        node.sql(statement).await;
    }
    assert_eq!(Vec::from_iter(node.views.all().iter().map(ViewHandle::name)), ["(sink) of_query", "m"]);

    let error = node.try_sql("DROP ROLE team").await.unwrap_err();
    assert!(error.message.contains("owns sink \"of_query\";"), "{error}");
}
