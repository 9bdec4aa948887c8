//! A source definition with all options resolved.

use std::fmt::Write;

use daybook_text::quoted;

use crate::options::Options;
use crate::selection::list;
use crate::{ColumnName, SqlError, TableName, TableSelection};

/// The longest name of a slot or a publication, in bytes (PostgreSQL's `NAMEDATALEN` less one).
const PG_NAME_BYTES_MAX: usize = 63;
const SECRETS: [&str; 1] = ["connection"];

/// A PostgreSQL database whose changes are captured into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceDefinition {
    pub name: String,
    /// A libpq connection string: a URI or `key=value` pairs.
    pub connection: String,
    /// The environment variable that holds the password, so that it is not stored in the log.
    pub password_env: Option<String>,
    /// Empty: only the outbox.
    pub tables: Vec<TableSelection>,
    /// Columns whose values are masked. Only the presence of a value is captured.
    pub mask: Vec<ColumnName>,
    pub outbox: Option<Outbox>,
    /// The prefix of `pg_logical_emit_message` whose messages are events, written like rows of an outbox.
    pub outbox_messages: Option<String>,
    /// The topic name template, with the placeholders `{source}`, `{schema}` and `{table}`.
    pub topic: String,
    /// The partition count of topics created for the source.
    pub partitions: u32,
    pub publication: String,
    /// Whether the publication is created, updated and dropped with the source.
    pub owns_publication: bool,
    pub slot: String,
    /// The slot outlives a failover of the database (PostgreSQL 17 and later).
    pub failover: bool,
    pub snapshot: SnapshotMode,
    pub snapshot_workers: u32,
    pub snapshot_chunk_rows: u32,
    /// The interval between heartbeats written to the upstream WAL; 0 disables them.
    pub heartbeat_interval_ms: u64,
    /// The size of retained WAL at which the source warns.
    pub wal_retained_warning_bytes: u64,
    /// Whether a tombstone follows each delete, so that compaction can remove the key.
    pub tombstones: bool,
    /// Whether each record includes its schema, like Kafka Connect's JSON converter with `schemas.enable`.
    pub schemas: bool,
    pub skip: SkippedOperations,
    pub paused: bool,
    /// Tables to copy again, with one entry per request.
    pub copied_again: Vec<TableName>,
    options: Options,
}

/// An outbox table and its columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox {
    pub table: TableName,
    pub id: String,
    pub aggregate_type: String,
    pub aggregate_id: String,
    pub event_type: String,
    pub payload: String,
    /// Optional in the table: metadata of the event, a JSON object.
    pub headers: String,
}

/// Whether existing rows are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotMode {
    /// Copy all existing rows before the changes.
    Initial,
    /// Changes only.
    Never,
}

/// Operations that are not captured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SkippedOperations {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

