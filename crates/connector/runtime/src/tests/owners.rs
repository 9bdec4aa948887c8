//! A sink sends nothing that was written while its owner lacked a right.

use daybook_auth::{Access, PutUser};
use daybook_command::UpgradeRules;
use daybook_sink::{SinkControl, SinkState};
use daybook_types::RulesVersion;

use super::harness::{Node, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_stops_across_a_restart_and_continues_without_loss() {
    for input in ["t", "e"] {
        let mut node = Node::start().await;
        node.log.handle().propose(UpgradeRules { version: RulesVersion::LATEST }).await.unwrap().unwrap();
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
