//! Advances the watermarks of tables. A watermark is the event time up to which a table assumes that all records have
//! arrived.
//!
//! Views and queries read partitions in different orders, but must agree on which records are late. So the watermark is
//! a part of the log. About once a second, the member that holds the *lease* of a table (the exclusive right to advance
//! its watermark) reads the times of its new records, and proposes `AdvanceWatermark`.
//!
//! The new watermark is the latest time of the slowest partition, minus the delay of the table. For example, with the
//! latest times 12:05 and 12:02 and a delay of one minute, it is 12:01. The producer of an idle partition can be
//! disconnected, so that partition counts unless the table has `ignore_idle`, or it has never had a record. The command
//! also names the entries in which no record was late, so that the log can forget their watermarks.
//!
//! Nothing here is stored. A new holder of the lease begins with the last records, which can only delay a watermark.
//!
//! A `PartitionCut` has the end offset and the open transactions of a partition at one LSN, and `shard.visible` reads
//! the records that were committed between two of them. A record is *late* if its time is before the watermark when it
//! becomes visible. `shard.under(&lease)` proposes a command that the log refuses if the lease has ended.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::TimestampMicrosecondType;
use daybook_command::AdvanceWatermark;
use daybook_handle::{
    Definition, DefinitionKind, HeldLease, LeaseKeeper, PartitionCut, ShardClient, WatermarkId, is_new_error,
};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_table::{Decoder, RelationError, TableDefinition, Watermark};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex};
use daybook_value::calendar::{DAY_MICROS, MINUTE_MICROS};
use futures::future::join_all;
use tokio::runtime::Handle;

use crate::set::views::Views;
use crate::types::options::ViewOptions;

/// How long a partition that has never had a record holds the watermark back, unless the table has `ignore_idle`.
const UNUSED_WAIT_US: i64 = MINUTE_MICROS;
/// A time that is further ahead of the clock is ignored. A local time without a zone is less far ahead.
const IGNORED_AHEAD_US: i64 = DAY_MICROS;
/// Any other time counts as at most this far ahead.
const AHEAD_MAX_US: i64 = MINUTE_MICROS;
/// Of a partition with more unread offsets than this, only the last `TAIL_OFFSETS` are read.
const UNREAD_OFFSETS_MAX: i64 = 200_000;
const TAIL_OFFSETS: i64 = 10_000;

/// The partition for which a watermark waits, while another partition has later records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowestPartition {
    pub index: PartitionIndex,
    /// How long it has had no record. A new holder of the lease counts from its start.
    pub idle_for: Duration,
}

/// Runs until it is cancelled, or until `views` returns `None`.
pub(crate) async fn advance_under_leases(views: impl Fn() -> Option<Views>, options: ViewOptions) {
    let mut tables = WatchedTables::default();
    loop {
        tokio::time::sleep(options.watermark_interval).await;
        let Some(views) = views() else { return };
        if !options.runs_views || tables.is_known_empty(&views.definitions()) {
            continue;
        }

        // A holder that is behind the log would take its partitions for idle, and make their records late.
        let shard = views.shard().clone();
        if !tables.readers.is_empty() && shard.follows() && shard.catch_up().await.is_err() {
            tables.readers.clear();
        }

        let round = tokio::task::spawn_blocking(move || (tables.read(&views), tables));
        let advances;
        (advances, tables) = round.await.unwrap_or_default();

        let proposals = advances.into_iter().map(|(lease, advance)| {
            let shard = shard.under(&lease);
            async move { shard.propose(advance).await }
        });
        if let Some(error) = join_all(proposals).await.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "a watermark is not advanced in this round");
        }
    }
}

#[derive(Default)]
struct WatchedTables {
    definitions: Arc<SqlCatalog>,
    /// Those that have a watermark.
    tables: Vec<Arc<CatalogItem>>,
    readers: BTreeMap<WatermarkId, TableReader>,
    keeper: Option<LeaseKeeper>,
}

struct TableReader {
    decoder: Decoder,
    column: usize,
    /// Whether the watermark also applies to the timestamp of a record, because that is the time of a deletion.
    has_deletions: bool,
    partitions: BTreeMap<PartitionId, PartitionTimes>,
    /// All records that became visible from this LSN on were read, and none was late.
    timely_from: Lsn,
    slowest: Option<SlowestPartition>,
}

struct PartitionTimes {
    read: PartitionCut,
    latest_us: Option<i64>,
    /// Whether it has ever had a record, even one that is removed or has no time.
    is_used: bool,
    /// When the partition was first seen, or last had a record or an open transaction.
    active_at: Instant,
}

/// What the choice of a watermark needs to know about a partition.
#[derive(Clone, Copy, Debug)]
struct PartitionProgress {
    index: PartitionIndex,
    latest_us: Option<i64>,
    is_used: bool,
    idle_for: Duration,
}

