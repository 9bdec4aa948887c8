//! Finds the present keys of rows that a sink has set aside (*parked*) before its key got other columns or types.
//!
//! A parked row is stored as the bytes of its key. Other sinks send all rows after such a change, but one with
//! `load = 'false'` must still retry exactly those rows. It stores a description of the key's columns with them.
//!
//! For example, the key `7` of an `int` becomes the `bigint` 7. If the key has gained the column `tenant`, that value is
//! unknown, so the relation is scanned for the rows with the `id` 7.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_types::Lsn;

use crate::history::with_present_columns;
use crate::set::sink_input::{KeyedView, RowKey, RowKeys};
use crate::store::row_codec::{BATCH_ROWS, RowCodec};
use crate::types::columns::{decode_schema, encode_schema, position_of};
use crate::types::error::SnapshotError;

impl KeyedView {
    /// Describes the columns of the key for [`Self::present_keys`].
    pub fn describe_key(&self) -> Result<String, SnapshotError> {
        let shared = &self.view.shared;
        let key = shared.identified_columns().project(self.keys.columns()).map_err(|error| shared.unreadable(error))?;
        Ok(BASE64.encode(encode_schema(&key).map_err(|error| shared.unreadable(error))?))
    }

    /// For each of `keys`, whose columns are `described`, the keys that its rows have now. A list is empty if they are
    /// unknown. The relation must have reached `lsn_min`.
    pub fn present_keys(
        &self,
        described: &str,
        keys: &[RowKey],
        lsn_min: Lsn,
    ) -> Result<Vec<Vec<RowKey>>, SnapshotError> {
        let shared = &self.view.shared;
        let earlier = BASE64.decode(described).ok().and_then(|bytes| decode_schema(&bytes));
        let earlier = earlier.ok_or_else(|| shared.unreadable("the stored columns of a sink's key are malformed"))?;
        let present = shared.identified_columns();
        let is_known = |column: &usize| position_of(&earlier, present.field(*column)).is_some();
        let known = Vec::from_iter((0..present.fields().len()).filter(is_known));

        let rows = converted_keys(keys, [&earlier, &present], &known).map_err(|error| shared.unreadable(error))?;
        let key_of = |keys: &RowKeys, row: &Option<RecordBatch>| keys.of(row.as_ref()?).ok()?.pop();
        if self.keys.columns().iter().all(is_known) {
            return Ok(rows.iter().map(|row| Vec::from_iter(key_of(&self.keys, row))).collect());
        }
        // Without a column of a real key, the other columns would also match rows that were never parked.
        if known.is_empty() || known.len() < earlier.fields().len() && !self.keys.is_multiset() {
            return Ok(vec![Vec::new(); keys.len()]);
        }

        let is_extended = known.iter().all(|column| self.keys.columns().contains(column));
        let by_known = RowKeys::new(self.keys.schema(), known).map_err(|error| shared.unreadable(error))?;
        let mut found = HashMap::from_iter(rows.iter().filter_map(|row| Some((key_of(&by_known, row)?, Vec::new()))));
        self.collect_keys(&by_known, &mut found, lsn_min)?;

        // The deletion of a row that no longer exists has NULL in the new columns of the key.
        let keys_of = |row: &Option<RecordBatch>| match key_of(&by_known, row).map(|key| &found[&key]) {
            Some(keys) if !keys.is_empty() => keys.clone(),
            _ => Vec::from_iter(key_of(&self.keys, row).filter(|_| is_extended)),
        };
        Ok(rows.iter().map(keys_of).collect())
    }

    /// Adds the key of each row to the entry of `found` that has its `other` key.
    fn collect_keys(
        &self,
        other: &RowKeys,
        found: &mut HashMap<RowKey, Vec<RowKey>>,
        lsn_min: Lsn,
    ) -> Result<(), SnapshotError> {
        let unreadable = |error| self.view.shared.unreadable(error);
        for batch in self.view.scan_from(self.latest(lsn_min)?, &[], BATCH_ROWS)?.batches {
            let rows = batch?.rows;
            for (other, key) in
                other.of(&rows).map_err(unreadable)?.iter().zip(self.keys.of(&rows).map_err(unreadable)?)
            {
                found.get_mut(other).into_iter().for_each(|keys| keys.push(key.clone()));
            }
        }
        Ok(())
    }
}

/// Each key as a row with the `present` columns, of which only the `known` ones have values. `None` if a value does not
/// fit its present type.
fn converted_keys(
    keys: &[RowKey],
    [earlier, present]: [&SchemaRef; 2],
    known: &[usize],
) -> Result<Vec<Option<RecordBatch>>, datafusion::arrow::error::ArrowError> {
    let rows = RowCodec::new(Arc::clone(earlier), None)?.decode(keys.iter().map(|key| &**key))?;
    Ok((0..keys.len()).map(|row| with_present_columns(&rows.slice(row, 1), present, known).ok()).collect())
}
