//! The key of a changelog, and the record that each key currently has.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_value::{JsonRows, JsonStyle, Zone};

use super::ChangelogWork;
use super::writer::Writer;
use crate::row_codec::{EncodedChanges, RowCodec};
use crate::runner::RunError;
use crate::step::{cannot_encode, state_failed};

/// The columns of the records' keys.
#[derive(Clone, Debug)]
pub(crate) struct ChangelogKey {
    pub columns: Vec<usize>,
    /// Whether rows with the same key can have different storage keys. They are then found through an index.
    pub needs_index: bool,
}

/// The record of a key.
pub(super) struct LastRow {
    pub key: Bytes,
    /// The greatest, if rows with this key differ.
    pub value: Vec<u8>,
    /// The number of rows with this key; 0 means deleted.
    pub count: i64,
}

impl ChangelogKey {
    /// The `chosen` columns, or else the first `unique` ones, or else the whole row. The result is stored under `stored`.
    pub fn new(
        schema: &Schema,
        mut unique: Vec<Vec<usize>>,
        stored: Option<Vec<usize>>,
        chosen: Option<&[String]>,
    ) -> Result<Self, SqlError> {
        unique.push((0..schema.fields().len()).collect());

        let find = |name: &String| {
            let message = format!("key: the view has no column \"{name}\"");
            schema.index_of(name).map_err(|_| SqlError::new(sqlstate::UNDEFINED_COLUMN, message))
        };
        let columns = match chosen {
            Some(names) => names.iter().map(find).collect::<Result<_, _>>()?,
            None => unique[0].clone(),
        };

        // A primary key is not enforced, so rows can share even a `unique` key.
        let needs_index =
            !stored.iter().chain(unique.last()).any(|key| key.iter().all(|column| columns.contains(column)));
        Ok(Self { columns, needs_index })
    }
}

impl LastRow {
    pub fn tombstone(key: Bytes) -> Self {
        Self { key, value: Vec::new(), count: 0 }
    }
}

impl ChangelogWork<'_> {
    /// The current record of each key that occurs in `changes`.
    pub(super) fn last_rows(
        &self,
        key: &ChangelogKey,
        writer: &Writer,
        changes: &EncodedChanges,
    ) -> Result<Vec<LastRow>, RunError> {
        if changes.batch.is_empty() {
            return Ok(Vec::new());
        }
        let json = |rows: &RecordBatch, columns: &[usize]| {
            JsonRows::new(rows, columns, JsonStyle::Changelog).map_err(cannot_encode)
        };

        let (changed, mut records) = (json(&changes.batch.rows, &key.columns)?, BTreeMap::new());
        for index in 0..changes.batch.len() {
            let key = Bytes::from(changed.object(index).map_err(cannot_encode)?);
            records.insert(key.clone(), LastRow::tombstone(key));
        }

        let current = self.current_rows(key, changes)?;
        let rows = self.codec.decode(current.iter().map(|(row, _)| &**row)).map_err(cannot_encode)?;
        let style = self.runner.definition.format.map_or(JsonStyle::Changelog, |_| JsonStyle::Postgres(Zone::UTC));
        let values = JsonRows::new(&rows, &Vec::from_iter(0..rows.num_columns()), style).map_err(cannot_encode)?;
        let keys = json(&rows, &key.columns)?;
        for (index, (_, count)) in current.iter().enumerate() {
            if let Some(record) = records.get_mut(keys.object(index).map_err(cannot_encode)?.as_bytes()) {
                let value = writer.encode(values.object(index).map_err(cannot_encode)?)?;
                record.value = value.max(std::mem::take(&mut record.value));
                record.count += count;
            }
        }
        Ok(records.into_values().collect())
    }

    /// At least the rows of the result whose keys occur in `changes`.
    fn current_rows(&self, key: &ChangelogKey, changes: &EncodedChanges) -> Result<crate::result::Rows, RunError> {
        let kept = self.runner.shared.kept.read();
        let kept = kept.as_ref().expect("the view is open while it is followed");
        let encoded = if key.needs_index {
            let codec = RowCodec::new(Arc::clone(self.codec.schema()), Some(key.columns.clone()));
            Arc::new(codec.and_then(|codec| codec.encode(&changes.batch.rows)).map_err(cannot_encode)?)
        } else {
            Arc::clone(&changes.rows)
        };

        let mut rows = Vec::new();
        for place in (0..changes.batch.len()).map(|index| encoded.place(index)).collect::<HashSet<_>>() {
            if key.needs_index {
                rows.extend(kept.indexes.rows(&kept.result, &key.columns, &place)?.ok_or_else(too_many_rows)?);
            } else {
                rows.extend_from_slice(&kept.result.get(&place).map_err(state_failed)?);
            }
        }
        Ok(rows)
    }
}

fn too_many_rows() -> RunError {
    RunError::Stalled(
        "too many rows have the same changelog key; choose columns that identify a row with ALTER MATERIALIZED VIEW … \
         SET (key = '…')"
            .to_owned(),
    )
}
