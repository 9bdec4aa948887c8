//! Checks that a migration changes none of the rows of a stored table, so that the table need not be written again.
//!
//! After `ADD COLUMN coupon text`, an old row is assumed to have NULL there. That is wrong if a producer has already
//! written the field `coupon`. In general, a record can give another row only if it has a field that no column has
//! read, or a value that did not fit. The table lists the keys of such records. [`LastRecords::keeps_rows`] decodes
//! only these with the new columns, and compares the result with the stored rows. If a source or SQL writes the table,
//! there are usually none.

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
        // Rejected records are the invalid ones that are still the last of their keys. Their rows are *unfit*: they
        // have a placeholder for each value that does not fit.
        let has_rejected = self.omitted.rejected.count() > 0;
        if !changes.adds_columns() && !has_rejected {
            return Ok(true);
        }
        // The table describes each unfit row by its values, so that only the queries which need that row fail. A
        // description forgets the value of a column whose type has changed, and would then match valid rows too.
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
        let decoded = self.rows_of(current, None)?;
        for (position, outcome) in positions.into_iter().zip(&decoded.outcomes) {
            if !self.omitted.rejected.agrees_with(position, outcome)? {
                return Ok(false);
            }
        }
        if decoded.rows.num_rows() != stored.len() {
            return Ok(false);
        }

        let format = &self.packing.present.format;
        let rows = format.encode(decoded.rows.columns(), stored.len()).map_err(DataflowError::from)?;
        Ok(stored.iter().enumerate().all(|(at, stored)| *format.without_dropped(stored) == *rows.row(at)))
    }
}