impl SourceDefinition {
    /// Builds a definition from named options, as in the configuration file. Missing options take their defaults.
    pub fn from_options<'a>(name: &str, given: impl IntoIterator<Item = (&'a str, String)>) -> Result<Self, SqlError> {
        let mut options = Options::default();
        for (option, value) in given {
            options.set(option, value)?;
        }
        Self::of(name, options)
    }

    pub(crate) fn of(name: &str, options: Options) -> Result<Self, SqlError> {
        let own_name = pg_name(name);
        let connection = options.text("connection").ok_or_else(|| {
            SqlError::invalid_parameter("a source needs a connection")
                .with_hint("connection = 'postgresql://user@host:5432/database?sslmode=require'")
        })?;
        let outbox = outbox(&options)?;
        let outbox_messages = options.text("outbox_messages").map(str::to_owned);
        let only_outbox = !options.contains("tables") && (outbox.is_some() || outbox_messages.is_some());
        let tables = list(&options.text_or("tables", if only_outbox { "" } else { "*.*" }), TableSelection::read)
            .map_err(|error| option_error("tables", error))?;
        let copied_again = list(&options.text_or("copied_again", ""), TableName::read);
        let mask = list(&options.text_or("mask", ""), ColumnName::read);
        let topic = options.text_or("topic", "{source}.{schema}.{table}");
        if !topic.contains("{table}") {
            return Err(SqlError::invalid_parameter("topic must contain {table}: every table has a topic of its own"));
        }
        let snapshot = match options.text_or("snapshot", "initial").to_ascii_lowercase().as_str() {
            "initial" => SnapshotMode::Initial,
            "never" => SnapshotMode::Never,
            other => {
                return Err(SqlError::invalid_parameter(format!("snapshot must be initial or never, not '{other}'")));
            }
        };
        Ok(Self {
            name: name.to_owned(),
            connection: connection.to_owned(),
            password_env: options.text("password_env").map(str::to_owned),
            tables,
            mask: mask.map_err(|error| option_error("mask", error))?,
            outbox,
            outbox_messages,
            topic,
            partitions: options.number("partitions", 1, 1, 10_000)?,
            publication: options.text_or("publication", &own_name),
            owns_publication: options.text("publication").is_none(),
            slot: slot(options.text_or("slot", &own_name))?,
            failover: options.flag("failover", false)?,
            snapshot,
            snapshot_workers: options.number("snapshot_workers", 2, 1, 64)?,
            snapshot_chunk_rows: options.number("snapshot_chunk_rows", 10_000, 1, 1_000_000)?,
            heartbeat_interval_ms: options.number("heartbeat_interval_ms", 10_000, 0, 86_400_000)?,
            wal_retained_warning_bytes: options.number("wal_retained_warning_bytes", 1 << 30, 0, u64::MAX)?,
            tombstones: options.flag("tombstones", true)?,
            schemas: options.flag("schemas", false)?,
            skip: skipped(&options.text_or("skip", ""))?,
            paused: options.flag("paused", false)?,
            copied_again: copied_again.map_err(|error| option_error("copied_again", error))?,
            options,
        })
    }

    /// The CREATE SOURCE statement, which `SourceStatement::parse` can read back.
    pub fn text(&self) -> String {
        self.written(|_, value| value.to_owned())
    }

    /// The statement for display, with secrets hidden.
    pub fn shown(&self) -> String {
        self.written(shown_option)
    }

    /// Whether the table's rows are captured as records. Outbox rows become events instead.
    pub fn takes(&self, table: &TableName) -> bool {
        self.selection(table).is_some() && self.outbox.as_ref().is_none_or(|outbox| outbox.table != *table)
    }

    /// The most specific selection that matches the table.
    pub fn selection(&self, table: &TableName) -> Option<&TableSelection> {
        let exact = self.tables.iter().find(|selection| selection.name().as_ref() == Some(table));
        exact.or_else(|| self.tables.iter().find(|selection| selection.takes(table)))
    }

    /// The topic of a table's records. Characters that topics can't have become `_`.
    pub fn topic_of(&self, table: &TableName) -> String {
        let topic = self.topic.replace("{source}", &self.name);
        legal_topic(&topic.replace("{schema}", &table.schema).replace("{table}", &table.table))
    }

    /// The topic that describes the source's tables. Stream categories contain no dash, so the name cannot conflict
    /// with an event topic.
    pub fn description_topic(&self) -> String {
        legal_topic(&format!("{}-tables", self.name))
    }

    /// Returns a copy with other tables.
    pub(crate) fn with_tables(&self, tables: &[TableSelection]) -> Result<Self, SqlError> {
        let listed: Vec<_> = tables.iter().map(TableSelection::to_string).collect();
        self.with("tables", Some(listed.join(", ")))
    }

    /// Returns a copy with an option changed, or reset to its default.
    pub(crate) fn with(&self, option: &str, value: Option<String>) -> Result<Self, SqlError> {
        let mut options = self.options.clone();
        match value {
            Some(value) => options.set(option, value)?,
            None => options.remove(option),
        }
        Self::of(&self.name, options)
    }

    fn written(&self, value_of: impl Fn(&str, &str) -> String) -> String {
        let mut text = format!("CREATE SOURCE {} FROM POSTGRES (", quoted(&self.name));
        for (index, (name, value)) in self.options.all().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            let value = value_of(name, value).replace('\'', "''");
            write!(text, "{comma}{name} = '{value}'").expect("a String takes all");
        }
        text.push(')');
        text
    }
}

