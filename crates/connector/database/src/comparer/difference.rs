//! Finds the records that make the topic of a captured table equal to a new copy of that table.
//!
//! A *comparison* repairs the topic to which a source writes the changes of a database table. The *stored* rows are
//! those that this topic gives, and the *copied* rows were just read from the database. The *identity* of a row is its
//! key, or a hash of its values if the table has no key.
//!
//! Both sides are sorted by identity, so one pass compares them. A row that only the copy has, or that differs, is
//! written. A row that only the topic has is deleted. For example, if the topic has the keys 1 and 2, and the copy has
//! 2 and 3, the result deletes 1 and adds 3. The result is a truncation and all rows instead if single records cannot
//! correct the topic: it has lost records, a row is in the wrong partition, or a deletion cannot be written.
//!
//! `comparer` calls this at the end of a comparison. For `VERIFY SOURCE` without a repair, it only counts the
//! differences.
//!
//! `Rows` (`comparer/rows.rs`) holds one side in an external sort, which spills to `space`. Its `doubt` says why it may
//! lack rows. `conversion` gives rows of older schema versions the present columns, and a row `is_outdated` if its
//! record has other ones. A `RowTemplate` builds a change record in Debezium's format.

use std::io;

use daybook_connector_statements::source::{RowDifference, TableDifference, TableName};
use tokio::task::yield_now;

use super::MISPLACED;
use super::rows::{Row, Rows, are_equal, record_key};
use super::sorter::{Entry, Sorter, SpillSpace};
use crate::row_conversion::RowConversion;
use crate::{Operation, Record, RowTemplate, tombstone};

/// How many examples are kept for each kind of difference.
const EXAMPLES_MAX: usize = 5;
const EXAMPLE_BYTES_MAX: usize = 200;
/// How much is merged before the task yields, so that the source can be cancelled.
const ROWS_PER_TURN: u64 = 4096;
const OUTPUT_MEMORY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The first byte of the key of an output entry. Deletions come first, because a row can move to another key.
const DELETION: u8 = 0;
const ROW: u8 = 1;

/// What a comparison must know about the table and its topic.
pub(super) trait Rules {
    /// Whether the rows of a record with this key belong in the partition.
    fn is_placed(&self, key: Option<&[u8]>, partition: i32) -> bool;

    /// Whether a deletion of the stored row can be written, and reveals no masked value.
    fn can_delete(&mut self, key: Option<&[u8]>, row: &[u8]) -> bool;

    /// Whether the topic keeps the rows that the database has deleted.
    fn keeps_deleted_rows(&self) -> bool;

    /// Whether an equal row is written again if its record has other columns or names.
    fn rewrites_outdated_rows(&self) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    Nothing,
    Difference,
    AllRows,
}

/// The result of a comparison.
pub(super) struct Merged {
    pub difference: TableDifference,
    /// Whether a truncation must precede `output`, which then has all rows.
    pub replaces: bool,
    /// For [`records_of`].
    pub output: Sorter,
}

pub(super) struct Merge<'a, R> {
    pub table: &'a TableName,
    pub stored: &'a mut Rows,
    pub copied: &'a mut Rows,
    pub rules: R,
    pub conversion: RowConversion,
    pub space: &'a mut SpillSpace,
}

impl<R: Rules> Merge<'_, R> {
    /// Compares the second copy with the topic's rows. With `publishes`, it also produces the correcting records.
    /// Blocks briefly whenever it reads a file.
    pub async fn run(mut self, publishes: bool) -> io::Result<Merged> {
        self.stored.identify(&self.conversion, self.space)?;
        self.copied.identify(&self.conversion, self.space)?;
        if !publishes {
            return self.pass(Output::Nothing).await;
        }

        // If the topic has lost records, readers can have rows that no deletion could name.
        if self.stored.doubt().is_none() || self.rules.keeps_deleted_rows() {
            let merged = self.pass(Output::Difference).await?;
            if !merged.replaces {
                return Ok(merged);
            }
        }
        self.pass(Output::AllRows).await
    }

    async fn pass(&mut self, output: Output) -> io::Result<Merged> {
        let difference = TableDifference {
            table: self.table.clone(),
            version: self.conversion.target,
            rows: 0,
            missing: 0,
            extra: 0,
            different: 0,
            examples: Vec::new(),
            uncertainty: self.stored.doubt().map(str::to_owned),
            is_published: output != Output::Nothing,
        };
        let mut merged = Merged { difference, replaces: output == Output::AllRows, output: Sorter::default() };

        let mut stored = self.stored.sorted(&self.conversion, self.space)?;
        let mut copied = self.copied.sorted(&self.conversion, self.space)?;
        for number in 1_u64.. {
            if number.is_multiple_of(ROWS_PER_TURN) {
                yield_now().await;
            }
            let next = stored.next_identity().into_iter().chain(copied.next_identity()).min();
            let Some(identity) = next.map(<[u8]>::to_vec) else { break };
            let rows = (stored.take(&identity)?, copied.take(&identity)?);

            if let Some((kind, row)) = merged.compare(&identity, rows, &mut self.rules, output) {
                for _ in 0..row.count {
                    merged.output.push([&[kind], &identity[..]].concat(), row.json.clone());
                    if merged.output.memory_bytes() > OUTPUT_MEMORY_BYTES_MAX {
                        merged.output.spill(self.space)?;
                    }
                }
            }
            if merged.replaces && output == Output::Difference {
                break;
            }
        }
        Ok(merged)
    }
}

