//! Counts the records that the scans of a relation omit from one statement.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use daybook_types::PartitionId;

use crate::decode::Rejected;

/// Shared by all scans of one relation at one cut. A record that is scanned repeatedly counts once.
#[derive(Debug, Default)]
pub struct ScanReport(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// The counts of the scan that read the most records of each partition.
    partitions: BTreeMap<PartitionId, RecordCounts>,
    superseded: u64,
}

/// The records that were read, and those among them that were rejected.
#[derive(Clone, Debug, Default)]
pub struct RecordCounts {
    pub read: u64,
    pub rejected: u64,
    /// The rejected record with the lowest partition and offset.
    pub first_rejected: Option<Rejected>,
}

impl ScanReport {
    /// The counts so far, over all partitions.
    pub fn records(&self) -> RecordCounts {
        let mut total = RecordCounts::default();
        for counts in self.counts().partitions.values() {
            total.add(counts.read, counts.rejected, counts.first_rejected.as_ref());
        }
        total
    }

    /// The number of rows that a record in another partition replaced or deleted.
    pub fn superseded(&self) -> u64 {
        self.counts().superseded
    }

    /// For a table with keys, whose counts cover all partitions.
    pub fn set_table(&self, records: RecordCounts, superseded: u64) {
        let partitions = records.first_rejected.as_ref().map(|first| first.partition).map(|first| (first, records));
        *self.counts() = Counts { partitions: partitions.into_iter().collect(), superseded };
    }

    /// `counts` covers the partition from its beginning.
    pub(crate) fn set_records(&self, partition: PartitionId, counts: &RecordCounts) {
        let mut all = self.counts();
        let known = all.partitions.entry(partition).or_default();
        if counts.read > known.read {
            known.clone_from(counts);
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecordCounts {
    pub(crate) fn add(&mut self, read: u64, rejected: u64, first_rejected: Option<&Rejected>) {
        self.read += read;
        self.rejected += rejected;
        if self.first_rejected.is_none() {
            self.first_rejected = first_rejected.cloned();
        }
    }
}
