//! Finds the invalid records for which a table of format 3 has no row.
//!
//! A table now keeps such a row with placeholders. If the migration added it, the rows would differ from those that the
//! views and sinks of the table have read, and they would all have to begin again. So the row stays omitted and listed.

use std::collections::BTreeSet;

use bytes::Bytes;
use daybook_table::{RecordsByPartition, RecordsWithoutRows};

use super::old_store::OldStore;
use crate::Result;

/// Has the reason of each invalid last record, by its partition and offset.
const REJECTED: &str = "rejected records";
/// Has [`COUNTS_KEY`], and a count and a reason for each row with NULL in place of an invalid value.
pub(super) const COUNTS: &str = "record counts";
pub(super) const COUNTS_KEY: &[u8] = b"counts";

pub(super) struct InvalidRecords<'a> {
    old: &'a OldStore,
    is_empty: bool,
    /// The reasons of the invalid records that have a row.
    with_rows: BTreeSet<Bytes>,
}

impl<'a> InvalidRecords<'a> {
    pub fn open(old: &'a OldStore) -> Result<Self> {
        let mut with_rows = BTreeSet::new();
        for entry in old.scan(COUNTS) {
            let (key, value) = entry?;
            with_rows.extend((key != COUNTS_KEY).then(|| value.slice(size_of::<u64>()..)));
        }
        Ok(Self { old, is_empty: old.scan(REJECTED).next().is_none(), with_rows })
    }

    /// Those of `records` that are the last of their key, and have given no row.
    pub fn without_rows(&self, records: &RecordsByPartition) -> Result<RecordsWithoutRows> {
        let mut found = RecordsWithoutRows::new();
        for (partition, records) in records.iter().filter(|_| !self.is_empty) {
            for offset in records.keys() {
                let key = [&partition.0.to_be_bytes()[..], &offset.0.to_be_bytes()].concat();
                if let Some(reason) = self.old.get(REJECTED, &key)?.filter(|reason| !self.with_rows.contains(reason)) {
                    found.insert((*partition, *offset), String::from_utf8(reason.into())?);
                }
            }
        }
        Ok(found)
    }
}
