//! Lets the decoder of a captured table read records that were written before a migration.
//!
//! A record has the names that its columns had at that time, and a header with its *schema version*. For each version,
//! the topic lists the id and the name of each column. Suppose that column 2 was `mail` in version 1, and is `email` in
//! version 2. Before each record, the decoder switches to the paths of its version, so it reads `after.mail` from the
//! old records and `after.email` from the new ones.
//!
//! If a version lacks a column, its rows get the [`MissingValue`] of that column, or NULL.
//!
//! A table is *captured* if a source copies it from PostgreSQL or MySQL. Its records are Debezium change events.
//!
//! This file extends `TableDecoder` (`table.rs`), which decodes the records of a table's topic into Arrow rows and into
//! the changes of keys. It scans the JSON of a record once for the paths in its field `value`, and notes the position
//! of each column in a *slot*. `Debezium` knows which slots belong to `before` and `after`. Both depend on the names of
//! the fields, so they are exchanged together. The origin `Captured(id)` means that a column reads the field with that
//! id in the topic's list.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_format::JsonPath;
use daybook_format::json::{self, Slot, WantedPaths};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{ColumnId, ListedColumn, SchemaHistory, TableVersion, TopicId};

use super::{Enveloped, TableDecoder};
use crate::columns::Cell;
use crate::debezium::Debezium;
use crate::definition::{Column, ColumnOrigin};

/// Where the records of each version have the columns of a captured table.
#[derive(Debug)]
pub(super) struct SchemaVersions {
    shard: ShardClient,
    /// The columns that are read from the value, in the order of their slots.
    columns: Vec<Column>,
    history: Arc<SchemaHistory>,
    /// For each dropped column, the later columns that have taken its name. They are read if a version lacks it.
    successors: BTreeMap<ColumnId, Vec<ColumnId>>,
    /// The version whose paths the decoder has now.
    selected: Option<(TopicId, TableVersion)>,
    /// Whether the table has all columns of that version.
    pub has_all_columns: bool,
    /// The paths of the versions that were selected earlier.
    others: BTreeMap<(TopicId, TableVersion), (WantedPaths, Box<Debezium>)>,
}

/// The value of a column in the records from before it was added.
#[derive(Debug)]
pub(crate) struct MissingValue {
    json: String,
    slot: Slot,
}

impl TableDecoder {
    /// Call it before the first record is decoded.
    pub(crate) fn set_successors(&mut self, successors: BTreeMap<ColumnId, Vec<ColumnId>>) {
        if let Some(versions) = &mut self.schema_versions {
            versions.successors = successors;
        }
    }

    /// The columns that the record of a source omits, by their ids in the topic.
    pub(crate) fn omitted_ids(&mut self, record: &Record, topic: TopicId) -> Vec<ColumnId> {
        let Some(versions) = &mut self.schema_versions else { return Vec::new() };
        if versions.history.topic != topic {
            versions.history = versions.shard.schema_history(topic);
        }
        versions.history.ids_of(record.schema_version(), &omitted_columns(record))
    }

    /// Prepares the decoder for a record of this version.
    pub(super) fn select_version(&mut self, topic: TopicId, version: TableVersion) -> Result<(), SqlError> {
        let (Some(versions), Enveloped::Debezium { debezium, .. }) = (&mut self.schema_versions, &mut self.envelope)
        else {
            return Ok(());
        };
        if versions.selected == Some((topic, version)) {
            return Ok(());
        }

        let mut paths = versions.others.remove(&(topic, version)).map_or_else(|| versions.paths(topic, version), Ok)?;
        std::mem::swap(&mut self.value, &mut paths.0);
        std::mem::swap(debezium, &mut paths.1);
        versions.others.extend(versions.selected.replace((topic, version)).zip(Some(paths)));

        let is_read = |id| versions.columns.iter().any(|column| column.origin == ColumnOrigin::Captured(id));
        let of_version = versions.history.columns(version);
        versions.has_all_columns = of_version.is_some_and(|columns| columns.iter().all(|column| is_read(column.id)));
        Ok(())
    }
}

/// The columns that the record of a source omits, as its header lists them.
pub(crate) fn omitted_columns(record: &Record) -> Vec<ListedColumn> {
    record.omitted().and_then(|listed| serde_json::from_slice(listed).ok()).unwrap_or_default()
}

impl SchemaVersions {
    /// Returns `None` unless one of the columns is captured.
    pub fn of<'c>(columns: impl Iterator<Item = &'c Column> + Clone, shard: &ShardClient) -> Option<Box<Self>> {
        columns.clone().find(|column| matches!(column.origin, ColumnOrigin::Captured(_)))?;
        Some(Box::new(Self {
            shard: shard.clone(),
            columns: columns.cloned().collect(),
            history: Arc::default(),
            successors: BTreeMap::new(),
            selected: None,
            has_all_columns: false,
            others: BTreeMap::new(),
        }))
    }

    fn paths(&mut self, topic: TopicId, version: TableVersion) -> Result<(WantedPaths, Box<Debezium>), SqlError> {
        if self.history.topic != topic || self.history.columns(version).is_none() {
            self.history = self.shard.schema_history(topic);
        }
        if self.history.columns(version).is_none() && version != TableVersion::FIRST {
            let message = format!("a record names the schema version {version}, which its topic does not have");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("if it was copied from another server, declare the table without FROM COLUMN"));
        }

        let paths = Vec::from_iter(self.columns.iter().map(|column| match column.origin {
            // No source has written to the topic, so its records can have only the present names.
            ColumnOrigin::Captured(_) if self.history.is_empty() => vec![JsonPath::field(&column.name)],
            ColumnOrigin::Captured(id) => {
                let mut ids = [id].into_iter().chain(self.successors.get(&id).into_iter().flatten().copied());
                let found = ids.find(|id| self.history.name_in(version, *id).is_some());
                found.into_iter().flat_map(|id| self.history.names_in(version, id)).map(JsonPath::field).collect()
            }
            _ => column.value_paths().to_vec(),
        }));
        let mut wanted = WantedPaths::default();
        let debezium = Debezium::new(&Vec::from_iter(paths.iter().map(Vec::as_slice)), &mut wanted);
        Ok((wanted, Box::new(debezium)))
    }
}

impl MissingValue {
    /// Fails if the column's `MISSING` clause is not JSON.
    pub fn of(column: &Column) -> Result<Option<Self>, SqlError> {
        let Some(json) = column.missing_value.clone() else { return Ok(None) };

        let mut wanted = WantedPaths::default();
        wanted.add(&JsonPath::default(), 0);
        let mut slots = [Slot::default()];
        json::scan(&json, &wanted, &mut slots)
            .map_err(|_| SqlError::syntax(format!("the MISSING value of column \"{}\" is not JSON", column.name)))?;
        Ok(Some(Self { json, slot: slots[0] }))
    }

    pub fn cell(&self) -> Cell<'_> {
        Cell::of(&self.json, self.slot)
    }
}