impl WatchedTables {
    fn is_known_empty(&self, definitions: &Arc<SqlCatalog>) -> bool {
        self.tables.is_empty() && Arc::ptr_eq(&self.definitions, definitions)
    }

    /// Reads the new records, and returns the watermarks that can advance.
    fn read(&mut self, views: &Views) -> Vec<(HeldLease, AdvanceWatermark)> {
        let definitions = views.definitions();
        if !Arc::ptr_eq(&definitions, &self.definitions) {
            let has_watermark = |item: &&Arc<CatalogItem>| item.table().is_ok_and(|table| table.watermark.is_some());
            self.tables = definitions.of_kind(DefinitionKind::Table).filter(has_watermark).cloned().collect();

            // A reader must omit the same records as its table.
            let times_of = |item: &CatalogItem| item.table().ok()?.event_times();
            for item in &self.tables {
                let earlier = self.definitions.get(&item.name).filter(|earlier| !Arc::ptr_eq(earlier, item));
                if earlier.is_some_and(|earlier| times_of(earlier) != times_of(item)) {
                    self.readers.retain(|id, _| id.created != item.created);
                }
            }
            self.definitions = definitions;
        }

        let shard = views.shard();
        let keeper = self.keeper.get_or_insert_with(|| LeaseKeeper::new(shard.clone(), Handle::current()));
        let wanted = Vec::from_iter(self.tables.iter().map(|item| -> &Definition { item.stored() }));
        let mut leases = views.locator().poll_leases(keeper, &wanted);

        let catalog = shard.catalog();
        let now_us = shard.now().0.saturating_mul(1000);
        let mut previous = std::mem::take(&mut self.readers);
        let advances = self.tables.iter().filter_map(|item| {
            let lease = leases.remove(&item.id)?;
            let table = item.table().ok()?;
            let id = table.watermark_id(catalog.topic(&table.topic)?.id).filter(|id| !self.readers.contains_key(id))?;
            let reader = previous.remove(&id).or_else(|| TableReader::new(table, shard))?;
            let reader = self.readers.entry(id).or_insert(reader);
            Some((lease, reader.advance(&table.name, id, table.watermark?, shard, now_us)?))
        });
        let advances = advances.collect();

        let slowest = self.readers.iter().filter_map(|(id, reader)| Some((*id, reader.slowest?)));
        views.set_slowest_partitions(slowest.collect());
        advances
    }
}

impl TableReader {
    fn new(table: &TableDefinition, shard: &ShardClient) -> Option<Self> {
        let (relation, column) = table.event_times()?;
        Some(Self {
            decoder: relation.decoder(shard).ok()?,
            column,
            has_deletions: table.is_keyed(),
            partitions: BTreeMap::new(),
            timely_from: shard.applied(),
            slowest: None,
        })
    }

    fn advance(
        &mut self,
        name: &str,
        id: WatermarkId,
        clause: Watermark,
        shard: &ShardClient,
        now_us: i64,
    ) -> Option<AdvanceWatermark> {
        let began = Instant::now();
        let cut = shard.cut_of(&[id.topic]);
        let (current_us, _) = shard.watermark_at(id, cut.lsn);

        for (partition, to) in cut.partitions() {
            let from = self.partitions.get(&partition).map(|times| times.read.clone()).unwrap_or_default();
            let read = self.read(partition, to, shard, now_us);
            if matches!(&read, Err(RelationError::Visible(error)) if error.is_unavailable()) {
                // The next round reads these records. Until then, the partition must not count as idle.
                self.partitions.get_mut(&partition)?.read = from;
                return None;
            }

            let earliest_us = read.unwrap_or_else(|error| {
                if is_new_error(&format_args!("watermark of {name}")) {
                    tracing::warn!(table = name, %error, "the watermark ignores records that cannot be read");
                }
                i64::MIN
            });
            if Some(earliest_us) < current_us {
                self.timely_from = cut.lsn.next();
            }
        }

        let partitions = Vec::from_iter(self.partitions.iter().map(|(partition, times)| PartitionProgress {
            index: partition.index,
            latest_us: times.latest_us,
            is_used: times.is_used,
            idle_for: began.saturating_duration_since(times.active_at),
        }));
        self.slowest = slowest_partition(clause, &partitions);
        let time_us = watermark_us(clause, &partitions, current_us, now_us)?;
        Some(AdvanceWatermark { table: name.to_owned(), id, time_us, timely: self.timely_from..cut.lsn.next() })
    }

