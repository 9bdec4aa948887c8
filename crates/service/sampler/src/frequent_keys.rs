//! Estimates which keys are most frequent in a topic, so that an operator can find the cause of a busy partition.
//!
//! Counting keys during writes would require decompressing every batch. So producers do no work for this. Each request
//! reads a few records at evenly spaced places among the recent ones, and counts their keys.
//!
//! Only the records on this member's own disk are read. `holder` returns the local shard that stores an offset, and
//! `None` if only other members have it.

use std::collections::HashMap;
use std::ops::Range;

use daybook_distance::{FrequentKey, PartitionLoad, TopicLoad};
use daybook_handle::{BLOCKING_BYTES_MAX, ShardHandle};
use daybook_record::{batches, records_within};
use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId};

const KEYS_MAX: usize = 20;
const KEY_BYTES_MAX: usize = 256;
/// The recent records are divided into this many equal parts, and the beginning of each is read.
const PARTS: usize = 64;
const PART_RECORDS_MAX: i64 = 64;
const PART_BYTES_MAX: usize = 64 * 1024;
/// If a topic has no writes now, this many of its last records count as recent.
const IDLE_RECORDS: f64 = 4096.0;

/// Finds the most frequent keys among the recent records of a topic. `window` is the time over which the rates of
/// `load` were measured.
pub(crate) fn frequent_keys(shard: &ShardHandle, topic: TopicId, load: &TopicLoad, window: f64) -> Vec<FrequentKey> {
    let mut weights = HashMap::<(i32, Vec<u8>), f64>::new();
    let mut total = 0.0;
    for (partition, offsets) in parts(load, window) {
        let id = PartitionId { topic, index: PartitionIndex(partition) };
        let end = offsets.end.min(offsets.start.saturating_add(PART_RECORDS_MAX));
        let keys = read_keys(shard, id, Offset(offsets.start)..Offset(end)).unwrap_or_default();

        let weight = (offsets.end - offsets.start) as f64 / keys.len().max(1) as f64;
        // Parts on other members count too, or the keys of this member would seem more frequent than they are.
        let is_remote = shard.holder(id, Offset(offsets.start)).is_none();
        total += if is_remote { weight } else { weight * keys.len() as f64 };
        keys.into_iter().flatten().for_each(|key| *weights.entry((partition, key)).or_default() += weight);
    }

    let mut weights = Vec::from_iter(weights);
    weights.sort_by(|left, right| right.1.total_cmp(&left.1).then_with(|| left.0.cmp(&right.0)));
    let frequent = weights.into_iter().take(KEYS_MAX).map(|((partition, key), weight)| {
        let share = weight / total;
        FrequentKey { key: as_text(&key), partition, share, write_rate: share * load.write_rate }
    });
    frequent.collect()
}

/// Divides the recent records into at most twice [`PARTS`] ranges of offsets, each with its partition. With many
/// partitions, a range can extend beyond the end of its own. It then also stands for that many records of the next
/// partitions, which are skipped.
fn parts(load: &TopicLoad, window: f64) -> Vec<(i32, Range<i64>)> {
    let retained = |partition: &PartitionLoad| (partition.end_offset - partition.start_offset) as f64;
    let idle_share = IDLE_RECORDS / load.partitions.iter().map(retained).sum::<f64>().max(1.0);
    let recent = |partition: &PartitionLoad| {
        let wanted =
            if load.write_rate > 0.0 { partition.write_rate * window } else { retained(partition) * idle_share };
        wanted.min(retained(partition)).ceil()
    };
    let length = ((load.partitions.iter().map(recent).sum::<f64>() / PARTS as f64).ceil() as i64).max(1);

    let mut parts = Vec::new();
    let mut skipped = 0;
    for partition in &load.partitions {
        let end = partition.end_offset;
        let mut next = (end - recent(partition) as i64).saturating_add(skipped);
        let has_many = load.partitions.len() > PARTS;
        while next < end {
            let after = next.saturating_add(length);
            parts.push((partition.partition, next..if has_many { after } else { after.min(end) }));
            next = after;
        }
        skipped = if has_many { next - end } else { 0 };
    }
    parts
}

/// One item for each record that is not aborted or erased. `None` if the records cannot be read cheaply.
fn read_keys(shard: &ShardHandle, id: PartitionId, offsets: Range<Offset>) -> Option<Vec<Option<Vec<u8>>>> {
    let holder = shard.holder(id, offsets.start).filter(|holder| !holder.is_only_in_bucket(id, offsets.start))?;
    let log = holder.log(id)?;
    let fetched = holder.read(id, offsets.start, PART_BYTES_MAX, true).ok()?;
    let mut keys = Vec::new();
    let mut bytes = 0;
    let erasures = shard.erasures();

    for (header, batch) in batches(fetched.to_bytes().ok()?).map_while(Result::ok) {
        if header.base_offset >= offsets.end || bytes > PART_BYTES_MAX {
            break;
        }
        let is_aborted = || log.look(|tail| tail.aborted.of_record(header.producer_id, header.base_offset).is_some());
        if header.is_control() || (header.is_transactional() && is_aborted()) {
            continue;
        }

        let records = records_within(&batch, BLOCKING_BYTES_MAX).ok()?.map_while(Result::ok);
        for record in records.take_while(|record| record.offset < offsets.end) {
            bytes += record.expanded_bytes();
            if record.offset >= offsets.start
                && let Some(record) = erasures.apply(id, record)
            {
                keys.push(record.key.map(|key| key[..key.len().min(KEY_BYTES_MAX)].to_vec()));
            }
        }
    }
    Some(keys)
}

fn as_text(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => key.iter().fold("\\x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
    }
}
