//! Fills the index of versions by following the steps that the log keeps for the topic.
//!
//! A read for each step would be slow, because a step often has one record. So the writer takes a *group* of steps,
//! reads the new records of each partition once, and finds for each record the step that has committed it.
//!
//! The stored progress is always at the end of a group. Writing an entry again is harmless, so the writer continues
//! there after a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use daybook_handle::{KeptStep, PartitionCut, ShardClient, VisibleRecords};
use daybook_kv::{KvTable, Tables, TablesBatch, TablesOptions};
use daybook_record::DecodedRecords;
use daybook_text::{SqlError, sqlstate};
use daybook_types::codec::{self, Codec, Reader};
use daybook_types::{Lsn, PartitionId, PartitionIndex, TimestampMs, TopicId};
use uuid::Uuid;

use super::entry::{Entry, Truncations, time_key};
use super::origins::OriginDecoder;
use super::{IndexedVersions, unreadable};
use crate::decode::{Decoded, Decoder, find_offset};
use crate::{PrimaryKeyFormat, Relation, TableDefinition};

const FORMAT_VERSION: u8 = 1;
const PROGRESS: &[u8] = b"progress";
/// The entries that wait in memory while a large step is read.
const BATCH_BYTES_MAX: usize = 32 * 1024 * 1024;

#[derive(Clone, Debug, Default, Codec)]
pub(super) struct Progress {
    /// The LSN of the first step.
    pub start: Lsn,
    /// Whether the topic is older than that step, which then has records of unknown commits.
    pub has_earlier_records: bool,
    pub has_stray_keys: bool,
    pub last: Option<KeptStep>,
    partitions: BTreeMap<PartitionIndex, PartitionProgress>,
}

#[derive(Clone, Debug, Default, Codec)]
struct PartitionProgress {
    cut: PartitionCut,
    /// The LSN since which the partition has had open transactions without a pause.
    open_since: Option<Lsn>,
}

pub(super) struct Writer {
    store: Store,
    shard: ShardClient,
    topic: TopicId,
    decoder: Decoder,
    origins: OriginDecoder,
    primary_key: (PrimaryKeyFormat, Vec<usize>),
    progress: Progress,
    /// See [`IndexedVersions::lsn`].
    lsn: Lsn,
    truncations: Arc<Truncations>,
    batch: TablesBatch,
    group: Option<Group>,
    is_outdated: bool,
}

struct Store {
    tables: Tables,
    meta: KvTable,
    entries: KvTable,
    times: KvTable,
    truncations: KvTable,
}

/// The steps that are being read.
struct Group {
    /// The progress at its end.
    progress: Progress,
    /// The partitions that still have unread records.
    partitions: Vec<(PartitionIndex, VisibleRecords, Vec<Commit>)>,
}

/// One step in one partition.
struct Commit {
    lsn: Lsn,
    clock: TimestampMs,
    cut: PartitionCut,
    /// No transaction that the step commits has begun before this LSN.
    open_since: Lsn,
}

impl Writer {
    /// Continues the index in `dir` if it belongs to this log, and otherwise begins a new one.
    pub fn open(
        dir: &Path,
        options: &TablesOptions,
        table: &TableDefinition,
        shard: &ShardClient,
        topic: TopicId,
    ) -> Result<Self, SqlError> {
        let history = shard.topic_history(topic);
        let start = shard.kept_steps(topic, Lsn(u64::MAX - 1)).map_err(unreadable)?.map(|kept| kept.start);
        let Some(start) = start.filter(|_| history.trimmed <= table.stored_since()) else {
            let message = format!("the history of table \"{}\" is not available", table.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail(format!("topic \"{}\" has lost records, or no longer belongs to it", table.topic))
                .with_hint("reset the option history, and set it again"));
        };

        // After a restore or a power failure, the log can have other steps than those in the index.
        let is_in_log = |last: &KeptStep| {
            let kept = shard.kept_steps(topic, Lsn(last.lsn.0 - 1));
            kept.is_ok_and(|kept| kept.is_some_and(|kept| kept.steps.first() == Some(last)))
        };
        let is_valid = |progress: &Progress| progress.start == start && progress.last.as_ref().is_some_and(is_in_log);
        let (store, progress, truncations) = match Store::existing(dir, options) {
            Some(found) if is_valid(&found.1) => found,
            outdated => {
                drop(outdated);
                let progress = Progress { start, has_earlier_records: history.created < start, ..Progress::default() };
                (Store::create(dir, options)?, progress, Truncations::new())
            }
        };

        Ok(Self {
            store,
            shard: shard.clone(),
            topic,
            decoder: Relation::table(table.clone()).decoder(shard).map_err(unreadable)?,
            origins: OriginDecoder::new(table, shard)?,
            primary_key: (PrimaryKeyFormat::of_table(table).map_err(unreadable)?, table.primary_key.clone()),
            lsn: progress.last.as_ref().map_or(Lsn(0), |last| last.lsn),
            progress,
            truncations: Arc::new(truncations),
            batch: TablesBatch::default(),
            group: None,
            is_outdated: false,
        })
    }

