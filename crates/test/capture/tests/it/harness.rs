//! SQL access to PostgreSQL and Daybook.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_test_postgres::Postgres;
use daybook_test_server::Server;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::Value;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// How long a source may need to catch up on a busy machine.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(120);

pub async fn upstream(postgres: &Postgres) -> Client {
    connect(&postgres.connection()).await.unwrap()
}

pub async fn daybook(server: &Server) -> Client {
    let (host, port) = server.sql().rsplit_once(':').unwrap();
    connect(&format!("host={host} port={port} user=test dbname=daybook")).await.unwrap()
}

async fn connect(to: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(to, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// The rows of a query, each as its values with `|` between.
pub async fn rows(client: &Client, sql: &str) -> Vec<String> {
    let messages = client.simple_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|column| row.get(column).unwrap_or("NULL")).collect::<Vec<_>>().join("|"))
        }
        _ => None,
    };
    messages.into_iter().filter_map(row).collect()
}

/// Reconstructs rows from a topic's records, in the format of [`rows`], sorted by the numeric first column.
pub fn rows_from_records(bootstrap: &str, topic: &str, columns: &[&str]) -> Vec<String> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "told").set("enable.partition.eof", "true");
    // The answer to a commit would end a poll as if there were no message.
    config.set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().unwrap();
    let mut assigned = TopicPartitionList::new();
    assigned.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
    consumer.assign(&assigned).unwrap();
    let mut rows = BTreeMap::new();
    loop {
        let message = match consumer.poll(TEST_TIMEOUT).expect("the end comes") {
            Ok(message) => message,
            Err(KafkaError::PartitionEOF(_)) => break,
            Err(error) => panic!("{topic}: {error}"),
        };
        let Some(value) = message.payload() else { continue };
        let change: Value = serde_json::from_slice(value).unwrap();
        if change["op"] == "t" {
            rows.clear();
            continue;
        }
        let row = if change["op"] == "d" { &change["before"] } else { &change["after"] };
        let key = row[columns[0]].as_i64().unwrap();
        if change["op"] == "d" {
            rows.remove(&key);
            continue;
        }
        let cell = |column: &&str| match &row[*column] {
            Value::Null => "NULL".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        rows.insert(key, columns.iter().map(cell).collect::<Vec<_>>().join("|"));
    }
    rows.into_values().collect()
}

pub fn create_source(postgres: &Postgres, options: &str) -> String {
    format!(
        "CREATE SOURCE shop FROM POSTGRES (connection = '{}', heartbeat_interval_ms = 200{options})",
        postgres.connection()
    )
}

/// Waits until the source has captured everything committed upstream so far.
pub async fn catch_up(upstream: &Client, daybook: &Client) {
    let target = rows(upstream, "SELECT pg_current_wal_lsn()").await.remove(0);
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        let status = rows(daybook, "SELECT state, upstream_lsn, reason FROM daybook.sources").await.remove(0);
        let mut parts = status.split('|');
        let (state, lsn) = (parts.next().unwrap(), parts.next().unwrap());
        if state == "streaming" && number(lsn) >= number(&target) {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "the source has not come to {target}: {status}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn number(lsn: &str) -> u64 {
    let (high, low) = lsn.split_once('/').unwrap();
    u64::from_str_radix(high, 16).unwrap() << 32 | u64::from_str_radix(low, 16).unwrap()
}
