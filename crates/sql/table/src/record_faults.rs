//! Decides which invalid records fail the readers of a table.
//!
//! A result that lacks a record is wrong, so a table omits an invalid record only if a user has asked for that
//! ([`SkippedRecords`]). Every other invalid record is a *fault*:
//!
//! | The record | Its row | Who fails |
//! |---|---|---|
//! | has a value that does not fit its column | has a placeholder there | the readers of that value |
//! | cannot be decoded | is missing | all readers |
//!
//! Scans, views and sinks decode the records of an append-only table themselves, and get the faults of each batch from
//! [`TableDefinition::faults`]. A table with keys stores its faults instead, because a later record of the key can
//! correct one (`unfit_rows.rs`).

use std::collections::BTreeMap;

use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::error::ArrowError;
use daybook_dataflow::AffectedRows;
use daybook_handle::{Cut, ShardClient};
use daybook_text::{ErrorCause, PUBLIC, SqlError, sqlstate, written_name};
use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId};

use crate::decode::{Decoded, Rejected};
use crate::definition::TableDefinition;
use crate::error::RelationError;
use crate::relation::Relation;
use crate::unfit_rows::UnfitColumn;

pub(crate) const SKIP_ACTION: &str = "SKIP INVALID RECORDS";

/// The records that a table omits if they are invalid. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedRecords {
    is_all: bool,
    /// The records before these offsets.
    ends: BTreeMap<PartitionId, Offset>,
}

/// An invalid record that fails a reader.
#[derive(Clone, Debug)]
pub struct RecordFault {
    pub record: Rejected,
    /// The index of its row, if it has one.
    pub row: Option<usize>,
    /// The values of that row that are known.
    pub values: AffectedRows,
    /// It names the remedy, and quotes no value.
    pub error: SqlError,
}

/// The invalid records that an append-only table does not skip.
#[derive(Clone, Copy, Debug, Default)]
pub struct FaultCounts {
    pub records: u64,
    /// Those that have a row, which skipping them removes.
    pub rows: u64,
}

impl SkippedRecords {
    pub const ALL: Self = Self { is_all: true, ends: BTreeMap::new() };

    /// The stored form for the records of one topic that exist at `cut`, such as `ID 10 0 7` for three partitions. It
    /// has the id of the topic, so that it does not apply to a later topic with the same name.
    pub fn text_up_to(cut: &Cut) -> String {
        let topic = cut.partitions().take(1).map(|(partition, _)| partition.topic.0.to_string());
        Vec::from_iter(topic.chain(cut.partitions().map(|(_, cut)| cut.end.0.to_string()))).join(" ")
    }

    /// Reads the result of [`Self::text_up_to`].
    pub fn parse(text: &str) -> Self {
        let mut words = text.split(' ');
        let Some(topic) = words.next().and_then(|id| id.parse().ok()).map(TopicId) else { return Self::default() };
        let ends = (0..).zip(words).filter_map(|(index, end)| {
            Some((PartitionId { topic, index: PartitionIndex(index) }, Offset(end.parse().ok()?)))
        });
        Self { is_all: false, ends: ends.collect() }
    }

    pub fn contains(&self, partition: PartitionId, offset: Offset) -> bool {
        self.is_all || self.ends.get(&partition).is_some_and(|end| offset < *end)
    }

    pub(crate) fn is_fault(&self, record: &Rejected) -> bool {
        record.is_invalid() && !record.is_late() && !self.contains(record.partition, record.offset)
    }
}

impl TableDefinition {
    /// The faults among the `decoded` records for a reader of the `read` columns.
    pub fn faults<'a>(&'a self, decoded: &'a Decoded, read: &'a [usize]) -> impl Iterator<Item = RecordFault> + 'a {
        decoded.rejected.iter().filter(|record| self.skipped.is_fault(record)).filter_map(move |record| {
            if !record.has_row {
                let error = fault_error(&self.missing_row_reason());
                return Some(RecordFault { record: record.clone(), row: None, values: AffectedRows::default(), error });
            }

            // The operators that keep the last row of each key also keep track of its placeholders.
            let column = record.unfit_columns.iter().find(|column| self.is_append_only() && read.contains(*column))?;
            let row = decoded.offsets.binary_search(&record.offset).ok()?;
            let values = AffectedRows::equal_to(&decoded.rows.slice(row, 1)).without_long_values();
            let values = values.with_columns(|column| !record.unfit_columns.contains(&column));
            let reason = UnfitColumn::at(self, *column).reason;
            let error = fault_error(&format!("{reason}; {}", self.skip_remedy()));
            Some(RecordFault { record: record.clone(), row: Some(row), values, error })
        })
    }

    /// Reads the records of an append-only table up to `cut`, except the skipped ones. It ends early if `is_cancelled`
    /// returns true. Blocks.
    pub fn count_faults(
        &self,
        shard: &ShardClient,
        cut: &Cut,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<FaultCounts, RelationError> {
        let mut decoder = Relation::table(self.clone()).decoder(shard)?;
        let mut counts = FaultCounts::default();
        for (partition, end) in cut.partitions() {
            let first = shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
            let start = self.skipped.ends.get(&partition).map_or(first, |skipped| first.max(*skipped));
            for records in shard.visible_in(partition, start.min(end.end)..end.end, end).take_while(|_| !is_cancelled())
            {
                let decoded = decoder.decode_chunk(&records?, partition)?;
                for record in decoded.rejected.iter().filter(|record| self.skipped.is_fault(record)) {
                    counts.records += record.records;
                    counts.rows += u64::from(record.has_row);
                }
            }
        }
        Ok(counts)
    }

    /// Why all readers fail while a record has no row, and the remedy.
    pub(crate) fn missing_row_reason(&self) -> String {
        format!("table \"{}\" lacks the row of a record that cannot be read; {}", self.name, self.skip_remedy())
    }

    fn skip_remedy(&self) -> String {
        let name = written_name(self.name.split_once('.').unwrap_or((PUBLIC, &self.name)));
        format!("omit such records with ALTER TABLE {name} {SKIP_ACTION}")
    }
}

impl Decoded {
    /// Removes the rows of `faults`, which were found in these records of an append-only table.
    pub fn remove_rows_of(&mut self, faults: &[RecordFault]) -> Result<(), ArrowError> {
        if faults.is_empty() {
            return Ok(());
        }

        let mut is_kept = vec![true; self.offsets.len()];
        faults.iter().filter_map(|fault| fault.row).for_each(|row| is_kept[row] = false);
        self.offsets = self.offsets.iter().zip(&is_kept).filter(|(_, kept)| **kept).map(|(at, _)| *at).collect();
        self.rows = filter_record_batch(&self.rows, &BooleanArray::from(is_kept))?;
        Ok(())
    }
}

fn fault_error(message: &str) -> SqlError {
    SqlError::new(sqlstate::SYSTEM_ERROR, message).with_cause(ErrorCause::UnfitRow)
}
