//! Views must equal their queries at every check, while records arrive and the server is killed.
//!
//! A changed account costs the join one step for each of its bookings, so views become slower as bookings accumulate.
//! If the writer followed the clock, a slow machine would get more bookings and never catch up. The writer therefore
//! gets a fixed number of rounds for each check and each kill.

use std::sync::Arc;
use std::time::Duration;

use daybook_test_harness::Launch;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rdkafka::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;
use tokio::sync::Semaphore;

use crate::tables::database::Database;

/// Kills of a run; `DAYBOOK_TABLES_KILLS` makes it longer.
const KILLS: usize = 4;
/// Checks between two kills.
const LOOKS: usize = 4;
const ACCOUNTS: i64 = 20;
/// The pause before each round of writes.
const ROUND_INTERVAL: Duration = Duration::from_millis(25);
/// Rounds that are written while one view is checked.
const ROUNDS_PER_CHECK: usize = 4;
/// Rounds that are written around a kill, which happens during one of them.
const ROUNDS_PER_KILL: u32 = 16;

const TABLES: [&str; 2] = [
    "CREATE TABLE bookings (id BIGINT, account BIGINT, amount DECIMAL(18,2)) \
     FROM TOPIC bookings FORMAT JSON ENVELOPE APPEND",
    "CREATE TABLE accounts (account BIGINT, owner TEXT, PRIMARY KEY (account)) \
     FROM TOPIC accounts FORMAT JSON ENVELOPE UPSERT",
];

/// Each view with the query that it keeps.
const VIEWS: [(&str, &str); 4] = [
    (
        "balances",
        "SELECT account, count(*) AS n, sum(amount) AS total, min(id) AS first, max(id) AS last \
         FROM bookings GROUP BY account",
    ),
    (
        "owners",
        "SELECT a.owner, b.account, sum(b.amount) AS total FROM bookings b JOIN accounts a ON a.account = b.account \
         GROUP BY a.owner, b.account",
    ),
    (
        "without",
        "SELECT a.account, a.owner FROM accounts a \
         WHERE NOT EXISTS (SELECT 1 FROM bookings b WHERE b.account = a.account AND b.amount > 900)",
    ),
    (
        "latest",
        "SELECT account, id FROM \
         (SELECT account, id, row_number() OVER (PARTITION BY account ORDER BY id DESC) AS place FROM bookings) t \
         WHERE place <= 2",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_is_its_query_whenever_the_server_is_killed() {
    let kills = std::env::var("DAYBOOK_TABLES_KILLS").ok().map_or(KILLS, |kills| kills.parse().unwrap());
    let data = tempfile::tempdir().unwrap();
    let launch = Launch::on(data.path())
        .set("sql.view_checkpoint_interval_ms", "1000")
        .set("sql.column_cache_test_rows", "256")
        .reserve_ports();
    let mut server = launch.start().unwrap();
    let database = Database::connect(&server).await;
    database.create_topic("bookings", 3).await;
    database.create_topic("accounts", 1).await;
    for statement in TABLES {
        database.client.batch_execute(statement).await.unwrap();
    }
    for (name, query) in VIEWS {
        database.client.batch_execute(&format!("CREATE MATERIALIZED VIEW {name} AS {query}")).await.unwrap();
    }

    let rounds = Arc::new(Semaphore::new(0));
    let writer = tokio::spawn(write(server.kafka().to_owned(), Arc::clone(&rounds)));
    let mut rng = SmallRng::seed_from_u64(7);
    for kill in 0..=kills {
        let database = Database::connect(&server).await;
        for _ in 0..LOOKS {
            look(&database, &rounds, kill).await;
        }
        if kill < kills {
            rounds.add_permits(ROUNDS_PER_KILL as usize);
            tokio::time::sleep(ROUND_INTERVAL.mul_f64(rng.random_range(0.0..f64::from(ROUNDS_PER_KILL)))).await;
            server.kill();
            server = launch.start().unwrap();
        }
    }

    rounds.close();
    let acknowledged = writer.await.unwrap();
    let database = Database::connect(&server).await;
    look(&database, &rounds, kills).await;
    let counted = database.rows("SELECT sum(n)::bigint FROM balances").await.unwrap();
    let counted: usize = counted[0][0].as_ref().unwrap().parse().unwrap();
    assert!(counted >= acknowledged, "{counted} bookings are in the view, {acknowledged} were acknowledged");
    assert!(acknowledged > 0);
}

/// Checks that each view equals its query, within one transaction and so at one LSN.
async fn look(database: &Database, rounds: &Semaphore, kill: usize) {
    // Detects a hang. It is not a performance requirement.
    database.client.batch_execute("SET daybook.wait_ms = '60s'").await.unwrap();
    for (name, query) in VIEWS {
        rounds.add_permits(ROUNDS_PER_CHECK);
        database.client.batch_execute("BEGIN").await.unwrap();
        let mut kept = database.rows(&format!("SELECT * FROM {name}")).await.unwrap();
        let mut asked = database.rows(query).await.unwrap();
        let lsn = database.rows("SHOW daybook.lsn").await.unwrap();
        database.client.batch_execute("COMMIT").await.unwrap();
        kept.sort();
        asked.sort();
        assert_eq!(kept, asked, "{name} after {kill} kills at {lsn:?}");
    }
}

/// Writes one round for each permit, until `rounds` is closed. Returns the number of acknowledged bookings.
async fn write(kafka: String, rounds: Arc<Semaphore>) -> usize {
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &kafka)
        .set("enable.idempotence", "true")
        .set("linger.ms", "2")
        .set("reconnect.backoff.max.ms", "100")
        .create()
        .unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let mut acknowledged = 0;
    let mut id = 0;
    while let Ok(permit) = rounds.acquire().await {
        permit.forget();
        tokio::time::sleep(ROUND_INTERVAL).await;
        let mut sent = Vec::new();
        for _ in 0..20 {
            id += 1;
            let account = rng.random_range(0..ACCOUNTS);
            let cents: i64 = rng.random_range(-100_000..100_000);
            let sign = if cents < 0 { "-" } else { "" };
            let whole = cents.abs() / 100;
            let rest = cents.abs() % 100;
            let value = format!(r#"{{"id":{id},"account":{account},"amount":{sign}{whole}.{rest:02}}}"#);
            sent.push(producer.send_result(FutureRecord::<String, String>::to("bookings").payload(&value)).unwrap());
        }
        let account = rng.random_range(0..ACCOUNTS);
        let key = account.to_string();
        let value = format!(r#"{{"account":{account},"owner":"owner {}"}}"#, rng.random_range(0..5));
        let record = FutureRecord::to("accounts").key(&key);
        let record = if rng.random_bool(0.3) { record } else { record.payload(&value) };
        let changed = producer.send(record, Timeout::Never).await;
        for delivery in sent {
            acknowledged += usize::from(delivery.await.unwrap().is_ok());
        }
        changed.map_err(|(error, _)| error).unwrap();
    }
    acknowledged
}
