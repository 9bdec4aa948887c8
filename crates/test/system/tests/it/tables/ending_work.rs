//! Statements that use too much memory or time end, and other sessions continue.
//!
//! A restart of the SQL process closes all connections. So a connection that still answers shows that there was none.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use daybook_test_harness::{Launch, Server, eventually, http_get};
use tempfile::TempDir;

use crate::tables::database::{Database, Line};
use crate::tables::sql_process::sql_process;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// One call of a function that takes hours, while the query is planned.
const ENDLESS_CALL: &str = "SELECT array_has_any(array_repeat(1, 1000000), array_repeat(2, 1000000))";
/// The same, while the query runs.
const ENDLESS_ROW: &str = "SELECT array_has_any(array_repeat(n, 1000000), array_repeat(2, 1000000)) FROM numbers";
const ENDLESS_JOIN: &str = "SELECT sum(a % b) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b";
const OTHERS: &str = "FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
const WITH_USERS: [(&str, &str); 2] =
    [("security.admin_password", "a-test-password"), ("security.allow_anonymous", "true")];
const ADMIN: &str = "user=admin password=a-test-password";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_query_that_holds_too_much_memory_fails() {
    let (_data, server) = start(&[("sql.memory_bytes_max", "64MiB")]);
    let database = Database::connect(&server).await;
    let texts =
        |bytes, rows| format!("SELECT g, repeat('x', {bytes}) || g x FROM generate_series(1, {rows}) g OFFSET 0");

    let window = format!(
        "SELECT max(length(x) + n) FROM (SELECT x, count(*) OVER () n FROM ({}) a) b",
        texts(10_000, 1_000_000)
    );
    assert_eq!(sqlstate(database.rows(&window).await), "53200");

    // Each reads more than the statement may hold.
    for query in [texts(500, 600_000), format!("SELECT * FROM ({}) t ORDER BY g DESC", texts(250, 1_000_000))] {
        database.rows(&format!("BEGIN; DECLARE c CURSOR FOR {query}; FETCH c; MOVE ALL IN c; COMMIT")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_user_leaves_connections_and_memory_for_others() {
    let limits = [("sql.connections_max", "12"), ("sql.memory_bytes_max", "16MiB")];
    let (_data, server) = start(&[WITH_USERS, limits].concat());
    let admin = Database::connect_as(&server, ADMIN).await;
    let join =
        |rows| format!("SELECT * FROM generate_series(1, {rows}) a(i) JOIN generate_series(1, {rows}) b(i) USING (i)");

    // Three connections are reserved, and the administrator has one. The share of the other eight is six.
    let mut careless = Vec::new();
    for rows in [200_000, 200_000, 100_000, 100_000, 50_000, 50_000] {
        let database = Database::connect_as(&server, "user=ANONYMOUS").await;
        // Some of them exceed the share.
        let _ = database.rows(&format!("BEGIN; DECLARE c CURSOR FOR {}; FETCH c", join(rows))).await;
        careless.push(database);
    }
    assert_eq!(sqlstate(Database::try_connect_as(&server, "user=ANONYMOUS").await), "53300");

    assert_eq!(admin.rows(&join(20_000)).await.unwrap().len(), 20_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordinary_query_is_ended_without_a_restart() {
    let (_data, server) = start(&[("sql.cancelled_cpu_ms_max", "2000")]);
    let admin = Database::connect(&server).await;

    for (function, expected) in [("pg_cancel_backend", "57014"), ("pg_terminate_backend", "57P01")] {
        let other = Database::connect(&server).await;
        let end = async {
            until_running(&admin, 1).await;
            admin.rows(&format!("SELECT {function}(pid) {OTHERS}")).await.unwrap();
        };
        assert_eq!(sqlstate(tokio::join!(other.rows(ENDLESS_JOIN), end).0), expected);
        assert_eq!(other.rows("SELECT 1").await.is_ok(), function == "pg_cancel_backend");
    }

    let socket = send_query(&server, ENDLESS_JOIN);
    until_running(&admin, 1).await;
    drop(socket);
    until_running(&admin, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_and_http_subscriptions_can_be_terminated() {
    let (_data, server) = start(&[]);
    let admin = Database::connect(&server).await;
    let sockets = [send_query(&server, "SELECT 1"), subscribe_over_http(&server, "SELECT 1")];
    until_sessions(&admin, "query LIKE 'SUBSCRIBE%' OR (query = 'SELECT 1' AND state = 'idle')", 2).await;

    admin.rows(&format!("SELECT pg_terminate_backend(pid) {OTHERS}")).await.unwrap();
    for mut socket in sockets {
        let mut received = Vec::new();
        socket.read_to_end(&mut received).unwrap();
        assert_eq!(String::from_utf8_lossy(&received).matches("57P01").count(), 1);
    }
    until_sessions(&admin, "true", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_computations_on_all_connections_do_not_exclude_an_administrator() {
    let limits = [("sql.connections_max", "22"), ("sql.user_share_percent", "100")];
    let (_data, server) = start(&[WITH_USERS, limits].concat());
    let admin = Database::connect_as(&server, ADMIN).await;
    let mut sockets: Vec<_> = (0..18).map(|_| send_query(&server, ENDLESS_CALL)).collect();
    sockets.extend((0..2).map(|_| subscribe_over_http(&server, ENDLESS_CALL)));
    until_running(&admin, 20).await;

    assert_eq!(sqlstate(Database::try_connect_as(&server, "user=ANONYMOUS").await), "53300");
    Database::connect_as(&server, ADMIN).await.rows("SELECT 1").await.unwrap();
    assert_eq!(http_get(server.http(), "/healthz").unwrap().status, 200);
    server.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_call_that_is_no_longer_needed_ends_without_a_restart() {
    let (_data, server) = start(&[("sql.cancelled_cpu_ms_max", "2000")]);
    let admin = Database::connect(&server).await;
    admin.create_topic("numbers", 1).await;
    admin.produce("numbers", &[Line { key: None, value: Some(r#"{"n":1}"#.to_owned()), partition: None }]).await;
    admin.rows("CREATE TABLE numbers (n INT) FROM TOPIC numbers").await.unwrap();

    let other = Database::connect(&server).await;
    other.rows("SET statement_timeout = 500").await.unwrap();
    assert_eq!(sqlstate(other.rows(ENDLESS_CALL).await), "57014");

    for send in [send_query, subscribe_over_http] {
        let socket = send(&server, ENDLESS_CALL);
        // The arrays are allocated.
        until_sessions(&admin, "daybook_memory_bytes > 8000000", 1).await;
        drop(socket);
        until_running(&admin, 0).await;
    }

    admin.rows(&format!("SET daybook.wait_ms = 1; CREATE MATERIALIZED VIEW slow AS {ENDLESS_ROW}")).await.unwrap();
    until_view_computes(&server);
    admin.rows("DROP MATERIALIZED VIEW slow").await.unwrap();
    eventually("the view ends", TEST_TIMEOUT, || {
        let ticks = view_ticks(&server);
        std::thread::sleep(Duration::from_millis(100));
        if view_ticks(&server) == ticks { Ok(()) } else { Err(format!("{ticks:?} ticks")) }
    });
    admin.rows("SELECT 1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_views_on_all_cores_do_not_stop_another_view() {
    let (_data, server) = start(&[]);
    let database = Database::connect(&server).await;
    database.create_topic("numbers", 1).await;
    database.rows("SET daybook.wait_ms = '60s'; CREATE TABLE numbers (n INT) FROM TOPIC numbers").await.unwrap();
    for number in 0..=std::thread::available_parallelism().unwrap().get() {
        database.rows(&format!("CREATE MATERIALIZED VIEW slow{number} AS {ENDLESS_ROW}")).await.unwrap();
    }
    database.rows("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM numbers").await.unwrap();

    for count in 1..=3 {
        database.produce("numbers", &[Line { key: None, value: Some(r#"{"n":1}"#.to_owned()), partition: None }]).await;
        until_view_computes(&server);
        assert_eq!(database.rows("SELECT * FROM total").await.unwrap(), [[Some(count.to_string())]]);
    }
    server.kill();
}

fn start(settings: &[(&str, &str)]) -> (TempDir, Server) {
    let data = tempfile::tempdir().unwrap();
    let launch = settings.iter().fold(Launch::on(data.path()), |launch, (key, value)| launch.set(key, value));
    (data, launch.start().unwrap())
}

fn sqlstate<T>(result: Result<T, tokio_postgres::Error>) -> String {
    let error = result.err().expect("an error");
    error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned())
}

/// Does not wait for the answer. Dropping the socket disconnects without a message.
fn send_query(server: &Server, query: &str) -> TcpStream {
    let sized = |body: &str| [&(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat();
    send(server.sql(), &[sized("\0\x03\0\0user\0ANONYMOUS\0\0"), vec![b'Q'], sized(&format!("{query}\0"))].concat())
}

fn subscribe_over_http(server: &Server, query: &str) -> TcpStream {
    let path = format!("/sql/subscribe?query={}", query.replace(' ', "%20"));
    send(server.http(), format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").as_bytes())
}

fn send(address: &str, bytes: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.write_all(bytes).unwrap();
    socket
}

/// Waits until the thread of a view has used far more processor time than its start needs.
fn until_view_computes(server: &Server) {
    eventually("a view computes", TEST_TIMEOUT, || {
        let ticks = view_ticks(server);
        if ticks > Some(30) { Ok(()) } else { Err(format!("{ticks:?} ticks")) }
    });
}

/// The processor time of the busiest thread of views.
fn view_ticks(server: &Server) -> Option<u64> {
    let threads = format!("/proc/{}/task", sql_process(server).as_raw_nonzero());
    let user_ticks = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        stat.split_once("(view ")?.1.rsplit_once(')')?.1.split_whitespace().nth(11)?.parse::<u64>().ok()
    };
    std::fs::read_dir(&threads).unwrap().flatten().filter_map(user_ticks).max()
}

async fn until_running(admin: &Database, count: usize) {
    until_sessions(admin, "state = 'active' AND query LIKE '%1000000%'", count).await;
}

async fn until_sessions(admin: &Database, condition: &str, count: usize) {
    let repeat = async {
        while admin.rows(&format!("SELECT pid {OTHERS} AND ({condition})")).await.unwrap().len() != count {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, repeat).await.expect(condition);
}