    pub fn is_damaged(&self) -> bool {
        self.store.tables.damage().is_some()
    }

    /// Whether the history that it has followed has ended.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// `None` until the first step is complete.
    pub fn published(&self) -> Option<IndexedVersions> {
        (self.progress.last.is_some() && !self.is_outdated).then(|| IndexedVersions {
            progress: self.progress.clone(),
            lsn: self.lsn,
            entries: self.store.entries.clone(),
            times: self.store.times.clone(),
            truncations: Arc::clone(&self.truncations),
            topic: self.topic,
        })
    }

    /// Returns whether it has reached the end of the log before `deadline`.
    pub fn work(&mut self, deadline: Instant) -> Result<bool, SqlError> {
        // A log that keeps growing has no end, so the goal is the present one.
        let applied = self.shard.applied();
        while self.lsn < applied && !self.is_outdated && Instant::now() < deadline {
            match self.group.take() {
                Some(group) => self.group = self.read_chunk(group)?,
                None => self.group = self.next_group(applied)?,
            }
        }
        Ok(self.lsn >= applied)
    }

    fn next_group(&mut self, applied: Lsn) -> Result<Option<Group>, SqlError> {
        let kept = self.shard.kept_steps(self.topic, self.lsn).map_err(unreadable)?;
        let Some(kept) = kept.filter(|kept| kept.start == self.progress.start) else {
            self.is_outdated = true;
            return Ok(None);
        };
        if kept.steps.is_empty() {
            self.lsn = applied;
            return Ok(None);
        }

        let mut progress = Progress { last: kept.steps.last().cloned(), ..self.progress.clone() };
        let mut commits = BTreeMap::<PartitionIndex, Vec<Commit>>::new();
        for KeptStep { lsn, clock, changes } in kept.steps {
            self.batch.put(&self.store.times, &time_key(clock, lsn), []).map_err(unreadable)?;
            for (index, cut) in changes {
                let partition = progress.partitions.entry(index).or_default();
                let open_since = partition.open_since.unwrap_or(lsn);
                *partition =
                    PartitionProgress { open_since: (!cut.open.is_empty()).then_some(open_since), cut: cut.clone() };
                commits.entry(index).or_default().push(Commit { lsn, clock, cut, open_since });
            }
        }

        let with_records = |(index, commits): (PartitionIndex, Vec<Commit>)| {
            let from = self.progress.partitions.get(&index).cloned().unwrap_or_default().cut;
            let id = PartitionId { topic: self.topic, index };
            (index, self.shard.visible(id, &from, &progress.partitions[&index].cut), commits)
        };
        let partitions = commits.into_iter().map(with_records).collect();
        Ok(Some(Group { progress, partitions }))
    }

    /// Returns `None` when the group is complete.
    fn read_chunk(&mut self, mut group: Group) -> Result<Option<Group>, SqlError> {
        let Some((index, records, commits)) = group.partitions.last_mut() else {
            let stored = codec::encode(FORMAT_VERSION, |out| out.put(&group.progress));
            self.batch.put(&self.store.meta, PROGRESS, stored).map_err(unreadable)?;
            self.commit()?;
            self.lsn = group.progress.last.as_ref().map_or(self.lsn, |last| last.lsn);
            self.progress = group.progress;
            return Ok(None);
        };

        match records.next() {
            Some(chunk) => group.progress.has_stray_keys |= self.add(&chunk.map_err(unreadable)?, *index, commits)?,
            None => drop(group.partitions.pop()),
        }
        if self.batch.bytes() > BATCH_BYTES_MAX {
            self.commit()?;
        }
        Ok(Some(group))
    }

