//! Row policies: which rows each user reads and writes, and that nothing reveals the others.

use std::collections::BTreeMap;

use datafusion::execution::SendableRecordBatchStream;
use daybook_auth::PutUser;
use daybook_session::{Answer, to_sql_error};
use futures::{StreamExt, TryStreamExt};

use crate::harness::{Client, Node, lines};
use crate::privileges::secured;
use crate::subscriptions::{stream, take};

const PROTECT: &str = "ALTER TABLE orders ENABLE ROW LEVEL SECURITY; \
                       CREATE POLICY mine ON orders USING (customer = current_user); GRANT SELECT ON orders TO PUBLIC";

pub fn user(node: &Node, name: &str) -> Client {
    let identity = node.sql.access().on_behalf_of(name, std::net::Ipv4Addr::LOCALHOST.into());
    Client { session: node.sql.session(identity, name, "daybook", "tests") }
}

/// The sorted rows, the command tag or the SQLSTATE.
async fn result(client: &mut Client, statement: &str) -> Result<String, &'static str> {
    match client.answer(statement, &[]).await.map_err(|error| error.sqlstate)? {
        Answer::Rows { rows, .. } | Answer::CopyOut { rows, .. } => {
            let mut rows = lines(&rows.try_collect::<Vec<_>>().await.map_err(|error| to_sql_error(error).sqlstate)?);
            rows.sort();
            Ok(rows.join(", "))
        }
        Answer::Done { tag, .. } => Ok(tag),
        other => panic!("{statement}: {other:?}"),
    }
}

async fn end_of(mut changes: SendableRecordBatchStream) -> &'static str {
    to_sql_error(changes.next().await.unwrap().unwrap_err()).sqlstate
}

