//! Computes the result of `row_versions`: each version that the rows of a table have had, with the time and the LSN at
//! which it began and ended.
//!
//! The versions come from the rows at one LSN, and from the changes that the table retains up to there. A version
//! begins with the change that adds its row, and ends with the one that removes it. A row that no retained change has
//! added has no known start. For example, if LSN 100 changes `(7, 'new')` to `(7, 'paid')`, the first version ends at
//! LSN 100, and the second begins there and has no end.
//!
//! `TableHandle` (`handle.rs`) is a query's handle to a table with a key. Its `rows.shared` is the `StoredRelation`,
//! which the table's job shares with its readers. Its `State` has the latest rows (`result`), their `lsn`, and a
//! `window` of recent changes. A `Piece` is one of those changes, whose rows can be on disk. `rows.needed` makes the
//! read fail if a value that the query needs has not fitted its column in any of the versions. `has_same_rows` is false
//! if the caller's transaction has altered the table.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use daybook_types::{Lsn, TimestampMs};
use hashbrown::HashMap;

use crate::history::{Change, Piece, Shortened};
use crate::read::table_handle::TableHandle;
use crate::relation::StoredRelation;
use crate::store::row_codec::RowCodec;
use crate::types::error::SnapshotError;

/// Ended versions per batch.
const BATCH_ROWS: usize = 1024;

/// Unordered batches of versions. Blocks while reading from disk.
pub struct RowVersions {
    /// The bounds of the last step that has combined several LSNs. The versions between them are missing.
    pub skipped: Option<(Lsn, Lsn)>,
    /// The earliest versions are the rows at this LSN.
    pub first: Lsn,
    table: Arc<StoredRelation>,
    codec: Arc<RowCodec>,
    schema: SchemaRef,
    current: Box<dyn Iterator<Item = Result<RecordBatch, SnapshotError>> + Send>,
    /// When the copies of each row were added, for those that are not removed or returned yet.
    starts: HashMap<Box<[u8]>, Vec<Moment>>,
    /// The versions that a retained change has removed. They are returned before the current rows.
    ended: Vec<(Box<[u8]>, Period)>,
}

#[derive(Clone, Copy)]
struct Moment {
    lsn: Lsn,
    time: TimestampMs,
}

#[derive(Clone, Copy)]
struct Period {
    start: Option<Moment>,
    end: Option<Moment>,
}

impl TableHandle {
    /// The versions that have begun up to `at`. `keys` limits them as in [`Self::lookup`], and `schema` comes from
    /// [`daybook_table::versions_schema`].
    pub fn versions(
        &self,
        at: Lsn,
        keys: Option<&[ArrayRef]>,
        schema: SchemaRef,
    ) -> Result<RowVersions, SnapshotError> {
        let table = Arc::clone(&self.rows.shared);
        let (codec, changes) = retained_up_to(&table, at)?;
        let current: Box<dyn Iterator<Item = Result<RecordBatch, SnapshotError>> + Send> = match keys {
            Some(keys) => Box::new(self.lookup(at, keys)?.into_iter().map(Ok)),
            None => Box::new(self.rows.scan(at)?),
        };
        // The table gets a new codec whenever it opens its store. If that has happened since the changes were listed,
        // they may not belong to these rows.
        if !table.is_opened_with(&codec) {
            return Err(table.refusal(at));
        }

        let first = changes.first().map_or(at, |change| change.after);
        let needed = &self.rows.needed;
        if let Some(period) = needed.first_failure(needed.periods(&table, first..=at, false), &table, None) {
            return Err(period.error(&table));
        }

        let storage_keys = keys.and_then(|keys| codec.storage_keys_of(keys)).transpose();
        let storage_keys = storage_keys.map_err(|error| table.unreadable(error))?.map(BTreeSet::from_iter);
        let skipped = changes.iter().rfind(|change| change.skips_lsns).map(|change| (change.after, change.lsn));
        let mut versions =
            RowVersions { skipped, first, table, codec, schema, current, starts: HashMap::new(), ended: Vec::new() };
        for piece in changes {
            match retained_in(&versions.table, &versions.codec, &piece, at)? {
                Some(change) => {
                    versions.add(&change, storage_keys.as_ref()).map_err(|error| versions.table.unreadable(error))?
                }
                // It has expired meanwhile, and so have the earlier ones.
                None => {
                    versions.starts.clear();
                    versions.ended.clear();
                }
            }
        }
        Ok(versions)
    }

    /// When and why changes were removed before the age in `retain`. `None` if none were.
    pub fn shortened(&self) -> Option<Shortened> {
        self.rows.shared.states.read().as_deref()?.window.shortened
    }

    /// Whether the retained changes give the rows at `lsn`. The table must have reached it.
    pub fn retains(&self, lsn: Lsn) -> bool {
        let shared = &self.rows.shared;
        let published = shared.states.read();
        self.has_same_rows
            && shared.readable(published.as_deref(), lsn).is_ok_and(|published| published.window.after(lsn).is_ok())
    }

