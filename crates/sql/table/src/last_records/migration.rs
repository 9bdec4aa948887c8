//! Checks that a migration changes none of the rows of a stored table, so that the table need not be written again.
//!
//! After `ADD COLUMN coupon text`, an old row is assumed to have NULL there. That is wrong if a producer has already
//! written the field `coupon`. In general, a record can give another row only if it has a field that no column has
//! read, or a value that did not fit. The table lists the keys of such records. [`LastRecords::keeps_rows`] decodes
//! only these with the new columns, and compares the result with the stored rows. If a source or SQL writes the table,
//! there are usually none.
//!
//! A *stored table* is a table with a key whose rows are kept on disk. After `ALTER TABLE`, it opens its stored data
//! with the new columns, and then calls this check. If the check fails, all rows are computed again from the stored
//! records.
//!
//! This file extends `LastRecords` (`last_records.rs`), which keeps the last record of each key of a table, and
//! computes how new records change the rows. The methods use these parts of it:
//!
//! - `packing` converts between records and their *packed* form, in which each value that the row has too is replaced
//!   by a reference to its column. `packing.present` has the new columns and their row format, and `packing.unread` is
//!   the list of keys that is described above.
//! - `omitted.rejected` lists the invalid records that are still the last ones of their keys, by partition and offset.
//!   The row of such a record is *unfit*: it has a placeholder for each value that does not fit its column.
//! - A `KeyVersions` has the last record or deletion of one key in each partition. The last of these versions
//!   determines the row.

use daybook_dataflow::DataflowError;

use super::reading::KeyVersions;
use super::{LastRecords, PART_KEYS_MAX};
use crate::column_changes::ColumnChanges;
use crate::error::RelationError;

impl LastRecords {
    /// Whether the stored rows, which were made before `changes`, are those of the present columns. It changes nothing,
    /// and returns false as soon as `is_stopping` returns true.
    pub fn keeps_rows(
        &mut self,
        changes: &ColumnChanges,
        is_stopping: &dyn Fn() -> bool,
    ) -> Result<bool, RelationError> {
        // Without a new column, no unread field becomes visible. Without an invalid record, no value begins to fit a
        // wider type. If neither exists, no row can change.
        let has_rejected = self.omitted.rejected.count() > 0;
        if !changes.adds_columns() && !has_rejected {
            return Ok(true);
        }
        // Each entry in `omitted.rejected` also stores the values of its unfit row, such as `shop = 7`, so that a query
        // of another shop need not fail. Such a value is tagged with the type of its column, and is ignored once that
        // type has changed. The entry would then make the queries of valid rows fail too, so it must be computed again.
        if changes.widens_columns && has_rejected {
            return Ok(false);
        }

        let mut keys = self.packing.unread.keys();
        while let Some(part) = self.next_keys(&mut keys, PART_KEYS_MAX)? {
            if is_stopping() || !self.gives_stored_rows(part)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether any key has had an undeclared field or an invalid value since the records were opened. If not,
    /// [`Self::keeps_rows`] holds for all changes of columns.
    pub fn has_had_unread_values(&self) -> bool {
        self.packing.unread.has_had_keys
    }

    /// Decodes the records of these keys with the present columns. Returns whether that gives the stored rows, and the
    /// same invalid values. A stored record lacks the values that its row has, so it is first unpacked.
    fn gives_stored_rows(&mut self, mut part: Vec<KeyVersions>) -> Result<bool, RelationError> {
        let stored = Vec::from_iter(part.iter().filter_map(KeyVersions::row));
        self.unpack(&mut part)?;

        let current = Vec::from_iter(
            part.iter_mut().filter_map(|found| Some((&*found.key, found.versions.last_mut()?.1.as_mut()?))),
        );
        let positions = Vec::from_iter(current.iter().map(|(_, records)| records.position()));
        // `None` says that no record is decoded yet. The result has one outcome for each key, which says whether its
        // row exists and which of its columns are unfit.
        let decoded = self.rows_of(current, None)?;
        for (position, outcome) in positions.into_iter().zip(&decoded.outcomes) {
            if !self.omitted.rejected.agrees_with(position, outcome)? {
                return Ok(false);
            }
        }
        if decoded.rows.num_rows() != stored.len() {
            return Ok(false);
        }

        // A stored row can still have the values of dropped columns, which must not count as a difference.
        let format = &self.packing.present.format;
        let rows = format.encode(decoded.rows.columns(), stored.len()).map_err(DataflowError::from)?;
        Ok(stored.iter().enumerate().all(|(at, stored)| *format.without_dropped(stored) == *rows.row(at)))
    }
}
