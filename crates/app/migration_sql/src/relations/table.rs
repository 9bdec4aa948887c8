//! Converts the store of a table with a key.
//!
//! Format 3 has the whole last record of each key, so the current decoder makes the rows again from those records. The
//! log is not needed. The new rows are then compared with the old ones. If they are equal, the table keeps its retained
//! changes, and its views and sinks continue. Otherwise its readers load the table again.
//!
//! The old store has the deletions under keys that cannot be converted. They are needed only to hide older records of
//! other partitions, so those records are omitted instead.

use bytes::Bytes;
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::ZBatch;
use daybook_record::Record;
use daybook_table::{RecordsByPartition, TableDefinition};
use daybook_types::codec::{DecodeError, Reader, decode};
use daybook_types::{Lsn, PartitionIndex, TopicId};
use daybook_view::StateWriter;
use xxhash_rust::xxh3::xxh3_128;

use super::invalid_records::{COUNTS, COUNTS_KEY, InvalidRecords};
use super::old_rows::OldRows;
use super::old_store::{META, OldStore, TableWriter};
use super::old_versions::versions_of;
use super::{Conversion, Outcome};
use crate::Result;

const BATCH_KEYS_MAX: usize = 8192;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// In place of the length of a key, a value or a header.
const NULL: u32 = u32::MAX;

/// The sum of the hashes of some rows. It does not depend on their order.
struct Checksum {
    converter: RowConverter,
    sum: u128,
}

pub(super) fn convert(Conversion { old, new_dir, relation, shard, progress, .. }: Conversion<'_>) -> Result<Outcome> {
    let mut new = relation.writer(new_dir, shard)?;
    let has_checkpoint = old.copy_meta(new.tables())?;
    let Some(identity) = old.get(META, b"table")?.filter(|_| has_checkpoint) else {
        return Ok(Outcome::Unfit("its checkpoint is missing".to_owned()));
    };
    let ((topic, erased), (history, statement)) = decode(identity, 1, Reader::get::<((TopicId, Lsn), (u64, String))>)?;
    copy_counts(&old, &new)?;

    let fields = relation.schema().fields().iter().map(|field| SortField::new(field.data_type().clone()));
    let mut difference = Checksum { converter: RowConverter::new(fields.collect())?, sum: 0 };
    let invalid = InvalidRecords::open(&old)?;
    let mut add = |records: RecordsByPartition| {
        let without_rows = invalid.without_rows(&records)?;
        difference.add(&new.add_records(topic, records, without_rows)?, 1)
    };
    let mut records = RecordsByPartition::new();
    let mut keys = 0;
    let mut bytes = 0;
    let mut has_deletions = false;
    for entry in old.scan("last records") {
        let (key, value) = entry?;
        let (_, versions) = versions_of(&key, &value).ok_or(DecodeError::Malformed)?;
        has_deletions |= versions.iter().any(|version| version.row.is_none());
        for stored in versions.into_iter().rev().map_while(|version| version.row) {
            add_records(stored.into(), &mut records)?;
        }

        keys += 1;
        bytes += value.len();
        if keys == BATCH_KEYS_MAX || bytes >= BATCH_BYTES_MAX {
            add(std::mem::take(&mut records))?;
            progress.advance(std::mem::take(&mut keys));
            bytes = 0;
        }
    }
    add(records)?;

    // In the middle of a step, another partition can still have an unread record that a deletion must hide.
    let is_exact =
        old.get(META, b"progress")?.is_some_and(|progress| progress.get(1).is_some_and(|flags| flags & 1 != 0));
    if has_deletions && !is_exact && shard.catalog().topic_by_id(topic).is_some_and(|topic| topic.partitions > 1) {
        return Ok(Outcome::Unfit("it was stopped during a large change; let it catch up".to_owned()));
    }

    let old_rows = OldRows::of_table(&TableDefinition::parse(&statement)?.schema(), relation.schema());
    old_rows.iter().try_for_each(|rows| rows.read_result(&old, |batch| difference.add(&batch, -1)))?;
    let old_rows = old_rows.filter(|_| difference.sum == 0);
    match &old_rows {
        Some(rows) => rows.copy_changes(&old, &new, progress)?,
        None => tracing::warn!("migration: the records of the table now give other rows, so its history begins again"),
    }

    // Any other id makes the views of the table compare or load its rows.
    new.identify_table(topic, erased, if old_rows.is_some() { history } else { history.wrapping_add(1).max(1) })?;
    new.finish(new_dir, old_rows.is_some())?;
    Ok(Outcome::Converted)
}

/// Adds the last record of a key in one partition, and the earlier ones with values that it omits.
fn add_records(stored: Bytes, records: &mut RecordsByPartition) -> Result<(), DecodeError> {
    let part = |from: &mut Reader| match from.u32()? {
        NULL => Ok(None),
        length => from.take(length as usize).map(Some),
    };

    let mut from = Reader::new(stored);
    let of_partition = records.entry(PartitionIndex(from.i32()?)).or_default();
    while !from.is_at_end() {
        let offset = from.get()?;
        let timestamp = from.get()?;
        let omitted_columns = from.u16()?;
        from.take(usize::from(omitted_columns) * size_of::<u16>())?;

        let key = part(&mut from)?;
        let value = part(&mut from)?;
        let headers = from.list(|from| Ok((from.slice()?, part(from)?)))?;
        of_partition.insert(offset, Record { offset, timestamp, key, value, headers });
    }
    Ok(())
}

/// Keeps the number of records that were read, and what is known about those without a readable key. The other counts
/// follow from the stored records.
fn copy_counts(old: &OldStore, new: &StateWriter<'_>) -> Result<()> {
    let Some(counts) = old.get(COUNTS, COUNTS_KEY)? else { return Ok(()) };

    let mut from = Reader::new(counts);
    let version_and_read = from.take(1 + size_of::<u64>())?;
    let derived = from.take(3 * size_of::<u64>())?;
    let rest = from.rest();
    // Two flags about the keys follow, of which one remains.
    let without_key = rest.split_last_chunk::<2>().ok_or(DecodeError::Short)?.0;
    TableWriter::put_one(
        new.tables(),
        COUNTS,
        COUNTS_KEY,
        [&version_and_read, &vec![0; derived.len()][..], without_key, &[0]].concat(),
    )
}

impl Checksum {
    fn add(&mut self, batch: &ZBatch, sign: i64) -> Result<()> {
        for (row, weight) in self.converter.convert_columns(batch.rows.columns())?.iter().zip(&batch.weights) {
            self.sum =
                self.sum.wrapping_add(xxh3_128(row.data()).wrapping_mul(i128::from(sign * weight).cast_unsigned()));
        }
        Ok(())
    }
}