    /// Returns the earliest time of the new records, or `i64::MIN` if some were not read.
    fn read(
        &mut self,
        partition: PartitionId,
        to: &PartitionCut,
        shard: &ShardClient,
        now_us: i64,
    ) -> Result<i64, RelationError> {
        let unread = PartitionTimes {
            read: PartitionCut::default(),
            latest_us: None,
            is_used: false,
            active_at: Instant::now(),
        };
        let times = self.partitions.entry(partition).or_insert(unread);
        let mut from = std::mem::replace(&mut times.read, to.clone());
        let mut earliest_us = i64::MAX;
        if from != *to || !to.open.is_empty() {
            times.active_at = Instant::now();
        }
        if !times.is_used && from != *to {
            times.is_used = has_had_record(shard, partition, &from, to)?;
        }

        if to.end.0 - from.end.0 > UNREAD_OFFSETS_MAX
            && let gaps = shard.offset_gaps(partition)
            && gaps.count(from.end..to.end) > UNREAD_OFFSETS_MAX
        {
            let start = shard.partition(partition).map_or(to.end, |ends| ends.start_offset);
            from = PartitionCut { end: start.max(gaps.start_of_last(TAIL_OFFSETS, to.end)), open: Vec::new() };
            earliest_us = i64::MIN;
        }

        for records in shard.visible(partition, &from, to) {
            let records = records?;
            if self.has_deletions {
                let written_us = records.records.iter().map(|record| record.timestamp.0.saturating_mul(1000));
                earliest_us = written_us.fold(earliest_us, i64::min);
            }

            let rows = self.decoder.decode_chunk(&records, partition)?.rows;
            for time_us in rows.column(self.column).as_primitive::<TimestampMicrosecondType>().iter().flatten() {
                earliest_us = earliest_us.min(time_us);
                if time_us <= now_us + IGNORED_AHEAD_US {
                    times.latest_us = times.latest_us.max(Some(time_us.min(now_us + AHEAD_MAX_US)));
                }
            }
        }
        Ok(earliest_us)
    }
}

/// For a partition that had no record until `from`. Offsets do not show this, because markers and gaps have them too.
fn has_had_record(
    shard: &ShardClient,
    partition: PartitionId,
    from: &PartitionCut,
    to: &PartitionCut,
) -> Result<bool, RelationError> {
    let first_used = shard.offset_gaps(partition).first_from(Offset(0));
    if shard.partition(partition).is_some_and(|ends| ends.start_offset > first_used) {
        return Ok(true);
    }

    for records in shard.visible(partition, from, to) {
        match records {
            Ok(records) if records.records.is_empty() => {}
            Err(error) if error.is_unavailable() => return Err(error.into()),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// The watermark, if it is above the current one.
fn watermark_us(
    clause: Watermark,
    partitions: &[PartitionProgress],
    current_us: Option<i64>,
    now_us: i64,
) -> Option<i64> {
    let latest_of_all = partitions.iter().filter_map(|partition| partition.latest_us).max();
    let reached_us = if follows_clock(clause, partitions) {
        // A table that never had a record waits, so that old records can still be loaded into it.
        latest_of_all.or(current_us).map(|_| now_us)?
    } else {
        // A partition without a time holds the watermark back. If all are ignored, it stops at the latest time.
        slowest_awaited(clause, partitions).map_or(latest_of_all, |slowest| slowest.latest_us)?
    };
    reached_us.min(now_us).checked_sub(clause.delay_us).filter(|time_us| Some(*time_us) > current_us)
}

fn slowest_partition(clause: Watermark, partitions: &[PartitionProgress]) -> Option<SlowestPartition> {
    let slowest = slowest_awaited(clause, partitions).filter(|_| !follows_clock(clause, partitions))?;
    let is_behind = partitions.iter().any(|other| other.latest_us > slowest.latest_us);
    is_behind.then_some(SlowestPartition { index: slowest.index, idle_for: slowest.idle_for })
}

fn follows_clock(clause: Watermark, partitions: &[PartitionProgress]) -> bool {
    clause.follow_clock_us.is_some_and(|time_us| partitions.iter().all(|partition| partition.is_idle_for(time_us)))
}

/// The partition with the earliest time among those that are not ignored.
fn slowest_awaited(clause: Watermark, partitions: &[PartitionProgress]) -> Option<&PartitionProgress> {
    let is_awaited = |partition: &&PartitionProgress| {
        let wait_us = clause.ignore_idle_us.or((!partition.is_used).then_some(UNUSED_WAIT_US));
        wait_us.is_none_or(|wait_us| !partition.is_idle_for(wait_us))
    };
    partitions.iter().filter(is_awaited).min_by_key(|partition| partition.latest_us)
}

impl PartitionProgress {
    fn is_idle_for(&self, time_us: i64) -> bool {
        self.idle_for >= Duration::from_micros(time_us.unsigned_abs())
    }
}
