//! The fixture for the tests of the source against a real PostgreSQL. It takes the place of the log, and consumes the
//! *steps*, in which the source emits its records and its position. Stored steps survive a restart, and the others are
//! captured again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use daybook_connector_statements::source::{DatabaseSource, SourceStatus, TableStop};
use daybook_database::{Changes, Destination, Mark, Operation, OutboxEvent, Record, RowTemplate};
use daybook_postgres::source::{Capture, CaptureError};
use daybook_test_harness::postgres::Postgres;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

/// Much longer than any step, so that only a missing step causes a timeout.
const WAIT_MAX: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_secs(1);

pub async fn connect(postgres: &Postgres) -> Client {
    let (client, connection) = tokio_postgres::connect(&postgres.connection(), NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

pub struct CaptureConsumer {
    source: DatabaseSource,
    capture: Option<Capture>,
    pub status: watch::Receiver<SourceStatus>,
    status_out: watch::Sender<SourceStatus>,
    progress: Bytes,
    /// The records of an unfinished transaction.
    open: Vec<Record>,
    /// The records of the second copies.
    copied: Vec<Record>,
    pub records: Vec<Record>,
    pub events: Vec<OutboxEvent>,
    /// Allows duplicate rows, and changes to rows that have not been copied yet.
    pub repeats: bool,
}

impl CaptureConsumer {
    /// `options` are those of `CREATE SOURCE`, in addition to a short heartbeat interval.
    pub fn new(postgres: &Postgres, options: &[(&str, &str)]) -> Self {
        let ours = [("connection", postgres.connection()), ("heartbeat_interval_ms", "100".to_owned())];
        let options = options.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let source = DatabaseSource::from_options(
            "shop",
            ours.into_iter().chain(options),
            &[daybook_postgres::source::KIND.source],
        )
        .unwrap();
        let (status_out, status) = watch::channel(SourceStatus::default());
        let open = Vec::new();
        let records = Vec::new();
        let events = Vec::new();
        let progress = Bytes::new();
        Self {
            source,
            capture: None,
            copied: Vec::new(),
            status,
            status_out,
            progress,
            open,
            records,
            events,
            repeats: false,
        }
    }

    /// Resumes from the stored progress, as after a crash.
    pub fn restart(&mut self) {
        self.capture = None;
        self.open.clear();
    }

    pub fn source(&self) -> &DatabaseSource {
        &self.source
    }

    /// Resumes with other options, as after `ALTER SOURCE`.
    pub fn alter(&mut self, source: DatabaseSource) {
        self.restart();
        self.source = source;
    }

    pub async fn step(&mut self) -> Result<Mark, CaptureError> {
        if self.capture.is_none() {
            self.capture = Some(Capture::open(&self.source, &self.progress, self.status_out.clone(), None)?);
        }
        let capture = self.capture.as_mut().unwrap();
        let step = timeout(WAIT_MAX, capture.next()).await.expect("a step comes")?;
        let keeper = capture.keeper();
        for record in step.records {
            let compared = step.comparisons.iter().find(|table| *table.topic == *record.topic);
            match record.destination {
                Destination::NewCopy => self.copied.retain(|other| other.topic != record.topic),
                Destination::Copy | Destination::Both => self.copied.push(record.clone()),
                Destination::Topic => {}
            }
            if !record.destination.reaches_topic() || compared.is_some_and(|table| table.reason.holds_changes()) {
                continue;
            }

            let mut before = self.records.iter().chain(&self.open);
            if !record.is_beginning || before.any(|other| other.topic == record.topic) {
                self.open.push(record);
            }
        }
        self.events.extend(step.events);
        if !step.is_open {
            self.records.append(&mut self.open);
            for table in &step.comparisons {
                table.template.iter().for_each(|template| self.publish_difference(&table.topic, template));
            }
            let kept = if step.progress.starts_with(b"\n") { &self.progress[..] } else { &[] };
            self.progress = [kept, &step.progress[..]].concat().into();
            keeper.kept(step.mark);
        }
        Ok(step.mark)
    }

    /// For a table with a key.
    fn publish_difference(&mut self, topic: &str, template: &RowTemplate) {
        let stored = self.rows(topic);
        let copied = replay(&self.copied, topic, false);
        for key in stored.keys().filter(|key| !copied.contains_key(*key)) {
            self.records.push(template.record(Operation::Delete, Some(key.as_bytes()), &[]));
        }
        for (key, row) in copied.iter().filter(|(key, row)| stored.get(*key) != Some(*row)) {
            self.records.push(template.record(Operation::Read, Some(key.as_bytes()), row.to_string().as_bytes()));
        }
    }

    /// Runs until the capture fails and returns the error.
    pub async fn failure(&mut self) -> CaptureError {
        loop {
            if let Err(error) = self.step().await {
                return error;
            }
        }
    }

    /// Runs until a table has stopped, and returns why.
    pub async fn stop(&mut self) -> TableStop {
        loop {
            self.step().await.unwrap();
            if let Some((_, stop)) = self.status.borrow().stopped_tables().next() {
                return stop.clone();
            }
        }
    }

    /// Lets a new capture check its tables, whether or not it produces a step.
    pub async fn look(&mut self) {
        self.restart();
        // Cancelling the call makes the capture unusable.
        let _ = timeout(LOOK, self.step()).await;
        self.restart();
    }

    /// Runs until all currently committed changes are captured and all rows are copied.
    pub async fn catch_up(&mut self, client: &Client) {
        let target = wal_lsn(client).await;
        while !self.has_come_to(target) {
            self.step().await.unwrap();
        }
    }

    /// All transactions committed before this position are captured.
    pub fn lsn(&self) -> u64 {
        self.progress_parts().last().and_then(|progress| progress["lsn"].as_u64()).unwrap_or_default()
    }

    fn has_come_to(&self, lsn: u64) -> bool {
        let tables = self.progress_parts().filter_map(|progress| progress["tables"].as_object().cloned());
        self.lsn() >= lsn && BTreeMap::from_iter(tables.flatten()).values().all(|table| table.get("r").is_none())
    }

    /// The whole progress, followed by its additions.
    fn progress_parts(&self) -> impl Iterator<Item = Value> {
        serde_json::Deserializer::from_slice(&self.progress).into_iter::<Value>().map_while(Result::ok)
    }

    /// Reconstructs a table's rows from the records of a topic, by key. Each change must be consistent with the
    /// existing rows.
    pub fn rows(&self, topic: &str) -> BTreeMap<String, Value> {
        replay(&self.records, topic, self.repeats)
    }
}

fn replay(records: &[Record], topic: &str, repeats: bool) -> BTreeMap<String, Value> {
    let mut rows = BTreeMap::new();
    for record in records.iter().filter(|record| &*record.topic == topic) {
        let Some(value) = &record.value else { continue };
        let change: Value = serde_json::from_slice(value).unwrap();
        let key = || String::from_utf8(record.key.clone().expect("the table has a key").to_vec()).unwrap();
        match change["op"].as_str().unwrap() {
            op @ ("r" | "c") => {
                let before = rows.insert(key(), change["after"].clone());
                assert!(before.is_none() || (repeats && op == "r"), "there twice: {change}");
            }
            "u" | "d" if repeats && !rows.contains_key(&key()) => {}
            "u" => {
                let row = rows.get_mut(&key()).unwrap_or_else(|| panic!("changed before it was there: {change}"));
                for (column, value) in change["after"].as_object().unwrap() {
                    row[column] = value.clone();
                }
            }
            "d" => assert!(rows.remove(&key()).is_some(), "deleted without having been there: {change}"),
            "t" => rows.clear(),
            other => panic!("unknown operation {other}"),
        }
    }
    rows
}

/// The major version of PostgreSQL, as 17.
pub async fn version(client: &Client) -> u32 {
    let row = client.query_one("SELECT current_setting('server_version_num')::int / 10000", &[]).await.unwrap();
    row.get::<_, i32>(0).unsigned_abs()
}

/// The end of the database's log.
pub async fn wal_lsn(client: &Client) -> u64 {
    let row = client.query_one("SELECT (pg_current_wal_lsn() - '0/0'::pg_lsn)::text", &[]).await.unwrap();
    row.get::<_, String>(0).parse().unwrap()
}

/// A table's rows as PostgreSQL has them, in the form of [`CaptureConsumer::rows`]; every column must be a number, a boolean or a text.
pub async fn rows_of(client: &Client, table: &str, key: &[&str]) -> BTreeMap<String, Value> {
    let rows = client.query(&format!("SELECT to_jsonb(t)::text FROM {table} t"), &[]).await.unwrap();
    let row = |row: &tokio_postgres::Row| {
        let row: Value = serde_json::from_str(row.get(0)).unwrap();
        let fields: Vec<_> = key.iter().map(|name| format!("{}:{}", Value::from(*name), row[name])).collect();
        (format!("{{{}}}", fields.join(",")), row)
    };
    rows.iter().map(row).collect()
}