#[tokio::test]
async fn statements_have_the_results_of_the_script() {
    let (node, _, mut server) = secured().await;
    for name in ["own", "ann", "bob", "eve"] {
        node.sql.access().internal().put_user(PutUser::new(name)).await.unwrap();
    }
    server.done("CREATE ROLE staff").await;
    server.done("GRANT CREATE ON SCHEMA public TO own, ann").await;
    server.done("GRANT CREATE ON SINK copy TO ann").await;
    server.done("GRANT CREATE, WRITE ON TOPIC copy TO ann").await;

    let mut clients = BTreeMap::new();
    let mut differences = Vec::new();
    for line in include_str!("policies.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (name, rest) = line.split_once(": ").unwrap();
        let (statement, expected) = rest.split_once(" =>").map_or((rest, None), |(text, end)| (text, Some(end.trim())));

        let found = result(clients.entry(name).or_insert_with(|| user(&node, name)), statement).await;
        if expected.map_or(found.is_err(), |expected| found.as_deref().unwrap_or_else(|code| *code) != expected) {
            differences.push(format!("{line}\n    gave {found:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn a_subscription_has_the_rows_of_its_user_until_the_policies_change() {
    let (node, topic, mut admin) = secured().await;
    let mut before = user(&node, "ann");
    admin.done("GRANT SELECT ON spend TO PUBLIC").await;
    let mut unprotected = stream(&mut before, "SUBSCRIBE spend").await;
    take(&mut unprotected, 2).await;

    admin.done(PROTECT).await;
    admin.done("CREATE POLICY mine ON spend USING (customer = current_user)").await;
    admin.done("ALTER MATERIALIZED VIEW spend ENABLE ROW LEVEL SECURITY").await;
    assert_eq!(end_of(unprotected).await, "55000");

    // One subscription follows a stored view, and the other has a view of its own.
    let mut bob = user(&node, "bob");
    let mut totals = stream(&mut bob, "SUBSCRIBE (SELECT customer, 10 / (2 - n) AS x FROM spend)").await;
    let mut orders = stream(&mut bob, "SUBSCRIBE (SELECT id FROM orders WHERE 10 / (id - 1) >= 0)").await;
    assert_eq!(take(&mut totals, 1).await, ["1|false|bob|10"]);
    assert_eq!(take(&mut orders, 1).await, ["1|false|2"]);

    node.order(topic, 4, "eve", "1").await;
    node.order(topic, 2, "eve", "1").await;
    assert_eq!(take(&mut totals, 1).await, ["-1|false|bob|10"]);
    assert_eq!(take(&mut orders, 1).await, ["-1|false|2"]);

    admin.done("ALTER POLICY mine ON orders USING (false); DROP POLICY mine ON spend").await;
    assert_eq!((end_of(totals).await, end_of(orders).await), ("55000", "55000"));
}

#[tokio::test]
async fn a_policy_with_a_subquery_is_followed_but_has_no_history() {
    let (node, _, mut admin) = secured().await;
    admin.done(PROTECT).await;
    let mut bob = user(&node, "bob");
    let past = format!("SELECT id FROM orders AS OF LSN {}", node.shard.applied());
    assert_eq!(bob.sorted(&past).await, ["2"]);

    admin.done("CREATE TABLE agents (name text PRIMARY KEY, customer text); GRANT SELECT ON agents TO bob").await;
    let served = "customer IN (SELECT a.customer FROM agents a WHERE name = current_user)";
    admin.done(&format!("ALTER POLICY mine ON orders USING ({served})")).await;
    admin.done("INSERT INTO agents VALUES ('bob', 'ann')").await;
    assert_eq!(bob.error(&past).await.sqlstate, "42501");

    let mut changes = stream(&mut bob, "SUBSCRIBE (SELECT id FROM orders)").await;
    assert_eq!(take(&mut changes, 2).await, ["1|false|1", "1|false|3"]);
    admin.done("DELETE FROM agents").await;
    assert_eq!(take(&mut changes, 2).await, ["-1|false|1", "-1|false|3"]);
}

#[tokio::test]
async fn a_key_is_looked_up_below_the_policy() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE TABLE t (id bigint PRIMARY KEY, a int, b text)").await;
    admin.done("INSERT INTO t VALUES (1, 1, 'x'), (2, 0, 'secret')").await;
    admin.done("CREATE MATERIALIZED VIEW m AS SELECT * FROM t; GRANT SELECT ON t, m TO ann").await;

    // The policy fails for the second row, so only a lookup of the first one succeeds.
    let mut ann = user(&node, "ann");
    for relation in ["t", "m"] {
        admin.done(&format!("ALTER TABLE {relation} ENABLE ROW LEVEL SECURITY")).await;
        admin
            .done(&format!("CREATE POLICY p ON {relation} USING (CASE WHEN a = 1 THEN true ELSE b::int > 0 END)"))
            .await;
        assert_eq!(ann.rows(&format!("SELECT b FROM {relation} WHERE id = 1")).await, ["x"]);
        let by_parameter = format!("SELECT a FROM {relation} r WHERE r.id = $1");
        assert_eq!(ann.rows_of(&by_parameter, &[1_i64.into()]).await.unwrap(), ["1"]);

        let error = ann.error(&format!("SELECT b FROM {relation}")).await;
        assert!(error.sqlstate == "22P02" && !format!("{error:?}").contains("secret"), "{error:?}");
    }
    assert_eq!(ann.rows("SELECT rows, state_bytes FROM daybook.views WHERE name = 'm'").await, ["NULL|NULL"]);
}

#[tokio::test]
async fn policies_use_the_claims_of_a_token() {
    let (node, _, mut admin) = secured().await;
    let customer = "SELECT current_setting('request.jwt.claims', true)::jsonb ->> 'customer'";
    admin.done(&format!("CREATE FUNCTION token_customer() RETURNS text LANGUAGE sql AS $${customer}$$")).await;
    admin.done(PROTECT).await;
    admin.done("GRANT EXECUTE ON FUNCTION token_customer() TO PUBLIC").await;
    admin.done("ALTER POLICY mine ON orders USING (customer = token_customer())").await;

    let signed_in = serde_json::json!({
        "origin": {"protocol": "sql", "address": "127.0.0.1"},
        "name": "web",
        "proof": {"Jwt": {"holder": "EndUser", "expires": 4_000_000_000_000_i64, "groups": [], "claims": r#"{"customer": "bob", "x": "'"}"#}},
    });
    let identity = node.sql.access().import(serde_json::from_value(signed_in).unwrap());
    let mut web = Client { session: node.sql.session(identity, "web", "daybook", "tests") };

    web.done("DISCARD ALL").await;
    assert_eq!(web.sorted("SELECT id FROM orders").await, ["2"]);
    assert_eq!(take(&mut stream(&mut web, "SUBSCRIBE (SELECT id FROM orders)").await, 1).await, ["1|false|2"]);
    assert!(user(&node, "bob").rows("SELECT id FROM orders").await.is_empty());
}

#[tokio::test]
async fn a_stored_result_stops_when_policies_restrict_its_owner() {
    let (node, _, mut admin) = secured().await;
    admin.done("GRANT SELECT ON orders TO ann; GRANT CREATE ON SCHEMA public TO ann").await;
    let mut ann = user(&node, "ann");
    ann.done("CREATE VIEW plain AS SELECT id FROM orders; CREATE MATERIALIZED VIEW m AS SELECT id FROM orders").await;
    admin.done("CREATE MATERIALIZED VIEW through AS SELECT id FROM plain").await;

    admin.done(PROTECT).await;
    assert_eq!(ann.error("SELECT * FROM m").await.sqlstate, "42501");
    assert_eq!(admin.error("SELECT * FROM through").await.sqlstate, "42501");
    assert_eq!(ann.sorted("SELECT * FROM plain").await, ["1", "3"]);

    admin.done("ALTER TABLE orders DISABLE ROW LEVEL SECURITY").await;
    assert_eq!(ann.sorted("SELECT * FROM m").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn warnings_name_what_a_policy_does_not_protect() {
    let (_node, _, mut admin) = secured().await;
    let warnings = |client: &Client| {
        let all = std::iter::from_fn(|| client.session.notices().pop());
        Vec::from_iter(all.map(|notice| format!("{}: {}", notice.message, notice.detail.unwrap_or_default())))
            .join("\n")
    };

    admin.done("GRANT READ ON TOPIC orders TO kafka").await;
    admin.done("CREATE POLICY mine ON orders USING (customer = current_user)").await;
    assert!(warnings(&admin).contains("the policy has no effect"));

    admin.done("ALTER TABLE orders ENABLE ROW LEVEL SECURITY").await;
    let found = warnings(&admin);
    assert!(["User:kafka", "view \"large\"", "view \"spend\""].iter().all(|part| found.contains(part)), "{found}");

    admin.done("GRANT READ ON TOPIC '*' TO backup").await;
    assert!(warnings(&admin).contains("the policies of \"orders\" do not apply"));
}

#[tokio::test]
async fn a_policy_is_shown_with_current_names_and_roles() {
    let (_node, _, mut admin) = secured().await;
    admin.done("CREATE ROLE staff").await;
    admin.done("CREATE POLICY p ON orders FOR UPDATE TO staff USING (orders.id > 0) WITH CHECK (id < 9)").await;
    admin.done("ALTER TABLE orders RENAME TO sales").await;

    let shown = "SELECT definition FROM daybook.definitions WHERE kind = 'policy'";
    let text = r#"CREATE POLICY "p" ON "sales" FOR UPDATE TO "staff" USING ("sales".id > 0) WITH CHECK (id < 9)"#;
    assert_eq!(admin.rows(shown).await, [text]);

    // Without `TO`, the statement would create a policy for all users.
    admin.done("DROP OWNED BY staff").await;
    let text = text.replace("\"staff\"", "NONE");
    assert_eq!(admin.rows(shown).await, [text.as_str()]);
    admin.done(&format!("DROP POLICY p ON sales; {text}")).await;
    assert_eq!(admin.rows(shown).await, [text]);
}