    /// Returns whether the key of one of the records is not the primary key of its row.
    fn add(&mut self, chunk: &DecodedRecords, index: PartitionIndex, commits: &[Commit]) -> Result<bool, SqlError> {
        let partition = PartitionId { topic: self.topic, index };
        let Decoded { rows, changes, .. } = self.decoder.decode_chunk(chunk, partition).map_err(unreadable)?;
        let origin_of = self.origins.decode(&chunk.records, partition).map_err(unreadable)?;
        let (format, key_columns) = &self.primary_key;
        let keys = format.encode(rows.project(key_columns).map_err(unreadable)?.columns()).map_err(unreadable)?;
        let is_ordered_by_time = self.shard.catalog().topic_by_id(self.topic).is_some_and(|topic| topic.partitions > 1);

        let mut has_stray_keys = false;
        for change in changes.unwrap_or_default() {
            let offset = change.offset;
            let batches = &chunk.batches[..chunk.batches.partition_point(|(base, _)| *base <= offset)];
            let producer = batches.last().and_then(|(_, producer)| *producer);
            let is_before = |Commit { cut, .. }: &Commit| {
                cut.end <= offset || producer.is_some_and(|producer| cut.is_open(producer, offset))
            };
            let commit = &commits[commits.partition_point(is_before)];
            let at = find_offset(&chunk.records, offset, |record| record.offset).expect("a change has a record");
            has_stray_keys |= change.row.is_some_and(|row| keys.row(row).data() != change.key);

            let sent = match producer {
                // The partitions of a mirror have no common order of LSNs.
                _ if is_ordered_by_time && change.lsn == Lsn(0) => Lsn(0),
                Some(_) => commit.open_since,
                None => commit.lsn,
            };
            let entry = Entry {
                identity: change.key,
                lsn: commit.lsn,
                clock: commit.clock,
                sent,
                appended: change.lsn,
                origin: origin_of(offset),
                partition: index,
                record: chunk.records[at].clone(),
            };
            let (key, value) = entry.encode();
            let table = if change.clears { &self.store.truncations } else { &self.store.entries };
            self.batch.put(table, &key, value.clone()).map_err(unreadable)?;
            if change.clears {
                // The record itself would keep its whole batch in memory.
                Arc::make_mut(&mut self.truncations).insert((index, offset), Entry::decode((key.into(), value))?);
            }
        }
        Ok(has_stray_keys)
    }

    fn commit(&mut self) -> Result<(), SqlError> {
        self.store.tables.commit(std::mem::take(&mut self.batch), false).map_err(unreadable)
    }
}

impl Store {
    /// `None` if `dir` has no readable index.
    fn existing(dir: &Path, options: &TablesOptions) -> Option<(Self, Progress, Truncations)> {
        let store = Self::open(&std::fs::read_dir(dir).ok()?.next()?.ok()?.path(), options).ok()?;
        let progress = codec::decode(store.meta.get(PROGRESS).ok()??, FORMAT_VERSION, Reader::get).ok()?;

        let entries = store.truncations.scan(&[]).map(|stored| Entry::decode(stored.ok()?).ok());
        let truncations = entries.map(|entry| entry.map(|entry| ((entry.partition, entry.record.offset), entry)));
        let truncations = truncations.collect::<Option<_>>()?;
        Some((store, progress, truncations))
    }

    /// The files get a directory of their own, because a query can still have the earlier ones open.
    fn create(dir: &Path, options: &TablesOptions) -> Result<Self, SqlError> {
        if dir.exists() {
            std::fs::remove_dir_all(dir).map_err(unreadable)?;
        }
        let own = dir.join(Uuid::new_v4().simple().to_string());
        std::fs::create_dir_all(&own).map_err(unreadable)?;
        Self::open(&own, options)
    }

    fn open(dir: &Path, options: &TablesOptions) -> Result<Self, SqlError> {
        let tables = Tables::open(dir, options.clone()).map_err(unreadable)?;
        let table = |name| tables.table(name).map_err(unreadable);
        Ok(Self {
            meta: table("meta")?,
            entries: table("entries")?,
            times: table("times")?,
            truncations: table("truncations")?,
            tables,
        })
    }
}
