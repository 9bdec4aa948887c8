//! The log as it is stored in the bucket, and the LSNs to which it can be restored.
//!
//! The leader uploads consecutive entries as one object, a *part*, whose name has its last entry and the one before its
//! first. So a listing alone shows how far the log continues a restore point without a gap.
//!
//! A part contains only committed entries, so its name determines its content, whichever member writes it. Parts may overlap.
//!
//! A *restore point* is a whole checkpoint in the bucket. A restore begins with one, and applies the entries after it.
//! An entry is identified by its term and LSN. `seal` adds a format version and a checksum.

use bytes::Bytes;
use daybook_bucket::{Bucket, BucketError};
use daybook_shard::snapshot::{seal, unseal};
use daybook_types::codec::{DecodeError, Reader};
use daybook_types::{Lsn, Term, TimestampMs};
use daybook_wal::Record;

use crate::chunk::numbers;
use crate::references::PointId;
use crate::transfer::get_sealed;

const LOG_DIR: &str = "log";
/// Consensus accepts no larger term or LSN.
const POSITION_MAX: u64 = 1 << 62;

/// Consecutive entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPart {
    /// The entry before the first.
    pub after: (Term, Lsn),
    pub last: (Term, Lsn),
}

/// A restore point, and the LSNs that can be reached from it. Both ends are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restorable {
    pub time: TimestampMs,
    pub first: Lsn,
    pub last: Lsn,
}

impl LogPart {
    /// Lists the parts of the log in the bucket, in ascending order of their last entries.
    pub fn list(bucket: &Bucket) -> Result<Vec<Self>, BucketError> {
        Ok(Self::from_names(&bucket.list(LOG_DIR)?))
    }

    /// Like [`Self::list`], for the parts that end after `entry`.
    pub fn list_after(bucket: &Bucket, (term, lsn): (Term, Lsn)) -> Result<Vec<Self>, BucketError> {
        Ok(Self::from_names(&bucket.list_after(LOG_DIR, &format!("{:020}-{:020}", term.0, lsn.next().0))?))
    }

    fn from_names(names: &[String]) -> Vec<Self> {
        let part = |name: &String| {
            let [term, lsn, after_term, after_lsn] = numbers(name)?;
            let part = Self { after: entry_id(after_term, after_lsn)?, last: entry_id(term, lsn)? };
            (part.name() == format!("{LOG_DIR}/{name}")).then_some(part)
        };
        names.iter().filter_map(part).collect()
    }

    pub fn name(&self) -> String {
        let Self { after: (after_term, after_lsn), last: (term, lsn) } = self;
        format!("{LOG_DIR}/{:020}-{:020}-{}-{}", term.0, lsn.0, after_term.0, after_lsn.0)
    }

    /// Whether it has an entry with the LSN after `lsn`.
    pub fn continues(&self, lsn: Lsn) -> bool {
        (self.after.1..self.last.1).contains(&lsn)
    }

    pub fn write(&self, bucket: &Bucket, records: &[Record]) -> Result<(), BucketError> {
        bucket.put(&self.name(), encode_entries(records))
    }

    /// The entries that follow `entry`. There are none if the part belongs to another history: a repair that loses
    /// entries uses their LSNs again in a later term.
    pub fn read_after(&self, bucket: &Bucket, entry: (Term, Lsn)) -> Result<Vec<Record>, BucketError> {
        let mut records = get_sealed(bucket, &self.name(), read_entries)?;
        if !records.iter().map(|record| record.lsn.0).eq((self.after.1.0..=self.last.1.0).skip(1)) {
            return Err(bucket.damaged(&self.name(), "its entries do not match its name"));
        }
        let follows = self.after == entry || records.iter().any(|record| (record.term, record.lsn) == entry);
        records.retain(|record| follows && record.lsn > entry.1);
        Ok(records)
    }
}

impl Restorable {
    pub(crate) fn of(point: &PointId, parts: &[LogPart]) -> Self {
        let extend =
            |entry: (Term, Lsn), part: &LogPart| if part.continues(entry.1) { entry.max(part.last) } else { entry };
        Self { time: point.time, first: point.entry.1, last: parts.iter().fold(point.entry, extend).1 }
    }
}

/// The content of a part, which is also a page of the log in a backup.
pub fn encode_entries(records: &[Record]) -> Bytes {
    seal(|out| records.iter().for_each(|record| out.put(record)))
}

pub fn decode_entries(bytes: Bytes) -> Result<Vec<Record>, DecodeError> {
    read_entries(&mut unseal(bytes)?)
}

fn read_entries(from: &mut Reader) -> Result<Vec<Record>, DecodeError> {
    from.list_to_end(Reader::get)
}

/// Converts stored numbers to the term and LSN of an entry. `None` for numbers that no log contains.
pub(crate) fn entry_id(term: u64, lsn: u64) -> Option<(Term, Lsn)> {
    (term.max(lsn) <= POSITION_MAX).then_some((Term(term), Lsn(lsn)))
}