    /// The LSN of the last retained change up to `time`, or 0. `None` if the next step can have such changes too.
    pub fn last_change_until(&self, time: TimestampMs) -> Option<Lsn> {
        let published = self.rows.shared.states.read();
        let window = &published.as_deref()?.window;

        let mut last = Lsn(0);
        for change in window.after(window.oldest()).ok()? {
            if change.time > time {
                return (!change.skips_lsns).then_some(last);
            }
            last = change.lsn;
        }
        Some(last)
    }
}

/// The rows of a piece from [`retained_up_to`], which has returned `codec`.
fn retained_in(
    table: &StoredRelation,
    codec: &Arc<RowCodec>,
    piece: &Piece,
    at: Lsn,
) -> Result<Option<Arc<Change>>, SnapshotError> {
    let published = table.states.read();
    let published = published
        .as_deref()
        .filter(|published| Arc::ptr_eq(&published.codec, codec))
        .ok_or_else(|| table.refusal(at))?;
    published.window.load(piece, &published.held).map_err(|error| table.unreadable(error))
}

fn retained_up_to(table: &StoredRelation, at: Lsn) -> Result<(Arc<RowCodec>, Vec<Piece>), SnapshotError> {
    let published = table.states.read();
    let published = table.readable(published.as_deref(), at)?;
    let changes = published.window.after(published.window.oldest()).map_err(|gap| table.history_gap_error(at, gap))?;
    let changes = changes.take_while(|change| change.lsn <= at).cloned().collect();
    Ok((Arc::clone(&published.codec), changes))
}

impl RowVersions {
    fn add(&mut self, change: &Change, storage_keys: Option<&BTreeSet<Vec<u8>>>) -> Result<(), ArrowError> {
        let rows = self.codec.encode(&change.batch.rows)?;
        let moment = Moment { lsn: change.lsn, time: change.time };
        for (index, weight) in change.batch.weights.iter().enumerate() {
            if storage_keys.is_some_and(|storage_keys| !storage_keys.contains(&rows.storage_key(index)[..])) {
                continue;
            }

            let row = rows.row(index);
            for _ in 0..*weight {
                self.starts.entry(row.into()).or_default().push(moment);
            }
            for _ in *weight..0 {
                let start = self.take_start(row);
                self.ended.push((row.into(), Period { start, end: Some(moment) }));
            }
        }
        Ok(())
    }

    fn take_start(&mut self, row: &[u8]) -> Option<Moment> {
        let starts = self.starts.get_mut(row)?;
        let start = starts.pop();
        if starts.is_empty() {
            self.starts.remove(row);
        }
        start
    }

    fn current_batch(&mut self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let encoded = self.codec.encode(rows)?;
        let period = |index| Period { start: self.take_start(encoded.row(index)), end: None };
        let periods = Vec::from_iter((0..rows.num_rows()).map(period));
        self.with_periods(rows, &periods)
    }

    fn ended_batch(&mut self) -> Result<RecordBatch, ArrowError> {
        let ended = self.ended.split_off(self.ended.len().saturating_sub(BATCH_ROWS));
        let rows = self.codec.decode(ended.iter().map(|(row, _)| &row[..]))?;
        self.with_periods(&rows, &Vec::from_iter(ended.iter().map(|(_, period)| *period)))
    }

    fn with_periods(&self, rows: &RecordBatch, periods: &[Period]) -> Result<RecordBatch, ArrowError> {
        let starts = Vec::from_iter(periods.iter().map(|period| period.start));
        let ends = Vec::from_iter(periods.iter().map(|period| period.end));

        let mut columns = rows.columns().to_vec();
        columns.extend([times(&starts), times(&ends), lsns(&starts), lsns(&ends)]);
        RecordBatch::try_new(Arc::clone(&self.schema), columns)
    }
}

impl Iterator for RowVersions {
    type Item = Result<RecordBatch, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = if self.ended.is_empty() {
            match self.current.next()? {
                Ok(rows) => self.current_batch(&rows),
                failed => return Some(failed),
            }
        } else {
            self.ended_batch()
        };
        Some(batch.map_err(|error| self.table.unreadable(error)))
    }
}

fn times(moments: &[Option<Moment>]) -> ArrayRef {
    let micros = |moment: &Option<Moment>| {
        moment.filter(|moment| moment.time != TimestampMs::NONE).map(|moment| moment.time.0.saturating_mul(1000))
    };
    Arc::new(TimestampMicrosecondArray::from_iter(moments.iter().map(micros)).with_timezone("UTC"))
}

fn lsns(moments: &[Option<Moment>]) -> ArrayRef {
    Arc::new(Int64Array::from_iter(moments.iter().map(|moment| moment.map(|moment| moment.lsn.0 as i64))))
}
