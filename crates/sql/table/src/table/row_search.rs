//! Finds the records of a table that the condition of an `ERASE` statement selects.
//!
//! Suppose that Ada has changed her address, and the condition names the old one. All versions of her row must go, although
//! only one matches. So the search first collects the *identities* of the matching rows, and then selects every record that
//! changes a row with such an identity. A record can precede the one that matches, so the caller repeats the search until
//! it finds no further identity.
//!
//! Invariant: a placeholder, which a row has in place of a value that does not fit its column, never matches. An
//! erasure cannot be undone, and the real value can be that of another person.
//!
//! The identity of a row is the decoded key of its record, usually the encoded primary key. The decoder returns the
//! rows, and one `Change` for each changed identity. `Change::kept` has the columns that an update omits, and `clears`
//! marks a truncation. `unfit_columns` are those with placeholders. In a table without a key that allows `DELETE`, a
//! record with the `REMOVAL_HEADER` removes a row that equals its value.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{Array, RecordBatch};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId, PartitionIndex};

use super::{REMOVAL_HEADER, TableDecoder};
use crate::PrimaryKeyFormat;
use crate::decode::{Change, Decoded};
use crate::definition::{Envelope, TableDefinition};
use crate::error::RelationError;

/// A condition on the rows of one table.
pub trait RowCondition {
    /// The indexes of the columns that it reads.
    fn columns(&self) -> &[usize];

    /// For each of `rows`, whether it matches. They begin with the columns of the table.
    fn matches(&self, rows: &RecordBatch) -> Result<Vec<bool>, SqlError>;
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct FoundRecords {
    /// In a table whose records replace each other, the keys whose records are all selected.
    pub keys: BTreeSet<Bytes>,
    /// The other selected records.
    pub offsets: BTreeSet<(PartitionIndex, Offset)>,
    /// Whether a present or an earlier row of the stored table matches.
    pub has_versions: bool,
    /// The records that are not selected, and of which the condition cannot read all its columns.
    pub unreadable: u64,
}

/// The state of one search.
pub struct RowSearch<'a> {
    pub found: FoundRecords,
    /// The identities of the matching rows. An identity is the decoded key of a record, as in [`Change::key`].
    pub identities: BTreeSet<Bytes>,
    table: &'a TableDefinition,
    condition: &'a dyn RowCondition,
    decoder: TableDecoder,
    /// For a table of Debezium change events, decodes the old row in the field `before`. After a compaction, that can
    /// be the only place with an earlier version of a row.
    earlier_decoder: Option<TableDecoder>,
    primary_key: Option<PrimaryKeyFormat>,
}

impl<'a> RowSearch<'a> {
    pub fn new(
        table: &'a TableDefinition,
        condition: &'a dyn RowCondition,
        shard: &ShardClient,
    ) -> Result<Self, SqlError> {
        // A record that removes a row repeats it, so it is searched like one that adds it.
        let envelope = if table.has_removals() { Envelope::Append } else { table.envelope };
        let searched = TableDefinition { envelope, ..table.clone() };
        let decoder = |is_earlier_rows| -> Result<_, SqlError> {
            Ok(TableDecoder { keeps_unfit_rows: true, is_earlier_rows, ..TableDecoder::new(&searched, shard)? })
        };

        let key = table.key_columns().filter(|_| table.replaces_by_key());
        Ok(Self {
            found: FoundRecords::default(),
            identities: BTreeSet::new(),
            table,
            condition,
            decoder: decoder(false)?,
            earlier_decoder: (envelope == Envelope::Debezium).then(|| decoder(true)).transpose()?,
            primary_key: key.map(|_| PrimaryKeyFormat::of_table(table)).transpose().map_err(internal)?,
        })
    }

    /// Searches present or earlier rows of the stored table. Call it before [`Self::add_records`].
    pub fn add_versions(&mut self, rows: &RecordBatch) -> Result<(), SqlError> {
        let matches = self.condition.matches(rows)?;
        if matches.contains(&true) {
            let keys = self.primary_keys(rows)?.into_iter().zip(matches);
            self.identities.extend(keys.filter(|(_, is_match)| *is_match).map(|(key, _)| key));
            self.found.has_versions = true;
        }
        Ok(())
    }