impl Merged {
    /// Counts the difference between a stored and a copied row, and returns what to write for them. A `count` is the
    /// number of equal rows, and is 0 if that side lacks the row.
    fn compare(
        &mut self,
        identity: &[u8],
        (stored, copied): (Row, Row),
        rules: &mut impl Rules,
        output: Output,
    ) -> Option<(u8, Row)> {
        let key = record_key(identity);
        self.difference.rows += copied.count;
        if stored.count > 0 && !rules.is_placed(key, stored.partition) {
            self.difference.uncertainty.get_or_insert_with(|| MISPLACED.to_owned());
            self.replaces |= !rules.keeps_deleted_rows();
        }

        let is_different =
            key.is_some() && stored.count > 0 && copied.count > 0 && !are_equal(&stored.json, &copied.json);

        // An equal row can be written again to give its record the present columns. Without a key, the new record would
        // not replace the older one, so the topic must be truncated.
        let is_rewritten = stored.count > 0 && stored.is_outdated && rules.rewrites_outdated_rows();
        self.replaces |= is_rewritten && key.is_none();

        let missing = copied.count.saturating_sub(stored.count);
        let extra = stored.count.saturating_sub(copied.count);
        let change = if extra > 0 {
            let can_delete = rules.can_delete(key, &stored.json);
            self.replaces |= !can_delete;
            if can_delete && rules.keeps_deleted_rows() {
                return None;
            }
            self.difference.extra += extra;
            self.add_example(RowDifference::Extra, key.or(can_delete.then_some(&stored.json[..])));
            Some((DELETION, Row { count: extra, ..stored }))
        } else if is_different || missing > 0 {
            self.difference.missing += missing;
            self.difference.different += u64::from(is_different);
            let kind = if is_different { RowDifference::Different } else { RowDifference::Missing };
            self.add_example(kind, key.or(Some(&copied.json[..])));
            Some((ROW, Row { count: missing.max(1), ..copied.clone() }))
        } else {
            is_rewritten.then(|| (ROW, copied.clone()))
        };

        match output {
            Output::Nothing => None,
            Output::Difference => change,
            Output::AllRows => Some((ROW, copied)),
        }
    }

    fn add_example(&mut self, kind: RowDifference, json: Option<&[u8]>) {
        let examples = &mut self.difference.examples;
        let has_room = examples.iter().filter(|(other, _)| *other == kind).count() < EXAMPLES_MAX;
        let Some(json) = json.filter(|_| has_room) else { return };

        let text = String::from_utf8_lossy(RowTemplate::without_schema(json));
        let end = text.floor_char_boundary(EXAMPLE_BYTES_MAX);
        examples.push((kind, format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" })));
    }
}

/// The records for an entry of [`Merged::output`].
pub(super) fn records_of(
    entry: &Entry,
    template: &RowTemplate,
    tombstones: bool,
) -> impl Iterator<Item = Record> + use<> {
    let kind = entry.key[0];
    let key = record_key(&entry.key[1..]);
    let record = template.record(if kind == DELETION { Operation::Delete } else { Operation::Read }, key, &entry.value);

    let tombstone = (kind == DELETION && key.is_some() && tombstones).then(|| tombstone(&record));
    [record].into_iter().chain(tombstone)
}
