//! Finds the rows that a sink must *park* (set aside and report) instead of sending them, because they would be wrong.
//!
//! If a value does not fit its column, a table keeps the row with a placeholder such as NULL. Such a row is *unfit*,
//! and must not reach the target of the sink. A view computes with the placeholders, so the result rows that they
//! affect can be wrong or missing. The same holds if the query of the view or of an input raises an error for a row.
//!
//! The relation describes its wrong rows by *periods*, such as "the rows with `shop = 7`, from LSN 100 until LSN 120".
//! If the key of the sink is `shop`, `unfit_rows` parks that key in a batch at LSN 110. When the sink passes LSN 120,
//! `unfit_keys` returns the key again, so that its correct row is sent. If a period of a view does not give the whole
//! key, the sink cannot know what to park, and `check_failure` stops it.
//!
//! The methods belong to `KeyedView`, through which a sink reads the changed keys of a table or view, and their rows
//! (`KeyRows`).

use std::collections::BTreeMap;

use datafusion::arrow::array::{Array, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::AffectedRows;
use daybook_table::unfit_remedy;
use daybook_types::Lsn;
use hashbrown::HashSet;

use super::keyed_view::{KeyRows, KeyedView};
use super::keys::{RowKey, RowKeys, batch_of};
use crate::types::error::SnapshotError;

/// The reason of a view can quote values that the user of the sink may not read.
const OF_VIEW: &str = "the row depends on a value that does not fit its column, or on a failing row; daybook.errors and \
                       daybook.table_errors have the reason";

impl KeyedView {
    /// The indexes of the `found` rows that no target may get, each with the reason. They were read at `at`.
    pub fn unfit_rows(&self, at: Lsn, found: &KeyRows) -> Result<BTreeMap<usize, String>, SnapshotError> {
        let rows =
            if self.view.is_table() { self.with_placeholders(at, found) } else { self.affected(at, &found.rows) };
        rows.map_err(|error| self.view.shared.unreadable(error))
    }

    /// Fails if the view has failing rows at `lsn`, unless the sink can park the rows that they affect.
    pub fn check_failure(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        let shared = &self.view.shared;
        // A table lacks a row whose key is unknown, so no key can be parked for it.
        let mut unfit = shared.unfit_periods(lsn..=lsn, false, None).into_iter();
        if let Some((_, period)) = unfit.find(|(column, period)| column.is_none() && period.rows.values().count() == 0)
        {
            return Err(period.error(shared));
        }

        let Err(error) = shared.check_failure(lsn) else { return Ok(()) };
        if self.is_changelog() {
            // A changelog parks nothing. This error makes it wait for a later LSN, at which the rows may be corrected.
            return Err(shared.refusal(lsn.next()));
        }

        let periods = shared.failure_periods(lsn..=lsn, false, None);
        let knows_keys = periods.iter().all(|period| period.rows.key(self.keys.columns()).is_some());
        if knows_keys { Ok(()) } else { Err(error) }
    }

    /// The keys that have become unfit or fit after `after` and up to `lsn`. Their rows need not have changed: a value can
    /// be corrected to NULL, for example. With `includes_earlier`, it also returns those that were unfit all the time.
    pub(super) fn unfit_keys(&self, after: Lsn, lsn: Lsn, includes_earlier: bool) -> Result<Vec<RowKey>, ArrowError> {
        let mut periods = self.view.shared.failure_periods(after..=lsn, !includes_earlier, None);
        periods.retain(|period| match period.lsns.contains(&lsn) {
            true => includes_earlier || !period.lsns.contains(&after),
            false => period.lsns.contains(&after),
        });
        keys_of(&self.keys, periods.iter().map(|period| &period.rows))
    }

    fn affected(&self, at: Lsn, rows: &RecordBatch) -> Result<BTreeMap<usize, String>, ArrowError> {
        let affected: HashSet<RowKey> = self.unfit_keys(at, at, true)?.into_iter().collect();
        if affected.is_empty() {
            return Ok(BTreeMap::new());
        }

        let keys = self.keys.of(rows)?;
        Ok((0..keys.len()).filter(|row| affected.contains(&keys[*row])).map(|row| (row, OF_VIEW.to_owned())).collect())
    }

    /// Finds the rows of a table that match the known values of a period, and have NULL in its column if that is
    /// nullable.
    fn with_placeholders(&self, at: Lsn, found: &KeyRows) -> Result<BTreeMap<usize, String>, ArrowError> {
        // Most descriptions have values for the same columns, so the rows are encoded only a few times.
        let mut groups = BTreeMap::<_, HashSet<Vec<u8>>>::new();
        for (column, period) in self.view.shared.unfit_periods(at..=at, false, None) {
            let known = Vec::from_iter(period.rows.values().map(|(column, _)| column));
            let values = period.rows.key(&known);
            groups.entry((column, known, period.reason)).or_default().extend(values);
        }

        let mut unfit = BTreeMap::new();
        for ((column, known, reason), values) in groups {
            let part = found.rows.project(&known)?;
            let encode = || converter_of(part.schema_ref())?.convert_columns(part.columns());
            let encoded = (!known.is_empty()).then(encode).transpose()?;

            let nullable = column.filter(|column| self.view.shared.schema.field(*column).is_nullable());
            let is_unfit = |row: &usize| {
                found.counts[*row] > 0
                    && nullable.is_none_or(|column| found.rows.column(column).is_null(*row))
                    && encoded.as_ref().is_none_or(|encoded| values.contains(encoded.row(*row).data()))
            };
            unfit.extend(
                (0..found.counts.len())
                    .filter(is_unfit)
                    .map(|row| (row, format!("{reason}; {}", unfit_remedy(&reason)))),
            );
        }
        Ok(unfit)
    }
}

/// The keys of those `affected` rows that have a value for each column of the key.
fn keys_of<'a>(keys: &RowKeys, affected: impl Iterator<Item = &'a AffectedRows>) -> Result<Vec<RowKey>, ArrowError> {
    let encoded = Vec::from_iter(affected.filter_map(|rows| rows.key(keys.columns())));
    if encoded.is_empty() {
        return Ok(Vec::new());
    }

    let schema = keys.schema();
    let converter = converter_of(&schema.project(keys.columns())?)?;
    let parser = converter.parser();
    let values = converter.convert_rows(encoded.iter().map(|key| parser.parse(key)))?;

    let mut columns =
        Vec::from_iter(schema.fields().iter().map(|field| new_null_array(field.data_type(), encoded.len())));
    keys.columns().iter().zip(values).for_each(|(column, values)| columns[*column] = values);
    keys.of(&batch_of(schema, columns, encoded.len())?)
}

/// It has the format of the values in [`AffectedRows`].
fn converter_of(schema: &Schema) -> Result<RowConverter, ArrowError> {
    RowConverter::new(schema.fields().iter().map(|field| SortField::new(field.data_type().clone())).collect())
}
