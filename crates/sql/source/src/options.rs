//! The options of a source: their names, and how their values are read.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::SqlError;

/// All option names for `CREATE SOURCE` and the configuration file.
pub(crate) const NAMES: &[&str] = &[
    "connection",
    "password_env",
    "tables",
    "mask",
    "outbox",
    "outbox_id",
    "outbox_aggregate_type",
    "outbox_aggregate_id",
    "outbox_type",
    "outbox_payload",
    "outbox_headers",
    "outbox_messages",
    "topic",
    "partitions",
    "publication",
    "slot",
    "failover",
    "snapshot",
    "snapshot_workers",
    "snapshot_chunk_rows",
    "heartbeat_interval_ms",
    "wal_retained_warning_bytes",
    "tombstones",
    "schemas",
    "skip",
    "paused",
    "copied_again",
];

/// Options as they were written, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options(BTreeMap<String, String>);

impl Options {
    pub fn set(&mut self, name: &str, value: String) -> Result<(), SqlError> {
        if !NAMES.contains(&name) {
            let error = SqlError::invalid_parameter(format!("a source has no option {name}"));
            return Err(error.with_hint(format!("The options are {}.", NAMES.join(", "))));
        }
        self.0.insert(name.to_owned(), value);
        Ok(())
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn text_or(&self, name: &str, default: &str) -> String {
        self.text(name).unwrap_or(default).to_owned()
    }

    pub fn flag(&self, name: &str, default: bool) -> Result<bool, SqlError> {
        match self.text(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "on" | "yes" | "1") => Ok(true),
            Some("false" | "off" | "no" | "0") => Ok(false),
            Some(other) => Err(SqlError::invalid_parameter(format!("{name} must be true or false, not '{other}'"))),
        }
    }

    pub fn number<T: FromStr + PartialOrd + std::fmt::Display>(
        &self,
        name: &str,
        default: T,
        least: T,
        most: T,
    ) -> Result<T, SqlError> {
        let Some(text) = self.text(name) else { return Ok(default) };
        match text.parse::<T>() {
            Ok(number) if number >= least && number <= most => Ok(number),
            _ => Err(SqlError::invalid_parameter(format!(
                "{name} must be an integer from {least} to {most}, not '{text}'"
            ))),
        }
    }
}
