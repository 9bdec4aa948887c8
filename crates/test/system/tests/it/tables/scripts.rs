//! The sqllogictest scripts in `slt/`, each against a server of its own.
//!
//! Two statements in them are not SQL, since rows come from topics: `TOPIC name partitions` makes a topic, and `PRODUCE topic`
//! writes the records that follow, one per line: key, a tab or two spaces, value. `-` is a null key and `null` is a
//! null value.
//!
//! The scripts must give the same answers without the column cache, with tiny chunks, with an index on every column, and with
//! those indexes but without the fast path.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use daybook_test_harness::Launch;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType, Runner};
use tokio::time::timeout;

use crate::tables::database::{Database, Line};

/// For a whole script; the longest takes a second or two.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The scripts that list indexes.
const NOT_INDEXED: [&str; 1] = ["catalog.slt"];

struct Connection(Database, Mode);

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Plain,
    TinyChunks,
    Indexes,
    WithoutFastPath,
}

#[derive(Debug, thiserror::Error)]
enum ScriptError {
    #[error("{}", describe(.0))]
    Sql(#[from] tokio_postgres::Error),
    #[error("no statement of scripts: {0}")]
    Statement(String),
}

/// SQLSTATE, message and hint: scripts name what they expect of them.
fn describe(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(error) => {
            let hint = error.hint().map(|hint| format!(" HINT: {hint}")).unwrap_or_default();
            format!("{}: {}{hint}", error.code().code(), error.message())
        }
        None => error.to_string(),
    }
}

#[async_trait]
impl AsyncDB for Connection {
    type Error = ScriptError;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, ScriptError> {
        if let Some(rest) = sql.strip_prefix("TOPIC ") {
            let (name, partitions) = rest.split_once(' ').ok_or_else(|| ScriptError::Statement(sql.to_owned()))?;
            let partitions = partitions.trim().parse().map_err(|_| ScriptError::Statement(sql.to_owned()))?;
            self.0.create_topic(name, partitions).await;
            return Ok(DBOutput::StatementComplete(0));
        }
        if let Some(rest) = sql.strip_prefix("PRODUCE ") {
            let (topic, records) = rest.split_once('\n').ok_or_else(|| ScriptError::Statement(sql.to_owned()))?;
            let lines: Result<Vec<Line>, ScriptError> = records.lines().map(line).collect();
            self.0.produce(topic.trim(), &lines?).await;
            return Ok(DBOutput::StatementComplete(0));
        }
        // A script can reset its settings, or be in a failed transaction.
        if self.1 == Mode::WithoutFastPath && sql.starts_with("SELECT") {
            let _ = self.0.client.batch_execute("SET daybook.fast_path = off").await;
        }
        let messages = self.0.client.simple_query(sql).await?;
        if self.1.has_indexes() {
            self.index_created(sql).await;
        }

        let mut rows = Vec::new();
        let mut columns = None;
        for message in messages {
            match message {
                tokio_postgres::SimpleQueryMessage::RowDescription(described) => columns = Some(described.len()),
                tokio_postgres::SimpleQueryMessage::Row(row) => {
                    columns = Some(row.len());
                    rows.push((0..row.len()).map(|column| shown(row.get(column))).collect());
                }
                _ => {}
            }
        }
        Ok(match columns {
            Some(count) => DBOutput::Rows { types: vec![DefaultColumnType::Any; count], rows },
            None => DBOutput::StatementComplete(0),
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "daybook"
    }

    async fn sleep(duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

impl Mode {
    fn has_indexes(self) -> bool {
        matches!(self, Self::Indexes | Self::WithoutFastPath)
    }
}

impl Connection {
    /// Some types and relations cannot be indexed, so errors are ignored.
    async fn index_created(&self, sql: &str) {
        let rest = sql.strip_prefix("CREATE TABLE ").or_else(|| sql.strip_prefix("CREATE MATERIALIZED VIEW "));
        let Some(name) = rest.and_then(|rest| rest.split_whitespace().next()) else { return };
        let Ok(all) = self.0.client.prepare(&format!("SELECT * FROM {name}")).await else { return };

        for column in all.columns() {
            let _ = self.0.client.batch_execute(&format!("CREATE INDEX ON {name} (\"{}\")", column.name())).await;
        }
    }
}

fn shown(value: Option<&str>) -> String {
    match value {
        None => "NULL".to_owned(),
        Some("") => "(empty)".to_owned(),
        Some(text) => text.to_owned(),
    }
}

fn line(text: &str) -> Result<Line, ScriptError> {
    let (key, value) = text
        .split_once('\t')
        .or_else(|| text.split_once("  "))
        .ok_or_else(|| ScriptError::Statement(format!("key, two spaces, value: {text}")))?;
    let value = value.trim();
    Ok(Line {
        key: (key != "-").then(|| key.to_owned()),
        value: (value != "null").then(|| value.to_owned()),
        partition: None,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_hold() {
    run_scripts(Mode::Plain).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_hold_with_tiny_chunks() {
    run_scripts(Mode::TinyChunks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_hold_with_indexes() {
    run_scripts(Mode::Indexes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_hold_without_the_fast_path() {
    run_scripts(Mode::WithoutFastPath).await;
}

async fn run_scripts(mode: Mode) {
    let only = std::env::var("DAYBOOK_SLT").ok();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("slt");
    let mut scripts: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    let mut failures = Vec::new();
    for script in scripts {
        if only.as_ref().is_some_and(|only| !script.to_string_lossy().contains(only.as_str())) {
            continue;
        }
        if mode.has_indexes() && NOT_INDEXED.iter().any(|name| script.ends_with(name)) {
            continue;
        }

        let data = tempfile::tempdir().unwrap();
        let (key, value) = match mode {
            Mode::TinyChunks => ("sql.column_cache_test_rows", "2"),
            Mode::Plain | Mode::Indexes | Mode::WithoutFastPath => ("sql.column_cache_bytes_max", "0"),
        };
        let server = Launch::on(data.path()).set(key, value).start().unwrap();
        let server = &server;
        let mut runner = Runner::new(move || async move { Ok(Connection(Database::connect(server).await, mode)) });
        let ran = timeout(TEST_TIMEOUT, runner.run_file_async(&script)).await;
        match ran {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failures.push(format!("{}", error.display(false))),
            Err(_) => failures.push(format!("{} did not end in {TEST_TIMEOUT:?}", script.display())),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
