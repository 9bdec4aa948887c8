//! A server with a SQL connection and a Kafka producer.

use std::time::Duration;

use daybook_test_harness::Server;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::producer::{FutureProducer, FutureRecord};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Database {
    pub client: Client,
    pub kafka: String,
    producer: FutureProducer,
}

/// One record to write; no value is a tombstone.
pub struct Line {
    pub key: Option<String>,
    pub value: Option<String>,
    pub partition: Option<i32>,
}

impl Database {
    pub async fn connect(server: &Server) -> Self {
        Self::connect_as(server, "user=daybook").await
    }

    /// `credentials` are part of a PostgreSQL connection string. The producer does not sign in.
    pub async fn connect_as(server: &Server, credentials: &str) -> Self {
        Self::try_connect_as(server, credentials).await.unwrap()
    }

    pub async fn try_connect_as(server: &Server, credentials: &str) -> Result<Self, tokio_postgres::Error> {
        let kafka = server.kafka().to_owned();
        let (host, port) = server.sql().rsplit_once(':').unwrap();
        let config = format!("host={host} port={port} {credentials} dbname=daybook");
        let (client, connection) = tokio_postgres::connect(&config, NoTls).await?;
        tokio::spawn(connection);

        let producer = ClientConfig::new()
            .set("bootstrap.servers", &kafka)
            .set("linger.ms", "0")
            .set("partitioner", "murmur2_random")
            .create()
            .unwrap();
        Ok(Self { client, kafka, producer })
    }

    pub async fn create_topic(&self, name: &str, partitions: i32) {
        let admin: AdminClient<DefaultClientContext> =
            ClientConfig::new().set("bootstrap.servers", &self.kafka).create().unwrap();
        let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        for result in admin.create_topics([&topic], &AdminOptions::new()).await.unwrap() {
            result.unwrap();
        }
    }

    /// Writes all, in this order, and waits until all is acknowledged.
    pub async fn produce(&self, topic: &str, lines: &[Line]) {
        let sent: Vec<_> = lines
            .iter()
            .map(|line| {
                let mut record = FutureRecord::<String, String>::to(topic);
                record.key = line.key.as_ref();
                record.payload = line.value.as_ref();
                record.partition = line.partition;
                self.producer.send_result(record).map_err(|(error, _)| error).unwrap()
            })
            .collect();
        for delivery in sent {
            tokio::time::timeout(TEST_TIMEOUT, delivery).await.unwrap().unwrap().map_err(|(error, _)| error).unwrap();
        }
    }

    /// Rows as text; NULL is `None`.
    pub async fn rows(&self, sql: &str) -> Result<Vec<Vec<Option<String>>>, tokio_postgres::Error> {
        let messages = self.client.simple_query(sql).await?;
        let row = |message: SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect())
            }
            _ => None,
        };
        Ok(messages.into_iter().filter_map(row).collect())
    }
}
