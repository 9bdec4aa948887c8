//! The end of the SQL process, for any reason, affects only SQL connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use daybook_test_harness::{Launch, Server, eventually, http_get, http_post};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rdkafka::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;
use rustix::process::{Pid, Signal, kill_process};

use crate::tables::database::{Database, Line};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const KILLS: usize = 20;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

const DEFINITIONS: &str = "CREATE TABLE numbers (n BIGINT) FROM TOPIC numbers;
    CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM numbers";
/// If `n` is 2, one call needs more memory than a process with 256 MiB has, in millions of small blocks.
const HUGE_TREE: &str = r#"jsonb_array_length(('[' || repeat('{"a":[1]},', (n::int - 1) * 2000000) || '1]')::jsonb)"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_notice_nothing_and_views_stay_right() {
    let data = tempfile::tempdir().unwrap();
    let server = without_overflow(data.path()).set("sql.view_checkpoint_interval_ms", "100").start().unwrap();
    let database = with_numbers(&server).await;
    let more = "CREATE MATERIALIZED VIEW copied WITH (topic = 'changes') AS SELECT n FROM numbers;
        CREATE MATERIALIZED VIEW ticks AS SELECT count(DISTINCT version) FROM events();
        CREATE TABLE changes (n BIGINT) FROM TOPIC changes";
    database.client.batch_execute(more).await.unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let producer = tokio::spawn(produce(server.kafka().to_owned(), Arc::clone(&stop)));
    let http = server.http().to_owned();
    let stop_appends = Arc::clone(&stop);
    let appender = std::thread::spawn(move || append(&http, &stop_appends));

    // Some kills hit a process that is still opening its views.
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..KILLS {
        let process = sql_process(&server);
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..1000))).await;
        kill_process(process, Signal::KILL).unwrap();
        wait_until_ended(process);
    }
    let database = Database::connect(&server).await;
    let process = sql_process(&server);
    database.rows(&format!("SELECT {HUGE_TREE} FROM generate_series(2, 2) n")).await.unwrap_err();
    wait_until_ended(process);

    stop.store(true, Ordering::Relaxed);
    let records = producer.await.unwrap().to_string();
    let events = appender.join().unwrap().to_string();
    assert_eq!(value(&server, "SELECT * FROM total").await.unwrap(), records);
    assert_eq!(value(&server, "SELECT * FROM ticks").await.unwrap(), events);
    until(&server, "SELECT count(DISTINCT n) FROM changes", |count| count == Ok(records.clone())).await;
    assert_eq!(value(&server, "SELECT count(*) FROM changes").await.unwrap(), records, "each change is written once");
    assert_eq!(restarts(&server), KILLS + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_ends_the_process_twice_is_suspended_and_can_be_dropped() {
    let data = tempfile::tempdir().unwrap();
    let server = without_overflow(data.path()).start().unwrap();
    let database = with_numbers(&server).await;
    let harmful = format!("CREATE MATERIALIZED VIEW harmful AS SELECT {HUGE_TREE} FROM numbers");
    database.client.batch_execute(&harmful).await.unwrap();

    database.produce("numbers", &[number(2)]).await;
    until(&server, "SELECT * FROM harmful", |read| read.is_err_and(|error| error.contains("SQL process twice"))).await;
    assert_eq!(value(&server, "SELECT * FROM total").await.unwrap(), "2");
    assert_eq!(restarts(&server), 2);

    let remaining = value(&server, "DROP MATERIALIZED VIEW harmful; SELECT count(*) FROM daybook.views").await;
    assert_eq!(remaining.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_that_could_overflow_the_stack_or_fail_to_allocate_do_not_end_the_node() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let statements = [
        "SELECT approx_percentile_cont(0.5, 100000000000000) WITHIN GROUP (ORDER BY g) FROM generate_series(1, 3) g",
        &format!("SELECT {}'1'", "INTERVAL ".repeat(100_000)),
    ];

    for statement in statements {
        value(&server, statement).await.unwrap_err();
        assert_eq!(http_get(server.http(), "/readyz").unwrap().status, 200);
        assert_eq!(value(&server, "SELECT 1").await.unwrap(), "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_process_delays_no_write_is_replaced_and_ends_with_its_node() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let database = with_numbers(&server).await;
    let process = sql_process(&server);

    kill_process(process, Signal::STOP).unwrap();
    database.produce("numbers", &[number(2)]).await;
    assert!(http_get(server.http(), "/metrics").unwrap().body.contains("\ndaybook_sql_process_up 0\n"));

    assert_eq!(value(&server, "SELECT * FROM total").await.unwrap(), "2");
    let process = sql_process(&server);
    kill_process(process, Signal::STOP).unwrap();
    server.kill();
    wait_until_ended(process);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_views_keeps_their_state() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    with_numbers(&server).await;
    assert_eq!(value(&server, "SELECT * FROM total").await.unwrap(), "1");
    server.terminate();

    let process = Launch::on(data.path()).spawn_with(|command| _ = command.arg("--without-views")).unwrap();
    let server = process.wait_ready().unwrap();
    let error = value(&server, "SELECT count FROM total").await.unwrap_err();
    assert!(error.contains("--without-views"), "{error}");
    assert_eq!(value(&server, "SELECT n FROM numbers").await.unwrap(), "1");
    server.terminate();

    let server = Launch::on(data.path()).start().unwrap();
    assert_eq!(value(&server, "SELECT * FROM total").await.unwrap(), "1");
    assert!(server.terminate().stderr.contains("view resumes from its checkpoint"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_is_read_at_the_earlier_lsn_of_a_view_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let database = with_numbers(&server).await;
    database.rows("SELECT * FROM total").await.unwrap();
    let lsn = value(&server, "SHOW daybook.lsn").await.unwrap();
    database.produce("numbers", &[number(2)]).await;
    database.rows("SELECT * FROM total").await.unwrap();
    server.terminate();

    let server = Launch::on(data.path()).start().unwrap();
    let read = value(
        &server,
        &format!("BEGIN; SELECT * FROM total AS OF LSN {lsn} WHERE count = 0; SELECT -sum(n) FROM numbers"),
    )
    .await;
    assert_eq!(read.unwrap(), "-1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_query_fails_alone_if_only_the_process_has_a_low_limit() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).set("sql.process_memory_bytes_max", "400MiB").start().unwrap();

    let growing = "SELECT length(string_agg(repeat('x', 1000), '')) FROM generate_series(1, 1000000)";
    let error = value(&server, growing).await.unwrap_err();
    assert!(error.contains("53200"), "{error}");
    assert_eq!(restarts(&server), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recursion_that_exceeds_the_memory_stalls_until_its_data_is_corrected() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).set("sql.process_memory_bytes_max", "128MiB").start().unwrap();
    let database = Database::connect(&server).await;
    database.client.batch_execute("CREATE TABLE links (a INT, b INT, PRIMARY KEY (a, b))").await.unwrap();
    let paths = "CREATE MATERIALIZED VIEW paths AS WITH RECURSIVE r(node, path) AS (
        SELECT 1, repeat('x', 1000) UNION ALL SELECT b, path || b FROM r JOIN links ON a = node) SELECT * FROM r";
    database.client.batch_execute(paths).await.unwrap();
    let count = "SELECT count(*) FROM paths";
    until(&server, count, |read| read.is_ok()).await;

    database.client.batch_execute("INSERT INTO links VALUES (1, 2), (1, 3), (2, 1), (3, 1)").await.unwrap();
    until(&server, count, |read| read.is_err_and(|error| error.contains("needs more memory than is available"))).await;
    database.client.batch_execute("DELETE FROM links WHERE b = 1").await.unwrap();
    until(&server, count, |read| read.is_ok_and(|count| count == "3")).await;
    assert_eq!(restarts(&server), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_blocks_beyond_the_limit_fail_only_their_statement() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).set("sql.process_memory_bytes_max", "256MiB").start().unwrap();

    let error = value(&server, &format!("SELECT {HUGE_TREE} FROM generate_series(2, 2) n")).await.unwrap_err();
    assert!(error.contains("53200"), "{error}");
    assert_eq!(restarts(&server), 0);
}

/// Its SQL process ends when it needs more than 256 MiB.
fn without_overflow(data: &std::path::Path) -> Launch {
    Launch::on(data).set("sql.process_memory_bytes_max", "256MiB").set("sql.overflow_bytes_max", "0")
}

/// Creates the table and its view, with the number 1.
async fn with_numbers(server: &Server) -> Database {
    let database = Database::connect(server).await;
    database.create_topic("numbers", 2).await;
    database.produce("numbers", &[number(1)]).await;
    database.client.batch_execute(DEFINITIONS).await.unwrap();
    database
}

fn number(n: u64) -> Line {
    Line { key: None, value: Some(format!(r#"{{"n":{n}}}"#)), partition: None }
}

/// Writes the numbers from 2, without retries. Returns the last one.
async fn produce(kafka: String, stop: Arc<AtomicBool>) -> u64 {
    let producer: FutureProducer =
        ClientConfig::new().set("bootstrap.servers", kafka).set("retries", "0").create().unwrap();
    let mut last = 1;
    while !stop.load(Ordering::Relaxed) {
        last += 1;
        let value = number(last).value.unwrap();
        producer.send(FutureRecord::<(), _>::to("numbers").payload(&value), Timeout::Never).await.unwrap();
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    last
}

/// Appends events to one stream, without retries. Returns their number.
fn append(http: &str, stop: &AtomicBool) -> u64 {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let answer = http_post(http, "/streams/tick-1", r#"[{"type":"ticked","data":1}]"#).unwrap();
        assert_eq!(answer.status, 201, "{}", answer.body);
        count += 1;
        std::thread::sleep(WRITE_INTERVAL);
    }
    count
}

/// The first value of the result, through a new connection.
async fn value(server: &Server, sql: &str) -> Result<String, String> {
    let read = async {
        let database = Database::try_connect_as(server, "user=daybook").await?;
        database.client.batch_execute("SET daybook.wait_ms = '60s'").await?;
        database.rows(sql).await
    };
    read.await.map(|rows| rows[0][0].clone().unwrap()).map_err(|error| format!("{error:?}"))
}

async fn until(server: &Server, sql: &str, holds: impl Fn(Result<String, String>) -> bool) {
    let repeat = async {
        while !holds(value(server, sql).await) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, repeat).await.expect(sql);
}

fn restarts(server: &Server) -> usize {
    let metrics = http_get(server.http(), "/metrics").unwrap().body;
    metrics.lines().find_map(|line| line.strip_prefix("daybook_sql_process_restarts_total ")).unwrap().parse().unwrap()
}

pub fn sql_process(server: &Server) -> Pid {
    eventually("the SQL process runs", TEST_TIMEOUT, || {
        let names = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.file_name());
        let mut processes = names.filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?));
        processes.find(|process| parent_of(*process) == Some(server.pid())).ok_or_else(|| "no child".to_owned())
    })
}

fn wait_until_ended(process: Pid) {
    eventually("the SQL process ends", TEST_TIMEOUT, || {
        parent_of(process).map_or(Ok(()), |_| Err("it runs".to_owned()))
    });
}

/// `None` if the process has ended.
fn parent_of(process: Pid) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok()
}
