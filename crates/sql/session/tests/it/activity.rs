//! `pg_stat_activity`, ending the work of other sessions, and the limits of a user.

use datafusion::execution::SendableRecordBatchStream;
use daybook_auth::{Origin, PutUser};
use daybook_session::{Answer, SqlOptions, to_sql_error};
use futures::{FutureExt, TryStreamExt};

use crate::harness::{Client, Node};

const FROM: Origin = Origin { protocol: "sql", address: std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) };

#[tokio::test]
async fn only_its_user_and_administrators_see_what_a_session_does() {
    let node = secured().await;
    let mut ann = user(&node, "ann");
    ann.rows("SET application_name = 'report'; BEGIN; SELECT 42").await;
    ann.session.set_idle();

    let query = "SELECT usename, state, query, client_addr FROM pg_stat_activity WHERE application_name = 'report'";
    for name in ["ann", "admin"] {
        assert_eq!(user(&node, name).rows(query).await, ["ann|idle in transaction|SELECT 42|127.0.0.1"]);
    }
    assert_eq!(user(&node, "bob").rows(query).await, ["ann|NULL|<insufficient privilege>|NULL"]);

    let _ = ann
        .rows_or_done("CREATE SOURCE s FROM POSTGRES (connection = 'postgresql://u:secret@h/d', tables = 't')")
        .await;
    assert!(node.client().rows(query).await[0].contains("|<a statement about a source"));

    drop(ann);
    assert_eq!(node.client().rows(query).await, [""; 0]);
}

#[tokio::test]
async fn only_its_user_and_administrators_can_end_a_statement() {
    let node = secured().await;
    for (function, sqlstate) in [("pg_cancel_backend", "57014"), ("pg_terminate_backend", "57P01")] {
        for caller in ["ann", "admin"] {
            let mut ann = user(&node, "ann");
            let mut rows = start(&mut ann, "SELECT * FROM generate_series(1, 1000000)").await;
            let call = format!("SELECT {function}({})", ann.session.process());

            assert_eq!(user(&node, "bob").error(&call).await.sqlstate, "42501");
            user(&node, caller).rows(&format!("EXPLAIN {call}")).await;
            rows.try_next().await.unwrap();

            assert_eq!(user(&node, caller).rows(&call).await, ["true"]);
            assert_eq!(to_sql_error(rows.try_next().await.unwrap_err()).sqlstate, sqlstate);
            assert_eq!(ann.rows_or_done("SELECT 1").await.is_ok(), function == "pg_cancel_backend");
        }
        assert_eq!(node.client().rows(&format!("SELECT {function}(-1), {function}(NULL)")).await, ["false|NULL"]);
    }
}

#[tokio::test]
async fn only_the_selected_sessions_are_terminated() {
    let node = secured().await;
    for query in [
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'ann'",
        "SELECT pg_terminate_backend(pid) FROM (SELECT pid FROM pg_stat_activity ORDER BY usename LIMIT 1) s",
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = 'ann'",
        "SELECT usename = 'ann' AND pg_terminate_backend(pid) FROM pg_stat_activity",
        "SELECT CASE WHEN usename = 'ann' THEN pg_terminate_backend(pid) END FROM pg_stat_activity",
    ] {
        let clients = [user(&node, "ann"), user(&node, "bob")];
        node.client().rows(query).await;
        assert_eq!(clients.map(|client| *client.session.backend().signals().borrow()), [true, false], "{query}");
    }

    for query in [
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity ORDER BY usename LIMIT 1",
        "SELECT count(pg_terminate_backend(pid)) FILTER (WHERE usename = 'ann') FROM pg_stat_activity",
        "SELECT pid FROM pg_stat_activity WHERE xact_start < now() AND pg_terminate_backend(pid)",
    ] {
        assert_eq!(node.client().error(query).await.sqlstate, "0A000", "{query}");
    }
}

#[tokio::test]
async fn the_sessions_of_a_user_share_its_limits() {
    let (node, _, mut admin) = Node::with_orders().await;
    let SqlOptions { statements_per_user_max, subscriptions_per_user_max, .. } = SqlOptions::default();
    let limits = [("SELECT 1", statements_per_user_max), ("SUBSCRIBE spend", subscriptions_per_user_max)];
    for (query, max) in limits {
        let session = node.sql.session(node.sql.access().anonymous(FROM), "ann", "daybook", "tests");
        declare(&mut Client { session }, query, max + 1).await;
    }

    add_administrator(&node).await;
    admin.done("GRANT SELECT ON spend TO PUBLIC").await;
    for (query, max) in limits {
        let mut first = user(&node, "ann");
        let mut second = user(&node, "ann");
        declare(&mut first, query, max).await;
        assert_eq!(second.answer(query, &[]).await.unwrap_err().sqlstate, "53400");
        user(&node, "bob").answer(query, &[]).await.unwrap();

        first.done("CLOSE c0").await;
        second.answer(query, &[]).await.unwrap();
    }
}

#[tokio::test]
async fn a_cursor_does_not_skip_the_rows_of_a_cancelled_fetch() {
    let node = Node::start().await;
    let mut client = node.client();
    declare(&mut client, "SELECT * FROM generate_series(1, 1000000000)", 1).await;

    assert!(client.answer("MOVE ALL IN c0", &[]).now_or_never().is_none());
    assert_eq!(client.error("FETCH c0").await.sqlstate, "55000");
}

#[tokio::test]
async fn explain_analyze_does_not_show_the_checks_for_interruptions() {
    let node = Node::start().await;
    let operators = async |explain: &str| {
        let lines = node.client().rows(&format!("{explain} SELECT sum(g) FROM generate_series(1, 9) g")).await;
        lines.iter().filter_map(|line| Some(line.split_once("Exec")?.0.to_owned())).collect::<Vec<_>>()
    };

    let planned = operators("EXPLAIN").await;
    assert!(planned.len() > 2, "{planned:?}");
    assert_eq!(operators("EXPLAIN ANALYZE").await, planned);
}

pub async fn secured() -> Node {
    let node = Node::start().await;
    add_administrator(&node).await;
    node
}

async fn add_administrator(node: &Node) {
    let admin = PutUser { administrator: Some(true), ..PutUser::new("admin") };
    node.sql.access().internal().put_user(admin).await.unwrap();
}

pub fn user(node: &Node, name: &str) -> Client {
    let identity = node.sql.access().sign_in_certificate(FROM, name).unwrap();
    Client { session: node.sql.session(identity, name, "daybook", "tests") }
}

async fn start(client: &mut Client, query: &str) -> SendableRecordBatchStream {
    let Answer::Rows { rows, .. } = client.answer(query, &[]).await.unwrap() else { panic!("{query} has no rows") };
    rows
}

async fn declare(client: &mut Client, query: &str, count: usize) {
    for number in 0..count {
        client.done(&format!("DECLARE c{number} CURSOR WITH HOLD FOR {query}")).await;
    }
}
