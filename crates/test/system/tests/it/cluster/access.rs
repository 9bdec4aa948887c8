//! Users, tokens and rules through the command line: on a single node, on a stopped one, and across a failover.

use std::io::Write;
use std::process::{Command, Stdio};

use daybook_net::blocking::wait;
use daybook_net::http::fetch;
use daybook_test_harness::{Cluster, Server, binary, eventually, http_get};

use crate::cluster::client::{WAIT_MAX, http_client, launch};

/// Every secret in these tests starts with this text.
const SECRET: &str = "s3cret";
const ADMIN: &str = "--user admin --password s3cret-admin";
const BOB: &str = "--user bob --password s3cret-bob";

/// Runs the program with `input` on standard input. Returns its output, or its error message if it fails.
fn run(server: Option<&Server>, line: &str, input: &str) -> Result<String, String> {
    let mut command = Command::new(binary());
    command
        .env_clear()
        .envs(server.iter().flat_map(|server| [("DAYBOOK_HTTP", server.http()), ("DAYBOOK_SQL", server.sql())]));
    command.args(line.split_whitespace()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[track_caller]
fn assert_fails(result: Result<String, String>, message: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(message)), "expected {message:?}, got {result:?}");
}

#[test]
fn a_listener_beyond_loopback_needs_users_or_a_setting() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().display();
    // No machine has this address, so a start that passes the check fails when it binds.
    let serve = |port: &str, more: &str| {
        let ports = "--kafka 127.0.0.1:0 --http 127.0.0.1:0 --sql 127.0.0.1:0"
            .replace(&format!("{port} 127.0.0.1"), &format!("{port} 192.0.2.1"));
        run(None, &format!("serve --data {data} {ports} {more}"), "")
    };
    for port in ["kafka", "http", "sql"] {
        assert_fails(serve(port, ""), &format!("{port}.listen = 192.0.2.1:0 can be reached from other machines"));
    }
    assert_fails(serve("kafka", "--set security.allow_anonymous=true"), "can't listen");
    run(None, &format!("user create admin --admin --password-stdin --data {data}"), "s3cret-admin").unwrap();
    assert_fails(serve("kafka", ""), "can't listen");
}

#[test]
fn users_survive_a_crash_and_no_output_contains_their_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let config = dir.path().join("daybook.toml");
    std::fs::write(&config, "security.admin_password = 's3cret-admin'").unwrap();
    let launch = launch(&data).set("config", config.to_str().unwrap()).set("log.level", "debug");
    let data = data.display();
    let server = launch.start().unwrap();
    let ask = |who: &str, line: &str| run(Some(&server), &format!("{line} {who}"), "");
    run(Some(&server), &format!("user create bob --password-stdin {ADMIN}"), "s3cret-bob\n").unwrap();
    let token = ask(BOB, "token create bob --expires 1h").unwrap();
    let holder = format!("--api-token {token}");
    let mut shown = ask(&holder, "token list").unwrap();
    for line in [
        "user create carol --no-password",
        "user alter carol --admin",
        "user list",
        "token create carol",
        "acl deny carol read,write --topic a --group b --prefix",
        "acl list",
        "acl delete carol read --topic a --prefix --deny",
        "user delete carol",
    ] {
        assert_fails(ask("", line), "sign in");
        assert_fails(ask(&holder, line), "\"bob\" does not have");
        shown += &ask(ADMIN, line).unwrap();
    }
    assert_eq!(ask(ADMIN, "acl list carol").unwrap().matches("User:carol").count(), 3);
    assert_fails(ask(ADMIN, "user delete admin"), "last administrator");
    assert_fails(ask("--user bob --password s3cret-wrong", "token list"), "not valid");
    let statements =
        "CREATE CONNECTION shop TO POSTGRES (connection = 'postgresql://u:s3cret-source@127.0.0.1:1/shop');
        SELECT * FROM daybook.definitions;";
    shown += &run(Some(&server), &format!("sql {ADMIN}"), statements).unwrap();
    let metrics = http_client().get(format!("http://{}/metrics", server.http()));
    let bearer = ask(ADMIN, "token create admin").unwrap();
    shown += &String::from_utf8(wait(fetch(metrics.bearer_auth(bearer), usize::MAX)).unwrap()).unwrap();
    shown += &server.kill().stderr;
    shown += &run(None, &format!("log dump --data {data}"), "").unwrap();
    shown += &run(None, &format!("config --config {}", config.display()), "").unwrap();
    for expected in ["put_user", "security.admin_password", "127.0.0.1:1/****", "daybook_sign_in_failures_total"] {
        assert!(shown.contains(expected), "{expected}");
    }
    assert_eq!(shown.lines().find(|line| line.contains(SECRET) || line.contains(&token)), None);

    // The password in the configuration does not replace a later one.
    run(None, &format!("user alter admin --password-stdin --data {data}"), "recovered").unwrap();
    let server = launch.start().unwrap();
    let ask = |who: &str, line: &str| run(Some(&server), &format!("{line} {who}"), "");
    assert_fails(ask(ADMIN, "user list"), "not valid");
    ask(&holder, "token list").unwrap();
    ask("--user admin --password recovered", &format!("token delete {}", token.split('_').nth(1).unwrap())).unwrap();
    assert_fails(ask(&holder, "token list"), "not valid");
}

#[test]
fn followers_change_users_and_write_audit_records_and_a_failover_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(dir.path()), 3);
    let leader = cluster.leader();
    let first = leader % 3 + 1;
    let second = (leader + 1) % 3 + 1;
    // A loaded machine can cause elections, and a retry then finds its own change.
    let retry = |server: &Server, line: &str, input: &str, done: &str| {
        eventually(line, WAIT_MAX, || {
            run(Some(server), line, input).or_else(|error| if error.contains(done) { Ok(error) } else { Err(error) })
        })
    };
    retry(
        cluster.member(first),
        &format!("user create admin --admin --password-stdin {ADMIN}"),
        "s3cret-admin",
        "already exists",
    );
    retry(cluster.member(first), &format!("user create bob --password-stdin {ADMIN}"), "s3cret-bob", "already exists");
    cluster.take(leader).kill();
    let offline = format!("user alter bob --admin --data {}", cluster.launch(leader).data().display());
    assert_fails(run(None, &offline, ""), "member of a cluster");
    cluster.restart(&[leader]);

    for member in cluster.members() {
        assert!(retry(member, &format!("sql {BOB}"), "SELECT * FROM orders;", "permission denied").contains("\"bob\""));
        assert_eq!(http_get(member.http(), "/users").unwrap().status, 401);
    }
    let query = "CREATE TABLE IF NOT EXISTS audit (node INT, resource TEXT) FROM TOPIC _audit FORMAT JSON;
                 SELECT 'nodes=' || count(DISTINCT node) FROM audit WHERE resource = 'orders';";
    eventually("a record from each member", WAIT_MAX, || {
        run(Some(cluster.member(second)), &format!("sql {ADMIN}"), query)
            .and_then(|rows| rows.contains("nodes=3").then_some(()).ok_or(rows))
    });
}