/// An option's value for display, with secrets hidden.
pub fn shown_option(name: &str, value: &str) -> String {
    if SECRETS.contains(&name) { without_password(value) } else { value.to_owned() }
}

fn legal_topic(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' }).collect()
}

fn option_error(name: &str, error: SqlError) -> SqlError {
    SqlError {
        detail: error.detail,
        hint: error.hint,
        ..SqlError::invalid_parameter(format!("{name}: {}", error.message))
    }
}

fn outbox(options: &Options) -> Result<Option<Outbox>, SqlError> {
    let Some(table) = options.text("outbox") else { return Ok(None) };
    Ok(Some(Outbox {
        table: TableName::parse(table).map_err(|error| option_error("outbox", error))?,
        id: options.text_or("outbox_id", "id"),
        aggregate_type: options.text_or("outbox_aggregate_type", "aggregatetype"),
        aggregate_id: options.text_or("outbox_aggregate_id", "aggregateid"),
        event_type: options.text_or("outbox_type", "type"),
        payload: options.text_or("outbox_payload", "payload"),
        headers: options.text_or("outbox_headers", "headers"),
    }))
}

fn skipped(text: &str) -> Result<SkippedOperations, SqlError> {
    let mut skip = SkippedOperations::default();
    for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        match word.to_ascii_lowercase().as_str() {
            "insert" => skip.insert = true,
            "update" => skip.update = true,
            "delete" => skip.delete = true,
            "truncate" => skip.truncate = true,
            other => {
                let what = format!("skip accepts insert, update, delete and truncate, not '{other}'");
                return Err(SqlError::invalid_parameter(what));
            }
        }
    }
    Ok(skip)
}

/// A slot name may contain only lowercase letters, digits and underscores.
fn slot(name: String) -> Result<String, SqlError> {
    let is_legal = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if name.len() > PG_NAME_BYTES_MAX || !is_legal {
        let what = format!("'{name}' is not a valid slot name");
        let hint = format!("Use at most {PG_NAME_BYTES_MAX} lowercase letters, digits and underscores.");
        return Err(SqlError::invalid_parameter(what).with_hint(hint));
    }
    Ok(name)
}

fn pg_name(source: &str) -> String {
    let legal = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    format!("daybook_{source}").chars().map(legal).take(PG_NAME_BYTES_MAX).collect()
}

/// Replaces the password in a URI or a `password=` pair with asterisks.
fn without_password(connection: &str) -> String {
    const STARS: &str = "****";
    let is_url = connection.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('='));
    let (mut shown, mut rest) = (String::new(), connection);
    while let Some((before, after)) = rest.split_once("password") {
        shown.extend([before, "password"]);
        rest = after;
        if let Some(value) = after.trim_start().strip_prefix('=').map(str::trim_start) {
            shown.extend(["=", STARS]);
            rest = &value[if is_url { value.find('&') } else { end_of_value(value) }.unwrap_or(value.len())..];
        }
    }
    shown.push_str(rest);
    let without_user_password = || {
        let (scheme, rest) = shown.split_once("://")?;
        let (user, rest) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://{}:{STARS}@{rest}", user.split_once(':')?.0))
    };
    without_user_password().unwrap_or(shown)
}

/// In libpq's `key=value` form: the first space that is neither quoted nor escaped.
fn end_of_value(value: &str) -> Option<usize> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    value.find(|c: char| {
        let ends = c.is_whitespace() && !is_quoted && !is_escaped;
        is_quoted ^= c == '\'' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        ends
    })
}