    /// Searches records of one partition, which must be in the order of their offsets.
    pub fn add_records(&mut self, mut records: Vec<Record>, partition: PartitionId) -> Result<(), RelationError> {
        records.iter_mut().for_each(|record| record.headers.retain(|(name, _)| name != REMOVAL_HEADER.as_bytes()));

        let decoded = self.decoder.decode(&records, partition)?;
        let mut selected = self.matching(&decoded, false)?;
        if let Some(decoder) = &mut self.earlier_decoder {
            let earlier = decoder.decode(&records, partition)?;
            selected.extend(self.matching(&earlier, true)?);
        }
        self.follow_identities(decoded.changes.as_deref().unwrap_or_default(), &mut selected);

        let unreadable = decoded.rejected.iter().filter(|rejected| {
            !selected.contains(&rejected.offset) && (!rejected.has_row || self.reads_any(&rejected.unfit_columns))
        });
        let unreadable = unreadable.count() as u64;
        self.found.unreadable += unreadable;

        for record in records.iter().filter(|record| selected.contains(&record.offset)) {
            match record.key.as_deref().filter(|_| self.table.replaces_by_key()) {
                Some(key) => self.found.keys.insert(Bytes::copy_from_slice(key)),
                None => self.found.offsets.insert((partition.index, record.offset)),
            };
        }
        Ok(())
    }

    /// The offsets of the rows that match, or whose primary key has matched before.
    fn matching(&self, decoded: &Decoded, is_earlier: bool) -> Result<BTreeSet<Offset>, SqlError> {
        // `unknown` has the records that lack the real value of a column of the condition, and `without_key` those that
        // lack a column of the primary key.
        let mut unknown = BTreeSet::new();
        let mut without_key = BTreeSet::new();
        let unfit = decoded.rejected.iter().map(|rejected| (rejected.offset, &rejected.unfit_columns));
        let omitted = decoded.changes.iter().flatten().map(|change| (change.offset, &change.kept));
        for (offset, columns) in unfit.chain(omitted) {
            unknown.extend(self.reads_any(columns).then_some(offset));
            without_key.extend(columns.iter().any(|column| self.table.primary_key.contains(column)).then_some(offset));
        }

        let keys = if self.identities.is_empty() { Vec::new() } else { self.primary_keys(&decoded.rows)? };
        let matches = self.condition.matches(&decoded.rows)?;
        let is_selected = |&(row, offset): &(usize, &Offset)| {
            let is_match = matches[row] && !unknown.contains(offset);
            let has_identity = keys.get(row).is_some_and(|key| self.identities.contains(key));
            is_match && !(is_earlier && self.lacks_values(decoded, row))
                || has_identity && !without_key.contains(offset)
        };
        Ok(decoded.offsets.iter().enumerate().filter(is_selected).map(|(_, offset)| *offset).collect())
    }

    /// By default, PostgreSQL logs only the key of a deleted row. Its other columns then look like NULL.
    fn lacks_values(&self, earlier: &Decoded, row: usize) -> bool {
        let is_value = |column: &usize| !self.table.primary_key.contains(column);
        let is_unknown = |column: usize| {
            let is_unfit = |at: Offset| {
                earlier
                    .rejected
                    .iter()
                    .any(|rejected| rejected.offset == at && rejected.unfit_columns.contains(&column))
            };
            earlier.rows.column(column).is_null(row) || is_unfit(earlier.offsets[row])
        };
        self.condition.columns().iter().any(is_value) && (0..self.table.columns.len()).filter(is_value).all(is_unknown)
    }

    /// Adds the identities that the `selected` records change, and selects the other records of all identities. An update
    /// of a row without a key changes two identities, so this continues through all its versions.
    fn follow_identities(&mut self, changes: &[Change], selected: &mut BTreeSet<Offset>) {
        loop {
            let count = (selected.len(), self.identities.len());
            for change in changes.iter().filter(|change| !change.clears) {
                if self.identities.contains(&change.key) {
                    selected.insert(change.offset);
                } else if selected.contains(&change.offset) {
                    self.identities.insert(Bytes::copy_from_slice(&change.key));
                }
            }
            if count == (selected.len(), self.identities.len()) {
                return;
            }
        }
    }

    /// Empty if the table has no primary key.
    fn primary_keys(&self, rows: &RecordBatch) -> Result<Vec<Bytes>, SqlError> {
        let Some(format) = &self.primary_key else { return Ok(Vec::new()) };
        let columns = Vec::from_iter(self.table.primary_key.iter().map(|at| Arc::clone(rows.column(*at))));
        Ok(format.encode(&columns).map_err(internal)?.iter().map(|key| Bytes::copy_from_slice(key.data())).collect())
    }

    fn reads_any(&self, columns: &[usize]) -> bool {
        columns.iter().any(|column| self.condition.columns().contains(column))
    }
}

impl std::fmt::Debug for RowSearch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RowSearch").field("table", &self.table.name).finish_non_exhaustive()
    }
}

fn internal(cause: impl ToString) -> SqlError {
    SqlError::internal(cause.to_string())
}
